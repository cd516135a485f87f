//! pg_inherits and pg_partitioned_table, and the functions that describe partitions.

use pontoon_base::error::SqlError;
use pontoon_bind::deparse;
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::{CatalogSnapshot, Relation, TableDesc};
use pontoon_catalog::listing::Listing;
use pontoon_catalog::relations::inheritance::{PartitionBound, RangeLimit, Strategy};
use pontoon_catalog::types::type_scope::shown_sql;
use pontoon_types::defined::catalog_text;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType};

use crate::collations;
use crate::row::*;
use crate::system::access_methods::default_opclass;

type Rows = Result<Vec<Row>, SqlError>;

pub(crate) fn pg_inherits(s: &CatalogSnapshot, listing: &Listing, _: &dyn EvalContext) -> Rows {
    let row = |child, parent, number| {
        vec![
            Datum::Oid(child),
            Datum::Oid(parent),
            Datum::Int4(number),
            Datum::Bool(false),
        ]
    };
    let mut rows = Vec::new();
    for table in listing.tables(s) {
        let links = &table.inheritance;
        rows.extend(
            links
                .parents
                .iter()
                .zip(1..)
                .map(|(parent, number)| row(table.oid, *parent, number)),
        );
        let attached = table
            .indexes
            .iter()
            .filter_map(|i| Some((i.oid, links.attached_to(i.oid)?)));
        rows.extend(attached.map(|(index, parent)| row(index, parent, 1)));
    }
    Ok(rows)
}

pub(crate) fn pg_partitioned_table(s: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |table: &TableDesc| {
        let key = table.inheritance.key.as_ref()?;
        let default = s
            .children_of(table)
            .find(|t| t.inheritance.bound == Some(PartitionBound::Default));
        let attnums = key
            .columns
            .iter()
            .map(|key| table.columns.get(key.column).map_or(0, |c| c.attnum));
        let types = || key.types(table).into_iter().map(|ty| ty.oid);
        let classes = key
            .columns
            .iter()
            .zip(types())
            .map(|(key, ty)| key.class.unwrap_or_else(|| default_opclass(ty)));
        let expressions = key.columns.iter().flat_map(|key| &key.expression);
        let expressions: Vec<&str> = expressions.map(|key| &*key.sql.text).collect();
        Some(vec![
            Datum::Oid(table.oid),
            Datum::text(key.strategy.name().get(..1)?),
            count_int2(key.columns.len()),
            default.map_or(INVALID_OID, |partition| Datum::Oid(partition.oid)),
            vector(Oid::INT2, attnums.map(Datum::Int2).collect()),
            vector(Oid::OID, classes.map(Datum::Oid).collect()),
            vector(
                Oid::OID,
                key.columns
                    .iter()
                    .map(|key| collations::of_key(table, key))
                    .collect(),
            ),
            text_or_null((!expressions.is_empty()).then(|| expressions.join(", "))),
        ])
    };
    Ok(s.tables.values().filter_map(|table| row(table)).collect())
}

/// `pg_get_partkeydef`.
pub(crate) fn key_definition(table: &TableDesc, cx: &dyn EvalContext) -> Option<String> {
    let key = table.inheritance.key.as_ref()?;
    let columns = key
        .columns
        .iter()
        .map(|key| crate::definitions::index_key(table, key, false, cx));
    Some(format!(
        "{} ({})",
        key.strategy.name().to_uppercase(),
        Vec::from_iter(columns).join(", ")
    ))
}

/// `relpartbound`.
pub(crate) fn bound_definition(
    s: &CatalogSnapshot,
    table: &TableDesc,
    cx: &dyn EvalContext,
) -> Option<String> {
    let parent = s.partition_ancestors(table).next()?;
    let types = parent.inheritance.key.as_ref()?.types(parent);
    Some(table.inheritance.bound.as_ref()?.text(&types, cx))
}

/// Prints the conditions that the bounds of one table's partitions stand for.
struct ConditionPrinter<'a> {
    parent: &'a TableDesc,
    /// The text and type of each key.
    keys: Vec<(String, PgType)>,
    cx: &'a dyn EvalContext,
}

fn joined(mut parts: Vec<String>, operator: &str) -> String {
    match parts.len() {
        1 => parts.remove(0),
        _ => format!("({})", parts.join(&format!(" {operator} "))),
    }
}

impl ConditionPrinter<'_> {
    fn constant(&self, text: &str, ty: PgType) -> String {
        let value = catalog_text::parse_value(text, ty, self.cx);
        let printed =
            value.and_then(|value| deparse(&Expr::Const(value, ty), &|_| String::new(), self.cx));
        shown_sql(&printed.unwrap_or_default(), self.cx)
    }

    fn not_null(&self) -> Vec<String> {
        self.keys
            .iter()
            .map(|(key, _)| format!("({key} IS NOT NULL)"))
            .collect()
    }

    /// The comparison of the keys with the start (`operator` is `>`) or the end (`<`) of a range.
    fn beyond(&self, limits: &[RangeLimit<String>], operator: &str) -> Option<String> {
        let (mut arms, mut equal) = (Vec::new(), Vec::new());
        for (at, (limit, (key, ty))) in limits.iter().zip(&self.keys).enumerate() {
            let RangeLimit::Value(text) = limit else {
                break;
            };
            let is_inclusive = matches!(
                (limits.get(at + 1), operator),
                (None | Some(RangeLimit::Min), ">") | (Some(RangeLimit::Max), "<")
            );
            let (value, suffix) = (
                self.constant(text, *ty),
                if is_inclusive { "=" } else { "" },
            );
            let test = format!("({key} {operator}{suffix} {value})");
            arms.push(joined([equal.as_slice(), &[test]].concat(), "AND"));
            equal.push(format!("({key} = {value})"));
        }
        (!arms.is_empty()).then(|| joined(arms, "OR"))
    }

    fn range(&self, from: &[RangeLimit<String>], to: &[RangeLimit<String>]) -> Vec<String> {
        self.beyond(from, ">")
            .into_iter()
            .chain(self.beyond(to, "<"))
            .collect()
    }

    fn list(&self, values: &[Option<String>]) -> Vec<String> {
        let Some((key, ty)) = self.keys.first() else {
            return Vec::new();
        };
        let constants: Vec<String> = values
            .iter()
            .flatten()
            .map(|text| self.constant(text, *ty))
            .collect();
        let test = match constants.as_slice() {
            [] => None,
            [one] => Some(format!("({key} = {one})")),
            all => Some(format!("({key} = ANY (ARRAY[{}]))", all.join(", "))),
        };
        match values.contains(&None) {
            true => vec![joined(
                [format!("({key} IS NULL)")]
                    .into_iter()
                    .chain(test)
                    .collect(),
                "OR",
            )],
            false => self.not_null().into_iter().chain(test).collect(),
        }
    }

    /// The conjuncts of a bound.
    fn conditions(&self, s: &CatalogSnapshot, bound: &PartitionBound) -> Vec<String> {
        match bound {
            PartitionBound::List(values) => self.list(values),
            PartitionBound::Range(from, to) => [self.not_null(), self.range(from, to)].concat(),
            PartitionBound::Hash { modulus, remainder } => {
                let keys = Vec::from_iter(self.keys.iter().map(|(key, _)| key.as_str())).join(", ");
                let oid = self.parent.oid.0;
                vec![format!(
                    "satisfies_hash_partition('{oid}'::oid, {modulus}, {remainder}, {keys})"
                )]
            }
            PartitionBound::Default => self.outside_other_bounds(s).into_iter().collect(),
        }
    }

    /// The condition of the default partition: a row fits the bound of no other partition.
    fn outside_other_bounds(&self, s: &CatalogSnapshot) -> Option<String> {
        let (mut values, mut ranges) = (Vec::new(), Vec::new());
        for bound in s
            .children_of(self.parent)
            .flat_map(|child| &child.inheritance.bound)
        {
            match bound {
                PartitionBound::List(own) => values.extend_from_slice(own),
                PartitionBound::Range(from, to) => {
                    let parts = Some(self.range(from, to)).filter(|parts| !parts.is_empty());
                    ranges.push(
                        parts.map_or_else(|| "true".to_owned(), |parts| joined(parts, "AND")),
                    );
                }
                PartitionBound::Default | PartitionBound::Hash { .. } => {}
            }
        }
        let inside = match self.parent.inheritance.key.as_ref()?.strategy {
            Strategy::List if !values.is_empty() => self.list(&values),
            Strategy::Range if !ranges.is_empty() => {
                [self.not_null(), vec![joined(ranges, "OR")]].concat()
            }
            _ => return None,
        };
        Some(format!("(NOT {})", joined(inside, "AND")))
    }
}

/// `pg_get_partition_constraintdef`.
pub(crate) fn constraint_definition(
    s: &CatalogSnapshot,
    table: &TableDesc,
    cx: &dyn EvalContext,
) -> Option<String> {
    let (mut parts, mut child) = (Vec::new(), table);
    for parent in s.partition_ancestors(table) {
        let key = parent.inheritance.key.as_ref()?;
        let texts = key
            .columns
            .iter()
            .map(|key| key.bare_text(parent, false, cx));
        let printer = ConditionPrinter {
            parent,
            keys: texts.zip(key.types(parent)).collect(),
            cx,
        };
        parts.splice(
            ..0,
            printer.conditions(s, child.inheritance.bound.as_ref()?),
        );
        child = parent;
    }
    (!parts.is_empty()).then(|| joined(parts, "AND"))
}

/// For a table, that table and `None`; for an index, its table and its OID. `None` if the relation is neither
/// partitioned nor a partition.
fn in_partition_tree(s: &CatalogSnapshot, oid: Oid) -> Option<(&TableDesc, Option<Oid>)> {
    let (table, index) = match s.relation(oid)? {
        Relation::Table(table) => (table.oid, None),
        Relation::Index(table, index) => (table.oid, Some(index.oid)),
        Relation::View(_) | Relation::Composite(_) | Relation::Sequence(_) => return None,
    };
    let table = s.tables.get(&table)?;
    let is_attached = index.map_or(table.is_partition(), |index| {
        table.inheritance.attached_to(index).is_some()
    });
    (table.is_partitioned() || is_attached).then_some((table, index))
}

/// `pg_partition_ancestors`: a table or index, and those above it.
pub(crate) fn ancestors(s: &CatalogSnapshot, oid: Oid) -> Vec<Oid> {
    let Some((table, index)) = in_partition_tree(s, oid) else {
        return Vec::new();
    };
    let tables = std::iter::once(table).chain(s.partition_ancestors(table).map(AsRef::as_ref));
    let Some(index) = index else {
        return tables.map(|table| table.oid).collect();
    };
    let own = |next: &mut Option<Oid>, table: &TableDesc| {
        std::mem::replace(
            next,
            next.and_then(|oid| table.inheritance.attached_to(oid)),
        )
    };
    tables.scan(Some(index), own).collect()
}

/// `pg_partition_tree`: for a table or index and each below it, its OID, its parent's, whether it is a leaf,
/// and its level.
pub(crate) fn tree(s: &CatalogSnapshot, oid: Oid) -> Vec<Row> {
    let Some((table, index)) = in_partition_tree(s, oid) else {
        return Vec::new();
    };
    let mut found = vec![(table, index, ancestors(s, oid).get(1).copied(), 0)];
    let mut rows = Vec::new();
    while let Some(&(table, index, parent, level)) = found.get(rows.len()) {
        let own = index.unwrap_or(table.oid);
        for child in s.children_of(table) {
            let child_index = index.and_then(|index| child.inheritance.attached_under(index));
            if child_index.is_some() == index.is_some() {
                found.push((child, child_index, Some(own), level + 1));
            }
        }
        let is_leaf = Datum::Bool(!table.is_partitioned());
        rows.push(vec![
            Datum::Oid(own),
            parent.map_or(NULL, Datum::Oid),
            is_leaf,
            Datum::Int4(level),
        ]);
    }
    rows
}
