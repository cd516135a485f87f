//! The functions that implement clauses: WITH CHECK OPTION, policies, TABLESAMPLE, WHERE CURRENT OF and VARIADIC.

use std::hash::{DefaultHasher, Hash, Hasher};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::wrong_argument;
use pontoon_types::record::{failing_row, fields};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{PgType, call, io};

/// Always fails: the plan calls it only for a new row that violates a view's condition. The arguments are the
/// view's name and the row.
fn check_option(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let view = a.datum(0).as_str().unwrap_or_default();
    let row = fields(a.datum(1))
        .iter()
        .map(|(oid, value)| (PgType::new(*oid), value));
    let message = format!("new row violates check option for view \"{view}\"");
    Err(
        SqlError::new(SqlState::WITH_CHECK_OPTION_VIOLATION, message)
            .with_detail(failing_row(row, cx)),
    )
}

/// Always fails with the message in its argument: the plan calls it only for a row that violates a policy.
fn deny(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Err(SqlError::new(
        SqlState::INSUFFICIENT_PRIVILEGE,
        a.text(0)?.to_owned(),
    ))
}

/// Whether a row is in a sample. The arguments are the percentage, the seed and the row's key.
fn sample(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let invalid = |message| {
        Err(SqlError::new(
            SqlState::INVALID_TABLESAMPLE_ARGUMENT,
            message,
        ))
    };
    let (percent, seed) = match (a.datum(0), a.datum(1)) {
        (Datum::Float8(percent), Datum::Float8(seed)) => (*percent, *seed),
        (Datum::Null, _) => return invalid("TABLESAMPLE parameter cannot be null"),
        _ => {
            let message = "TABLESAMPLE REPEATABLE parameter cannot be null";
            return Err(SqlError::new(SqlState::INVALID_TABLESAMPLE_REPEAT, message));
        }
    };
    if !(0.0..=100.0).contains(&percent) {
        return invalid("sample percentage must be between 0 and 100");
    }
    let mut key = String::new();
    for (oid, value) in fields(a.datum(2))
        .iter()
        .filter(|(_, value)| !value.is_null())
    {
        io::output(value, PgType::new(*oid), cx, &mut key);
        key.push('\0');
    }
    let mut hasher = DefaultHasher::new();
    (seed.to_bits(), key).hash(&mut hasher);
    let drawn = u32::try_from(hasher.finish() >> 32).unwrap_or(u32::MAX);
    Ok(Datum::Bool(
        f64::from(drawn) / (f64::from(u32::MAX) + 1.0) * 100.0 < percent,
    ))
}

/// A key column of the row that a cursor is on. The arguments are the cursor, the table, the column's position
/// in the scanned row, and the result if the cursor lacks that column.
fn cursor_key(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (Some(cursor), Datum::Int2(position)) = (a.datum(0).as_str(), a.datum(2)) else {
        return Ok(Datum::Null);
    };
    let value = cx.transaction()?.cursor_key(cursor, a.oid(1)?, *position)?;
    Ok(value.unwrap_or_else(|| a.datum(3).clone()))
}

/// Calls the function whose OID is the first argument, with the last one replaced by its elements.
fn spread(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let ([_, fixed @ .., array], Some(function)) = (a, registry().function(a.oid(0)?)) else {
        return Err(wrong_argument("pontoon_spread"));
    };
    let elements = match array {
        Datum::Array(array) => array.items.as_slice(),
        // Only `format` takes NULL as an empty array.
        _ if function.name == "format" => &[],
        _ => return Ok(Datum::Null),
    };
    call(function, &[fixed, elements].concat(), cx)
}

/// The direct call of a built-in trigger function. The executor has their bodies.
pub(crate) fn outside_trigger(_: &dyn EvalContext, _: &[Datum]) -> Result<Datum, SqlError> {
    Err(SqlError::new(
        SqlState::TRIGGER_PROTOCOL_VIOLATED,
        "trigger functions can only be called as triggers",
    ))
}

pub(crate) const SCALARS: &[Scalar] = &[
    ("pontoon_cursor_key", cursor_key),
    ("pontoon_check_option", check_option),
    ("pontoon_deny", deny),
    ("pontoon_hidden_conflict", |_, a| {
        let message = format!(
            "conflicting row is not visible through view \"{}\"",
            a.text(0)?
        );
        Err(SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            message,
        ))
    }),
    ("pontoon_sample", sample),
    ("pontoon_spread", spread),
    ("pg_trigger_depth", |cx, _| {
        Ok(Datum::Int4(cx.user_code()?.trigger_depth()))
    }),
    ("suppress_redundant_updates_trigger", outside_trigger),
    ("tsvector_update_trigger_byid", outside_trigger),
    ("tsvector_update_trigger_bycolumn", outside_trigger),
];
