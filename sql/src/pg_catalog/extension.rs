//! pg_extension, which lists two built-in extensions: `pontoon` and `pg_stat_statements`.
//!
//! The members of `pontoon` are the schema pontoon_internal, its views and its functions. That keeps them out
//! of dumps: pg_dump omits built-in extensions (such as `plpgsql`) and all of their members.

use super::constraints::PG_NAMESPACE;
use super::relations::PG_CLASS;
use super::row::*;
use super::tables::TABLES;
use crate::catalog::desc::{CatalogSnapshot, PG_CATALOG, PONTOON_INTERNAL};
use crate::error::SqlError;
use crate::types::Datum;
use crate::types::Oid;
use crate::types::registry::{EvalContext, registry};

/// Oid of pg_extension.
pub(super) const PG_EXTENSION: u32 = 3079;
const PG_PROC: u32 = 1255;
/// Below the user OIDs, which marks the extension as built in.
pub(super) const PONTOON_EXTENSION: Oid = Oid(15_999);
/// Monitoring tools look for this extension before they read its view.
const STAT_STATEMENTS_EXTENSION: Oid = Oid(15_998);
const SCHEMA: &str = "pontoon_internal";

pub(super) fn pg_extension(_: &CatalogSnapshot, _: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    let row = |(oid, name, version): (Oid, &str, &str)| {
        vec![
            Datum::Oid(oid),
            Datum::text(name),
            fixed_oid(10),
            Datum::Oid(PG_CATALOG),
            Datum::Bool(false),
            Datum::text(version),
            NULL,
            NULL,
        ]
    };
    let built_in = [
        (PONTOON_EXTENSION, "pontoon", "1.0"),
        (STAT_STATEMENTS_EXTENSION, "pg_stat_statements", "1.10"),
    ];
    Ok(built_in.map(row).into())
}

/// Catalog OID and object OID of each member of the extension `pontoon`.
pub(super) fn members() -> impl Iterator<Item = (u32, Oid)> {
    let views = TABLES.iter().filter(|view| view.schema == SCHEMA);
    let functions = registry()
        .functions()
        .filter(|f| f.qualified().0 == Some(SCHEMA));
    views
        .map(|view| (PG_CLASS, view.oid))
        .chain(functions.map(|function| (PG_PROC, function.oid)))
        .chain([(PG_NAMESPACE, PONTOON_INTERNAL)])
}
