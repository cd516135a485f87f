//! The catalog rows of schemas, databases and comments, and of the built-in access methods, operator classes,
//! collations, languages and tablespaces. Literal OIDs are PostgreSQL's: 10 is the role `postgres`, 6171 the
//! role `pg_database_owner`.

use std::sync::LazyLock;

use super::constraints::{PG_CONSTRAINT, PG_NAMESPACE};
use super::extension::PG_EXTENSION;
use super::registered::PG_TYPE;
use super::relations::PG_CLASS;
use super::row::*;
use crate::catalog::database::LOCALE;
use crate::catalog::desc::{
    CatalogSnapshot, INFORMATION_SCHEMA, PG_CATALOG, PONTOON_INTERNAL, PUBLIC, SchemaDesc,
};
use crate::error::{SqlError, SqlState};
use crate::types::registry::EvalContext;
use crate::types::{Datum, Oid};

/// Oid of pg_database.
pub(super) const PG_DATABASE: u32 = 1262;
const PG_AM: u32 = 2601;
const B_TREE: u32 = 403;
const CIDR: Oid = Oid(650);
const INET: Oid = Oid(869);

/// oid, name, input type, family, default, key type: the b-tree operator classes of PostgreSQL 15.
const OPCLASS_TSV: &str = include_str!("../types/rows/opclass.tsv");
/// oid, name: the b-tree operator families.
const OPFAMILY_TSV: &str = include_str!("opfamily.tsv");

type Rows = Result<Vec<Row>, SqlError>;

struct OpClass {
    oid: Oid,
    name: &'static str,
    input: Oid,
    family: Oid,
    default: bool,
    key: Oid,
}

static OPCLASSES: LazyLock<Vec<OpClass>> = LazyLock::new(|| {
    let parse = |line: &'static str| {
        let mut fields = line.split('\t');
        let mut next = || fields.next();
        let oid = |s: Option<&str>| s.and_then(|s| s.parse().ok()).map(Oid);
        Some(OpClass {
            oid: oid(next())?,
            name: next()?,
            input: oid(next())?,
            family: oid(next())?,
            default: next()? == "t",
            key: oid(next())?,
        })
    };
    OPCLASS_TSV.lines().filter_map(parse).collect()
});

/// The b-tree operator class that an index on a column of that type uses.
pub(super) fn default_opclass(ty: Oid) -> Oid {
    let class_of = |ty: Oid| {
        OPCLASSES
            .iter()
            .find(|c| c.default && c.input == ty)
            .map(|c| c.oid)
    };
    let base = match ty {
        Oid::VARCHAR => Oid::TEXT,
        CIDR => INET,
        Oid::REGCLASS | Oid::REGTYPE | Oid::REGPROC => Oid::OID,
        other if other.is_enum() => Oid::ANYENUM,
        other => other,
    };
    class_of(base)
        .or_else(|| class_of(Oid::ANYARRAY))
        .unwrap_or_default()
}

/// The name of a b-tree operator class.
pub(crate) fn opclass_name(class: Oid) -> Option<&'static str> {
    OPCLASSES.iter().find(|c| c.oid == class).map(|c| c.name)
}

/// The b-tree operator class `name` for a key of type `ty`, which errors call `ty_name`; `None` if it is the
/// type's default.
pub(crate) fn opclass(name: &str, ty: Oid, ty_name: &str) -> Result<Option<Oid>, SqlError> {
    let Some(class) = OPCLASSES.iter().find(|c| c.name == name) else {
        let message =
            format!("operator class \"{name}\" does not exist for access method \"btree\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    };
    let default = default_opclass(ty);
    let input = OPCLASSES.iter().find(|c| c.oid == default).map(|c| c.input);
    // `text` and `varchar` are binary-coercible to `bpchar`.
    if input != Some(class.input) && (input, class.input) != (Some(Oid::TEXT), Oid::BPCHAR) {
        let message = format!("operator class \"{name}\" does not accept data type {ty_name}");
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    Ok((class.oid != default).then_some(class.oid))
}

pub(super) fn pg_opclass(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |c: &OpClass| {
        vec![
            Datum::Oid(c.oid),
            fixed_oid(B_TREE),
            Datum::text(c.name),
            Datum::Oid(PG_CATALOG),
            fixed_oid(10),
            Datum::Oid(c.family),
            Datum::Oid(c.input),
            Datum::Bool(c.default),
            Datum::Oid(c.key),
        ]
    };
    Ok(OPCLASSES.iter().map(row).collect())
}

pub(super) fn pg_opfamily(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |line: &'static str| {
        let (oid, name) = line.split_once('\t')?;
        Some(vec![
            fixed_oid(oid.parse().ok()?),
            fixed_oid(B_TREE),
            Datum::text(name),
            Datum::Oid(PG_CATALOG),
            fixed_oid(10),
        ])
    };
    Ok(OPFAMILY_TSV.lines().filter_map(row).collect())
}

pub(super) fn pg_am(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(vec![
        vec![
            fixed_oid(2),
            Datum::text("heap"),
            fixed_oid(3),
            Datum::text("t"),
        ],
        vec![
            fixed_oid(B_TREE),
            Datum::text("btree"),
            fixed_oid(330),
            Datum::text("i"),
        ],
    ])
}

pub(super) fn pg_collation(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |oid: u32, name: &str, provider: &str, locale: Option<&str>| {
        vec![
            fixed_oid(oid),
            Datum::text(name),
            Datum::Oid(PG_CATALOG),
            fixed_oid(10),
            Datum::text(provider),
            Datum::Bool(true),
            Datum::Int4(-1),
            text_or_null(locale),
            text_or_null(locale),
            NULL,
            NULL,
        ]
    };
    Ok(vec![
        row(100, "default", "d", None),
        row(950, "C", "c", Some("C")),
        row(951, "POSIX", "c", Some("POSIX")),
    ])
}

pub(super) fn pg_language(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(vec![vec![
        fixed_oid(12),
        Datum::text("internal"),
        fixed_oid(10),
        Datum::Bool(false),
        Datum::Bool(false),
        INVALID_OID,
        INVALID_OID,
        fixed_oid(2246),
        NULL,
    ]])
}

pub(super) fn pg_tablespace(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(vec![
        vec![
            fixed_oid(1663),
            Datum::text("pg_default"),
            fixed_oid(10),
            NULL,
            NULL,
        ],
        vec![
            fixed_oid(1664),
            Datum::text("pg_global"),
            fixed_oid(10),
            NULL,
            NULL,
        ],
    ])
}

/// Privileges as an array of aclitem texts.
fn acl(items: &[&str]) -> Datum {
    array(
        Oid::ACLITEM,
        items.iter().map(|i| Datum::text(*i)).collect(),
    )
}

/// The privileges on system schemas.
const SYSTEM_RIGHTS: &[&str] = &["postgres=UC/postgres", "=U/postgres"];

/// pg_dump writes GRANT for privileges that differ from these.
pub(super) fn pg_init_privs(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |(schema, source): (Oid, &str)| {
        vec![
            Datum::Oid(schema),
            fixed_oid(PG_NAMESPACE),
            Datum::Int4(0),
            Datum::text(source),
            acl(SYSTEM_RIGHTS),
        ]
    };
    Ok([(PG_CATALOG, "i"), (PONTOON_INTERNAL, "e")].map(row).into())
}

pub(super) fn pg_namespace(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |schema: &SchemaDesc| {
        let (owner, rights) = match schema.oid {
            PUBLIC => (
                Oid(6171),
                acl(&[
                    "pg_database_owner=UC/pg_database_owner",
                    "=U/pg_database_owner",
                ]),
            ),
            PG_CATALOG | INFORMATION_SCHEMA | PONTOON_INTERNAL => {
                (schema.owner, acl(SYSTEM_RIGHTS))
            }
            _ => (schema.owner, NULL),
        };
        vec![
            Datum::Oid(schema.oid),
            Datum::text(schema.name.as_str()),
            Datum::Oid(owner),
            rights,
        ]
    };
    Ok(s.schemas.values().map(|x| row(x)).collect())
}

pub(super) fn pg_database(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = s.databases.0.values().map(|d| {
        vec![
            Datum::Oid(d.oid),
            Datum::text(d.name.as_str()),
            Datum::Oid(d.owner),
            Datum::Int4(6),
            Datum::text("c"),
            Datum::Bool(d.is_template),
            Datum::Bool(d.allows_connections),
            Datum::Int4(d.connection_limit),
            INVALID_OID,
            INVALID_OID,
            fixed_oid(1663),
            Datum::text(LOCALE),
            Datum::text(LOCALE),
            NULL,
            NULL,
            NULL,
        ]
    });
    Ok(rows.collect())
}

pub(super) fn pg_db_role_setting(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let databases = s.databases.0.values().filter(|d| !d.settings.is_empty());
    let rows = databases.map(|d| {
        let settings = d
            .settings
            .iter()
            .map(|(name, value)| Datum::text(format!("{name}={value}")));
        vec![
            Datum::Oid(d.oid),
            INVALID_OID,
            array(Oid::TEXT, settings.collect()),
        ]
    });
    Ok(rows.collect())
}

pub(super) fn pg_description(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |oid: Oid, class: u32, column: i16, text: &str| {
        vec![
            Datum::Oid(oid),
            fixed_oid(class),
            Datum::Int4(i32::from(column)),
            Datum::text(text),
        ]
    };
    let mut rows = vec![
        row(Oid(2), PG_AM, 0, "heap table access method"),
        row(Oid(B_TREE), PG_AM, 0, "b-tree index access method"),
    ];
    for schema in s.schemas.values() {
        if let Some(text) = &schema.comment {
            rows.push(row(schema.oid, PG_NAMESPACE, 0, text));
        }
    }
    for (_, x) in s.installed_extensions() {
        rows.extend(x.comment.map(|text| row(x.oid, PG_EXTENSION, 0, &text)));
    }
    for ty in s.types.values() {
        rows.extend(ty.comment.iter().map(|text| row(ty.oid, PG_TYPE, 0, text)));
    }
    for seq in s.sequences.values() {
        if let Some(text) = &seq.comment {
            rows.push(row(seq.oid, PG_CLASS, 0, text));
        }
    }
    for table in s.tables.values() {
        if let Some(text) = &table.comment {
            rows.push(row(table.oid, PG_CLASS, 0, text));
        }
        for (_, column) in table.live_columns() {
            if let Some(text) = &column.comment {
                rows.push(row(table.oid, PG_CLASS, column.attnum, text));
            }
        }
        for (constraint, text) in &table.constraint_comments {
            rows.push(row(*constraint, PG_CONSTRAINT, 0, text));
        }
        for index in &table.indexes {
            if let Some(text) = &index.comment {
                rows.push(row(index.oid, PG_CLASS, 0, text));
            }
        }
    }
    Ok(rows)
}

pub(super) fn pg_shdescription(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = s.databases.0.values().filter_map(|d| {
        Some(vec![
            Datum::Oid(d.oid),
            fixed_oid(PG_DATABASE),
            Datum::text(d.comment.as_deref()?),
        ])
    });
    Ok(rows.collect())
}
