//! [`Events`]: the changes of one statement or action that constraints have yet to check, and its AFTER triggers.
//!
//! For a foreign key, a *parent* is a referenced row, a *child* a referencing one, and an *action* is
//! CASCADE, SET NULL or SET DEFAULT.

use std::collections::{BTreeMap, HashMap};

use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::desc::{IndexDesc, IndexKind, TableDesc};
use pontoon_catalog::relations::foreign_key::ForeignKeyDesc;
use pontoon_catalog::table::key;
use pontoon_kv::Key;
use pontoon_types::{Datum, Oid, are_identical};

use super::link::{Link, key_to};
use super::parents;
use crate::context::ExecContext;
use crate::write::triggers::Firing;
use crate::write::{RowChange, values_at};

/// Number of new child rows at which their parents are looked up early, before the statement ends. Children
/// whose parent is found need no later check, so a bulk load does not accumulate events.
const UNCHECKED_MAX: usize = 16_384;

/// The kind of an event, in the firing order of PostgreSQL's triggers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Cause {
    PrimaryKeyWritten,
    ParentDeleted,
    ParentUpdated,
    ChildWritten,
    UniqueKeyWritten,
    ExclusionKeyWritten,
}

/// What events are grouped by: the constraint to check and the kind of change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Subject {
    pub(super) cause: Cause,
    pub(super) constraint: Oid,
    /// The table whose descriptor has the constraint.
    pub(super) table: Oid,
    /// The table that was written.
    pub(super) written_table: Oid,
}

impl Subject {
    fn of_index(cause: Cause, table: &TableDesc, index: &IndexDesc) -> Self {
        Self {
            cause,
            constraint: index.constraint.unwrap_or_default(),
            table: table.oid,
            written_table: table.oid,
        }
    }
}

/// The change of one row.
#[derive(Clone, Debug)]
pub(super) struct Event {
    /// The values of the constraint's columns: the old ones for a parent, otherwise the new ones. Empty for
    /// an exclusion constraint, whose check reads the row again.
    pub(super) values: Vec<Datum>,
    /// For an updated parent, the new values of the referenced columns. For a child and for an exclusion
    /// constraint, the values of the key under which the row is stored. Otherwise empty.
    pub(super) related_key: Vec<Datum>,
}

#[derive(Default)]
struct EventList {
    events: Vec<Event>,
    /// Number of leading events that an early parent lookup left unresolved.
    looked_up: usize,
}

/// What a statement has left to do.
#[derive(Clone)]
pub(super) enum Pending {
    Check(Subject, Vec<Event>),
    Trigger(Firing),
}

/// The events of one statement or action.
#[derive(Default)]
pub struct Events {
    /// These precede `lists`.
    ordered: Mutex<Vec<Pending>>,
    lists: Mutex<BTreeMap<Subject, EventList>>,
    /// By its key, the new values of each row that an update is about to move to another partition.
    moved: Mutex<HashMap<Key, Vec<Datum>>>,
}

/// Encodes the values of these columns as an equality key; NULL equals NULL.
pub(super) fn equality_key(table: &TableDesc, positions: &[usize], values: &[Datum]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (column, value) in table.columns_at(positions).zip(values) {
        key::append_secondary(value, column.ty.oid, false, false, &mut bytes);
    }
    bytes
}

/// The changes that insert a row, delete a row, or alter one of the columns at `positions`.
fn touching<'a>(
    table: &'a TableDesc,
    positions: &'a [usize],
    changes: &'a [RowChange],
) -> impl Iterator<Item = &'a RowChange> {
    let key_of = |row: &[Datum]| equality_key(table, positions, &values_at(row, positions));
    changes
        .iter()
        .filter(move |change| match (&change.old, &change.new) {
            (Some(old), Some(new)) => key_of(old) != key_of(new),
            _ => true,
        })
}

/// The written rows whose parent has to be checked, each with its values of the foreign key.
pub(super) fn new_children<'a>(
    table: &'a TableDesc,
    foreign_key: &'a ForeignKeyDesc,
    changes: &'a [RowChange],
) -> impl Iterator<Item = (&'a [Datum], Vec<Datum>)> {
    touching(table, &foreign_key.columns, changes)
        .filter_map(|change| change.new.as_deref())
        .map(|row| (row, values_at(row, &foreign_key.columns)))
        .filter(|(_, values)| parents::needs_parent(foreign_key, values))
}

/// Whether an update leaves a parent's key identical. Equality is not enough: ON UPDATE CASCADE must copy a
/// change from 1.0 to 1.00 to the children.
fn keeps_key(old: &[Datum], new: &[Datum], positions: &[usize]) -> bool {
    let mut pairs = positions
        .iter()
        .filter_map(|p| old.get(*p).zip(new.get(*p)));
    pairs.all(|(old, new)| are_identical(old, new))
}

impl Events {
    /// Records events for written changes.
    pub async fn note(
        &self,
        table: &TableDesc,
        changes: &[RowChange],
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        self.note_exclusions(table, changes)?;
        if cx.eval.is_replica() {
            return Ok(());
        }
        self.note_parents(table, changes, cx)?;
        self.note_unique_keys(table, changes)?;
        for foreign_key in table.foreign_keys.iter().filter(|key| table.enforces(key)) {
            let subject = Subject {
                cause: Cause::ChildWritten,
                constraint: foreign_key.oid,
                table: table.oid,
                written_table: table.oid,
            };
            for (row, values) in new_children(table, foreign_key, changes) {
                self.push(subject, values, values_at(row, &table.storage_key))?;
            }
            // A later step of the statement may delete a parent that exists now.
            if cx.step.is_none()
                && let Some(events) = self.take_lookup_batch(subject)
            {
                let link = Link::new(table.oid, foreign_key, cx)?;
                let unresolved = parents::pending_children(&link, events).boxed().await?;
                let mut lists = self.lists.lock();
                let list = lists.entry(subject).or_default();
                list.events.extend(unresolved);
                list.looked_up = list.events.len();
            }
        }
        Ok(())
    }

    /// Records that an update moves the row at `row_key` to another partition, with the values `new`. A
    /// foreign key that references a partitioned ancestor of the old partition then treats the row's deletion
    /// as an update, and takes its ON UPDATE action.
    pub(crate) fn note_move(&self, row_key: Key, new: Vec<Datum>) {
        self.moved.lock().insert(row_key, new);
    }

    /// For each change, the new values of its row if it moves.
    fn take_moves(
        &self,
        table: &TableDesc,
        changes: &[RowChange],
    ) -> Result<Vec<Option<Vec<Datum>>>, SqlError> {
        let mut moved = self.moved.lock();
        if moved.is_empty() {
            return Ok(Vec::new());
        }
        let new_values = |change: &RowChange| match &change.old {
            Some(old) => Ok(moved.remove(&key::row_key(table, old)?)),
            None => Ok(None),
        };
        changes.iter().map(new_values).collect()
    }

    fn note_parents(
        &self,
        table: &TableDesc,
        changes: &[RowChange],
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        let moves = self.take_moves(table, changes)?;
        for (child, foreign_key) in cx.catalog.references_to_rows(table) {
            if !table.enforces(foreign_key) || child.is_partitioned() {
                continue;
            }
            let to_table = key_to(table, foreign_key, cx)?;
            let positions = &to_table.parent_columns;
            for (n, change) in changes.iter().enumerate() {
                let Some(old) = &change.old else { continue };
                let moved = moves
                    .get(n)
                    .and_then(Option::as_ref)
                    .filter(|_| foreign_key.parent != table.oid);
                let (cause, new) = match change.new.as_ref().or(moved) {
                    Some(new) if keeps_key(old, new, positions) => continue,
                    Some(new) => (Cause::ParentUpdated, values_at(new, positions)),
                    None => (Cause::ParentDeleted, Vec::new()),
                };
                let subject = Subject {
                    cause,
                    constraint: foreign_key.oid,
                    table: child.oid,
                    written_table: table.oid,
                };
                let values = values_at(old, positions);
                if !values.iter().any(Datum::is_null) {
                    self.push(subject, values, new)?;
                }
            }
        }
        Ok(())
    }

    fn note_unique_keys(&self, table: &TableDesc, changes: &[RowChange]) -> Result<(), SqlError> {
        for index in table
            .indexes
            .iter()
            .filter(|i| i.is_unique() && i.deferral.is_deferrable())
        {
            let cause = match index.kind {
                IndexKind::Primary => Cause::PrimaryKeyWritten,
                _ => Cause::UniqueKeyWritten,
            };
            let subject = Subject::of_index(cause, table, index);
            if !table.is_constraint_enabled(subject.constraint) {
                continue;
            }
            let positions = index.positions();
            let rows = touching(table, &positions, changes).filter_map(|c| c.new.as_ref());
            for row in rows.filter(|row| key::IndexedRow::of_columns(index, row).must_be_unique()) {
                self.push(subject, values_at(row, &positions), Vec::new())?;
            }
        }
        Ok(())
    }

    fn note_exclusions(&self, table: &TableDesc, changes: &[RowChange]) -> Result<(), SqlError> {
        for index in table.indexes.iter().filter(|index| index.is_exclusion()) {
            let subject = Subject::of_index(Cause::ExclusionKeyWritten, table, index);
            let changed = changes.iter().filter(|change| change.affects(table, index));
            for row in changed.filter_map(|change| change.new.as_ref()) {
                self.push(subject, Vec::new(), values_at(row, &table.storage_key))?;
            }
        }
        Ok(())
    }

    fn push(
        &self,
        subject: Subject,
        values: Vec<Datum>,
        related_key: Vec<Datum>,
    ) -> Result<(), SqlError> {
        let bytes = values.iter().chain(&related_key).map(Datum::memory).sum();
        let mut lists = self.lists.lock();
        let events = &mut lists.entry(subject).or_default().events;
        memory_limit::push(
            events,
            Event {
                values,
                related_key,
            },
            bytes,
        )
    }

    /// Drains the children whose parents are not looked up yet, once there are enough of them.
    fn take_lookup_batch(&self, subject: Subject) -> Option<Vec<Event>> {
        let mut lists = self.lists.lock();
        let list = lists.get_mut(&subject)?;
        let are_many = list.events.len() >= list.looked_up + UNCHECKED_MAX;
        are_many.then(|| list.events.split_off(list.looked_up))
    }

    pub(crate) fn of(cx: &ExecContext) -> Result<&Self, SqlError> {
        cx.changes_to_check
            .as_deref()
            .ok_or_else(|| SqlError::internal("a write collects no events"))
    }

    /// Makes the events so far precede all later ones.
    pub(crate) fn seal(&self) {
        let lists = std::mem::take(&mut *self.lists.lock());
        if !lists.is_empty() {
            self.ordered.lock().extend(
                lists
                    .into_iter()
                    .map(|(subject, list)| Pending::Check(subject, list.events)),
            );
        }
    }

    /// [`Self::note`] for one row, whose actions run apart from those of other rows, since triggers show their order.
    pub(crate) async fn note_in_order(
        &self,
        table: &TableDesc,
        change: &RowChange,
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        self.note(table, std::slice::from_ref(change), cx).await?;
        if self
            .lists
            .lock()
            .keys()
            .any(|own| matches!(own.cause, Cause::ParentDeleted | Cause::ParentUpdated))
        {
            self.seal();
        }
        Ok(())
    }

    pub(crate) fn push_trigger(&self, firing: Firing) -> Result<(), SqlError> {
        self.seal();
        let bytes = firing.rows.iter().map(Datum::estimated_memory).sum();
        memory_limit::push(&mut self.ordered.lock(), Pending::Trigger(firing), bytes)
    }

    /// Drains all events in processing order.
    pub(super) fn take(&self) -> Vec<Pending> {
        self.seal();
        std::mem::take(&mut self.ordered.lock())
    }
}
