//! The catalog rows of schemas, databases, tablespaces and comments.
//! Literal OIDs are PostgreSQL's: 10 is the role `postgres`.

use pontoon_base::error::SqlError;
use pontoon_base::privileges::{AclClass, Privileges};

use pontoon_catalog::desc::{CatalogSnapshot, PG_CATALOG, PONTOON_INTERNAL, SchemaDesc};
use pontoon_catalog::listing::Listing;
use pontoon_types::acl::{Acl, POSTGRES_ROLE, PUBLIC_ROLE};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use crate::collations::PG_COLLATION;
use crate::compositions::class_of_function;
use crate::constraints::{PG_CONSTRAINT, PG_NAMESPACE};
use crate::extension::PG_EXTENSION;
use crate::relations::PG_CLASS;
use crate::rights::grants::acl_array;
use crate::rights::policies::PG_POLICY;
use crate::rights::roles::PG_AUTHID;
use crate::row::*;
use crate::system::built_in::COMMENTS;
use crate::system::registered::PG_TYPE;
use crate::triggers::PG_TRIGGER;

/// Oid of pg_database.
pub(crate) const PG_DATABASE: u32 = 1262;

type Rows = Result<Vec<Row>, SqlError>;

pub(crate) fn pg_tablespace(_: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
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

/// The initial privileges of pg_catalog and pontoon_internal, so that pg_dump writes no GRANT for these schemas
/// unless they have changed.
pub(crate) fn pg_init_privs(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let initial = Acl::granted_by(
        POSTGRES_ROLE,
        [
            (POSTGRES_ROLE, AclClass::Schema.privileges()),
            (PUBLIC_ROLE, Privileges::USAGE),
        ],
    );
    let row = |(schema, source): (Oid, &str)| {
        vec![
            Datum::Oid(schema),
            fixed_oid(PG_NAMESPACE),
            Datum::Int4(0),
            Datum::text(source),
            acl_array(s, Some(&initial)),
        ]
    };
    let schemas = [(PG_CATALOG, "i"), (PONTOON_INTERNAL, "e")].into_iter();
    Ok(schemas
        .filter(|(schema, _)| s.lists_schema(*schema))
        .map(row)
        .collect())
}

pub(crate) fn pg_namespace(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |schema: &SchemaDesc| {
        vec![
            Datum::Oid(schema.oid),
            Datum::text(schema.name.as_str()),
            Datum::Oid(schema.owner),
            acl_array(s, schema.grants.acl.as_ref()),
        ]
    };
    Ok(s.shown_schemas().map(|x| row(x)).collect())
}

pub(crate) fn pg_database(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let rows = s.databases.0.values().map(|d| {
        vec![
            Datum::Oid(d.oid),
            Datum::text(d.name.as_str()),
            Datum::Oid(d.owner),
            Datum::Int4(6),
            Datum::text(if d.locale.icu.is_some() { "i" } else { "c" }),
            Datum::Bool(d.is_template),
            Datum::Bool(d.allows_connections),
            Datum::Int4(d.connection_limit),
            INVALID_OID,
            INVALID_OID,
            fixed_oid(1663),
            Datum::text(&*d.locale.collate),
            Datum::text(&*d.locale.ctype),
            text_or_null(d.locale.icu.as_deref()),
            NULL,
            acl_array(s, d.grants.acl.as_ref()),
        ]
    });
    Ok(rows.collect())
}

pub(crate) fn pg_description(s: &CatalogSnapshot, listing: &Listing, _: &dyn EvalContext) -> Rows {
    let row = |oid: Oid, class: u32, column: i16, text: &str| {
        vec![
            Datum::Oid(oid),
            fixed_oid(class),
            Datum::Int4(i32::from(column)),
            Datum::text(text),
        ]
    };
    let built_in = COMMENTS.iter().filter(|(oid, _)| listing.has(**oid, ""));
    let mut rows = Vec::from_iter(built_in.map(|(oid, (class, text))| row(*oid, *class, 0, text)));
    for schema in s.shown_schemas() {
        if let Some(text) = &schema.comment {
            rows.push(row(schema.oid, PG_NAMESPACE, 0, text));
        }
    }
    for (_, x) in s.installed_extensions() {
        rows.extend(x.comment.map(|text| row(x.oid, PG_EXTENSION, 0, &text)));
    }
    for x in s.collations.values() {
        rows.extend(
            x.comment
                .iter()
                .map(|text| row(x.oid, PG_COLLATION, 0, text)),
        );
    }
    for f in s.functions.values() {
        rows.extend(
            f.comment
                .iter()
                .map(|text| row(f.oid, class_of_function(f), 0, text)),
        );
    }
    for ty in s.types.values() {
        rows.extend(ty.comment.iter().map(|text| row(ty.oid, PG_TYPE, 0, text)));
    }
    for (check, text) in s.domains().flat_map(|(_, own)| &own.check_comments) {
        rows.push(row(*check, PG_CONSTRAINT, 0, text));
    }
    for seq in listing.sequences(s) {
        if let Some(text) = &seq.comment {
            rows.push(row(seq.oid, PG_CLASS, 0, text));
        }
    }
    for table in listing.tables(s) {
        if let Some(text) = &table.comment {
            rows.push(
                match table.oid.row_type().filter(|_| table.is_composite()) {
                    Some(ty) => row(ty, PG_TYPE, 0, text),
                    None => row(table.oid, PG_CLASS, 0, text),
                },
            );
        }
        for (_, column) in table.live_columns() {
            if let Some(text) = &column.comment {
                rows.push(row(table.oid, PG_CLASS, column.attnum, text));
            }
        }
        for (constraint, text) in &table.constraint_comments {
            rows.push(row(*constraint, PG_CONSTRAINT, 0, text));
        }
        for trigger in &table.triggers {
            rows.extend(
                trigger
                    .comment
                    .iter()
                    .map(|text| row(trigger.oid, PG_TRIGGER, 0, text)),
            );
        }
        for rule in &table.rules {
            let comment = rule.comment.iter();
            rows.extend(comment.map(|text| row(rule.oid, crate::relations::PG_REWRITE, 0, text)));
        }
        for policy in &table.row_security.policies {
            rows.extend(
                policy
                    .comment
                    .iter()
                    .map(|text| row(policy.oid, PG_POLICY, 0, text)),
            );
        }
        for index in &table.indexes {
            if let Some(text) = &index.comment {
                rows.push(row(index.oid, PG_CLASS, 0, text));
            }
        }
    }
    for own in s.replication.values() {
        let class = crate::replication::class_of(own);
        rows.extend(own.comment.iter().map(|text| row(own.oid, class, 0, text)));
    }
    Ok(rows)
}

pub(crate) fn pg_shdescription(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let databases = s
        .databases
        .0
        .values()
        .map(|d| (d.oid, PG_DATABASE, &d.comment));
    let all = databases.chain(
        s.roles
            .all()
            .map(|role| (role.oid, PG_AUTHID, &role.comment)),
    );
    let rows = all.filter_map(|(oid, class, comment)| {
        Some(vec![
            Datum::Oid(oid),
            fixed_oid(class),
            Datum::text(comment.as_deref()?),
        ])
    });
    Ok(rows.collect())
}
