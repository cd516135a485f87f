//! The catalog rows of collations, and the collations that other catalog rows show.

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, IndexColumn, TableDesc};
use pontoon_types::collation::{CollationDesc, DEFAULT_COLLATION, Provider};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::row::*;
use crate::system::registered::collation_of;

/// OID of pg_collation.
pub(crate) const PG_COLLATION: u32 = 3456;

type Rows = Result<Vec<Row>, SqlError>;

/// The collation of a value of type `ty` that is declared with `declared`; 0 if the type has none.
pub(crate) fn effective(ty: Oid, declared: Option<Oid>) -> Oid {
    declared.unwrap_or_else(|| Oid(collation_of(ty)))
}

/// The collation of a key of an index or of a partition key.
pub(crate) fn of_key(table: &TableDesc, key: &IndexColumn) -> Datum {
    let of_column = || table.columns.get(key.column)?.collation;
    let ty = key.ty(table).map_or(Oid::INVALID, |ty| ty.oid);
    Datum::Oid(effective(ty, key.collation.or_else(of_column)))
}

/// Database, schema and name of a collation, as information_schema shows them: NULL for the default.
pub(crate) fn full_name(s: &CatalogSnapshot, collation: Oid) -> [Datum; 3] {
    let found = s
        .collation(collation)
        .filter(|_| collation != DEFAULT_COLLATION);
    found.map_or([NULL; 3], |collation| name_parts(s, collation))
}

pub(crate) fn name_parts(s: &CatalogSnapshot, collation: &CollationDesc) -> [Datum; 3] {
    let schema = s
        .schemas
        .get(&collation.schema)
        .map_or("", |schema| &schema.name);
    [s.database_name(), schema, &collation.name].map(Datum::text)
}

pub(crate) fn pg_collation(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |collation: &CollationDesc| {
        let (provider, libc_locale) = match &collation.provider {
            Provider::Default => ("d", None),
            Provider::Bytes(locale) => ("c", Some(locale.as_str())),
            Provider::Icu(_) => ("i", None),
        };
        vec![
            Datum::Oid(collation.oid),
            Datum::text(collation.name.as_str()),
            Datum::Oid(collation.schema),
            Datum::Oid(collation.owner),
            Datum::text(provider),
            Datum::Bool(!collation.is_nondeterministic),
            Datum::Int4(-1),
            text_or_null(libc_locale),
            text_or_null(libc_locale),
            text_or_null(collation.icu_locale()),
            NULL,
        ]
    };
    Ok(s.all_collations().map(row).collect())
}

/// `information_schema.collations`.
pub(crate) fn collations(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |collation| {
        name_parts(s, collation)
            .into_iter()
            .chain([Datum::text("NO PAD")])
            .collect()
    };
    Ok(s.all_collations().map(row).collect())
}

/// `information_schema.collation_character_set_applicability`.
pub(crate) fn character_sets(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |collation| {
        name_parts(s, collation)
            .into_iter()
            .chain([NULL, NULL, Datum::text("UTF8")])
            .collect()
    };
    Ok(s.all_collations().map(row).collect())
}
