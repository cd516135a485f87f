//! A table's place in an inheritance tree, and the partition key and bounds of a partitioned one.
//!
//! A partition is a child of its partitioned table. Every table of a tree has its own storage and its own copy
//! of the columns, checks, indexes and foreign keys that it inherits. The storage of a partitioned table stays
//! empty.
//!
//! Invariant: a parent lists a child exactly if the child lists the parent. Columns of a tree match by name,
//! and their positions differ.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_types::defined::catalog_text;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io};
use serde::{Deserialize, Serialize};

use super::foreign_key::ForeignKeyDesc;
use crate::desc::{CatalogSnapshot, IndexColumn, IndexDesc, TableDesc};

/// The links of a table to its parents and children.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inheritance {
    pub parents: Vec<Oid>,
    pub children: Vec<Oid>,
    /// PARTITION BY.
    pub key: Option<PartitionKey>,
    /// The values that it holds as a partition.
    pub bound: Option<PartitionBound>,
    /// The attnums of the columns that only a parent defines.
    pub inherited_columns: Vec<i16>,
    /// The checks that only a parent defines.
    pub inherited_checks: Vec<Oid>,
    /// The checks that are marked NO INHERIT.
    pub no_inherit_checks: Vec<Oid>,
    /// For a partition: pairs of the OID of one of its indexes or foreign keys, and the OID of the parent's
    /// index or foreign key that it belongs to.
    pub attached: Vec<(Oid, Oid)>,
    /// The indexes of a partitioned table that some partition lacks, after CREATE INDEX ON ONLY.
    pub invalid_indexes: Vec<Oid>,
}

/// How a partitioned table divides its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    Range,
    List,
    Hash,
}

impl Strategy {
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::List => "list",
            Self::Hash => "hash",
        }
    }
}

/// PARTITION BY.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionKey {
    pub strategy: Strategy,
    pub columns: Vec<IndexColumn>,
}

impl PartitionKey {
    pub fn types(&self, table: &TableDesc) -> Vec<PgType> {
        self.columns
            .iter()
            .filter_map(|key| key.ty(table))
            .collect()
    }

    /// Whether a key uses the column at `position`.
    pub fn depends_on(&self, position: usize) -> bool {
        self.columns.iter().any(|key| match &key.expression {
            Some(expression) => expression.sql.columns.contains(&position),
            None => key.column == position,
        })
    }
}

/// One column of a range bound.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RangeLimit<T> {
    Min,
    Value(T),
    Max,
}

/// The values of a partition, each as a [`pontoon_types::defined::catalog_text::value_text`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PartitionBound {
    Default,
    /// `None` is NULL.
    List(Vec<Option<String>>),
    /// The inclusive start and the exclusive end.
    Range(Vec<RangeLimit<String>>, Vec<RangeLimit<String>>),
    Hash {
        modulus: u32,
        remainder: u32,
    },
}

/// A stored value as FOR VALUES shows it: without a cast, and quoted unless it reads back as its type.
fn value_literal(text: &str, ty: PgType, cx: &dyn EvalContext) -> String {
    let mut shown = String::new();
    match catalog_text::parse_value(text, ty, cx) {
        Ok(Datum::Bool(value)) => return value.to_string(),
        Ok(value) => io::output(&value, ty, cx, &mut shown),
        Err(_) => shown.push_str(text),
    }
    let is_unsigned = shown.starts_with(|c: char| c.is_ascii_digit());
    match ty.oid {
        Oid::INT4 if is_unsigned => shown,
        Oid::NUMERIC if is_unsigned && shown.contains('.') => shown,
        _ => format!("'{}'", shown.replace('\'', "''")),
    }
}

impl RangeLimit<String> {
    /// The list after FROM or TO, with its parentheses.
    pub fn list_text(limits: &[Self], types: &[PgType], cx: &dyn EvalContext) -> String {
        let shown = limits.iter().zip(types).map(|(limit, ty)| match limit {
            Self::Min => "MINVALUE".to_owned(),
            Self::Max => "MAXVALUE".to_owned(),
            Self::Value(text) => value_literal(text, *ty, cx),
        });
        format!("({})", Vec::from_iter(shown).join(", "))
    }
}

impl PartitionBound {
    /// As CREATE TABLE has it. `types` are those of the parent's keys.
    pub fn text(&self, types: &[PgType], cx: &dyn EvalContext) -> String {
        match self {
            Self::Default => "DEFAULT".to_owned(),
            Self::Hash { modulus, remainder } => {
                format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})")
            }
            Self::Range(from, to) => {
                let [from, to] = [from, to].map(|limits| RangeLimit::list_text(limits, types, cx));
                format!("FOR VALUES FROM {from} TO {to}")
            }
            Self::List(values) => {
                let shown = values.iter().zip(types.iter().cycle()).map(|(value, ty)| {
                    value
                        .as_ref()
                        .map_or_else(|| "NULL".to_owned(), |text| value_literal(text, *ty, cx))
                });
                format!("FOR VALUES IN ({})", Vec::from_iter(shown).join(", "))
            }
        }
    }
}

impl Inheritance {
    /// The parent's index or foreign key that this partition's index or foreign key `own` belongs to.
    pub fn attached_to(&self, own: Oid) -> Option<Oid> {
        let link = self.attached.iter().find(|(child, _)| *child == own);
        link.map(|(_, parent)| *parent)
    }

    /// This partition's index or foreign key that belongs to the parent's index or foreign key `parent`.
    pub fn attached_under(&self, parent: Oid) -> Option<Oid> {
        let link = self.attached.iter().find(|(_, other)| *other == parent);
        link.map(|(own, _)| *own)
    }
}

impl TableDesc {
    /// Whether it has a partition key, and so no rows of its own.
    pub fn is_partitioned(&self) -> bool {
        self.inheritance.key.is_some()
    }

    /// Whether it is a partition of another table.
    pub fn is_partition(&self) -> bool {
        self.inheritance.bound.is_some()
    }

    /// Whether it has partitions, or tables that inherit from it.
    pub fn has_children(&self) -> bool {
        !self.inheritance.children.is_empty()
    }

    /// Whether it is partitioned, or has a parent or a child.
    pub fn is_in_tree(&self) -> bool {
        self.is_partitioned() || self.has_children() || !self.inheritance.parents.is_empty()
    }

    /// False for an index that is building, and for one of a partitioned table that some partition still lacks.
    pub fn is_valid_index(&self, index: &IndexDesc) -> bool {
        !index.is_building && !self.inheritance.invalid_indexes.contains(&index.oid)
    }

    /// The position of the column of that name, unless it is dropped.
    pub fn position_of(&self, name: &str) -> Option<usize> {
        let found = self.live_columns().find(|(_, column)| column.name == name);
        found.map(|(position, _)| position)
    }

    /// The positions of the columns that `other`, a table of the same tree, has at `positions`.
    pub fn positions_like(&self, other: &Self, positions: &[usize]) -> Vec<usize> {
        let columns = other.columns_at(positions);
        columns
            .filter_map(|column| self.position_of(&column.name))
            .collect()
    }

    /// Whether its children inherit a check of that name.
    pub fn passes_on_check(&self, name: &str) -> bool {
        let kept = &self.inheritance.no_inherit_checks;
        let mut checks = self.checks.iter();
        checks.any(|check| check.name == name && !kept.contains(&check.oid))
    }

    /// Removes from [`Inheritance`] the columns, checks, indexes and foreign keys that the table has lost.
    pub fn trim_inheritance(&mut self) {
        let links = &mut self.inheritance;
        let is_check = |oid: &Oid| self.checks.iter().any(|check| check.oid == *oid);
        let is_index = |oid: &Oid| self.indexes.iter().any(|index| index.oid == *oid);
        let is_key = |oid: &Oid| self.foreign_keys.iter().any(|key| key.oid == *oid);
        let is_column = |n: &i16| self.columns.iter().any(|c| c.attnum == *n && !c.dropped);
        links.inherited_columns.retain(is_column);
        links.inherited_checks.retain(is_check);
        links.no_inherit_checks.retain(is_check);
        links.invalid_indexes.retain(is_index);
        links
            .attached
            .retain(|(own, _)| is_index(own) || is_key(own));
    }
}

impl CatalogSnapshot {
    /// The tables that a table inherits from directly.
    pub fn parents_of<'a>(
        &'a self,
        table: &'a TableDesc,
    ) -> impl Iterator<Item = &'a Arc<TableDesc>> {
        let parents = table.inheritance.parents.iter();
        parents.filter_map(|oid| self.tables.get(oid))
    }

    /// The partitions of a table, or the tables that inherit from it directly.
    pub fn children_of<'a>(
        &'a self,
        table: &'a TableDesc,
    ) -> impl Iterator<Item = &'a Arc<TableDesc>> {
        let children = table.inheritance.children.iter();
        children.filter_map(|oid| self.tables.get(oid))
    }

    /// The partitioned tables above a partition, the nearest first.
    pub fn partition_ancestors<'a>(
        &'a self,
        table: &'a TableDesc,
    ) -> impl Iterator<Item = &'a Arc<TableDesc>> {
        let parent = |table: &'a TableDesc| self.parents_of(table).find(|_| table.is_partition());
        std::iter::successors(parent(table), move |table| parent(table))
    }

    /// All tables below a table, each once, breadth first.
    pub fn descendants<'a>(&'a self, table: &'a TableDesc) -> Vec<&'a Arc<TableDesc>> {
        let mut found: Vec<_> = self.children_of(table).collect();
        let mut seen: BTreeSet<Oid> = found.iter().map(|child| child.oid).collect();
        let mut next = 0;
        while let Some(&parent) = found.get(next) {
            found.extend(
                self.children_of(parent)
                    .filter(|child| seen.insert(child.oid)),
            );
            next += 1;
        }
        found
    }

    /// The number of parents that have a column of that name: `attinhcount`.
    pub fn column_sources(&self, table: &TableDesc, name: &str) -> usize {
        let parents = self.parents_of(table);
        parents
            .filter(|parent| parent.position_of(name).is_some())
            .count()
    }

    /// The number of parents that pass on a check of that name: `coninhcount`.
    pub fn check_sources(&self, table: &TableDesc, name: &str) -> usize {
        let parents = self.parents_of(table);
        parents
            .filter(|parent| parent.passes_on_check(name))
            .count()
    }

    /// The index of `partition` that belongs to `index`, which is one of a partitioned table above it.
    pub fn index_in_partition<'a>(
        &self,
        partition: &'a TableDesc,
        index: Oid,
    ) -> Option<&'a Arc<IndexDesc>> {
        partition.indexes.iter().find(|own| {
            let (mut oid, mut table) = (own.oid, partition);
            let mut ancestors = self.partition_ancestors(partition);
            while oid != index {
                let Some(above) = table.inheritance.attached_to(oid).zip(ancestors.next()) else {
                    return false;
                };
                (oid, table) = (above.0, above.1);
            }
            true
        })
    }

    /// Translates `key`, a foreign key that references a partitioned table, to one that references `partition`
    /// of that table.
    pub fn key_to_partition(
        &self,
        key: &ForeignKeyDesc,
        partition: &TableDesc,
    ) -> Option<ForeignKeyDesc> {
        let referenced = self.tables.get(&key.parent)?;
        Some(ForeignKeyDesc {
            parent: partition.oid,
            parent_columns: partition.positions_like(referenced, &key.parent_columns),
            parent_index: self.index_in_partition(partition, key.parent_index)?.oid,
            ..key.clone()
        })
    }
}
