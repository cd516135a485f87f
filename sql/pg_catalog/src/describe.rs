//! PostgreSQL's catalog information functions: definitions (`pg_get_*`), comments, sizes and other properties
//! of objects.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::AclClass;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{CatalogSnapshot, IndexDesc, PG_CATALOG, RelationKind, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::stored_sql::named_relations::{name_parts, visible_name};
use pontoon_catalog::stored_sql::pretty::pretty;
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_parse::statement::Deferral;
use pontoon_types::context::catalog::{CatalogFunction, PartitionProperty, RelationProperty};
use pontoon_types::regclass::check_name;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};
use sqlparser::ast::Ident;

use crate::compositions::{statistics_columns, statistics_definition};
use crate::constraints::foreign_keys;
use crate::definitions::{
    check_constraint, foreign_key_constraint, index_definition, key_constraint, qualified, quoted,
    view_definition, writable_columns,
};
use crate::later::not_null_definition;
use crate::live::sizes::{SizeParts, database_size, relation_size, tablespace_size};
use crate::quoted_names::with_all_quoted;
use crate::rights::inquiry::{has_privilege, has_role};
use crate::row::*;
use crate::system::system_tables::system_indexes;
use crate::{comments, index_property, object_names, partitions};

/// Evaluates `function`, one of the SQL functions that describe partitions, for `relation`.
fn of_partitions(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    function: PartitionProperty,
    relation: Oid,
) -> Datum {
    match function {
        PartitionProperty::Key => {
            text_or_null(table(s, relation).and_then(|t| partitions::key_definition(t, cx)))
        }
        PartitionProperty::Constraint => text_or_null(
            table(s, relation).and_then(|t| partitions::constraint_definition(s, t, cx)),
        ),
        PartitionProperty::Root => partitions::ancestors(s, relation)
            .pop()
            .map_or(NULL, Datum::Oid),
        PartitionProperty::Ancestors => array(
            Oid::OID,
            partitions::ancestors(s, relation)
                .into_iter()
                .map(Datum::Oid)
                .collect(),
        ),
        // The values of all rows, in turn.
        PartitionProperty::Tree => array(Oid::ANYELEMENT, partitions::tree(s, relation).concat()),
    }
}

/// The writes that a relation takes, as bits: 4 for UPDATE, 8 for INSERT, 16 for DELETE.
fn write_events(s: &CatalogSnapshot, cx: &dyn EvalContext, relation: Oid) -> i32 {
    let by_rules = s
        .tables
        .get(&relation)
        .map_or(0, |own| crate::rules::replaced_events(own));
    match writable_columns(relation, s, cx) {
        Some(columns) if columns.contains(&true) => 28,
        Some(_) => 16 | by_rules,
        None => by_rules,
    }
}

fn is_column_updatable(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    relation: Oid,
    attnum: i64,
) -> bool {
    if s.tables
        .get(&relation)
        .is_some_and(|own| crate::rules::replaced_events(own) & 20 == 20)
    {
        return attnum > 0;
    }
    let found = writable_columns(relation, s, cx).zip(usize::try_from(attnum - 1).ok());
    found
        .is_some_and(|(columns, at)| table(s, relation).is_some() || columns.get(at) == Some(&true))
}

/// Evaluates a catalog information function. A missing object yields NULL wherever it does
/// in PostgreSQL.
pub fn describe(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    function: CatalogFunction,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    use CatalogFunction as F;
    let value = evaluate(s, cx, search_path, function, args)?;
    let is_definition = matches!(
        function,
        F::Expression
            | F::IndexDefinition
            | F::ConstraintDefinition
            | F::ViewDefinition
            | F::TriggerDefinition
            | F::ArgumentDefault
            | F::Function(_)
            | F::Partition(_)
    );
    let quotes = |text: &&str| {
        is_definition
            && !text.starts_with("FOR VALUES ")
            && cx.setting("quote_all_identifiers").as_deref() == Some("on")
    };
    let Some(text) = value.as_str().filter(quotes) else {
        return Ok(value);
    };
    // A query in its written layout can have keywords in lower case.
    let quoted = with_all_quoted(text);
    let has_query =
        matches!(function, F::ViewDefinition) || text.to_ascii_lowercase().contains("select ");
    let is_valid = !has_query
        || pontoon_parse::split(&quoted).is_ok()
        || pontoon_parse::expression(&quoted).is_ok();
    Ok(if is_valid { Datum::text(quoted) } else { value })
}

fn evaluate(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    function: CatalogFunction,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    let oid = |i: usize| as_oid(args.get(i));
    let text = |i: usize| args.get(i).and_then(Datum::as_str);
    let flag = |i: usize| matches!(args.get(i), Some(Datum::Bool(true)));
    let number = |i: usize| args.get(i).and_then(Datum::as_i64).unwrap_or(0);
    Ok(match function {
        CatalogFunction::RoleName => Datum::text(s.roles.name_of(oid(0))),
        CatalogFunction::RoleOid => text(0)
            .and_then(|name| s.roles.named(name).ok())
            .map_or(NULL, |role| Datum::Oid(role.oid)),
        CatalogFunction::HasRole => has_role(s, cx, search_path, args)?,
        CatalogFunction::HasPrivilege(kind) => has_privilege(s, cx, search_path, kind, args)?,
        CatalogFunction::RowSecurityActive => {
            let found =
                text(0).map_or(Ok(oid(0)), |name| relation_named(s, cx, search_path, name))?;
            let rights = s.rights(cx.current_role());
            Datum::Bool(table(s, found).is_some_and(|table| rights.is_subject_to_policies(table)))
        }
        // A partition bound is no expression.
        CatalogFunction::Expression
            if text(0).is_some_and(|text| text.starts_with("FOR VALUES ")) =>
        {
            text_or_null(text(0))
        }
        CatalogFunction::Partition(property) => of_partitions(s, cx, property, oid(0)),
        CatalogFunction::Expression => {
            let shown = text(0).map(|expr| shown_sql(expr, cx));
            text_or_null(shown.map(|expr| if flag(2) { pretty(&expr) } else { expr }))
        }
        CatalogFunction::IndexDefinition => {
            text_or_null(indexdef(s, cx, search_path, (oid(0), number(1)), flag(2)))
        }
        CatalogFunction::ConstraintDefinition => text_or_null(
            constraintdef(s, cx, search_path, oid(0), flag(1))
                .or_else(|| not_null_definition(s, oid(0))),
        ),
        CatalogFunction::ViewDefinition => {
            let found =
                text(0).map_or(Ok(oid(0)), |name| relation_named(s, cx, search_path, name))?;
            // A width to wrap at implies the pretty form.
            let is_pretty = flag(1) || matches!(args.get(1), Some(Datum::Int4(_)));
            text_or_null(view(s, found).map(|view| view_definition(view, is_pretty, s, cx)))
        }
        CatalogFunction::RuleDefinition => {
            text_or_null(ruledef(s, cx, search_path, oid(0), flag(1)))
        }
        CatalogFunction::SerialSequence => {
            let table = relation_named(s, cx, search_path, text(0).unwrap_or(""))?;
            serial_sequence(s, table, text(1).unwrap_or(""))?
        }
        CatalogFunction::ObjectComment => text_or_null(comments::of_object(s, oid(0), text(1))),
        CatalogFunction::ColumnComment => text_or_null(comments::of_column(s, oid(0), number(1))),
        CatalogFunction::SharedObjectComment => {
            text_or_null(comments::of_shared(s, oid(0), text(1)))
        }
        CatalogFunction::ArgumentDefault => {
            text_or_null(crate::functions::default_text(s, cx, oid(0), args.get(1)))
        }
        CatalogFunction::Function(part) => {
            text_or_null(crate::functions::describe(s, cx, part, oid(0)))
        }
        CatalogFunction::DescribeObject => {
            object_names::description(s, cx, (oid(0), oid(1), number(2)))?
        }
        CatalogFunction::IdentifyObject => {
            object_names::identification(s, cx, (oid(0), oid(1), number(2)))?
        }
        CatalogFunction::SequenceParameters => sequence_parameters(s, cx, oid(0))?,
        CatalogFunction::TablespaceLocation => Datum::text(""),
        CatalogFunction::DatabaseSize => database_size(s, cx, (text(0), oid(0)))?,
        CatalogFunction::TablespaceSize => tablespace_size(cx, (text(0), oid(0)))?,
        CatalogFunction::CollationOid => collation_oid(s, search_path, text(0).unwrap_or_default()),
        CatalogFunction::Type(property) => {
            crate::type_shape::type_property(property, args).unwrap_or_default()
        }
        CatalogFunction::TriggerDefinition => text_or_null(crate::triggers::definition(
            s,
            cx,
            search_path,
            oid(0),
            flag(1),
        )),
        CatalogFunction::StatisticsDefinition => text_or_null(statistics_definition(s, cx, oid(0))),
        CatalogFunction::StatisticsColumns => text_or_null(statistics_columns(s, oid(0))),
        CatalogFunction::StatisticsExpressions => NULL,
        CatalogFunction::Relation(property) => of_relation(s, cx, property, oid(0), args)?,
    })
}

fn as_oid(argument: Option<&Datum>) -> Oid {
    match argument {
        Some(Datum::Oid(oid)) => *oid,
        Some(other) => Oid(other
            .as_i64()
            .and_then(|v| u32::try_from(v).ok())
            .unwrap_or_default()),
        None => Oid::INVALID,
    }
}

fn collation_oid(s: &CatalogSnapshot, search_path: &[String], name: &str) -> Datum {
    let name = Vec::from_iter(name_parts(name).into_iter().map(Ident::new));
    s.collation_named(search_path, &name.into())
        .map_or(NULL, |found| Datum::Oid(found.oid))
}

/// Evaluates a function whose first argument, `oid`, is a relation or an access method.
fn of_relation(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    function: RelationProperty,
    oid: Oid,
    args: &[Datum],
) -> Result<Datum, SqlError> {
    let (number, text) = (
        args.get(1).and_then(Datum::as_i64).unwrap_or(0),
        args.last().and_then(Datum::as_str),
    );
    let property = &text.unwrap_or_default().to_ascii_lowercase();
    let truth = |found: Option<bool>| found.map_or(NULL, Datum::Bool);
    Ok(match function {
        RelationProperty::IsPublishable => truth(
            cx.catalog()
                .relation_name(oid)
                .map(|_| table(s, oid).is_some()),
        ),
        RelationProperty::IsUpdatable => Datum::Int4(write_events(s, cx, oid)),
        RelationProperty::IsColumnUpdatable => Datum::Bool(is_column_updatable(s, cx, oid, number)),
        RelationProperty::Size => relation_size(s, cx, oid, SizeParts::of_fork(text)?)?,
        RelationProperty::TableSize => relation_size(s, cx, oid, SizeParts::Own)?,
        RelationProperty::IndexesSize => relation_size(s, cx, oid, SizeParts::Indexes)?,
        RelationProperty::TotalSize => relation_size(s, cx, oid, SizeParts::Both)?,
        // No relation has a file of its own.
        RelationProperty::FilePath | RelationProperty::FileNode => NULL,
        RelationProperty::ReplicaIdentityIndex => table(s, oid)
            .and_then(|table| match table.tuning.replica_identity {
                None | Some('d') => table.declared_primary_key().map(|key| key.oid),
                Some(_) => table.tuning.replica_identity_index,
            })
            .map_or(NULL, Datum::Oid),
        RelationProperty::OfMethod => truth(index_property::of_method(oid, property)),
        RelationProperty::OfIndex => {
            truth(index(s, oid).and_then(|(_, index)| index_property::of_index(index, property)))
        }
        RelationProperty::OfIndexColumn => truth(
            index(s, oid).and_then(|(_, index)| index_property::of_column(index, number, property)),
        ),
        RelationProperty::IndexPosition => index(s, oid)
            .and_then(|(table, index)| {
                let mut all = index
                    .positions()
                    .into_iter()
                    .chain(index.include.iter().copied());
                all.position(|at| {
                    table
                        .columns
                        .get(at)
                        .is_some_and(|column| i64::from(column.attnum) == number)
                })
            })
            .map_or(NULL, |at| count_int4(at + 1)),
    })
}

fn table(s: &CatalogSnapshot, oid: Oid) -> Option<&TableDesc> {
    s.tables
        .get(&oid)
        .map(AsRef::as_ref)
        .filter(|x| x.kind == RelationKind::Table)
}

fn view(s: &CatalogSnapshot, oid: Oid) -> Option<&TableDesc> {
    s.tables
        .get(&oid)
        .map(AsRef::as_ref)
        .filter(|x| x.view.is_some())
}

pub(crate) fn index(s: &CatalogSnapshot, oid: Oid) -> Option<(&TableDesc, &IndexDesc)> {
    let Some(table) = s.owning_table(oid) else {
        return system_indexes().find(|(_, index)| index.oid == oid);
    };
    Some((table, table.indexes.iter().find(|index| index.oid == oid)?))
}

/// The whole definition (column 0), or one column. The pretty form omits redundant parentheses, and a schema
/// that is in the search path.
fn indexdef(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    (oid, column): (Oid, i64),
    is_pretty: bool,
) -> Option<String> {
    let (table, index) = index(s, oid)?;
    if column == 0 {
        let name = match is_pretty {
            true if table.schema == PG_CATALOG => table.name.clone(),
            true => visible_name(s, search_path, table.schema, &table.name),
            false => qualified(&table.schema_name, &table.name),
        };
        return Some(index_definition((table, index), &name, is_pretty, cx));
    }
    // One column is printed without ordering, as PostgreSQL does.
    let keys = index
        .columns
        .iter()
        .map(|key| key.text(table, is_pretty, cx));
    let included = table.columns_at(&index.include).map(|c| quoted(&c.name));
    let at = usize::try_from(column - 1).unwrap_or(usize::MAX);
    Some(keys.chain(included).nth(at).unwrap_or_default())
}

fn constraintdef(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    oid: Oid,
    is_pretty: bool,
) -> Option<String> {
    let mut of_domains = s.domains().flat_map(|(_, domain)| &domain.checks);
    if let Some(check) = of_domains.find(|check| check.oid == oid) {
        return Some(check_constraint(check, false, is_pretty, cx));
    }
    if let Some((table, index)) = system_indexes().find(|(_, index)| index.constraint == Some(oid))
    {
        return Some(key_constraint(table, index, is_pretty, cx));
    }
    s.owning_table(oid).and_then(|x| {
        if let Some((key, parent)) = foreign_keys(s, x).find(|(key, _)| key.oid == oid) {
            let name = visible_name(s, search_path, parent.schema, &parent.name);
            return Some(foreign_key_constraint(x, key, parent, &name));
        }
        if let Some(trigger) = x
            .triggers
            .iter()
            .find(|own| own.constraint.as_ref().is_some_and(|(own, _)| *own == oid))
        {
            return Some(
                match trigger.clauses.deferral {
                    Deferral::Never => "TRIGGER",
                    Deferral::InitiallyImmediate => "TRIGGER DEFERRABLE",
                    Deferral::InitiallyDeferred => "TRIGGER DEFERRABLE INITIALLY DEFERRED",
                }
                .to_owned(),
            );
        }
        let check = x.checks.iter().find(|c| c.oid == oid);
        let key = || x.indexes.iter().find(|i| i.constraint == Some(oid));
        check
            .map(|c| check_constraint(c, !x.passes_on_check(&c.name), is_pretty, cx))
            .or_else(|| key().map(|i| key_constraint(x, i, is_pretty, cx)))
    })
}

/// Resolves a relation name given as text.
pub(crate) fn relation_named(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    text: &str,
) -> Result<Oid, SqlError> {
    let mut parts = name_parts(text);
    let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
    if let Some(schema) = &schema {
        cx.types().check_qualifier(schema)?;
    }
    let found = names::find(s, search_path, schema.as_deref(), &name).map(|found| found.oid());
    let found = found
        .or_else(|| crate::system_relation_oid(schema.as_deref().unwrap_or("pg_catalog"), &name));
    found.ok_or_else(|| {
        let malformed = check_name(text, "relation", 3).err();
        malformed.unwrap_or_else(|| names::missing(s, "relation", schema.as_deref(), &name))
    })
}

fn ruledef(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    search_path: &[String],
    oid: Oid,
    is_pretty: bool,
) -> Option<String> {
    if let Some((table, rule)) = s.rule(oid) {
        let name = is_pretty.then(|| visible_name(s, search_path, table.schema, &table.name));
        return Some(crate::rules::definition(
            s,
            cx,
            (table, rule),
            name.as_deref(),
        ));
    }
    let mut views = s.tables.values().filter(|x| x.view.is_some());
    let view = views.find(|x| crate::relations::derived_oid(x.oid, 0) == oid)?;
    let name = match is_pretty {
        true => visible_name(s, search_path, view.schema, &view.name),
        false => qualified(&view.schema_name, &view.name),
    };
    Some(format!(
        "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {}",
        view_definition(view, is_pretty, s, cx)
    ))
}

pub(crate) fn no_column(column: &str, relation: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_COLUMN,
        format!("column \"{column}\" of relation \"{relation}\" does not exist"),
    )
}

fn serial_sequence(s: &CatalogSnapshot, table: Oid, column: &str) -> Result<Datum, SqlError> {
    let Some(table) = s.tables.get(&table) else {
        return Ok(NULL);
    };
    let found = table.live_columns().find(|(_, c)| c.name == column);
    let (position, _) = found.ok_or_else(|| no_column(column, &table.name))?;
    let sequence = s
        .sequences_owned_by(table.oid)
        .find(|q| q.owned_by == Some((table.oid, position)));
    Ok(text_or_null(
        sequence.map(|q| qualified(&q.schema_name, &q.name)),
    ))
}

/// The fields of `pg_sequence_parameters`, as an array.
fn sequence_parameters(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    oid: Oid,
) -> Result<Datum, SqlError> {
    let Some(own) = s.sequences.get(&oid) else {
        return Err(match cx.catalog().relation_name(oid) {
            Some(_) => SqlError::new(
                SqlState::INTERNAL_ERROR,
                format!("cache lookup failed for sequence {}", oid.0),
            ),
            None => SqlError::new(
                SqlState::UNDEFINED_TABLE,
                format!("relation with OID {} does not exist", oid.0),
            ),
        });
    };
    let object = Securable::Sequence(Arc::clone(own));
    s.rights(cx.current_role())
        .check(&object, AclClass::Sequence.privileges())?;
    let mut fields = Vec::from([own.start, own.min, own.max, own.increment].map(Datum::Int8));
    fields.extend([
        Datum::Bool(own.cycle),
        Datum::Int8(own.cache),
        Datum::Oid(own.ty),
    ]);
    Ok(array(Oid::ANYELEMENT, fields))
}
