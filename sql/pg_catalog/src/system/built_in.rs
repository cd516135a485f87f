//! The languages and conversions, and the comments of all built-in objects.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, PG_CATALOG};
use pontoon_types::acl::POSTGRES_ROLE;
use pontoon_types::encoding::{Encoding, numbered};
use pontoon_types::load::{number, rows};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid};

use super::registered::PG_TYPE;
use crate::extension::PG_OPERATOR;
use crate::functions::PG_PROC;
use crate::row::*;

/// The OID and the name of each language.
pub(crate) const LANGUAGES: [(u32, &str); 4] = [(12, "internal"), (13, "c"), SQL, PLPGSQL];
pub(crate) const SQL: (u32, &str) = (14, "sql");
pub(crate) const PLPGSQL: (u32, &str) = (13_563, "plpgsql");
/// The functions that stand for the calls, the blocks and the validation of PL/pgSQL.
pub(crate) const PLPGSQL_HANDLERS: [u32; 3] = [13_560, 13_561, 13_562];
pub(crate) const PG_LANGUAGE: u32 = 2612;

/// The catalog and the comment of each built-in object, whose OID is unique across the catalogs.
pub(crate) static COMMENTS: LazyLock<BTreeMap<Oid, (u32, Cow<'static, str>)>> =
    LazyLock::new(|| {
        let listed = rows(include_str!("comments.tsv"))
            .map(|[oid, class, text]| (number(oid), (number(class).0, text.into())));
        let existing = listed.filter(|(oid, (class, _))| match *class {
            PG_PROC => registry().function(*oid).is_some(),
            PG_OPERATOR => registry().operator(*oid).is_some(),
            PG_TYPE => registry().type_info(*oid).is_some(),
            _ => true,
        });
        let of_search = super::text_search::comments().into_iter();
        existing
            .chain([(
                Oid(PLPGSQL.0),
                (PG_LANGUAGE, "PL/pgSQL procedural language".into()),
            )])
            .chain(of_search.map(|(oid, class, text)| (oid, (class, text.into()))))
            .collect()
    });

pub(crate) fn pg_language(_: &CatalogSnapshot, _: &dyn EvalContext) -> Result<Vec<Row>, SqlError> {
    let rows = LANGUAGES
        .into_iter()
        .zip(2246..)
        .map(|((oid, name), validator)| {
            let mut row = vec![fixed_oid(oid), Datum::text(name), Datum::Oid(POSTGRES_ROLE)];
            let is_procedural = oid == PLPGSQL.0;
            row.extend([is_procedural, is_procedural || oid == SQL.0].map(Datum::Bool));
            let handlers = if is_procedural {
                PLPGSQL_HANDLERS
            } else {
                [0, 0, validator]
            };
            row.extend(handlers.map(fixed_oid).into_iter().chain([NULL]));
            row
        });
    Ok(rows.collect())
}

/// The conversions between UTF8 and the encodings that have a converter.
pub(crate) fn pg_conversion(
    _: &CatalogSnapshot,
    _: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let encoding = |text: &str| {
        let number: i32 = text.parse().ok()?;
        Encoding::named(numbered(number.into())?.0, String::new)
            .ok()
            .map(|_| Datum::Int4(number))
    };
    let rows =
        rows(include_str!("conversion.tsv")).filter_map(|[oid, name, from, to, function]| {
            let [oid, schema, owner, function] =
                [number(oid), PG_CATALOG, POSTGRES_ROLE, number(function)].map(Datum::Oid);
            Some(vec![
                oid,
                Datum::text(name),
                schema,
                owner,
                encoding(from)?,
                encoding(to)?,
                function,
                Datum::Bool(true),
            ])
        });
    Ok(rows.collect())
}
