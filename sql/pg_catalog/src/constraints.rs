//! pg_constraint and pg_depend.

use std::collections::BTreeSet;

use pontoon_base::error::SqlError;
use pontoon_bind::stored_view_text;
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, IndexColumn, IndexDesc, IndexKind, TableDesc,
};
use pontoon_catalog::listing::Listing;
use pontoon_catalog::relations::foreign_key::{ForeignKeyDesc, compared_types};
use pontoon_catalog::stored_sql::defined_names::StoredQuery;
use pontoon_catalog::stored_sql::named_relations::named_in;
use pontoon_catalog::types::domain::TypeDependencies;
use pontoon_catalog::types::type_scope::types_in;
use pontoon_parse::statement::{Deferral, ReferentialAction};
use pontoon_types::defined::domain::CheckDesc;
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, TypeDesc};

use crate::collations::PG_COLLATION;
use crate::compositions::class_of_function;
use crate::definitions::{default_text, referenced_columns, with_bind_context};
use crate::extension::{self, PG_EXTENSION};
use crate::relations::{PG_ATTRDEF, PG_CLASS, PG_REWRITE, derived_oid};
use crate::row::*;
use crate::system::registered::PG_TYPE;
use crate::system::system_tables::listed_indexes;
use crate::triggers::PG_TRIGGER;

/// Oid of pg_constraint.
pub(crate) const PG_CONSTRAINT: u32 = 2606;
/// Oid of pg_namespace.
pub(crate) const PG_NAMESPACE: u32 = 2615;

type Rows = Result<Vec<Row>, SqlError>;

/// The attnums of the columns at `positions`, which are indexes into `table.columns`.
pub(crate) fn attnums(table: &TableDesc, positions: impl IntoIterator<Item = usize>) -> Vec<i16> {
    positions
        .into_iter()
        .filter_map(|i| table.columns.get(i))
        .map(|c| c.attnum)
        .collect()
}

/// Key columns of an index.
pub(crate) fn key_attnums(table: &TableDesc, index: &IndexDesc) -> Vec<i16> {
    attnums(table, index.columns.iter().map(|c| c.column))
}

#[derive(Default)]
struct Constraint<'a> {
    oid: Oid,
    name: &'a str,
    /// `contype`.
    kind: &'a str,
    /// `conindid`: the index of a primary key, unique or exclusion constraint, or the one that a foreign key
    /// references.
    index: Oid,
    columns: Vec<i16>,
    expr: Option<&'a str>,
    valid: bool,
    deferral: Deferral,
    /// A foreign key, with its parent: the referenced table.
    reference: Option<(&'a ForeignKeyDesc, &'a TableDesc)>,
    /// The operators of an exclusion constraint.
    exclusion: &'a [Oid],
    /// The domain of a check that belongs to no table.
    domain: Option<&'a TypeDesc>,
    /// `conparentid`: for a constraint of a partition, the matching constraint of the partitioned table.
    attached_to: Option<Oid>,
    /// For a check, the number of parent tables from which the table inherits it.
    sources: usize,
}

/// The foreign keys of a table, each with the table that it references.
pub(crate) fn foreign_keys<'a>(
    s: &'a CatalogSnapshot,
    table: &'a TableDesc,
) -> impl Iterator<Item = (&'a ForeignKeyDesc, &'a TableDesc)> {
    table
        .foreign_keys
        .iter()
        .filter_map(|key| Some((key, &**s.tables.get(&key.parent)?)))
}

fn action_code(action: ReferentialAction) -> &'static str {
    match action {
        ReferentialAction::NoAction => "a",
        ReferentialAction::Restrict => "r",
        ReferentialAction::Cascade => "c",
        ReferentialAction::SetNull => "n",
        ReferentialAction::SetDefault => "d",
    }
}

/// The equality operator for each column of a foreign key. `sides` maps the types of the referenced (parent)
/// and the referencing (child) column to the operator's left and right types.
fn equalities(
    child: &TableDesc,
    (key, parent): (&ForeignKeyDesc, &TableDesc),
    sides: fn(Oid, Oid) -> (Oid, Oid),
) -> Datum {
    let operator = |(referencing, referenced): (&ColumnDesc, &ColumnDesc)| {
        let (parent, child) = compared_types(referenced.ty.oid, referencing.ty.oid)?;
        let find = |types| {
            registry()
                .operators_named("=")
                .iter()
                .find(|op| (op.left, op.right) == types)
        };
        let any = if parent.is_enum() {
            Oid::ANYENUM
        } else if parent.is_composite() {
            Oid::RECORD
        } else {
            Oid::ANYARRAY
        };
        let found = find(sides(parent, child)).or_else(|| find((any, any)));
        found.map(|operator| Datum::Oid(operator.oid))
    };
    let pairs = child
        .columns_at(&key.columns)
        .zip(parent.columns_at(&key.parent_columns));
    array(Oid::OID, pairs.filter_map(operator).collect())
}

fn constraint_row(table: &TableDesc, c: Constraint<'_>) -> Row {
    let (key, links) = (c.reference.map(|(key, _)| key), &table.inheritance);
    let operators = |sides| c.reference.map_or(NULL, |r| equalities(table, r, sides));
    let delete_sets = key
        .map(|key| &key.delete_sets)
        .filter(|sets| !sets.is_empty());
    vec![
        Datum::Oid(c.oid),
        Datum::text(c.name),
        Datum::Oid(c.domain.map_or(table.schema, |domain| domain.schema)),
        Datum::text(c.kind),
        Datum::Bool(c.deferral.is_deferrable()),
        Datum::Bool(c.deferral == Deferral::InitiallyDeferred),
        Datum::Bool(c.valid),
        Datum::Oid(table.oid),
        c.domain
            .map_or(INVALID_OID, |domain| Datum::Oid(domain.oid)),
        Datum::Oid(c.index),
        c.attached_to.map_or(INVALID_OID, Datum::Oid),
        key.map_or(INVALID_OID, |key| Datum::Oid(key.parent)),
        Datum::text(key.map_or(" ", |key| action_code(key.on_update))),
        Datum::text(key.map_or(" ", |key| action_code(key.on_delete))),
        Datum::text(key.map_or(" ", |key| if key.match_full { "f" } else { "s" })),
        Datum::Bool(c.attached_to.is_none() && !links.inherited_checks.contains(&c.oid)),
        count_int4(c.sources + usize::from(c.attached_to.is_some())),
        Datum::Bool(match c.kind {
            "c" => links.no_inherit_checks.contains(&c.oid),
            "f" if table.is_partitioned() => false,
            _ => c.attached_to.is_none(),
        }),
        c.domain.map_or(int2s(c.columns), |_| NULL),
        c.reference.map_or(NULL, |(key, parent)| {
            int2s(attnums(parent, key.parent_columns.clone()))
        }),
        operators(|parent, child| (parent, child)),
        operators(|parent, _| (parent, parent)),
        operators(|_, child| (child, child)),
        delete_sets.map_or(NULL, |sets| int2s(attnums(table, sets.clone()))),
        match c.exclusion {
            [] => NULL,
            all => array(Oid::OID, all.iter().copied().map(Datum::Oid).collect()),
        },
        text_or_null(c.expr),
    ]
}

/// The indexes that back constraints, each with the constraint's OID.
fn index_constraints(table: &TableDesc) -> impl Iterator<Item = (&IndexDesc, Oid)> {
    table
        .indexes
        .iter()
        .filter_map(|i| Some((i.as_ref(), i.constraint?)))
}

/// The indexes that back PRIMARY KEY and UNIQUE constraints, each with the constraint's OID.
pub(crate) fn key_constraints(table: &TableDesc) -> impl Iterator<Item = (&IndexDesc, Oid)> {
    index_constraints(table).filter(|(index, _)| index.declared_kind() != IndexKind::Plain)
}

impl<'a> Constraint<'a> {
    fn of_index(s: &CatalogSnapshot, table: &TableDesc, index: &'a IndexDesc, oid: Oid) -> Self {
        let attnum = |key: &IndexColumn| table.columns.get(key.column).map_or(0, |c| c.attnum);
        let above = table.inheritance.attached_to(index.oid);
        let mut of_parent = s.parents_of(table).flat_map(|parent| &parent.indexes);
        Self {
            oid,
            name: &index.name,
            kind: match index.declared_kind() {
                IndexKind::Primary => "p",
                IndexKind::Plain => "x",
                _ => "u",
            },
            index: index.oid,
            columns: index.columns.iter().map(attnum).collect(),
            valid: true,
            deferral: index.deferral,
            exclusion: &index.exclusion,
            attached_to: of_parent
                .find(|i| Some(i.oid) == above)
                .and_then(|i| i.constraint),
            ..Self::default()
        }
    }

    fn of_check(check: &'a CheckDesc) -> Self {
        Self {
            oid: check.oid,
            name: &check.name,
            kind: "c",
            expr: Some(&check.expr),
            valid: !check.not_valid,
            ..Self::default()
        }
    }
}

pub(crate) fn pg_constraint(s: &CatalogSnapshot, listing: &Listing, _: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for (table, index) in listed_indexes(listing) {
        rows.extend(
            index
                .constraint
                .map(|oid| constraint_row(table, Constraint::of_index(s, table, index, oid))),
        );
    }
    for (ty, domain) in s.domains() {
        for mut check in domain.checks.iter().map(Constraint::of_check) {
            check.domain = Some(ty);
            rows.push(constraint_row(&TableDesc::default(), check));
        }
    }
    for table in listing.tables(s) {
        for check in &table.checks {
            let mut c = Constraint::of_check(check);
            c.columns = attnums(table, referenced_columns(table, &check.expr));
            c.sources = s.check_sources(table, &check.name);
            rows.push(constraint_row(table, c));
        }
        for (index, oid) in index_constraints(table) {
            rows.push(constraint_row(
                table,
                Constraint::of_index(s, table, index, oid),
            ));
        }
        for trigger in &table.triggers {
            if let Some((oid, name)) = &trigger.constraint {
                rows.push(constraint_row(
                    table,
                    Constraint {
                        oid: *oid,
                        name,
                        kind: "t",
                        valid: true,
                        deferral: trigger.clauses.deferral,
                        ..Constraint::default()
                    },
                ));
            }
        }
        for (key, parent) in foreign_keys(s, table) {
            let c = Constraint {
                oid: key.oid,
                name: &key.name,
                kind: "f",
                index: key.parent_index,
                columns: attnums(table, key.columns.clone()),
                attached_to: table.inheritance.attached_to(key.oid),
                valid: !key.not_valid,
                deferral: key.deferral,
                reference: Some((key, parent)),
                ..Constraint::default()
            };
            rows.push(constraint_row(table, c));
        }
    }
    Ok(rows)
}

/// A row of pg_depend: catalog, OID and attnum of the dependent object, those of the referenced one,
/// `deptype`.
type Edge = (u32, Oid, i32, u32, Oid, i32, &'static str);

fn edge_row(e: Edge) -> Row {
    vec![
        fixed_oid(e.0),
        Datum::Oid(e.1),
        Datum::Int4(e.2),
        fixed_oid(e.3),
        Datum::Oid(e.4),
        Datum::Int4(e.5),
        Datum::text(e.6),
    ]
}

pub(crate) fn pg_depend(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let member = |(class, oid, extension)| (class, oid, 0, PG_EXTENSION, extension, 0, "e");
    let mut edges: Vec<Edge> = extension::members(s).map(member).collect();
    for table in s.listed_tables() {
        table_edges(s, table, &mut edges);
        view_edges(s, cx, table, &mut edges);
        for (key, parent) in foreign_keys(s, table) {
            edges.push((
                PG_CONSTRAINT,
                key.oid,
                0,
                PG_CLASS,
                key.parent_index,
                0,
                "n",
            ));
            for (relation, columns, deptype) in [
                (&**table, &key.columns, "a"),
                (parent, &key.parent_columns, "n"),
            ] {
                let attnums = relation.columns_at(columns).map(|c| i32::from(c.attnum));
                edges.extend(attnums.map(|n| {
                    (
                        PG_CONSTRAINT,
                        key.oid,
                        0,
                        PG_CLASS,
                        relation.oid,
                        n,
                        deptype,
                    )
                }));
            }
        }
    }
    for seq in s.sequences.values() {
        edges.push((PG_CLASS, seq.oid, 0, PG_NAMESPACE, seq.schema, 0, "n"));
        let owner = seq
            .owned_by
            .and_then(|(oid, i)| Some((s.tables.get(&oid)?, i)));
        if let Some((table, column)) = owner.and_then(|(t, i)| Some((t, t.columns.get(i)?))) {
            let deptype = if column.identity.is_some() { "i" } else { "a" };
            let attnum = i32::from(column.attnum);
            edges.push((PG_CLASS, seq.oid, 0, PG_CLASS, table.oid, attnum, deptype));
        }
    }
    type_edges(s, &mut edges);
    for (ty, required) in s.types_required_by_ranges() {
        let kind = s.range_requiring(ty).map_or("n", |_| "i");
        edges.push((PG_TYPE, ty, 0, class_of(s, required), required, 0, kind));
    }
    domain_edges(s, &mut edges);
    collation_edges(s, &mut edges);
    function_edges(s, &mut edges);
    Ok(edges.into_iter().map(edge_row).collect())
}

/// The catalog that lists a user-defined type, a collation, a function or an extension.
fn class_of(s: &CatalogSnapshot, used: Oid) -> u32 {
    match used.extension() {
        Some(_) => PG_EXTENSION,
        None if s.collations.contains_key(&used) => PG_COLLATION,
        None if let Some(function) = s.functions.get(&used) => class_of_function(function),
        None if s.relation(used).is_some() => PG_CLASS,
        None => PG_TYPE,
    }
}

/// Adds the dependencies of collations, and those of columns and index keys on them.
fn collation_edges(s: &CatalogSnapshot, edges: &mut Vec<Edge>) {
    for collation in s.collations.values() {
        let oid = collation.oid;
        edges.push((PG_COLLATION, oid, 0, PG_NAMESPACE, collation.schema, 0, "n"));
        for table in s.users_of(oid) {
            let columns = table
                .live_columns()
                .filter(|(_, c)| c.collation == Some(oid));
            let indexes = table.indexes.iter();
            let indexes =
                indexes.filter(|index| index.columns.iter().any(|key| key.collation == Some(oid)));
            let users = columns
                .map(|(_, c)| (table.oid, c.attnum.into()))
                .chain(indexes.map(|index| (index.oid, 0)));
            edges.extend(
                users.map(|(user, attnum)| (PG_CLASS, user, attnum, PG_COLLATION, oid, 0, "n")),
            );
        }
    }
}

fn function_edges(s: &CatalogSnapshot, edges: &mut Vec<Edge>) {
    for function in s.functions.values() {
        let class = class_of_function(function);
        if function.as_cast().is_none() && function.as_event_trigger().is_none() {
            edges.push((
                class,
                function.oid,
                0,
                PG_NAMESPACE,
                function.schema,
                0,
                "n",
            ));
        }
        if let Some(own) = function.as_statistics() {
            let edge = |attnum: &i16| {
                (
                    class,
                    function.oid,
                    0,
                    PG_CLASS,
                    own.table,
                    i32::from(*attnum),
                    "a",
                )
            };
            edges.extend(own.columns.iter().map(edge));
        }
        for ty in BTreeSet::from_iter(function.required_types()) {
            let kind = if function.is_constructor && ty == function.result {
                "i"
            } else {
                "n"
            };
            edges.push((class, function.oid, 0, class_of(s, ty), ty, 0, kind));
        }
    }
}

fn trigger_edges(s: &CatalogSnapshot, table: &TableDesc, edges: &mut Vec<Edge>) {
    for trigger in &table.triggers {
        let edge = |class, used, attnum: i16, kind| {
            (PG_TRIGGER, trigger.oid, 0, class, used, attnum.into(), kind)
        };
        edges.extend(
            trigger
                .referenced
                .into_iter()
                .chain([table.oid])
                .map(|oid| edge(PG_CLASS, oid, 0, "a")),
        );
        edges.extend(
            BTreeSet::from_iter(trigger.required_types())
                .into_iter()
                .map(|oid| edge(class_of(s, oid), oid, 0, "n")),
        );
        edges.extend(
            trigger
                .used_columns(table.oid)
                .into_iter()
                .map(|attnum| edge(PG_CLASS, table.oid, attnum, "n")),
        );
        edges.extend(trigger.parent.into_iter().flat_map(|oid| {
            [
                edge(PG_TRIGGER, oid, 0, "P"),
                edge(PG_CLASS, table.oid, 0, "S"),
            ]
        }));
        edges.extend(
            trigger
                .constraint
                .iter()
                .map(|(oid, _)| (PG_CONSTRAINT, *oid, 0, PG_TRIGGER, trigger.oid, 0, "i")),
        );
    }
}

fn domain_edges(s: &CatalogSnapshot, edges: &mut Vec<Edge>) {
    for (ty, domain) in s.domains() {
        for used in domain.used_types().collect::<BTreeSet<_>>() {
            edges.push((PG_TYPE, ty.oid, 0, class_of(s, used), used, 0, "n"));
        }
        edges.extend(
            domain
                .checks
                .iter()
                .map(|check| (PG_CONSTRAINT, check.oid, 0, PG_TYPE, ty.oid, 0, "a")),
        );
    }
}

/// Adds the dependencies of extensions and user-defined types, and those of columns, defaults, checks,
/// indexes and views on them.
fn type_edges(s: &CatalogSnapshot, edges: &mut Vec<Edge>) {
    for x in s.extensions.values() {
        edges.push((PG_EXTENSION, x.oid, 0, PG_NAMESPACE, x.schema, 0, "n"));
    }
    for ty in s.types.values() {
        edges.push((PG_TYPE, ty.oid, 0, PG_NAMESPACE, ty.schema, 0, "n"));
        edges.push((PG_TYPE, ty.oid.user_array(), 0, PG_TYPE, ty.oid, 0, "i"));
    }
    for table in s.listed_tables() {
        if let Some(ty) = table.oid.row_type() {
            edges.push((PG_TYPE, ty.user_array(), 0, PG_TYPE, ty, 0, "i"));
            edges.push(match table.is_composite() {
                true => (PG_CLASS, table.oid, 0, PG_TYPE, ty, 0, "i"),
                false => (PG_TYPE, ty, 0, PG_CLASS, table.oid, 0, "i"),
            });
        }
        edges.extend(
            table
                .of_type
                .map(|ty| (PG_CLASS, table.oid, 0, PG_TYPE, ty, 0, "n")),
        );
        trigger_edges(s, table, edges);
        let mut texts = vec![(PG_REWRITE, derived_oid(table.oid, 0), table.view.as_deref())];
        texts.extend(
            table
                .rules
                .iter()
                .map(|own| (PG_REWRITE, own.oid, Some(&*own.body.sql))),
        );
        texts.extend(
            table
                .checks
                .iter()
                .map(|check| (PG_CONSTRAINT, check.oid, Some(&*check.expr))),
        );
        for index in &table.indexes {
            texts.extend(
                index
                    .all_sql()
                    .map(|sql| (PG_CLASS, index.oid, Some(&*sql.text))),
            );
        }
        for (_, column) in table.live_columns() {
            let (ty, attnum) = (column.declared_type().oid, column.attnum);
            texts.push((
                PG_ATTRDEF,
                derived_oid(table.oid, attnum),
                default_text(column),
            ));
            if ty.defining_object().is_some() {
                edges.push((PG_CLASS, table.oid, attnum.into(), PG_TYPE, ty, 0, "n"));
            }
        }
        for (class, oid, text) in texts {
            let mut types: BTreeSet<Oid> = types_in(text.unwrap_or_default()).collect();
            // `view_edges` and `table_edges` have these.
            types.retain(|used| {
                ![PG_REWRITE, PG_ATTRDEF].contains(&class) || class_of(s, *used) != PG_CLASS
            });
            edges.extend(
                types
                    .into_iter()
                    .map(|ty| (class, oid, 0, class_of(s, ty), ty, 0, "n")),
            );
        }
    }
}

/// Adds the dependencies of the rules of a relation, also of the one that stands for the query of a view.
fn view_edges(s: &CatalogSnapshot, cx: &dyn EvalContext, view: &TableDesc, edges: &mut Vec<Edge>) {
    if let Some(query) = view.query() {
        let rule = derived_oid(view.oid, 0);
        edges.push((PG_REWRITE, rule, 0, PG_CLASS, view.oid, 0, "i"));
        rule_edges(s, cx, (rule, query, &view.depends), edges);
    }
    for rule in &view.rules {
        edges.push((PG_REWRITE, rule.oid, 0, PG_CLASS, view.oid, 0, "a"));
        rule_edges(
            s,
            cx,
            (rule.oid, rule.body.query(), &rule.body.depends),
            edges,
        );
    }
}

/// Adds the dependencies of a rule: on the columns that it uses, or else on the whole relation. `depends` lists
/// relations, and the primary key indexes that a GROUP BY relies on.
fn rule_edges(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    (rule, query, depends): (Oid, StoredQuery<'_>, &[Oid]),
    edges: &mut Vec<Edge>,
) {
    let text = with_bind_context(s, cx, |cx| stored_view_text(cx, query));
    let columns = text.map(|text| text.used_columns).unwrap_or_default();
    for read in depends {
        let tables = depends.iter().filter_map(|oid| s.tables.get(oid));
        let key = tables
            .filter_map(|t| t.primary_key())
            .find(|key| key.oid == *read);
        if let Some(key) = key.and_then(|key| key.constraint) {
            edges.push((PG_REWRITE, rule, 0, PG_CONSTRAINT, key, 0, "n"));
            continue;
        }
        let used = columns.range((*read, i16::MIN)..=(*read, i16::MAX));
        let mut attnums = Vec::from_iter(used.map(|(_, attnum)| i32::from(*attnum)));
        if attnums.is_empty() {
            attnums.push(0);
        }
        edges.extend(
            attnums
                .into_iter()
                .map(|n| (PG_REWRITE, rule, 0, PG_CLASS, *read, n, "n")),
        );
    }
}

/// Adds the dependencies of a table or view and of its defaults, indexes, keys and checks.
fn table_edges(s: &CatalogSnapshot, table: &TableDesc, edges: &mut Vec<Edge>) {
    let (class, oid) = match table.oid.row_type().filter(|_| table.is_composite()) {
        Some(ty) => (PG_TYPE, ty),
        None => (PG_CLASS, table.oid),
    };
    edges.push((class, oid, 0, PG_NAMESPACE, table.schema, 0, "n"));
    let deptype = if table.is_partition() { "a" } else { "n" };
    let parents = table.inheritance.parents.iter();
    edges.extend(parents.map(|parent| (PG_CLASS, table.oid, 0, PG_CLASS, *parent, 0, deptype)));
    for (_, column) in table.live_columns() {
        if let Some(text) = default_text(column) {
            let oid = derived_oid(table.oid, column.attnum);
            let attnum = i32::from(column.attnum);
            edges.push((PG_ATTRDEF, oid, 0, PG_CLASS, table.oid, attnum, "a"));
            for sequence in named_in(text, s) {
                edges.push((PG_ATTRDEF, oid, 0, PG_CLASS, sequence, 0, "n"));
            }
        }
    }
    for index in &table.indexes {
        match index.constraint {
            Some(constraint) => {
                edges.push((PG_CLASS, index.oid, 0, PG_CONSTRAINT, constraint, 0, "i"));
            }
            None => {
                let used = (0..table.columns.len())
                    .filter(|at| index.depends_on(*at) || index.include.contains(at));
                let mut used = attnums(table, used);
                // Without a column as key, the index depends on the whole table.
                if key_attnums(table, index).is_empty() {
                    used.push(0);
                }
                for attnum in used {
                    let attnum = i32::from(attnum);
                    edges.push((PG_CLASS, index.oid, 0, PG_CLASS, table.oid, attnum, "a"));
                }
            }
        }
    }
    let keys = index_constraints(table).map(|(index, oid)| (oid, key_attnums(table, index)));
    let checks = table.checks.iter().map(|check| {
        (
            check.oid,
            attnums(table, referenced_columns(table, &check.expr)),
        )
    });
    for (oid, columns) in keys.chain(checks) {
        // The expression of a check depends on its columns too.
        let is_check = table.checks.iter().any(|check| check.oid == oid);
        for attnum in columns {
            let edge = |deptype| {
                (
                    PG_CONSTRAINT,
                    oid,
                    0,
                    PG_CLASS,
                    table.oid,
                    attnum.into(),
                    deptype,
                )
            };
            edges.push(edge("a"));
            edges.extend(is_check.then(|| edge("n")));
        }
    }
}
