//! The catalogs that describe tables, views, indexes and sequences (pg_class, pg_attribute, pg_attrdef,
//! pg_index, pg_sequence, pg_rewrite), and the system views over them, such as pg_tables and
//! pg_stat_user_tables.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{
    CatalogSnapshot, ColumnDesc, Identity, IndexDesc, IndexKind, RelationKind, SequenceDesc,
    TableDesc,
};
use pontoon_catalog::listing::{KeyKind, Listing};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::relations::tuning::{ColumnTuning, TableTuning};
use pontoon_catalog::virtual_tables::VirtualTable;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, SEQUENCE_COLUMNS};

use crate::collations;
use crate::definitions::{default_text, index_definition, qualified, rule_action, view_definition};
use crate::rights::grants::acl_array;
use crate::row::*;
use crate::system::access_methods::default_opclass;
use crate::system::registered::{storage_of, type_facts};
use crate::system::system_tables::{listed_indexes, system_table};
use crate::tables::TABLES;

/// Oid of pg_class, for the class columns of other catalogs.
pub(crate) const PG_CLASS: u32 = 1259;
/// Oid of pg_attrdef.
pub(crate) const PG_ATTRDEF: u32 = 2604;
/// Oid of pg_rewrite.
pub(crate) const PG_REWRITE: u32 = 2618;

type Rows = Result<Vec<Row>, SqlError>;

/// A synthetic OID for an object without a stored one: the default of the column with attnum `n`, or a view's
/// rule if `n` is 0. It is stable for the table's lifetime; the top bit distinguishes it from table OIDs.
pub(crate) fn derived_oid(table: Oid, n: i16) -> Oid {
    let n = u32::from(n.unsigned_abs()) & 0x3ff;
    Oid(0x8000_0000 | (table.0 << 10) & 0x7fff_fc00 | n)
}

/// The schema OID of a virtual table.
pub(crate) fn virtual_schema(snapshot: &CatalogSnapshot, table: &VirtualTable) -> Oid {
    snapshot
        .schema_named(table.schema)
        .unwrap_or(table.schema_oid())
}

/// The non-constant fields of a pg_class row.
#[derive(Default)]
struct Class<'a> {
    oid: Oid,
    name: &'a str,
    schema: Oid,
    owner: Oid,
    /// `reloftype`.
    of_type: Oid,
    /// `reltype`.
    row_type: Oid,
    /// `relam`: 2 is heap, 0 is none.
    access_method: u32,
    has_index: bool,
    kind: &'a str,
    columns: usize,
    checks: usize,
    has_rules: bool,
    /// The table has triggers, or constraints that PostgreSQL enforces with them, such as foreign keys.
    has_triggers: bool,
    /// `relrowsecurity` and `relforcerowsecurity`.
    row_security: (bool, bool),
    is_unpopulated: bool,
    has_children: bool,
    is_partition: bool,
    /// `relpartbound`.
    bound: Option<String>,
    options: &'a [String],
    /// The source of `relpersistence` and `relreplident`. An index has the value of its table.
    tuning: TableTuning,
    /// `relacl`.
    acl: Datum,
    /// `relpages` and `reltuples`, once it is sampled.
    size: Option<[Datum; 2]>,
}

/// A one-letter catalog code as text, or `default` if there is none.
fn code_or(code: Option<char>, default: &str) -> Datum {
    code.map_or_else(
        || Datum::text(default),
        |code| Datum::text(code.to_string()),
    )
}

fn options_array(options: &[String]) -> Datum {
    match options {
        [] => NULL,
        _ => array(
            Oid::TEXT,
            options
                .iter()
                .map(|option| Datum::text(option.as_str()))
                .collect(),
        ),
    }
}

fn class_row(c: &Class<'_>) -> Row {
    let stored = matches!(c.kind, "r" | "m" | "i" | "S");
    let is_table = matches!(c.kind, "r" | "m" | "p");
    let [pages, tuples] = c.size.clone().unwrap_or(match c.kind {
        "S" => [Datum::Int4(1), Datum::Float4(1.0)],
        "i" => [Datum::Int4(1), Datum::Float4(0.0)],
        _ => [Datum::Int4(0), Datum::Float4(-1.0)],
    });
    vec![
        Datum::Oid(c.oid),
        Datum::text(c.name),
        Datum::Oid(c.schema),
        Datum::Oid(c.row_type),
        Datum::Oid(c.of_type),
        Datum::Oid(c.owner),
        fixed_oid(c.access_method),
        if stored {
            Datum::Oid(c.oid)
        } else {
            INVALID_OID
        },
        INVALID_OID,
        pages,
        tuples,
        Datum::Int4(0),
        INVALID_OID,
        Datum::Bool(c.has_index),
        Datum::Bool(false),
        Datum::text(match c.schema {
            TEMPORARY => "t",
            _ if c.tuning.is_unlogged => "u",
            _ => "p",
        }),
        Datum::text(c.kind),
        count_int2(c.columns),
        count_int2(c.checks),
        Datum::Bool(c.has_rules),
        Datum::Bool(c.has_triggers),
        Datum::Bool(c.has_children),
        Datum::Bool(c.row_security.0),
        Datum::Bool(c.row_security.1),
        Datum::Bool(!c.is_unpopulated),
        if is_table {
            code_or(c.tuning.replica_identity, "d")
        } else {
            Datum::text("n")
        },
        Datum::Bool(c.is_partition),
        INVALID_OID,
        INVALID_OID,
        INVALID_OID,
        c.acl.clone(),
        options_array(c.options),
        text_or_null(c.bound.as_deref()),
    ]
}

impl<'a> Class<'a> {
    fn of_table(s: &CatalogSnapshot, table: &'a TableDesc, cx: &dyn EvalContext) -> Self {
        let kind = match table.kind {
            RelationKind::View => "v",
            RelationKind::Composite => "c",
            RelationKind::Table if table.is_materialized() => "m",
            RelationKind::Table if table.is_partitioned() => "p",
            RelationKind::Table => "r",
        };
        Self {
            size: None,
            oid: table.oid,
            name: &table.name,
            schema: table.schema,
            owner: table.owner,
            row_type: table.oid.row_type().unwrap_or_default(),
            of_type: table.of_type.unwrap_or_default(),
            access_method: if matches!(kind, "r" | "m") { 2 } else { 0 },
            has_index: !table.indexes.is_empty(),
            kind,
            columns: table.columns.iter().filter(|c| c.attnum > 0).count(),
            checks: table.checks.len(),
            has_rules: table.view.is_some() || !table.rules.is_empty(),
            has_triggers: table.has_checks_after_write()
                || !table.triggers.is_empty()
                || s.references_to_rows(table).next().is_some(),
            row_security: (table.row_security.is_enabled, table.row_security.is_forced),
            is_unpopulated: table.is_unpopulated,
            has_children: table.has_children(),
            is_partition: table.is_partition(),
            bound: crate::partitions::bound_definition(s, table, cx),
            options: &table.options,
            tuning: table.tuning,
            acl: acl_array(
                s,
                table.grants.acl.as_ref().filter(|_| !table.is_composite()),
            ),
        }
    }

    fn of_index(table: &TableDesc, index: &'a IndexDesc) -> Self {
        Self {
            oid: index.oid,
            name: &index.name,
            schema: table.schema,
            owner: table.owner,
            access_method: index.method.oid().0,
            kind: if table.is_partitioned() { "I" } else { "i" },
            columns: index.columns.len() + index.include.len(),
            has_children: table.is_partitioned() && table.has_children(),
            is_partition: table.inheritance.attached_to(index.oid).is_some(),
            options: &index.options,
            tuning: table.tuning,
            ..Self::default()
        }
    }
}

pub(crate) fn pg_class(s: &CatalogSnapshot, listing: &Listing, cx: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for v in listing.among(s, &TABLES) {
        rows.push(class_row(&Class {
            oid: v.oid,
            name: v.name,
            schema: virtual_schema(s, v),
            owner: Oid(10),
            access_method: if v.kind == 'r' { 2 } else { 0 },
            kind: if v.kind == 'r' { "r" } else { "v" },
            columns: v.columns.len(),
            has_rules: v.kind == 'v',
            row_type: v.oid.row_type().unwrap_or_default(),
            has_index: system_table(v.oid).is_some(),
            tuning: system_table(v.oid)
                .map(|table| table.tuning)
                .unwrap_or_default(),
            ..Class::default()
        }));
    }
    rows.extend(
        listed_indexes(listing).map(|(table, index)| class_row(&Class::of_index(table, index))),
    );
    for table in listing.tables(s) {
        let size = |index| crate::statistics::size(s, listing, table, index);
        rows.push(class_row(&Class {
            size: size(None),
            ..Class::of_table(s, table, cx)
        }));
        rows.extend(table.indexes.iter().map(|index| {
            class_row(&Class {
                size: size(Some(index)),
                ..Class::of_index(table, index)
            })
        }));
    }
    for seq in listing.sequences(s) {
        rows.push(class_row(&Class {
            oid: seq.oid,
            name: &seq.name,
            schema: seq.schema,
            owner: seq.owner,
            kind: "S",
            tuning: TableTuning::new(seq.is_unlogged),
            acl: acl_array(s, seq.grants.acl.as_ref()),
            columns: 3,
            ..Class::default()
        }));
    }
    Ok(rows)
}

/// The non-constant fields of a pg_attribute row.
struct Attribute<'a> {
    relation: Oid,
    name: &'a str,
    ty: PgType,
    attnum: i16,
    not_null: bool,
    has_default: bool,
    has_missing: bool,
    identity: &'a str,
    generated: &'a str,
    /// `ty`, or the column's domain.
    declared: PgType,
    collation: Option<Oid>,
    tuning: ColumnTuning,
    dropped: bool,
    /// The column comes only from a parent table: the negation of `attislocal`.
    is_inherited: bool,
    /// `attinhcount`: the number of parent tables that have the column.
    sources: usize,
    /// `attacl`.
    acl: Datum,
}

impl<'a> Attribute<'a> {
    fn plain(relation: Oid, name: &'a str, ty: PgType, attnum: i16) -> Self {
        Self {
            relation,
            name,
            ty,
            attnum,
            not_null: false,
            has_default: false,
            has_missing: false,
            identity: "",
            generated: "",
            declared: ty,
            collation: None,
            tuning: ColumnTuning::default(),
            dropped: false,
            is_inherited: false,
            sources: 0,
            acl: NULL,
        }
    }

    fn row(&self) -> Row {
        let facts = type_facts(self.ty.oid);
        let dimensions = i32::from(facts.is_some_and(|f| f.category == 'A' && f.len == -1));
        vec![
            Datum::Oid(self.relation),
            Datum::text(self.name),
            if self.dropped {
                INVALID_OID
            } else {
                Datum::Oid(self.declared.oid)
            },
            Datum::Int4(if self.dropped {
                0
            } else {
                self.tuning.statistics_target.unwrap_or(-1)
            }),
            Datum::Int2(facts.map_or(-1, |f| f.len)),
            Datum::Int2(self.attnum),
            Datum::Int4(dimensions),
            Datum::Int4(-1),
            Datum::Int4(self.declared.typmod),
            Datum::Bool(facts.is_some_and(|f| f.by_value)),
            Datum::text(facts.map_or_else(|| "i".to_owned(), |f| f.align.to_string())),
            code_or(self.tuning.storage, storage_of(self.ty.oid)),
            code_or(self.tuning.compression, ""),
            Datum::Bool(self.not_null),
            Datum::Bool(self.has_default),
            Datum::Bool(self.has_missing),
            Datum::text(self.identity),
            Datum::text(self.generated),
            Datum::Bool(self.dropped),
            Datum::Bool(!self.is_inherited),
            count_int4(self.sources),
            if self.dropped {
                INVALID_OID
            } else {
                Datum::Oid(collations::effective(self.ty.oid, self.collation))
            },
            self.acl.clone(),
            options_array(&self.tuning.options),
            NULL,
            NULL,
        ]
    }
}

/// `attidentity` of a column.
pub(crate) fn identity_code(column: &ColumnDesc) -> &'static str {
    match column.identity {
        Some(Identity::Always) => "a",
        Some(Identity::ByDefault) => "d",
        None => "",
    }
}

fn column_row(s: &CatalogSnapshot, table: &TableDesc, column: &ColumnDesc) -> Row {
    let dropped_name = format!("........pg.dropped.{}........", column.attnum);
    Attribute {
        relation: table.oid,
        name: if column.dropped {
            &dropped_name
        } else {
            &column.name
        },
        ty: column.ty,
        declared: column.declared_type(),
        collation: column.collation,
        tuning: column.tuning.clone(),
        attnum: column.attnum,
        not_null: column.not_null && !column.dropped,
        has_default: default_text(column).is_some() && !column.dropped,
        has_missing: column.missing.is_some() && !column.dropped,
        identity: if column.dropped {
            ""
        } else {
            identity_code(column)
        },
        generated: if column.generated.is_some() && !column.dropped {
            "s"
        } else {
            ""
        },
        dropped: column.dropped,
        is_inherited: table.inheritance.inherited_columns.contains(&column.attnum),
        sources: s.column_sources(table, &column.name),
        acl: acl_array(s, table.grants.columns.get(&column.attnum)),
    }
    .row()
}

/// The name and type of each column of an index: its keys, then those of INCLUDE.
fn index_columns<'a>(
    table: &'a TableDesc,
    index: &'a IndexDesc,
) -> impl Iterator<Item = (&'a str, PgType)> {
    let keys = index
        .columns
        .iter()
        .filter_map(|key| key.name_and_type(table));
    keys.chain(table.columns_at(&index.include).map(|c| (&*c.name, c.ty)))
}

/// attnums from 1.
fn numbered<T>(items: impl Iterator<Item = T>) -> impl Iterator<Item = (i16, T)> {
    (1..=i16::MAX).zip(items)
}

/// attnum, name and type OID of PostgreSQL's system columns, which pg_attribute lists for every table.
const SYSTEM_COLUMNS: &[(i16, &str, u32)] = &[
    (-1, "ctid", 27),
    (-2, "xmin", 28),
    (-3, "cmin", 29),
    (-4, "xmax", 28),
    (-5, "cmax", 29),
    (-6, "tableoid", 26),
];

pub(crate) fn pg_attribute(s: &CatalogSnapshot, listing: &Listing, _: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for v in listing.among(s, &TABLES) {
        if let Some(table) = system_table(v.oid) {
            rows.extend(
                table
                    .columns
                    .iter()
                    .map(|column| column_row(s, table, column)),
            );
            continue;
        }
        for (attnum, (name, ty)) in numbered(v.columns.iter()) {
            rows.push(Attribute::plain(v.oid, name, PgType::new(*ty), attnum).row());
        }
    }
    let catalogs = listing
        .among(s, &TABLES)
        .filter(|v| v.kind == 'r')
        .map(|v| v.oid);
    let tables = listing.tables(s).into_iter();
    let tables = tables.filter(|t| t.kind == RelationKind::Table);
    let sequences = listing
        .sequences(s)
        .into_iter()
        .map(|sequence| sequence.oid);
    for relation in catalogs.chain(tables.map(|t| t.oid)).chain(sequences) {
        for (attnum, name, ty) in SYSTEM_COLUMNS {
            let ty = PgType::new(Oid(*ty));
            let mut column = Attribute::plain(relation, name, ty, *attnum);
            column.not_null = true;
            column.tuning.statistics_target = Some(0);
            rows.push(column.row());
        }
    }
    for table in listing.tables(s) {
        rows.extend(
            table
                .columns
                .iter()
                .filter(|c| c.attnum > 0)
                .map(|c| column_row(s, table, c)),
        );
    }
    for (table, index) in all_indexes(s, listing) {
        let mut keys = index.columns.iter();
        for (attnum, (name, ty)) in numbered(index_columns(table, index)) {
            let mut column = Attribute::plain(index.oid, name, ty, attnum);
            let expression = keys.next().and_then(|key| key.expression.as_ref());
            column.tuning.statistics_target = expression.and_then(|own| own.statistics_target);
            rows.push(column.row());
        }
    }
    for seq in listing.sequences(s) {
        for (attnum, (name, ty)) in numbered(SEQUENCE_COLUMNS.iter()) {
            let mut column = Attribute::plain(seq.oid, name, PgType::new(*ty), attnum);
            column.not_null = true;
            rows.push(column.row());
        }
    }
    Ok(rows)
}

/// The attnum and the name of each column of any relation, without dropped ones.
pub(crate) fn attributes_of(
    s: &CatalogSnapshot,
    cx: &dyn EvalContext,
    relation: Oid,
) -> Result<Vec<(i16, Arc<str>)>, SqlError> {
    let listing = Listing::of(s, KeyKind::Object, &[Datum::Oid(relation)]);
    let rows = pg_attribute(s, &listing, cx)?.into_iter();
    // A dropped column has no type.
    let live = rows.filter_map(|row| match row.as_slice() {
        [
            Datum::Oid(of),
            Datum::Text(name),
            Datum::Oid(ty),
            _,
            _,
            Datum::Int2(attnum),
            ..,
        ] if *of == relation && *ty != Oid::INVALID => Some((*attnum, Arc::clone(name))),
        _ => None,
    });
    Ok(live.collect())
}

pub(crate) fn pg_attrdef(s: &CatalogSnapshot, listing: &Listing, _: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for table in listing.tables(s) {
        for (_, column) in table.live_columns() {
            if let Some(text) = default_text(column) {
                let oid = derived_oid(table.oid, column.attnum);
                rows.push(vec![
                    Datum::Oid(oid),
                    Datum::Oid(table.oid),
                    Datum::Int2(column.attnum),
                    Datum::text(text),
                ]);
            }
        }
    }
    Ok(rows)
}

/// The listed indexes of system and user tables.
fn all_indexes<'a>(
    s: &'a CatalogSnapshot,
    listing: &'a Listing,
) -> impl Iterator<Item = (&'a TableDesc, &'a IndexDesc)> {
    let own = listing
        .tables(s)
        .into_iter()
        .flat_map(|table| table.indexes.iter().map(|index| (&**table, &**index)));
    listed_indexes(listing).chain(own)
}

pub(crate) fn pg_index(s: &CatalogSnapshot, listing: &Listing, _: &dyn EvalContext) -> Rows {
    Ok(all_indexes(s, listing)
        .map(|(table, index)| index_row(table, index))
        .collect())
}

fn index_row(table: &TableDesc, index: &IndexDesc) -> Row {
    // 0 stands for an expression.
    let attnum = |position: usize| Datum::Int2(table.columns.get(position).map_or(0, |c| c.attnum));
    let positions = index.columns.iter().map(|key| key.column);
    let attnums = positions
        .chain(index.include.iter().copied())
        .map(attnum)
        .collect();
    let keys = || {
        index
            .columns
            .iter()
            .filter_map(|key| Some((key, key.ty(table)?.oid)))
    };
    let collations = keys()
        .map(|(key, _)| collations::of_key(table, key))
        .collect();
    let classes = keys()
        .map(|(key, ty)| Datum::Oid(key.class.unwrap_or_else(|| default_opclass(ty))))
        .collect();
    let expressions = index.columns.iter().flat_map(|key| &key.expression);
    let expressions: Vec<&str> = expressions.map(|key| &*key.sql.text).collect();
    let options = index
        .columns
        .iter()
        .map(|c| Datum::Int2(i16::from(c.descending) | i16::from(c.nulls_first) << 1))
        .collect();
    vec![
        Datum::Oid(index.oid),
        Datum::Oid(table.oid),
        count_int2(index.columns.len() + index.include.len()),
        count_int2(index.columns.len()),
        Datum::Bool(index.declared_kind() != IndexKind::Plain),
        Datum::Bool(index.nulls_not_distinct),
        Datum::Bool(index.declared_kind() == IndexKind::Primary),
        Datum::Bool(index.is_exclusion()),
        Datum::Bool(!index.deferral.is_deferrable()),
        Datum::Bool(table.tuning.clustered_index == Some(index.oid)),
        Datum::Bool(table.is_valid_index(index)),
        Datum::Bool(false),
        Datum::Bool(true),
        Datum::Bool(true),
        Datum::Bool(table.tuning.replica_identity_index == Some(index.oid)),
        vector(Oid::INT2, attnums),
        vector(Oid::OID, collations),
        vector(Oid::OID, classes),
        vector(Oid::INT2, options),
        text_or_null((!expressions.is_empty()).then(|| expressions.join(", "))),
        text_or_null(index.predicate.as_ref().map(|sql| &*sql.text)),
    ]
}

pub(crate) fn pg_sequence(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |q: &SequenceDesc| {
        vec![
            Datum::Oid(q.oid),
            Datum::Oid(q.ty),
            Datum::Int8(q.start),
            Datum::Int8(q.increment),
            Datum::Int8(q.max),
            Datum::Int8(q.min),
            Datum::Int8(q.cache),
            Datum::Bool(q.cycle),
        ]
    };
    Ok(s.sequences.values().map(|q| row(q)).collect())
}

/// User views, without materialized ones.
fn views(s: &CatalogSnapshot) -> impl Iterator<Item = &TableDesc> {
    s.tables
        .values()
        .map(AsRef::as_ref)
        .filter(|t| t.kind == RelationKind::View)
}

/// The relations that store rows: tables and materialized views.
pub(crate) fn stored(s: &CatalogSnapshot) -> impl Iterator<Item = &TableDesc> {
    s.listed_tables()
        .map(AsRef::as_ref)
        .filter(|t| t.kind == RelationKind::Table)
}

pub(crate) fn pg_rewrite(s: &CatalogSnapshot, listing: &Listing, cx: &dyn EvalContext) -> Rows {
    let row = |v: &TableDesc| {
        vec![
            Datum::Oid(derived_oid(v.oid, 0)),
            Datum::text("_RETURN"),
            Datum::Oid(v.oid),
            Datum::text("1"),
            Datum::text("O"),
            Datum::Bool(true),
            Datum::text("<>"),
            Datum::text(rule_action(v, s, cx)),
        ]
    };
    let all = views(s).chain(stored(s).filter(|x| x.is_materialized()));
    let is_listed =
        |v: &&TableDesc| listing.has(v.oid, "") || listing.has(derived_oid(v.oid, 0), "");
    let rules = listing
        .tables(s)
        .into_iter()
        .flat_map(|table| (table.rules.iter()).map(|rule| crate::rules::rewrite_row(table, rule)));
    Ok(all.filter(is_listed).map(row).chain(rules).collect())
}

pub(crate) fn pg_matviews(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let row = |v: &TableDesc| {
        vec![
            Datum::text(v.schema_name.as_str()),
            Datum::text(v.name.as_str()),
            Datum::text(s.roles.name_of(v.owner)),
            NULL,
            Datum::Bool(!v.indexes.is_empty()),
            Datum::Bool(!v.is_unpopulated),
            Datum::text(view_definition(v, false, s, cx)),
        ]
    };
    Ok(stored(s).filter(|x| x.is_materialized()).map(row).collect())
}

pub(crate) fn pg_tables(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |schema: &str,
               name: &str,
               owner: Oid,
               [indexed, has_rules, has_triggers, has_row_security]: [bool; 4]| {
        vec![
            Datum::text(schema),
            Datum::text(name),
            Datum::text(s.roles.name_of(owner)),
            NULL,
            Datum::Bool(indexed),
            Datum::Bool(has_rules),
            Datum::Bool(has_triggers),
            Datum::Bool(has_row_security),
        ]
    };
    let computed = TABLES.iter().filter(|v| v.kind == 'r');
    let mut rows: Vec<Row> = computed
        .map(|v| {
            row(
                v.schema,
                v.name,
                Oid(10),
                [system_table(v.oid).is_some(), false, false, false],
            )
        })
        .collect();
    let tables = stored(s).filter(|x| !x.is_materialized());
    rows.extend(tables.map(|x| {
        let (indexed, has_triggers) = (
            !x.indexes.is_empty(),
            x.has_checks_after_write() || !x.triggers.is_empty(),
        );
        row(
            &x.schema_name,
            &x.name,
            x.owner,
            [
                indexed,
                !x.rules.is_empty(),
                has_triggers,
                x.row_security.is_enabled,
            ],
        )
    }));
    Ok(rows)
}

pub(crate) fn pg_views(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let computed = TABLES
        .iter()
        .filter(|v| v.kind == 'v' && s.lists_virtual(v));
    let mut rows: Vec<Row> = computed
        .map(|v| {
            vec![
                Datum::text(v.schema),
                Datum::text(v.name),
                Datum::text(s.roles.name_of(Oid(10))),
                NULL,
            ]
        })
        .collect();
    rows.extend(views(s).map(|v| {
        vec![
            Datum::text(v.schema_name.as_str()),
            Datum::text(v.name.as_str()),
            Datum::text(s.roles.name_of(v.owner)),
            Datum::text(view_definition(v, false, s, cx)),
        ]
    }));
    Ok(rows)
}

pub(crate) fn pg_indexes(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let row = |(table, index): (&TableDesc, &IndexDesc)| {
        let definition = index_definition(
            (table, index),
            &qualified(&table.schema_name, &table.name),
            false,
            cx,
        );
        let [schema, table, index, definition] =
            [&*table.schema_name, &table.name, &index.name, &definition].map(Datum::text);
        vec![schema, table, index, NULL, definition]
    };
    Ok(all_indexes(s, &Listing::default()).map(row).collect())
}

pub(crate) fn pg_sequences(s: &CatalogSnapshot, cx: &dyn EvalContext) -> Rows {
    let row = |q: &SequenceDesc| {
        let (last, called) = match cx.sequences()?.sequence_position(q.oid) {
            Err(error) if error.state == pontoon_base::error::SqlState::INSUFFICIENT_PRIVILEGE => {
                (0, false)
            }
            position => position?,
        };
        Ok(vec![
            Datum::text(q.schema_name.as_str()),
            Datum::text(q.name.as_str()),
            Datum::text(s.roles.name_of(q.owner)),
            Datum::Oid(q.ty),
            Datum::Int8(q.start),
            Datum::Int8(q.min),
            Datum::Int8(q.max),
            Datum::Int8(q.increment),
            Datum::Bool(q.cycle),
            Datum::Int8(q.cache),
            if called { Datum::Int8(last) } else { NULL },
        ])
    };
    s.sequences.values().map(|q| row(q)).collect()
}
