//! The rows of pg_settings, pg_prepared_statements, pg_cursors and the views of time zones.

use std::sync::atomic::Ordering;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::table::VARIABLES;
use pontoon_catalog::settings::variables::{Changeable, Kind, Variable};
use pontoon_types::context::backend::{ListedCursor, ListedStatement};
use pontoon_types::datetime::Zone;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::row::*;

type Rows = Result<Vec<Row>, SqlError>;

pub(crate) fn pg_settings(_: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    Ok(VARIABLES.iter().map(|v| setting_row(v, cx)).collect())
}

/// Each execution counts as one of the generic plan.
pub(crate) fn pg_prepared_statements(_: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let row = |statement: ListedStatement| {
        vec![
            Datum::text(statement.name),
            Datum::Text(statement.text),
            Datum::Timestamptz(statement.created),
            array(
                Oid::REGTYPE,
                statement.parameters.into_iter().map(Datum::Oid).collect(),
            ),
            Datum::Bool(statement.is_from_sql),
            number(statement.executions.load(Ordering::Relaxed)),
            number(0),
        ]
    };
    Ok(cx
        .session()?
        .prepared_statements()
        .into_iter()
        .map(row)
        .collect())
}

pub(crate) fn pg_cursors(_: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let row = |cursor: ListedCursor| {
        vec![
            Datum::text(cursor.name),
            Datum::Text(cursor.text),
            Datum::Bool(cursor.is_holdable),
            Datum::Bool(cursor.is_binary),
            Datum::Bool(cursor.is_scrollable),
            Datum::Timestamptz(cursor.created),
        ]
    };
    Ok(cx.session()?.cursors().into_iter().map(row).collect())
}

fn setting_row(v: &Variable, cx: &dyn EvalContext) -> Row {
    let shown = cx.setting(v.name).unwrap_or_else(|| v.default.to_owned());
    let value = bare_value(v, &shown).unwrap_or_else(|| shown.clone());
    let (kind, min, max, words) = match v.kind {
        Kind::Bool => ("bool", NULL, NULL, NULL),
        Kind::Int { min, max } => (
            "integer",
            Datum::text(min.to_string()),
            Datum::text(max.to_string()),
            NULL,
        ),
        Kind::Real { min, max } => (
            "real",
            Datum::text(format!("{min}")),
            Datum::text(format!("{max}")),
            NULL,
        ),
        Kind::Enum(words) => {
            let words = words.iter().map(|w| Datum::text(*w)).collect();
            ("enum", NULL, NULL, array(Oid::TEXT, words))
        }
        Kind::Text => ("string", NULL, NULL, NULL),
    };
    let context = match v.changeable {
        Changeable::User if pontoon_catalog::settings::variables::needs_superuser(v.name) => {
            "superuser"
        }
        Changeable::User => "user",
        Changeable::Internal => "internal",
        Changeable::Restart => "postmaster",
        Changeable::Reload => "sighup",
        Changeable::Start => "backend",
    };
    let (source, reset_value) = match v.changeable {
        _ if value == v.default => ("default", v.default),
        Changeable::Restart | Changeable::Reload => ("override", value.as_str()),
        _ => ("session", v.default),
    };
    vec![
        Datum::text(v.name),
        Datum::text(value.as_str()),
        if v.unit.is_empty() {
            NULL
        } else {
            Datum::text(v.unit)
        },
        Datum::text(v.category),
        Datum::text(v.description),
        match v.is_ignored() {
            true => Datum::text("Has no effect."),
            false => NULL,
        },
        Datum::text(context),
        Datum::text(kind),
        Datum::text(source),
        min,
        max,
        words,
        Datum::text(v.default),
        Datum::text(reset_value),
        NULL,
        NULL,
        Datum::Bool(false),
    ]
}

/// Converts a value as SHOW prints it ("1min") to a number in the variable's unit ("60000" for ms), as
/// pg_settings has it. `None` if the value has no known unit suffix.
fn bare_value(v: &Variable, shown: &str) -> Option<String> {
    if v.unit.is_empty() {
        return None;
    }
    let digits = shown.find(|c: char| c != '-' && !c.is_ascii_digit())?;
    let number: i64 = shown.get(..digits)?.parse().ok()?;
    let scale = |unit: &str| -> Option<i64> {
        Some(match unit {
            "ms" | "B" => 1,
            "s" => 1_000,
            "min" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            "kB" => 1_024,
            "8kB" => 8_192,
            "MB" => 1 << 20,
            "GB" => 1 << 30,
            "TB" => 1 << 40,
            _ => return None,
        })
    };
    let factor = scale(shown.get(digits..)?)?;
    Some((number.checked_mul(factor)? / scale(v.unit)?).to_string())
}

pub(crate) fn pg_timezone_names(_: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    Ok(Zone::catalog_rows(cx.clock().transaction_time()))
}

pub(crate) fn pg_timezone_abbrevs(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(Zone::abbreviation_rows())
}
