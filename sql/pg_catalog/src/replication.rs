//! The catalogs and views of logical replication. The node's host of it computes those that are not in the catalog.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::replication::desc::{PublicationEntry, ReplicationDesc};
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_catalog::virtual_tables::CatalogRowsFn;
use pontoon_types::context::replication::ReplicationCall;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::row::{NULL, Row, array, text_or_null, vector};

const PG_PUBLICATION: u32 = 6104;
const PG_SUBSCRIPTION: u32 = 6100;

type Rows = Result<Vec<Row>, SqlError>;

/// The OID of the catalog that lists an object.
pub(crate) fn class_of(desc: &ReplicationDesc) -> u32 {
    desc.as_publication()
        .map_or(PG_SUBSCRIPTION, |_| PG_PUBLICATION)
}

fn of_host(cx: &dyn EvalContext, view: &'static str) -> Rows {
    cx.cluster()?.replication(ReplicationCall::View(view), &[])
}

/// The function that computes a table of `pg_catalog`, if it is one of these.
pub(crate) fn rows(name: &str) -> Option<CatalogRowsFn> {
    Some(match name {
        "pg_publication" => pg_publication,
        "pg_publication_rel" => pg_publication_rel,
        "pg_publication_namespace" => pg_publication_namespace,
        "pg_publication_tables" => pg_publication_tables,
        "pg_subscription" => |_, cx| of_host(cx, "pg_subscription"),
        "pg_subscription_rel" => |_, cx| of_host(cx, "pg_subscription_rel"),
        "pg_stat_subscription" => |_, cx| of_host(cx, "pg_stat_subscription"),
        "pg_stat_subscription_stats" => |_, cx| of_host(cx, "pg_stat_subscription_stats"),
        "pg_replication_slots" => |_, cx| of_host(cx, "pg_replication_slots"),
        "pg_stat_replication" => |_, cx| of_host(cx, "pg_stat_replication"),
        "pg_replication_origin" => |_, cx| of_host(cx, "pg_replication_origin"),
        "pg_replication_origin_status" => |_, cx| of_host(cx, "pg_replication_origin_status"),
        _ => return None,
    })
}

fn pg_publication(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for (desc, own) in s.publications() {
        let mut row = vec![
            Datum::Oid(desc.oid),
            Datum::text(&*desc.name),
            Datum::Oid(desc.owner),
        ];
        let actions = own.actions;
        let flags = [
            own.has_all_tables,
            actions.insert,
            actions.update,
            actions.delete,
            actions.truncate,
            own.uses_root,
        ];
        row.extend(flags.map(Datum::Bool));
        rows.push(row);
    }
    Ok(rows)
}

/// `prattrs` and `prqual`.
fn restrictions(entry: Option<&PublicationEntry>) -> [Datum; 2] {
    let columns = entry.and_then(|own| own.columns.as_ref());
    let attnums = columns.map(|own| own.iter().copied().map(Datum::Int2).collect());
    [
        attnums.map_or(NULL, |own| vector(Oid::INT2, own)),
        text_or_null(entry.and_then(|own| own.filter.as_deref())),
    ]
}

fn pg_publication_rel(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for table in s.tables.values() {
        let entries = table.publications.iter();
        for entry in entries.filter(|own| s.replication.contains_key(&own.publication)) {
            let [columns, filter] = restrictions(Some(entry));
            let oids = [entry.oid, entry.publication, table.oid].map(Datum::Oid);
            rows.push(oids.into_iter().chain([filter, columns]).collect());
        }
    }
    Ok(rows)
}

fn pg_publication_namespace(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for (desc, own) in s.publications() {
        let schemas = own
            .schemas
            .iter()
            .filter(|(_, schema)| s.schemas.contains_key(schema));
        rows.extend(
            schemas.map(|(oid, schema)| [*oid, desc.oid, *schema].map(Datum::Oid).to_vec()),
        );
    }
    Ok(rows)
}

/// The row of `pg_get_publication_tables` for a table.
pub fn published_table_row((table, entry): (&TableDesc, Option<&PublicationEntry>)) -> Vec<Datum> {
    [Datum::Oid(table.oid)]
        .into_iter()
        .chain(restrictions(entry))
        .collect()
}

fn pg_publication_tables(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for publication in s.publications() {
        for (table, entry) in s.published_tables(publication) {
            let listed = entry.and_then(|own| own.columns.as_ref());
            let columns = table.live_columns().map(|(_, column)| column);
            let columns = columns.filter(|own| listed.is_none_or(|all| all.contains(&own.attnum)));
            let filter = entry.and_then(|own| own.filter.as_ref());
            rows.push(vec![
                Datum::text(&*publication.0.name),
                Datum::text(&*table.schema_name),
                Datum::text(&*table.name),
                array(
                    Oid::NAME,
                    columns.map(|own| Datum::text(&*own.name)).collect(),
                ),
                text_or_null(filter.map(|sql| shown_sql(sql, cx))),
            ]);
        }
    }
    Ok(rows)
}
