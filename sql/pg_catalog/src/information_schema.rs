//! The views of information_schema.
//!
//! Unlike pg_catalog, they show only what the current role owns or has a privilege on.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::rights::Rights;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, Identity, IndexKind, RelationKind, SchemaDesc, SequenceDesc,
    TableDesc,
};
use pontoon_catalog::listing::Listing;
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_catalog::virtual_tables::CatalogRowsFn;
use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerTiming};
use pontoon_parse::is_temporary;
use pontoon_parse::statement::Deferral;
use pontoon_types::acl::HeldPrivileges;
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType};

use crate::constraints::{attnums, foreign_keys, key_attnums, key_constraints};
use crate::definitions::{
    check_constraint, is_writable, referenced_columns, view_definition, writable_columns,
};
use crate::rights::{grants, roles};
use crate::row::*;
use crate::system::system_tables::{all_relations, system_table};
use crate::tables::TABLES;
use crate::type_shape::shape;
use crate::{collations, domains, usage};

type Rows = Result<Vec<Row>, SqlError>;

/// The name of the current database. The SQL standard calls a database a catalog.
pub(crate) fn catalog(s: &CatalogSnapshot) -> Datum {
    Datum::text(s.database_name())
}

/// The function that computes a view.
pub(crate) fn rows(name: &str) -> Option<CatalogRowsFn> {
    Some(match name {
        "information_schema_catalog_name" => |s, _| Ok(vec![vec![catalog(s)]]),
        "schemata" => schemata,
        "domains" => domains::domains,
        "domain_constraints" => domains::domain_constraints,
        "column_domain_usage" => domains::column_domain_usage,
        "attributes" => attributes,
        "views" => views,
        "triggers" => crate::triggers::triggers,
        "triggered_update_columns" => crate::triggers::triggered_update_columns,
        "sequences" => sequences,
        "table_constraints" => table_constraints,
        "referential_constraints" => referential_constraints,
        "key_column_usage" => key_column_usage,
        "constraint_column_usage" => constraint_column_usage,
        "constraint_table_usage" => constraint_table_usage,
        "check_constraints" => check_constraints,
        "character_sets" => character_sets,
        "collations" => collations::collations,
        "collation_character_set_applicability" => collations::character_sets,
        "routines" => crate::functions::routines,
        "parameters" => crate::functions::parameters,
        "routine_privileges" => grants::routine_privileges::<true>,
        "role_routine_grants" => grants::routine_privileges::<false>,
        "view_table_usage" => usage::view_table_usage,
        "view_column_usage" => usage::view_column_usage,
        "view_routine_usage" => usage::view_routine_usage,
        "column_udt_usage" => usage::column_udt_usage,
        "domain_udt_usage" => usage::domain_udt_usage,
        "element_types" => usage::element_types,
        "enabled_roles" => roles::enabled_roles,
        "applicable_roles" => roles::applicable_roles,
        "table_privileges" => grants::table_privileges::<true>,
        "role_table_grants" => grants::table_privileges::<false>,
        "column_privileges" => grants::column_privileges::<true>,
        "role_column_grants" => grants::column_privileges::<false>,
        "udt_privileges" => grants::udt_privileges::<true>,
        "role_udt_grants" => grants::udt_privileges::<false>,
        "user_defined_types" => usage::user_defined_types,
        "usage_privileges" => grants::usage_privileges::<true>,
        "role_usage_grants" => grants::usage_privileges::<false>,
        _ => return None,
    })
}

/// The tables and views on which a role has any privilege or that it owns. The SQL standard has no materialized
/// views.
pub(crate) fn standard_tables<'a>(
    s: &'a CatalogSnapshot,
    listing: &Listing,
    rights: &Rights<'_>,
) -> Vec<&'a Arc<TableDesc>> {
    let mut listed = listing.tables(s);
    listed.retain(|x| {
        !x.is_materialized()
            && !x.is_composite()
            && rights.held_on_any_column(x) != HeldPrivileges::default()
    });
    listed
}

/// The tables that a role owns, or on which it has a privilege other than SELECT.
fn changeable_tables<'a>(s: &'a CatalogSnapshot, rights: &Rights<'_>) -> Vec<&'a Arc<TableDesc>> {
    let is_shown = |table: &&Arc<TableDesc>| {
        let held = rights.held_on_any_column(table).usable;
        rights.has_privileges_of(table.owner)
            || ![Privileges::NONE, Privileges::SELECT].contains(&held)
    };
    all_relations(s).filter(is_shown).collect()
}

/// Whether a role owns an object or has a privilege on it.
pub(crate) fn is_accessible(rights: &Rights<'_>, object: &Securable) -> bool {
    rights.held(object) != HeldPrivileges::default()
}

fn schemata(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let is_shown = |x: &&Arc<SchemaDesc>| {
        rights.held(&Securable::Schema(Arc::clone(x))) != HeldPrivileges::default()
    };
    let row = |x: &Arc<SchemaDesc>| {
        let names = [
            catalog(s),
            Datum::text(x.name.as_str()),
            Datum::text(s.roles.name_of(x.owner)),
        ];
        names.into_iter().chain([NULL; 4]).collect()
    };
    Ok(s.shown_schemas().filter(is_shown).map(row).collect())
}

/// `of_type` is the relation of a typed table's type.
fn table_row(
    s: &CatalogSnapshot,
    (schema, name): (&str, &str),
    view: bool,
    writable: bool,
    of_type: Option<&TableDesc>,
) -> Row {
    vec![
        catalog(s),
        Datum::text(schema),
        Datum::text(name),
        Datum::text(match view {
            true => "VIEW",
            false if is_temporary(schema) => "LOCAL TEMPORARY",
            false => "BASE TABLE",
        }),
        NULL,
        NULL,
        of_type.map_or(NULL, |_| catalog(s)),
        of_type.map_or(NULL, |ty| Datum::text(ty.schema_name.as_str())),
        of_type.map_or(NULL, |ty| Datum::text(ty.name.as_str())),
        yes_or_no(writable),
        yes_or_no(of_type.is_some()),
        NULL,
    ]
}

pub(crate) fn tables(s: &CatalogSnapshot, listing: &Listing, cx: &dyn EvalContext) -> Rows {
    let mut rows: Vec<Row> = listing
        .among(s, &TABLES)
        .map(|v| table_row(s, (v.schema, v.name), v.kind == 'v', false, None))
        .collect();
    for x in standard_tables(s, listing, &s.rights(cx.current_role())) {
        let view = x.kind == RelationKind::View;
        let of_type = x
            .of_type
            .and_then(|ty| s.tables.get(&ty.relation_of_row_type()?));
        rows.push(table_row(
            s,
            (&x.schema_name, &x.name),
            view,
            is_writable(x, s, cx),
            of_type.map(|ty| &**ty),
        ));
    }
    Ok(rows)
}

/// A column of any relation.
struct RelationColumn<'a> {
    schema: &'a str,
    table: &'a str,
    name: &'a str,
    ordinal: i32,
    ty: PgType,
    /// `None` for a column of a system catalog or system view.
    column: Option<&'a ColumnDesc>,
    writable: bool,
}

pub(crate) fn columns(s: &CatalogSnapshot, listing: &Listing, cx: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for v in listing.among(s, &TABLES) {
        let mut described = system_table(v.oid)
            .into_iter()
            .flat_map(|table| &table.columns);
        for (ordinal, (name, ty)) in (1..).zip(v.columns) {
            rows.push(column_row(
                s,
                cx,
                &RelationColumn {
                    schema: v.schema,
                    table: v.name,
                    name,
                    ordinal,
                    ty: PgType::new(*ty),
                    column: described.next(),
                    writable: false,
                },
            ));
        }
    }
    let rights = s.rights(cx.current_role());
    for table in standard_tables(s, listing, &rights) {
        let mut writable = writable_columns(table.oid, s, cx).into_iter().flatten();
        let whole = rights.held(&Securable::Relation(Arc::clone(table)));
        for (_, column) in table.live_columns() {
            let writable = writable.next().unwrap_or_default();
            if whole | rights.held_on_column(table, column.attnum) == HeldPrivileges::default() {
                continue;
            }
            rows.push(column_row(
                s,
                cx,
                &RelationColumn {
                    schema: &table.schema_name,
                    table: &table.name,
                    name: &column.name,
                    ordinal: i32::from(column.attnum),
                    ty: column.ty,
                    column: Some(column),
                    writable,
                },
            ));
        }
    }
    Ok(rows)
}

/// The attributes of composite types.
fn attributes(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let mut rows = Vec::new();
    for ty in s
        .tables
        .values()
        .filter(|x| x.is_composite() && is_accessible(&rights, &Securable::Relation(Arc::clone(x))))
    {
        for (_, column) in ty.live_columns() {
            let (declared, ordinal) = (column.declared_type(), i32::from(column.attnum));
            let x = shape(declared);
            let mut row = vec![catalog(s)];
            row.extend([&ty.schema_name, &ty.name, &column.name].map(|name| Datum::text(&**name)));
            row.extend([Datum::Int4(ordinal), NULL, yes_or_no(true)]);
            row.extend([Datum::text(x.data_type), x.length, x.octets]);
            row.extend(std::iter::repeat_n(NULL, 6));
            row.extend([x.precision, x.radix, x.scale, x.datetime, NULL, NULL]);
            row.extend(domains::full_name(s, declared.oid));
            row.extend(std::iter::repeat_n(NULL, 4));
            row.extend([Datum::text(ordinal.to_string()), yes_or_no(false)]);
            rows.push(row);
        }
    }
    Ok(rows)
}

pub(crate) fn type_schema_and_name(s: &CatalogSnapshot, oid: Oid) -> [Datum; 2] {
    let Some(ty) = oid.underlying_user_type().and_then(|ty| s.type_desc(ty)) else {
        let schema = s
            .schema_of_built_in(oid)
            .and_then(|schema| s.schemas.get(&schema));
        return [
            Datum::text(schema.map_or("pg_catalog", |schema| &schema.name)),
            Datum::text(registry().type_info(oid).map_or("", |info| info.name)),
        ];
    };
    let name = match oid == ty.oid {
        true => ty.name.clone(),
        false => s.array_name(ty),
    };
    [
        text_or_null(s.schemas.get(&ty.schema).map(|schema| &*schema.name)),
        Datum::text(name),
    ]
}

fn column_row(s: &CatalogSnapshot, cx: &dyn EvalContext, d: &RelationColumn<'_>) -> Row {
    let declared = d.column.map_or(d.ty, ColumnDesc::declared_type);
    let domain = s.domain(declared.oid);
    let base = domain.map_or(declared, |domain| domain.declared_base());
    let x = shape(base);
    let identity = d.column.and_then(|c| c.identity);
    let sequence: Option<&SequenceDesc> = identity
        .and(d.column)
        .and_then(|c| c.sequence)
        .and_then(|oid| s.sequences.get(&oid))
        .map(AsRef::as_ref);
    let number = |f: fn(&SequenceDesc) -> i64| text_or_null(sequence.map(|q| f(q).to_string()));
    let generated = d.column.and_then(|c| c.generated.as_deref());
    let generated = generated.map(|text| shown_sql(text, cx));
    let default = d
        .column
        .filter(|c| c.generated.is_none())
        .and_then(crate::definitions::default_text);
    let not_null = d.column.is_some_and(|c| c.not_null) || domain.is_some_and(|d| d.not_null);
    let mut row = vec![
        catalog(s),
        Datum::text(d.schema),
        Datum::text(d.table),
        Datum::text(d.name),
        Datum::Int4(d.ordinal),
        text_or_null(default.map(|text| shown_sql(text, cx))),
        yes_or_no(!not_null),
        Datum::text(x.data_type),
        x.length,
        x.octets,
        x.precision,
        x.radix,
        x.scale,
        x.datetime,
    ];
    row.extend(std::iter::repeat_n(NULL, 5));
    let collation = collations::effective(d.ty.oid, d.column.and_then(|c| c.collation));
    row.extend(collations::full_name(s, collation));
    row.extend(domain.map_or([NULL; 3], |_| domains::full_name(s, declared.oid)));
    row.extend(domains::full_name(s, base.oid));
    row.extend([
        NULL,
        NULL,
        NULL,
        NULL,
        Datum::text(d.ordinal.to_string()),
        yes_or_no(false),
    ]);
    row.extend([
        yes_or_no(identity.is_some()),
        match identity {
            Some(Identity::Always) => Datum::text("ALWAYS"),
            Some(Identity::ByDefault) => Datum::text("BY DEFAULT"),
            None => NULL,
        },
        number(|q| q.start),
        number(|q| q.increment),
        number(|q| q.max),
        number(|q| q.min),
        yes_or_no(sequence.is_some_and(|q| q.cycle)),
        Datum::text(if generated.is_some() {
            "ALWAYS"
        } else {
            "NEVER"
        }),
        text_or_null(generated),
        yes_or_no(d.writable),
    ]);
    row
}

fn views(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let row = |schema: &str, name: &str, view: Option<&TableDesc>| {
        let writable = yes_or_no(view.is_some_and(|view| is_writable(view, s, cx)));
        let mut row = vec![
            catalog(s),
            Datum::text(schema),
            Datum::text(name),
            text_or_null(
                view.filter(|view| rights.has_privileges_of(view.owner))
                    .map(|view| view_definition(view, false, s, cx)),
            ),
            Datum::text(
                view.and_then(TableDesc::check_option)
                    .map_or("NONE", |option| option.keyword()),
            ),
            writable.clone(),
            writable,
        ];
        row.extend(
            [
                TriggerEvent::Update,
                TriggerEvent::Delete,
                TriggerEvent::Insert,
            ]
            .map(|event| {
                yes_or_no(
                    view.is_some_and(|own| own.has_row_trigger(TriggerTiming::InsteadOf, event)),
                )
            }),
        );
        row
    };
    let computed = TABLES
        .iter()
        .filter(|v| v.kind == 'v' && s.lists_virtual(v));
    let mut rows: Vec<Row> = computed.map(|v| row(v.schema, v.name, None)).collect();
    let own = standard_tables(s, &Listing::default(), &rights)
        .into_iter()
        .filter(|x| x.kind == RelationKind::View);
    rows.extend(own.map(|x| row(&x.schema_name, &x.name, Some(x))));
    Ok(rows)
}

fn sequences(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    // The sequence of an identity column is internal to that column.
    let internal = |q: &SequenceDesc| {
        let table = q
            .owned_by
            .and_then(|(oid, i)| Some((s.tables.get(&oid)?, i)));
        table
            .and_then(|(t, i)| t.columns.get(i))
            .is_some_and(|c| c.identity.is_some())
    };
    let row = |q: &SequenceDesc| {
        let x = shape(PgType::new(q.ty));
        vec![
            catalog(s),
            Datum::text(q.schema_name.as_str()),
            Datum::text(q.name.as_str()),
            Datum::text(x.data_type),
            x.precision,
            x.radix,
            x.scale,
            Datum::text(q.start.to_string()),
            Datum::text(q.min.to_string()),
            Datum::text(q.max.to_string()),
            Datum::text(q.increment.to_string()),
            yes_or_no(q.cycle),
        ]
    };
    Ok(s.sequences
        .values()
        .filter(|q| !internal(q) && is_accessible(&rights, &Securable::Sequence(Arc::clone(q))))
        .map(|q| row(q))
        .collect())
}

/// Catalog, schema and name of an object in the schema of a table.
pub(crate) fn qualified_name(s: &CatalogSnapshot, table: &TableDesc, name: &str) -> [Datum; 3] {
    [
        catalog(s),
        Datum::text(table.schema_name.as_str()),
        Datum::text(name),
    ]
}

/// Catalog, schema and name of a constraint, then of its table.
fn constraint_and_table_names(s: &CatalogSnapshot, table: &TableDesc, constraint: &str) -> Row {
    [
        qualified_name(s, table, constraint),
        qualified_name(s, table, &table.name),
    ]
    .concat()
}

/// PostgreSQL shows NOT NULL as a CHECK of this name.
fn not_null_name(table: &TableDesc, column: &ColumnDesc) -> String {
    format!(
        "{}_{}_{}_not_null",
        table.schema.0, table.oid.0, column.attnum
    )
}

fn not_nulls(table: &TableDesc) -> impl Iterator<Item = &ColumnDesc> {
    table.live_columns().map(|(_, c)| c).filter(|c| c.not_null)
}

fn table_constraints(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let mut rows = Vec::new();
    for table in changeable_tables(s, &rights) {
        let mut add = |name: &str, kind: &str, deferral: Deferral, distinct: Datum| {
            let mut row = constraint_and_table_names(s, table, name);
            let deferred = yes_or_no(deferral == Deferral::InitiallyDeferred);
            row.extend([
                Datum::text(kind),
                yes_or_no(deferral.is_deferrable()),
                deferred,
            ]);
            let is_unenforced = (table.checks.iter())
                .any(|own| own.name == name && own.is_unenforced)
                || (table.foreign_keys.iter()).any(|own| own.name == name && own.is_unenforced);
            row.extend([yes_or_no(!is_unenforced), distinct]);
            rows.push(row);
        };
        for (index, _) in key_constraints(table) {
            match index.declared_kind() {
                IndexKind::Primary => add(&index.name, "PRIMARY KEY", index.deferral, NULL),
                _ => add(
                    &index.name,
                    "UNIQUE",
                    index.deferral,
                    yes_or_no(!index.nulls_not_distinct),
                ),
            }
        }
        for key in &table.foreign_keys {
            add(&key.name, "FOREIGN KEY", key.deferral, NULL);
        }
        for check in &table.checks {
            add(&check.name, "CHECK", Deferral::Never, NULL);
        }
        for column in not_nulls(table) {
            add(
                &not_null_name(table, column),
                "CHECK",
                Deferral::Never,
                NULL,
            );
        }
    }
    Ok(rows)
}

fn column_names(table: &TableDesc, attnums: &[i16]) -> Vec<String> {
    let name = |n: &i16| {
        table
            .columns
            .iter()
            .find(|c| c.attnum == *n)
            .map(|c| c.name.clone())
    };
    attnums.iter().filter_map(name).collect()
}

fn key_column_usage(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let mut rows = Vec::new();
    for table in all_relations(s) {
        let is_whole = is_accessible(&rights, &Securable::Relation(Arc::clone(table)));
        let is_shown = |name: &str| {
            let mut named = table.columns.iter().filter(|column| column.name == name);
            is_whole
                || named.any(|column| {
                    rights.held_on_column(table, column.attnum) != HeldPrivileges::default()
                })
        };
        for (index, _) in key_constraints(table) {
            let names = column_names(table, &key_attnums(table, index));
            for (ordinal, column) in (1..).zip(names).filter(|(_, name)| is_shown(name)) {
                let mut row = constraint_and_table_names(s, table, &index.name);
                row.extend([Datum::text(column), Datum::Int4(ordinal), NULL]);
                rows.push(row);
            }
        }
        for (key, parent) in foreign_keys(s, table) {
            let index = parent.indexes.iter().find(|i| i.oid == key.parent_index);
            let unique = index.map(|index| index.positions()).unwrap_or_default();
            let pairs = table.columns_at(&key.columns).zip(&key.parent_columns);
            for (ordinal, (column, referenced)) in
                (1..).zip(pairs).filter(|(_, (own, _))| is_shown(&own.name))
            {
                let place = (1..).zip(&unique).find(|(_, c)| *c == referenced);
                let mut row = constraint_and_table_names(s, table, &key.name);
                row.extend([
                    Datum::text(&*column.name),
                    Datum::Int4(ordinal),
                    place.map_or(NULL, |(n, _)| Datum::Int4(n)),
                ]);
                rows.push(row);
            }
        }
    }
    Ok(rows)
}

fn constraint_column_usage(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let mut rows = Vec::new();
    for table in all_relations(s) {
        let keys = key_constraints(table).map(|(i, _)| (i.name.as_str(), key_attnums(table, i)));
        let checks = table.checks.iter().map(|c| {
            (
                c.name.as_str(),
                attnums(table, referenced_columns(table, &c.expr)),
            )
        });
        let own = keys
            .chain(checks)
            .map(|(name, columns)| (name, &**table, columns));
        let foreign = foreign_keys(s, table).map(|(key, parent)| {
            (
                &*key.name,
                parent,
                attnums(parent, key.parent_columns.clone()),
            )
        });
        for (constraint, used, columns) in own
            .chain(foreign)
            .filter(|(_, used, _)| rights.has_privileges_of(used.owner))
        {
            for column in column_names(used, &columns) {
                let schema = table.schema_name.as_str();
                rows.push(vec![
                    catalog(s),
                    Datum::text(used.schema_name.as_str()),
                    Datum::text(used.name.as_str()),
                    Datum::text(column),
                    catalog(s),
                    Datum::text(schema),
                    Datum::text(constraint),
                ]);
            }
        }
    }
    Ok(rows)
}

fn constraint_table_usage(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let mut rows = Vec::new();
    for table in all_relations(s) {
        for (index, _) in key_constraints(table).filter(|_| rights.has_privileges_of(table.owner)) {
            let mut row = constraint_and_table_names(s, table, &index.name);
            row.rotate_left(3);
            rows.push(row);
        }
        for (key, parent) in
            foreign_keys(s, table).filter(|(_, parent)| rights.has_privileges_of(parent.owner))
        {
            rows.push(
                [
                    qualified_name(s, parent, &parent.name),
                    qualified_name(s, table, &key.name),
                ]
                .concat(),
            );
        }
    }
    Ok(rows)
}

fn referential_constraints(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let mut rows = Vec::new();
    for table in changeable_tables(s, &rights) {
        for (key, parent) in foreign_keys(s, table) {
            let unique = key_constraints(parent).find(|(index, _)| index.oid == key.parent_index);
            let unique = unique.map_or([NULL; 3], |(index, _)| {
                qualified_name(s, parent, &index.name)
            });
            let matching = if key.match_full { "FULL" } else { "NONE" };
            let rules = [matching, key.on_update.words(), key.on_delete.words()].map(Datum::text);
            rows.push([qualified_name(s, table, &key.name), unique, rules].concat());
        }
    }
    Ok(rows)
}

fn check_constraints(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let rights = s.rights(cx.current_role());
    let check_clause = |check, no_inherit| {
        check_constraint(check, no_inherit, false, cx).replacen("CHECK ", "", 1)
    };
    let mut rows = Vec::new();
    for (ty, domain) in domains::all_domains(s).filter(|(ty, _)| rights.has_privileges_of(ty.owner))
    {
        for check in &domain.checks {
            let [database, schema, _] = domains::full_name(s, ty.oid);
            let clause = check_clause(check, false);
            rows.push(vec![
                database,
                schema,
                Datum::text(&*check.name),
                Datum::text(clause),
            ]);
        }
    }
    for table in all_relations(s).filter(|table| rights.has_privileges_of(table.owner)) {
        let schema = table.schema_name.as_str();
        for check in &table.checks {
            let clause = check_clause(check, !table.passes_on_check(&check.name));
            rows.push(vec![
                catalog(s),
                Datum::text(schema),
                Datum::text(check.name.as_str()),
                Datum::text(clause),
            ]);
        }
        for column in not_nulls(table) {
            let clause = format!("{} IS NOT NULL", column.name);
            rows.push(vec![
                catalog(s),
                Datum::text(schema),
                Datum::text(not_null_name(table, column)),
                Datum::text(clause),
            ]);
        }
    }
    Ok(rows)
}

fn character_sets(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    Ok(vec![vec![
        NULL,
        NULL,
        Datum::text("UTF8"),
        Datum::text("UCS"),
        Datum::text("UTF8"),
        catalog(s),
        Datum::text("pg_catalog"),
        Datum::text("default"),
    ]])
}
