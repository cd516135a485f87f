//! Locking clauses (FOR UPDATE etc.): finds the covered tables and passes their keys to the lock operator.
//!
//! A clause covers the tables within the subqueries and views that it names. These project their keys, so
//! that only rows returned by the locking query are locked. WITH queries are not covered.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::TableDesc;
use pontoon_kv::{LockStrength, LockWait};
use pontoon_parse::lexer::char_position;
use sqlparser::ast::{Ident, LockClause, LockType, NonBlock};

use super::query::QueryTail;
use super::table_tree::TableTree;
use crate::context::Binder;
use crate::scope::names::{Level, NamedTable};
use crate::tree::{Column, Expr, RowLock};

/// A stored table and the columns that hold the key of its rows.
#[derive(Clone, Debug)]
pub(crate) struct TableKey {
    pub(crate) table: Arc<TableDesc>,
    /// `table` with its partitions or inheriting tables, if the scan reads those too.
    pub(crate) tree: Option<Arc<TableTree>>,
    pub(crate) columns: Vec<Column>,
}

impl TableKey {
    /// The positions of the key's columns in a scanned row.
    pub(crate) fn positions<'t>(table: &'t TableDesc, tree: Option<&'t TableTree>) -> &'t [usize] {
        tree.map_or(&table.storage_key, |tree| &tree.key_positions)
    }

    /// The key within `row`, whose columns come with their positions; `None` if the row lacks a part of it.
    pub(crate) fn within(
        table: &Arc<TableDesc>,
        tree: Option<&Arc<TableTree>>,
        row: &[(usize, Column)],
    ) -> Option<Self> {
        let at = |position: &usize| Some(row.iter().find(|(own, _)| own == position)?.1.clone());
        let positions = Self::positions(table, tree.map(Arc::as_ref));
        Some(Self {
            table: Arc::clone(table),
            tree: tree.cloned(),
            columns: positions.iter().map(at).collect::<Option<_>>()?,
        })
    }
}

/// The items of one FROM that are locked, by name; `None` stands for all.
#[derive(Default)]
pub(crate) struct LockedItems(Vec<Option<String>>);

impl LockedItems {
    /// The items that the query's locking clauses name, or all if an enclosing query locks its rows.
    pub(crate) fn of(tail: &QueryTail<'_>) -> Self {
        let named = tail
            .locks()
            .map(|(_, clause)| Some(name_of(clause)?.value.clone()));
        Self(named.chain(tail.is_locked.then_some(None)).collect())
    }
}

/// The row locks of a statement.
#[derive(Default)]
pub(crate) struct LockState {
    items: LockedItems,
    takes_any: bool,
}

impl LockState {
    /// Sets the locked items of the FROM that is being bound, and returns the previous ones.
    pub(crate) fn replace_items(&mut self, items: LockedItems) -> LockedItems {
        std::mem::replace(&mut self.items, items)
    }

    /// Whether the statement locks rows somewhere.
    pub(crate) fn takes_any(&self) -> bool {
        self.takes_any
    }

    /// Whether the rows of an item of the current FROM are locked.
    pub(crate) fn covers(&self, item: &str) -> bool {
        self.items
            .0
            .iter()
            .any(|name| name.as_ref().is_none_or(|name| name == item))
    }
}

/// The name after OF.
fn name_of(clause: &LockClause) -> Option<&Ident> {
    clause.of.as_ref()?.0.last()?.as_ident()
}

/// The error for a query whose result rows do not map to table rows.
pub(crate) fn not_lockable(what: &str) -> SqlError {
    let message = format!("FOR UPDATE is not allowed with {what}");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

/// The items of FROM that a clause covers.
fn covered<'l>(clause: &LockClause, level: &'l Level<'_>) -> Result<Vec<&'l NamedTable>, SqlError> {
    let Some(name) = name_of(clause) else {
        return Ok(level.ns.tables.iter().collect());
    };
    let position = char_position(name.span.start);
    match level.ns.tables.iter().find(|t| t.alias == name.value) {
        Some(item) if item.lockable_keys.is_empty() => {
            Err(SqlError::unsupported("FOR UPDATE of an item without a table").at(position))
        }
        Some(item) => Ok(vec![item]),
        None => {
            let name = &name.value;
            let message =
                format!("relation \"{name}\" in FOR UPDATE clause not found in FROM clause");
            Err(SqlError::new(SqlState::UNDEFINED_TABLE, message).at(position))
        }
    }
}

impl Binder<'_> {
    /// Returns the locks of a query and the keys that the enclosing query locks. Adds the key columns of both
    /// to the select list `exprs`.
    pub(crate) fn row_locks(
        &mut self,
        tail: &QueryTail<'_>,
        level: &Level<'_>,
        exprs: &mut Vec<(Expr, Column)>,
    ) -> Result<(Vec<RowLock>, Vec<TableKey>), SqlError> {
        let mut locks = Vec::new();
        for (id, clause) in tail.locks() {
            if let Some(name) = &clause.of {
                self.note_qualifier(name, level);
            }
            let items = covered(clause, level)?;
            self.record_lock(id, clause, &items);
            let strength = match (clause.lock_type, self.clauses.is_weak_lock(id)) {
                (LockType::Share, true) => LockStrength::KeyShare,
                (LockType::Share, false) => LockStrength::Share,
                (LockType::Update, true) => LockStrength::NoKeyUpdate,
                (LockType::Update, false) => LockStrength::Exclusive,
            };
            let wait = match clause.nonblock {
                None => LockWait::Wait(None),
                Some(NonBlock::Nowait) => LockWait::NoWait,
                Some(NonBlock::SkipLocked) => LockWait::SkipLocked,
            };
            for TableKey {
                table,
                tree,
                columns,
            } in self.project_keys(items, exprs)
            {
                let key = columns.iter().map(|c| Expr::Column(c.id, c.ty)).collect();
                locks.push(RowLock {
                    table,
                    tree,
                    key,
                    strength,
                    wait,
                });
            }
        }
        self.locks.takes_any |= !locks.is_empty();
        let locked = level.ns.tables.iter().filter(|_| tail.is_locked);
        Ok((locks, self.project_keys(locked.collect(), exprs)))
    }

    /// Adds the keys of these items to a select list.
    fn project_keys(
        &mut self,
        items: Vec<&NamedTable>,
        exprs: &mut Vec<(Expr, Column)>,
    ) -> Vec<TableKey> {
        let mut project = |inner: &Column| {
            let column = self.new_column(Arc::clone(&inner.name), inner.ty);
            exprs.push((Expr::Column(inner.id, inner.ty), column.clone()));
            column
        };
        let keys = items.into_iter().flat_map(|item| &item.lockable_keys);
        let projected = |key: &TableKey| TableKey {
            columns: key.columns.iter().map(&mut project).collect(),
            ..key.clone()
        };
        keys.map(projected).collect()
    }
}
