//! The catalog rows of triggers, and `pg_get_triggerdef`. The triggers by which PostgreSQL checks constraints have none.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::listing::Listing;
use pontoon_catalog::relations::trigger::{TriggerDesc, with_row_names};
use pontoon_catalog::stored_sql::named_relations::visible_name;
use pontoon_catalog::stored_sql::pretty::pretty;
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_parse::ddl::trigger::{TriggerClauses, TriggerEvent, TriggerTiming};
use pontoon_parse::statement::Deferral;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType};

use crate::definitions::{qualified, quoted};
use crate::information_schema::catalog;
use crate::row::*;

/// OID of pg_trigger.
pub(crate) const PG_TRIGGER: u32 = 2620;

type Rows = Result<Vec<Row>, SqlError>;

/// The trigger with this OID, and its relation.
pub(crate) fn trigger(s: &CatalogSnapshot, oid: Oid) -> Option<(&TableDesc, &TriggerDesc)> {
    let table = s.owning_table(oid)?;
    Some((table, table.triggers.iter().find(|own| own.oid == oid)?))
}

/// `tgtype`.
fn type_bits(clauses: &TriggerClauses) -> i16 {
    let timing = match clauses.timing {
        TriggerTiming::After => 0,
        TriggerTiming::Before => 2,
        TriggerTiming::InsteadOf => 64,
    };
    clauses
        .events
        .iter()
        .fold(timing | i16::from(clauses.is_for_row), |bits, event| {
            bits | 4 << *event as u8
        })
}

pub(crate) fn pg_trigger(s: &CatalogSnapshot, listing: &Listing, _: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for table in listing.tables(s) {
        for own in &table.triggers {
            let (clauses, oid) = (&own.clauses, |oid: Option<Oid>| {
                Datum::Oid(oid.unwrap_or_default())
            });
            let [old, new] = clauses.transition_tables.clone().map(text_or_null);
            rows.push(vec![
                Datum::Oid(own.oid),
                Datum::Oid(table.oid),
                oid(own.parent),
                Datum::text(&*own.name),
                Datum::Oid(own.function),
                Datum::Int2(type_bits(clauses)),
                Datum::text(own.mode.letter().to_string()),
                Datum::Bool(false),
                oid(own.referenced),
                INVALID_OID,
                oid(own.constraint.as_ref().map(|(oid, _)| *oid)),
                Datum::Bool(clauses.deferral.is_deferrable()),
                Datum::Bool(clauses.deferral == Deferral::InitiallyDeferred),
                count_int2(clauses.arguments.len()),
                vector(
                    Oid::INT2,
                    own.columns.iter().copied().map(Datum::Int2).collect(),
                ),
                Datum::Bytea(
                    Vec::from_iter(
                        clauses
                            .arguments
                            .iter()
                            .flat_map(|own| own.bytes().chain([0])),
                    )
                    .into(),
                ),
                text_or_null(own.condition.as_deref()),
                old,
                new,
            ]);
        }
    }
    Ok(rows)
}

fn condition(trigger: &TriggerDesc, is_pretty: bool, cx: &dyn EvalContext) -> Option<String> {
    let shown = shown_sql(trigger.condition.as_ref()?, cx);
    Some(with_row_names(&if is_pretty {
        pretty(&shown)
    } else {
        shown
    }))
}

fn action(trigger: &TriggerDesc, cx: &dyn EvalContext) -> String {
    let mut signature = String::new();
    pontoon_types::io::output(
        &Datum::Oid(trigger.function),
        PgType::new(Oid::REGPROCEDURE),
        cx,
        &mut signature,
    );
    let arguments = Vec::from_iter(
        trigger
            .clauses
            .arguments
            .iter()
            .map(|own| format!("'{}'", own.replace('\'', "''"))),
    );
    format!(
        "EXECUTE FUNCTION {}({})",
        signature.trim_end_matches("()"),
        arguments.join(", ")
    )
}

fn orientation(trigger: &TriggerDesc) -> &'static str {
    if trigger.clauses.is_for_row {
        "ROW"
    } else {
        "STATEMENT"
    }
}

/// `pg_get_triggerdef`.
pub(crate) fn definition(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    oid: Oid,
    is_pretty: bool,
) -> Option<String> {
    let (table, trigger) = trigger(s, oid)?;
    let (clauses, visible) = (&trigger.clauses, |own: &TableDesc| {
        visible_name(s, search_path, own.schema, &own.name)
    });
    let columns = Vec::from_iter(
        trigger
            .columns
            .iter()
            .filter_map(|own| s.column_name((table.oid, *own)))
            .map(quoted),
    )
    .join(", ");
    let events = clauses.events.iter().map(|event| match event {
        TriggerEvent::Update if !columns.is_empty() => format!("UPDATE OF {columns}"),
        _ => event.keyword().to_owned(),
    });
    let kind = if trigger.constraint.is_some() {
        "CONSTRAINT "
    } else {
        ""
    };
    let relation = if is_pretty {
        visible(table)
    } else {
        qualified(&table.schema_name, &table.name)
    };
    let mut parts = vec![format!(
        "CREATE {kind}TRIGGER {} {} {} ON {relation}",
        quoted(&trigger.name),
        clauses.timing.keyword(),
        Vec::from_iter(events).join(" OR ")
    )];
    parts.extend(
        trigger
            .referenced
            .and_then(|oid| Some(format!("FROM {}", visible(s.tables.get(&oid)?)))),
    );
    let deferral = match clauses.deferral {
        Deferral::Never => "NOT DEFERRABLE INITIALLY IMMEDIATE",
        Deferral::InitiallyImmediate => "DEFERRABLE INITIALLY IMMEDIATE",
        Deferral::InitiallyDeferred => "DEFERRABLE INITIALLY DEFERRED",
    };
    parts.extend(trigger.constraint.as_ref().map(|_| deferral.to_owned()));
    parts.extend(
        trigger
            .has_transition_tables()
            .then(|| "REFERENCING".to_owned()),
    );
    parts.extend(
        clauses
            .transition_tables
            .iter()
            .zip(["OLD", "NEW"])
            .filter_map(|(name, age)| Some(format!("{age} TABLE AS {}", quoted(name.as_ref()?)))),
    );
    parts.push(format!("FOR EACH {}", orientation(trigger)));
    parts.extend(condition(trigger, is_pretty, cx).map(|own| format!("WHEN ({own})")));
    parts.push(action(trigger, cx));
    Some(parts.join(" "))
}

/// The relations with triggers that the current role owns or may change.
fn accessible<'a>(
    s: &'a CatalogSnapshot,
    cx: &dyn EvalContext,
) -> impl Iterator<Item = &'a Arc<TableDesc>> {
    use pontoon_base::privileges::Privileges as P;
    let (rights, changes) = (
        s.rights(cx.current_role()),
        P::INSERT | P::UPDATE | P::DELETE | P::TRUNCATE | P::REFERENCES | P::TRIGGER,
    );
    s.tables.values().filter(move |own| {
        !own.triggers.is_empty()
            && (rights.has_privileges_of(own.owner)
                || rights.has(&Securable::Relation(Arc::clone(own)), changes))
    })
}

/// `information_schema.triggers`.
pub(crate) fn triggers(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let (mut rows, text) = (Vec::new(), |own: &str| Datum::text(own));
    for table in accessible(s, cx) {
        let (schema, is_owner) = (
            &table.schema_name,
            s.rights(cx.current_role()).has_privileges_of(table.owner),
        );
        for event in [
            TriggerEvent::Insert,
            TriggerEvent::Delete,
            TriggerEvent::Update,
        ] {
            for own in table.triggers_on(event) {
                let kind = |own: &TriggerDesc| (own.clauses.timing, own.clauses.is_for_row);
                let order = table
                    .triggers_on(event)
                    .filter(|other| kind(other) == kind(own) && other.name <= own.name)
                    .count();
                let [old, new] = own.clauses.transition_tables.clone().map(text_or_null);
                rows.push(vec![
                    catalog(s),
                    text(schema),
                    text(&own.name),
                    text(event.keyword()),
                    catalog(s),
                    text(schema),
                    text(&table.name),
                    count_int4(order),
                    text_or_null(condition(own, false, cx).filter(|_| is_owner)),
                    text(&action(own, cx)),
                    text(orientation(own)),
                    text(own.clauses.timing.keyword()),
                    old,
                    new,
                    NULL,
                    NULL,
                    NULL,
                ]);
            }
        }
    }
    Ok(rows)
}

/// `information_schema.triggered_update_columns`.
pub(crate) fn triggered_update_columns(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for table in accessible(s, cx) {
        for own in &table.triggers {
            for column in own
                .columns
                .iter()
                .filter_map(|attnum| s.column_name((table.oid, *attnum)))
            {
                let (database, schema) = (s.database_name(), &*table.schema_name);
                rows.push(
                    [
                        database,
                        schema,
                        &own.name,
                        database,
                        schema,
                        &table.name,
                        column,
                    ]
                    .map(Datum::text)
                    .into(),
                );
            }
        }
    }
    Ok(rows)
}
