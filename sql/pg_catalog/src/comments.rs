//! Finds the comment of one object: `obj_description`, `col_description` and `shobj_description`.

use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_types::Oid;

use crate::compositions::class_of_function;
use crate::constraints::{PG_CONSTRAINT, PG_NAMESPACE};
use crate::describe::index;
use crate::extension::PG_EXTENSION;
use crate::relations::PG_CLASS;
use crate::rights::policies::{PG_POLICY, policy};
use crate::system::built_in::COMMENTS;
use crate::system::registered::PG_TYPE;
use crate::tables::find;
use crate::triggers::PG_TRIGGER;

/// The comment of an object. `catalog` names its catalog, such as pg_class; `None` searches all.
pub(crate) fn of_object(s: &CatalogSnapshot, oid: Oid, catalog: Option<&str>) -> Option<String> {
    let class = catalog.map(|name| find("pg_catalog", name).map_or(0, |table| table.oid.0));
    let of = |wanted: u32| class.is_none_or(|c| c == wanted);
    let relation = || {
        let table = s.tables.get(&oid).filter(|x| !x.is_composite());
        let table = table.and_then(|x| x.comment.clone());
        let sequence = || s.sequences.get(&oid).and_then(|x| x.comment.clone());
        table
            .or_else(sequence)
            .or_else(|| index(s, oid).and_then(|(_, i)| i.comment.clone()))
    };
    let schema = || s.schemas.get(&oid).and_then(|x| x.comment.clone());
    let constraint = || {
        let of_table = s
            .owning_table(oid)
            .into_iter()
            .flat_map(|own| &own.constraint_comments);
        let mut comments = of_table.chain(s.domains().flat_map(|(_, own)| &own.check_comments));
        comments.find_map(|(of, text)| (*of == oid).then(|| text.clone()))
    };
    let built_in = || {
        COMMENTS
            .get(&oid)
            .filter(|(class, _)| of(*class))
            .map(|(_, text)| text.to_string())
    };
    of(PG_CLASS)
        .then(relation)
        .flatten()
        .or_else(|| of(PG_NAMESPACE).then(schema).flatten())
        .or_else(|| of(PG_CONSTRAINT).then(constraint).flatten())
        .or_else(|| s.type_desc(oid).filter(|_| of(PG_TYPE))?.comment.clone())
        .or_else(|| {
            s.installed_extensions()
                .find(|(x, _)| x.oid == oid && of(PG_EXTENSION))?
                .1
                .comment
        })
        .or_else(|| {
            let found = s.replication.get(&oid);
            found
                .filter(|own| of(crate::replication::class_of(own)))?
                .comment
                .clone()
        })
        .or_else(|| {
            s.collations
                .get(&oid)
                .filter(|_| of(crate::collations::PG_COLLATION))?
                .comment
                .clone()
        })
        .or_else(|| {
            s.functions
                .get(&oid)
                .filter(|own| of(class_of_function(own)))?
                .comment
                .clone()
        })
        .or_else(built_in)
        .or_else(|| {
            crate::triggers::trigger(s, oid)
                .filter(|_| of(PG_TRIGGER))?
                .1
                .comment
                .clone()
        })
        .or_else(|| {
            s.rule(oid)
                .filter(|_| of(crate::relations::PG_REWRITE))?
                .1
                .comment
                .clone()
        })
        .or_else(|| {
            (class == Some(PG_POLICY))
                .then(|| policy(s, oid))??
                .1
                .comment
                .clone()
        })
}

/// The comment of a column; for attnum 0, that of its relation.
pub(crate) fn of_column(s: &CatalogSnapshot, relation: Oid, attnum: i64) -> Option<String> {
    if attnum == 0 {
        return of_object(s, relation, Some("pg_class"));
    }
    let mut columns = s.tables.get(&relation)?.live_columns();
    columns
        .find(|(_, own)| i64::from(own.attnum) == attnum)?
        .1
        .comment
        .clone()
}

/// The comment of an object that all databases share.
pub(crate) fn of_shared(s: &CatalogSnapshot, oid: Oid, catalog: Option<&str>) -> Option<String> {
    match catalog? {
        "pg_database" => s.databases.0.get(&oid)?.comment.clone(),
        "pg_authid" => s.roles.get(oid)?.comment.clone(),
        _ => None,
    }
}
