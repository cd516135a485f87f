//! [`TableTree`]: a table with all its partitions or inheriting tables, as a statement reads and writes it.
//!
//! A row of any member is presented as a *tree row*: the columns of the root, then `tableoid`, then the
//! columns that only other members have, such as their hidden row ids. A member's missing columns are NULL.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use pontoon_catalog::desc::{ColumnDesc, TableDesc};
use pontoon_catalog::relations::partition_map::PartitionMap;
use pontoon_types::{Datum, Oid, PgType};

use crate::context::{BindContext, Binder};
use crate::definitions::index::{BoundIndex, bind_keys};
use crate::scope::table_oid::TABLEOID;
use crate::tree::{Column, Expr};

/// The trees of one catalog snapshot, by root.
type BoundTrees = Mutex<HashMap<Oid, Arc<TableTree>>>;

/// A table and its descendants.
pub struct TableTree {
    pub root: Arc<TableDesc>,
    /// The root, then its descendants, each after its parent; partitions in the order of their bounds.
    pub members: Vec<Member>,
    /// The index of each table in `members`.
    numbers: HashMap<Oid, usize>,
    /// The columns of a tree row that follow `tableoid`.
    extra_columns: Vec<ColumnDesc>,
    /// The positions in a tree row that identify a row: `tableoid`, then the storage keys of all members.
    pub key_positions: Vec<usize>,
}

/// One table of a tree.
pub struct Member {
    pub table: Arc<TableDesc>,
    /// For each of its columns, the position in a tree row; `None` if it is dropped.
    pub tree_positions: Vec<Option<usize>>,
    /// Its partial, expression and inverted indexes.
    pub indexes: Vec<Arc<BoundIndex>>,
    /// For a partition below the root, the index of its parent in `TableTree::members`.
    pub parent: Option<usize>,
    pub partitioning: Option<Partitioning>,
}

/// How a partitioned member divides its rows.
pub struct Partitioning {
    /// The partition keys. Their column ids are positions in a tree row.
    pub keys: Vec<Expr>,
    pub map: PartitionMap,
}

/// Prints only the root's OID. `bind::same` compares subqueries by their `Debug` output, and would mistake the
/// column positions in the partition keys for column ids of the statement.
impl fmt::Debug for TableTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TableTree({})", self.root.oid.0)
    }
}

impl Member {
    /// The position in this member's table of the column at `tree_position` in a tree row.
    pub fn position_of(&self, tree_position: usize) -> Option<usize> {
        self.tree_positions
            .iter()
            .position(|own| *own == Some(tree_position))
    }

    /// Converts a tree row to a row of this member's table.
    pub fn row_of(&self, tree_row: &[Datum]) -> Vec<Datum> {
        let value = |at: &Option<usize>| at.and_then(|at| tree_row.get(at)).cloned();
        self.tree_positions
            .iter()
            .map(|at| value(at).unwrap_or_default())
            .collect()
    }

    /// The positions in a tree row of the columns that its rows are stored by.
    pub fn storage_key(&self) -> impl Iterator<Item = usize> {
        let key = self.table.storage_key.iter();
        key.filter_map(|position| *self.tree_positions.get(*position)?)
    }
}

impl TableTree {
    /// The tree below `root`, which is bound once for each catalog snapshot.
    pub fn of(cx: &BindContext<'_>, root: &Arc<TableDesc>) -> Result<Arc<Self>, SqlError> {
        let cache = cx
            .catalog
            .trees
            .0
            .get_or_init(|| Arc::new(BoundTrees::default()));
        let cache = cache.downcast_ref::<BoundTrees>();
        if let Some(tree) = cache.and_then(|trees| trees.lock().get(&root.oid).cloned()) {
            return Ok(tree);
        }
        let mut tree = Self {
            root: Arc::clone(root),
            members: Vec::new(),
            numbers: HashMap::new(),
            extra_columns: Vec::new(),
            key_positions: Vec::new(),
        };
        let inheriting = match root.is_partitioned() {
            true => Vec::new(),
            false => cx.catalog.descendants(root),
        };
        let mut pending: Vec<_> = inheriting
            .into_iter()
            .rev()
            .map(|table| (table, None))
            .collect();
        pending.push((root, None));
        while let Some((table, parent)) = pending.pop() {
            interrupt::check()?;
            let (number, member) = (tree.members.len(), tree.new_member(cx, table, parent)?);
            let partitions = member
                .partitioning
                .iter()
                .flat_map(|by| by.map.in_order())
                .rev();
            let partitions = partitions.filter_map(|oid| cx.catalog.tables.get(&oid));
            pending.extend(partitions.map(|partition| (partition, Some(number))));
            tree.numbers.insert(table.oid, number);
            tree.members.push(member);
        }
        tree.key_positions = tree.all_key_positions();
        let tree = Arc::new(tree);
        if let Some(trees) = cache {
            trees.lock().insert(root.oid, Arc::clone(&tree));
        }
        Ok(tree)
    }

    fn new_member(
        &mut self,
        cx: &BindContext<'_>,
        table: &Arc<TableDesc>,
        parent: Option<usize>,
    ) -> Result<Member, SqlError> {
        let columns = table.columns.iter();
        let tree_positions: Vec<_> = columns
            .map(|c| (!c.dropped).then(|| self.place(c)))
            .collect();
        let mut partitioning = None;
        if let Some(key) = &table.inheritance.key {
            let mut keys = bind_keys(cx, table, &key.columns)?;
            for key in &mut keys {
                crate::analysis::walk::every_node_mut(key, &mut |node| {
                    if let Expr::Column(id, _) = node
                        && let Some(Some(at)) = tree_positions.get(id.0 as usize)
                    {
                        id.0 = u32::try_from(*at).unwrap_or(u32::MAX);
                    }
                });
            }
            let map = PartitionMap::of(cx.catalog, table, cx.eval)?;
            partitioning = Some(Partitioning { keys, map });
        }
        Ok(Member {
            table: Arc::clone(table),
            tree_positions,
            indexes: BoundIndex::bind_non_simple(cx, table),
            parent,
            partitioning,
        })
    }

    /// The position in a tree row of a member's column; adds one if there is none.
    fn place(&mut self, column: &ColumnDesc) -> usize {
        let is_same = |other: &ColumnDesc| {
            (other.attnum == 0) == (column.attnum == 0)
                && !other.dropped
                && (other.ty, &other.name) == (column.ty, &column.name)
        };
        if let Some(position) = self.root.columns.iter().position(is_same) {
            return position;
        }
        let extra = self
            .extra_columns
            .iter()
            .position(is_same)
            .unwrap_or_else(|| {
                self.extra_columns.push(column.clone());
                self.extra_columns.len() - 1
            });
        self.oid_position() + 1 + extra
    }

    /// The position of `tableoid` in a tree row.
    pub fn oid_position(&self) -> usize {
        self.root.columns.len()
    }

    /// The number of values in a tree row.
    pub fn width(&self) -> usize {
        self.oid_position() + 1 + self.extra_columns.len()
    }

    /// The member with this OID, and its index in `members`.
    pub fn member(&self, oid: Oid) -> Result<(usize, &Member), SqlError> {
        let found = self
            .numbers
            .get(&oid)
            .and_then(|n| Some((*n, self.members.get(*n)?)));
        found.ok_or_else(|| SqlError::internal("a table is not in its inheritance tree"))
    }

    /// The members that store rows.
    pub fn stored(&self) -> impl Iterator<Item = &Member> {
        self.members
            .iter()
            .filter(|member| member.partitioning.is_none())
    }

    fn all_key_positions(&self) -> Vec<usize> {
        let mut positions = vec![self.oid_position()];
        for position in self.stored().flat_map(Member::storage_key) {
            if !positions.contains(&position) {
                positions.push(position);
            }
        }
        positions
    }
}

impl Binder<'_> {
    /// The tree below a table; `None` if it has no children, or the statement names it with ONLY. Its members
    /// become dependencies of the statement.
    pub(crate) fn tree_below(
        &self,
        table: &Arc<TableDesc>,
        only: bool,
    ) -> Result<Option<Arc<TableTree>>, SqlError> {
        if only || !table.has_children() {
            return Ok(None);
        }
        let tree = TableTree::of(&self.cx, table)?;
        self.uses.add_tables(tree.numbers.keys().copied());
        Ok(Some(tree))
    }

    /// A `tableoid` column for the rows of a tree, with its position in a tree row.
    pub(crate) fn new_oid_column(&mut self, root: &TableDesc) -> (usize, Column) {
        (
            root.columns.len(),
            self.new_column(TABLEOID, PgType::new(Oid::OID)),
        )
    }

    /// New columns for the parts of the members' keys that a tree row lacks, such as a hidden row id.
    pub(crate) fn lacking_key_columns(
        &mut self,
        tree: &TableTree,
        row: &[(usize, Column)],
    ) -> Vec<(usize, Column)> {
        let extra = (tree.oid_position() + 1..).zip(&tree.extra_columns);
        let all = tree.root.columns.iter().enumerate().chain(extra);
        all.filter(|(at, _)| {
            tree.key_positions.contains(at) && row.iter().all(|(own, _)| own != at)
        })
        .map(|(at, column)| (at, self.table_column(column)))
        .collect()
    }

    /// Adds `tableoid` to the columns of a tree's root and, `with_hidden`, the rest of a tree row.
    pub(crate) fn add_tree_columns(
        &mut self,
        tree: &TableTree,
        columns: &mut Vec<(usize, Column)>,
        with_hidden: bool,
    ) {
        columns.push(self.new_oid_column(&tree.root));
        let extra = (tree.oid_position() + 1..).zip(&tree.extra_columns);
        for (position, column) in extra.filter(|_| with_hidden) {
            columns.push((position, self.table_column(column)));
        }
    }
}
