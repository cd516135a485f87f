//! [`Clauses`]: the clauses of queries for which sqlparser's structs have no field, by the id of their node.
//! A [`Tree`] keeps them together with the syntax that they belong to.
//!
//! Invariant: the nodes of a tree are bound only after [`Clauses::open`]. Otherwise its clauses seem absent.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use pontoon_base::stack::with_stack;
use sqlparser::ast::{Cte, Expr, Ident, ObjectName, Select, TableAlias, TableSampleMethod};

use super::node::{NodeId, SyntaxNode};

/// The arguments of TABLESAMPLE. sqlparser's `TableSample` takes only a literal as the seed.
#[derive(Debug)]
pub struct Sample {
    /// BERNOULLI or SYSTEM.
    pub method: TableSampleMethod,
    /// The share of the rows to keep.
    pub percent: Expr,
    /// REPEATABLE.
    pub seed: Option<Expr>,
}

/// EXCLUDE of a window frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// The row itself.
    CurrentRow,
    /// The row and its peers.
    Group,
    /// The peers of the row.
    Ties,
}

/// SEARCH ... FIRST BY `columns` SET `sequence`.
#[derive(Debug)]
pub struct Search {
    pub is_breadth_first: bool,
    pub columns: Vec<Ident>,
    pub sequence: Ident,
}

/// CYCLE `columns` SET `mark` TO `values[0]` DEFAULT `values[1]` USING `path`.
#[derive(Debug)]
pub struct Cycle {
    pub columns: Vec<Ident>,
    pub mark: Ident,
    pub values: [Expr; 2],
    pub path: Ident,
}

/// SEARCH and CYCLE of a recursive WITH query.
#[derive(Debug, Default)]
pub struct Traversal {
    pub search: Option<Search>,
    pub cycle: Option<Cycle>,
}

/// Identifies a locking clause, which keeps no token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockClauseId {
    /// The query that has the clause.
    pub query: NodeId,
    /// The index in its `locks`.
    pub index: usize,
}

/// The clauses of any number of trees. The method that reads a field names the node that is its key.
#[derive(Debug, Default)]
pub struct Clauses {
    pub(crate) only: BTreeSet<NodeId>,
    pub(crate) samples: BTreeMap<NodeId, Arc<Sample>>,
    pub(crate) column_lists: BTreeMap<NodeId, TableAlias>,
    pub(crate) distinct_groupings: BTreeSet<NodeId>,
    pub(crate) exclusions: BTreeMap<NodeId, Exclusion>,
    pub(crate) weak_locks: BTreeSet<LockClauseId>,
    pub(crate) traversals: BTreeMap<NodeId, Arc<Traversal>>,
}

impl Clauses {
    /// Adds the clauses of a tree, and returns its root.
    pub fn open<'t, T>(&mut self, tree: &'t Tree<T>) -> &'t T {
        if let Some(clauses) = &tree.clauses {
            self.add(clauses);
        }
        &tree.root
    }

    /// [`Self::open`] for a caller that takes the tree apart.
    pub fn open_owned<T>(&mut self, tree: Tree<T>) -> Box<T> {
        self.open(&tree);
        tree.root
    }

    pub(crate) fn add(&mut self, other: &Self) {
        let Self {
            only,
            samples,
            column_lists,
            distinct_groupings,
            exclusions,
            weak_locks,
            traversals,
        } = other;
        self.only.extend(only);
        self.samples.extend(samples.clone());
        self.column_lists.extend(column_lists.clone());
        self.distinct_groupings.extend(distinct_groupings);
        self.exclusions.extend(exclusions);
        self.weak_locks.extend(weak_locks);
        self.traversals.extend(traversals.clone());
    }

    /// Whether ONLY precedes this name in FROM.
    pub fn is_only(&self, table: &ObjectName) -> bool {
        self.only.contains(&table.id())
    }

    /// The TABLESAMPLE after this name in FROM.
    pub fn sample(&self, table: &ObjectName) -> Option<Arc<Sample>> {
        self.samples.get(&table.id()).cloned()
    }

    /// The column definition list after the call of this function in ROWS FROM.
    pub fn column_list(&self, function: &ObjectName) -> Option<&TableAlias> {
        self.column_lists.get(&function.id())
    }

    /// Whether a SELECT has GROUP BY DISTINCT.
    pub fn has_distinct_grouping(&self, select: &Select) -> bool {
        self.distinct_groupings.contains(&select.id())
    }

    /// The EXCLUDE of a window definition. `owner` is the id of the name in WINDOW, or of the function's name
    /// before OVER.
    pub fn exclusion(&self, owner: NodeId) -> Option<Exclusion> {
        self.exclusions.get(&owner).copied()
    }

    /// Whether a locking clause is FOR NO KEY UPDATE or FOR KEY SHARE.
    pub fn is_weak_lock(&self, clause: LockClauseId) -> bool {
        self.weak_locks.contains(&clause)
    }

    /// SEARCH and CYCLE of a WITH query; `None` if it has neither.
    pub fn traversal(&self, cte: &Cte) -> Option<Arc<Traversal>> {
        self.traversals.get(&cte.alias.name.id()).cloned()
    }
}

impl Drop for Clauses {
    /// Dropping an expression recurses, and these can outlive their tree.
    fn drop(&mut self) {
        if !(self.samples.is_empty() && self.traversals.is_empty()) {
            with_stack(|| {
                self.samples.clear();
                self.traversals.clear();
            });
        }
    }
}

/// Syntax that may contain queries, with their [`Clauses`]. Only the parser creates one.
#[derive(Clone, Debug)]
pub struct Tree<T> {
    root: Box<T>,
    /// `None` for most statements, which so allocate nothing.
    clauses: Option<Arc<Clauses>>,
}

impl<T> Tree<T> {
    pub(crate) fn new(root: Box<T>, clauses: Option<Box<Clauses>>) -> Self {
        Self {
            root,
            clauses: clauses.map(Arc::from),
        }
    }
}

impl<T> Deref for Tree<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.root
    }
}

impl<T> DerefMut for Tree<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.root
    }
}
