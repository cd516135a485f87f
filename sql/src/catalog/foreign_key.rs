//! Descriptors of foreign keys, and the tables that they connect.
//!
//! A foreign key is part of its child table's descriptor. The parent's descriptor lists its children, so a
//! new foreign key conflicts with concurrent writers of either table.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::desc::{CatalogSnapshot, TableDesc};
use crate::types::Oid;

/// When a constraint is checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deferral {
    /// NOT DEFERRABLE.
    #[default]
    Never,
    /// DEFERRABLE INITIALLY IMMEDIATE.
    InitiallyImmediate,
    /// DEFERRABLE INITIALLY DEFERRED.
    InitiallyDeferred,
}

impl Deferral {
    /// Whether SET CONSTRAINTS applies.
    pub fn is_deferrable(self) -> bool {
        self != Self::Never
    }
}

/// The action on child rows when the parent row is deleted or its key is updated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferentialAction {
    /// Fails, unless another parent row has the key when the constraint is checked.
    #[default]
    NoAction,
    /// Fails at the end of the statement.
    Restrict,
    /// Deletes the child rows or updates their key.
    Cascade,
    /// Sets the referencing columns to NULL.
    SetNull,
    /// Sets the referencing columns to their defaults.
    SetDefault,
}

impl ReferentialAction {
    /// Whether it writes the child table.
    pub fn writes(self) -> bool {
        !matches!(self, Self::NoAction | Self::Restrict)
    }

    /// As SQL spells it.
    pub fn words(self) -> &'static str {
        match self {
            Self::NoAction => "NO ACTION",
            Self::Restrict => "RESTRICT",
            Self::Cascade => "CASCADE",
            Self::SetNull => "SET NULL",
            Self::SetDefault => "SET DEFAULT",
        }
    }
}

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
}

impl CatalogSnapshot {
    /// The foreign keys that refer to a table, each with its child table.
    pub fn references_to<'a>(
        &'a self,
        parent: &'a TableDesc,
    ) -> impl Iterator<Item = (&'a Arc<TableDesc>, &'a ForeignKeyDesc)> {
        let children = parent
            .children
            .iter()
            .filter_map(|oid| self.tables.get(oid));
        children
            .flat_map(|child| child.foreign_keys.iter().map(move |key| (child, key)))
            .filter(|(_, key)| key.parent == parent.oid)
    }

    /// The tables that a write of `table` may read or write for foreign keys, and that table.
    pub fn tied_to(&self, table: &TableDesc) -> BTreeSet<Oid> {
        let mut written = BTreeSet::from([table.oid]);
        let (mut tied, mut left) = (written.clone(), vec![table]);
        while let Some(table) = left.pop() {
            tied.extend(table.foreign_keys.iter().map(|key| key.parent));
            for (child, key) in self.references_to(table) {
                tied.insert(child.oid);
                if (key.on_delete.writes() || key.on_update.writes()) && written.insert(child.oid) {
                    left.push(child);
                }
            }
        }
        tied
    }
}
