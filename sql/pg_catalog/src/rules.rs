//! The catalog rows and definitions of the rules on INSERT, UPDATE and DELETE.

use pontoon_base::error::SqlError;
use pontoon_bind::current_text;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::relations::rule::RuleDesc;
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_types::Datum;
use pontoon_types::registry::EvalContext;

use crate::definitions::{qualified, quoted, with_bind_context};
use crate::row::*;

/// `pg_get_ruledef`. `relation` is the name by which it shows the table or view.
pub(crate) fn definition(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    (table, rule): (&TableDesc, &RuleDesc),
    relation: Option<&str>,
) -> String {
    let current = with_bind_context(s, cx, |cx| current_text(cx, rule.body.query(), false));
    let mut body = shown_sql(current.as_ref().unwrap_or(&rule.body.sql), cx);
    if let Some(name) = relation {
        body = body.replacen(&qualified(&table.schema_name, &table.name), name, 1);
    }
    format!("CREATE RULE {} AS\n    {body};", quoted(&rule.name))
}

/// The row of `pg_rewrite`.
pub(crate) fn rewrite_row(table: &TableDesc, rule: &RuleDesc) -> Row {
    let event = match rule.event {
        TriggerEvent::Update => "2",
        TriggerEvent::Insert => "3",
        TriggerEvent::Delete | TriggerEvent::Truncate => "4",
    };
    vec![
        Datum::Oid(rule.oid),
        Datum::text(rule.name.as_str()),
        Datum::Oid(table.oid),
        Datum::text(event),
        Datum::text(rule.mode.letter().to_string()),
        Datum::Bool(rule.is_instead),
        Datum::text(if rule.has_condition { "{}" } else { "<>" }),
        Datum::text("({QUERY})"),
    ]
}

pub(crate) fn pg_rules(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    let all = s
        .tables
        .values()
        .flat_map(|own| std::iter::repeat(own).zip(&own.rules));
    Ok(Vec::from_iter(all.map(|(table, rule)| {
        let definition = definition(s, cx, (table, rule), None);
        let texts = [&table.schema_name, &table.name, &rule.name, &definition];
        texts.map(|own| Datum::text(own.as_str())).into()
    })))
}

/// The writes that the rules of a relation replace, as the bits of `pg_relation_is_updatable`.
pub(crate) fn replaced_events(table: &TableDesc) -> i32 {
    let replacing = table.rules.iter().filter(|own| own.replaces_write());
    replacing.fold(0, |bits, own| match own.event {
        TriggerEvent::Update => bits | 4,
        TriggerEvent::Insert => bits | 8,
        TriggerEvent::Delete | TriggerEvent::Truncate => bits | 16,
    })
}
