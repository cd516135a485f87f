//! Descriptors of foreign keys, the tables that they connect, and the column types that they can compare.
//!
//! A foreign key is part of the descriptor of its child (referencing) table. The parent (referenced) table
//! lists its children, so a new foreign key changes both descriptors and thereby conflicts with concurrent
//! writers of either table.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_parse::statement::{Deferral, ReferentialAction};
use pontoon_types::Oid;
use pontoon_types::registry::{CastContext, registry};
use serde::{Deserialize, Serialize};

use crate::desc::{CatalogSnapshot, TableDesc};

/// A FOREIGN KEY constraint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ForeignKeyDesc {
    /// OID in pg_constraint.
    pub oid: Oid,
    /// Its name.
    pub name: String,
    /// Positions of its columns in the child table.
    pub columns: Vec<usize>,
    /// The referenced table.
    pub parent: Oid,
    /// Positions of the referenced columns, in the order of `columns`.
    pub parent_columns: Vec<usize>,
    /// The parent's unique index on these columns, in any order.
    pub parent_index: Oid,
    /// MATCH FULL: all columns are NULL, or none.
    pub match_full: bool,
    /// ON UPDATE.
    pub on_update: ReferentialAction,
    /// ON DELETE.
    pub on_delete: ReferentialAction,
    /// Positions of the columns that ON DELETE SET NULL or SET DEFAULT names; empty for all.
    pub delete_sets: Vec<usize>,
    /// When it is checked.
    pub deferral: Deferral,
    /// NOT VALID: pre-existing rows may have no parent.
    pub not_valid: bool,
    /// NOT ENFORCED: no write tests it or runs its actions. It is also `not_valid`.
    #[serde(default)]
    pub is_unenforced: bool,
}

impl CatalogSnapshot {
    /// The foreign keys that refer to a table, each with its child table.
    pub fn references_to<'a>(
        &'a self,
        parent: &'a TableDesc,
    ) -> impl Iterator<Item = (&'a Arc<TableDesc>, &'a ForeignKeyDesc)> {
        let children = parent
            .referencing_tables
            .iter()
            .filter_map(|oid| self.tables.get(oid));
        children
            .flat_map(|child| child.foreign_keys.iter().map(move |key| (child, key)))
            .filter(|(_, key)| key.parent == parent.oid)
    }

    /// The foreign keys that refer to the rows of a table: those to it, and to the partitioned tables above it.
    pub fn references_to_rows<'a>(
        &'a self,
        table: &'a TableDesc,
    ) -> impl Iterator<Item = (&'a Arc<TableDesc>, &'a ForeignKeyDesc)> {
        let above = self.partition_ancestors(table);
        self.references_to(table)
            .chain(above.flat_map(|ancestor| self.references_to(ancestor)))
    }

    /// The tables that a write of `table` may read or write: itself, its descendants, and those that foreign
    /// keys and partition bounds involve.
    pub fn tables_of_write(&self, table: &TableDesc) -> BTreeSet<Oid> {
        let mut pending = vec![table];
        pending.extend(self.descendants(table).into_iter().map(Arc::as_ref));
        let mut written: BTreeSet<Oid> = pending.iter().map(|table| table.oid).collect();
        let mut related = written.clone();
        let mut referenced = BTreeSet::new();
        while let Some(table) = pending.pop() {
            related.extend(self.partition_ancestors(table).map(|ancestor| ancestor.oid));
            for key in table
                .foreign_keys
                .iter()
                .filter(|key| referenced.insert(key.parent))
            {
                let parent = self.tables.get(&key.parent).filter(|t| t.is_partitioned());
                let partitions = parent
                    .into_iter()
                    .flat_map(|parent| self.descendants(parent));
                related.extend(
                    partitions
                        .map(|partition| partition.oid)
                        .chain([key.parent]),
                );
            }
            for (child, key) in self.references_to_rows(table) {
                related.insert(child.oid);
                if (key.on_delete.writes() || key.on_update.writes()) && written.insert(child.oid) {
                    pending.push(child);
                }
            }
        }
        related
    }
}

/// The types of the b-tree operator family `integer_ops`.
pub const INTEGERS: &[Oid] = &[Oid::INT2, Oid::INT4, Oid::INT8];
/// The b-tree operator families that compare different types.
const FAMILIES: [&[Oid]; 4] = [
    INTEGERS,
    &[Oid::FLOAT4, Oid::FLOAT8],
    &[Oid::DATE, Oid::TIMESTAMP, Oid::TIMESTAMPTZ],
    &[Oid::TEXT, Oid::NAME],
];

/// The type whose operators an index on `ty` uses.
pub fn indexed_as(ty: Oid) -> Oid {
    if ty == Oid::VARCHAR { Oid::TEXT } else { ty }
}

/// Whether `from` is `to` or has an implicit cast to it.
pub fn casts_implicitly(from: Oid, to: Oid) -> bool {
    let cast = registry().cast(from, to);
    from == to || cast.is_some_and(|cast| cast.context == CastContext::Implicit)
}

/// The argument types of the equality between a parent's column and a child's; `None` if a foreign key
/// cannot compare them.
pub fn compared_types(parent: Oid, child: Oid) -> Option<(Oid, Oid)> {
    let parent = indexed_as(parent);
    if FAMILIES
        .iter()
        .any(|family| family.contains(&parent) && family.contains(&child))
    {
        return Some((parent, child));
    }
    casts_implicitly(child, parent).then_some((parent, parent))
}
