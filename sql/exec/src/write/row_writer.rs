//! [`RowWriter`]: writes single rows in PostgreSQL's order: BEFORE triggers, the [`RowCompleter`], the row,
//! the queueing of AFTER triggers, CHECK OPTIONs.
//!
//! Invariants:
//! * A row is replaced only if the transaction has not written it since it was read, because the write removes the
//!   index entries of the row as it was read.
//! * Rows wait for a batch only while no function can run that would see them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::queries::table_tree::TableTree;
use pontoon_bind::tree::RowTests;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::relations::trigger::TriggerDesc;
use pontoon_catalog::table::key;
use pontoon_catalog::types::function::functions_in;
use pontoon_kv::Txn;
use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerTiming};
use pontoon_types::{Datum, Oid};

use super::completion::{RowCompleter, RowRules, changes_unique_key};
use super::insert::moving_update;
use super::partition::{is_within_bounds, route};
use super::row_id::RowIds;
use super::triggers::{BoundTrigger, Firing, TableWrite, TriggerState, record_of};
use super::written_rows::WrittenRows;
use super::{RowChange, apply};
use crate::integrity::Events;
use crate::{ExecContext, is_rerun};

/// The most rows that wait for their batch.
const PENDING_ROWS_MAX: usize = 1_024;

/// PostgreSQL checks foreign keys in triggers whose names start with this, and fires triggers by name.
const FOREIGN_KEY_TRIGGERS: &str = "RI_ConstraintTrigger";

/// A row with its table.
pub(crate) type PlacedRow = (Arc<RowRules>, Vec<Datum>);

pub struct RowWriter {
    pub(super) cx: ExecContext,
    /// `cx` without its events, which follow the order of the triggers.
    storing: ExecContext,
    /// The relation that the statement names.
    root: Arc<TableDesc>,
    pub(super) tree: Option<Arc<TableTree>>,
    writes: Vec<(TriggerEvent, Arc<TableWrite>)>,
    /// The names of the columns of SET.
    assigned: Vec<String>,
    tables: BTreeMap<Oid, Arc<RowRules>>,
    pending: Vec<RowChange>,
    pending_table: Option<Arc<RowRules>>,
    is_batched: bool,
    /// The keys of the new rows, for ON CONFLICT DO UPDATE.
    pub(super) written: Option<WrittenRows>,
    /// It only inserts, and its statement cannot run again.
    is_load: bool,
    pub(super) completer: RowCompleter,
}

fn already_modified(verb: &str) -> SqlError {
    SqlError::new(SqlState::TRIGGERED_DATA_CHANGE_VIOLATION, format!("tuple to be {verb} was already modified by an operation triggered by the current command"))
        .with_hint("Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.")
}

impl RowWriter {
    /// Fires the BEFORE STATEMENT triggers.
    pub(crate) fn begin(
        root: &Arc<TableDesc>,
        tree: Option<Arc<TableTree>>,
        events: &[TriggerEvent],
        assigned: Vec<String>,
        cx: &ExecContext,
    ) -> Result<Self, SqlError> {
        let state = TriggerState::of(cx)?;
        let writes = events
            .iter()
            .map(|event| Ok((*event, state.begin(root, *event, &assigned, cx)?)))
            .collect::<Result<_, SqlError>>()?;
        Ok(Self {
            cx: cx.clone(),
            storing: ExecContext {
                changes_to_check: None,
                ..cx.clone()
            },
            root: Arc::clone(root),
            completer: RowCompleter::new(tree.clone()),
            tree,
            writes,
            assigned,
            tables: BTreeMap::new(),
            pending: Vec::new(),
            pending_table: None,
            is_batched: false,
            written: None,
            is_load: false,
        })
    }

    /// Begins COPY FROM.
    pub fn begin_load(table: &Arc<TableDesc>, cx: &ExecContext) -> Result<Self, SqlError> {
        let tree = table.is_partitioned().then(|| cx.tree(table)).transpose()?;
        Ok(Self {
            is_load: true,
            ..Self::begin(table, tree, &[TriggerEvent::Insert], Vec::new(), cx)?
        })
    }

    /// Inserts a row of COPY FROM; returns false if a trigger has skipped it.
    pub fn load(&mut self, row: Vec<Datum>) -> BoxFuture<'_, Result<bool, SqlError>> {
        Box::pin(async move {
            let Some((table, row)) = self.prepare_insert(row, &RowTests::default()).await? else {
                return Ok(false);
            };
            self.write(&table, RowChange::insert(row))
                .await
                .map(|()| true)
        })
    }

    /// Lets rows wait for a batch if nothing can observe that. The caller then ends with [`Self::flush`].
    pub(crate) fn allow_batches(&mut self) -> Result<(), SqlError> {
        let is_observed = |table: &Arc<TableDesc>| {
            let runs_at_once = |own: &Arc<TriggerDesc>| {
                own.clauses.is_for_row
                    && (own.clauses.timing != TriggerTiming::After
                        || own
                            .condition
                            .iter()
                            .any(|sql| !functions_in(sql).is_empty()))
            };
            // An update can move a row, which deletes and inserts it.
            let may_fire = |own: &&Arc<TriggerDesc>| {
                self.tree.is_some()
                    || self
                        .writes
                        .iter()
                        .any(|(event, _)| own.clauses.events.contains(event))
            };
            table.triggers.iter().filter(may_fire).any(runs_at_once)
                || changes_unique_key(
                    table,
                    self.assigned
                        .iter()
                        .filter_map(|name| table.position_of(name)),
                )
        };
        let members = self
            .tree
            .iter()
            .flat_map(|tree| &tree.members)
            .map(|own| &own.table);
        self.is_batched = !TriggerState::of(&self.cx)?.has_volatile_calls
            && !members.chain([&self.root]).any(is_observed);
        Ok(())
    }

    pub(super) fn is_batched(&self) -> bool {
        self.is_batched
    }

    /// Queues the AFTER STATEMENT triggers.
    pub fn end(&self) -> Result<(), SqlError> {
        debug_assert!(self.pending.is_empty(), "Invariant: all rows are written");
        let state = TriggerState::of(&self.cx)?;
        self.writes
            .iter()
            .rev()
            .try_for_each(|(event, _)| state.end(&self.root, *event, &self.assigned, &self.cx))
    }

    pub(crate) fn table(&mut self, desc: &Arc<TableDesc>) -> Result<Arc<RowRules>, SqlError> {
        if let Some(known) = self.tables.get(&desc.oid) {
            return Ok(Arc::clone(known));
        }
        let table = Arc::new(match self.writes.as_slice() {
            [(TriggerEvent::Delete, _)] => RowRules::for_deletes(desc),
            _ => RowRules::of(desc, &self.cx)?,
        });
        Ok(Arc::clone(self.tables.entry(desc.oid).or_insert(table)))
    }

    fn triggers(
        &self,
        table: &RowRules,
        event: TriggerEvent,
    ) -> Result<Arc<[Arc<BoundTrigger>]>, SqlError> {
        TriggerState::of(&self.cx)?.triggers(&table.desc, event, &self.cx)
    }

    /// Fires the BEFORE or INSTEAD OF triggers of a row; returns false if one skips it.
    fn fire_before(
        &self,
        table: &RowRules,
        event: TriggerEvent,
        old: Option<&[Datum]>,
        mut new: Option<&mut [Datum]>,
    ) -> Result<bool, SqlError> {
        if let Some(row) = new.as_deref()
            && table
                .desc
                .triggers_on(event)
                .any(|own| own.clauses.is_for_row && own.clauses.timing != TriggerTiming::After)
        {
            // A trigger sees only values of its columns' domains, or the NULL of a column that COPY has omitted.
            let is_given = |at: usize| {
                table.generated().iter().all(|(own, _)| *own != at)
                    && !(self.is_load && row.get(at).is_some_and(Datum::is_null))
            };
            table.check_domains(old, row, is_given, &self.cx)?;
        }
        for trigger in self
            .triggers(table, event)?
            .iter()
            .filter(|own| own.desc.clauses.is_for_row && !own.is_after())
        {
            for (at, _) in table.generated() {
                new.as_deref_mut()
                    .and_then(|row| row.get_mut(*at))
                    .map(std::mem::take);
            }
            let rows = [old, new.as_deref()].map(|row| record_of(&table.desc, row));
            if !trigger.applies(&rows, &self.assigned, &self.cx)? {
                continue;
            }
            let Datum::Record(returned) = trigger.call(&rows, &[], &self.cx)? else {
                return Ok(false);
            };
            let Some(new) = new.as_deref_mut().filter(
                |_| !matches!(&rows, [_, Datum::Record(given)] if Arc::ptr_eq(given, &returned)),
            ) else {
                continue;
            };
            trigger.store(&returned, new)?;
            if event == TriggerEvent::Insert
                && trigger.desc.parent.is_some()
                && !is_within_bounds(&table.desc, new, &self.cx)?
            {
                let (
                    name,
                    TableDesc {
                        schema_name,
                        name: partition,
                        ..
                    },
                ) = (&trigger.desc.name, &*table.desc);
                return Err(SqlError::unsupported("moving row to another partition during a BEFORE FOR EACH ROW trigger")
                    .with_detail(format!("Before executing trigger \"{name}\", the row was to be in partition \"{schema_name}.{partition}\".")));
            }
        }
        Ok(true)
    }

    /// Takes a row of the named table up to its write. `None` if a trigger skips it.
    pub(super) async fn prepare_insert(
        &mut self,
        row: Vec<Datum>,
        tests: &RowTests,
    ) -> Result<Option<PlacedRow>, SqlError> {
        let (desc, mut row) = match &self.tree {
            Some(tree) => route(tree, &row, &self.cx)
                .map(|(_, own)| (Arc::clone(&own.table), own.row_of(&row)))?,
            None => (Arc::clone(&self.root), row),
        };
        let table = self.table(&desc)?;
        if !self.fire_before(&table, TriggerEvent::Insert, None, Some(&mut row))? {
            return Ok(None);
        }
        self.completer
            .complete(&table, None, &mut row, tests, &self.cx)
            .await?;
        Ok(Some((table, row)))
    }

    /// Fails if a function has written a row since `reader` was taken.
    fn check_unmodified(
        &self,
        table: &TableDesc,
        (reader, old): (&Txn, &[Datum]),
        verb: &str,
    ) -> Result<(), SqlError> {
        if table.view.is_some() {
            return Ok(());
        }
        let key = key::row_key(table, old)?;
        match reader.buffered_write(&key)? == self.cx.txn.buffered_write(&key)? {
            true => Ok(()),
            false => Err(already_modified(verb)),
        }
    }

    fn prepare_delete(&self, table: &RowRules, old: (&Txn, &[Datum])) -> Result<bool, SqlError> {
        if table
            .desc
            .has_row_trigger(TriggerTiming::Before, TriggerEvent::Delete)
        {
            self.check_unmodified(&table.desc, old, "updated")?;
        }
        if !self.fire_before(table, TriggerEvent::Delete, Some(old.1), None)? {
            return Ok(false);
        }
        self.check_unmodified(&table.desc, old, "deleted")
            .map(|()| true)
    }

    /// Deletes a row that `reader` sees; returns false if a trigger skips it.
    pub(crate) async fn delete(
        &mut self,
        (table, old): PlacedRow,
        reader: &Txn,
    ) -> Result<bool, SqlError> {
        if !self.prepare_delete(&table, (reader, &old))? {
            return Ok(false);
        }
        self.write(
            &table,
            RowChange {
                old: Some(old),
                new: None,
            },
        )
        .await
        .map(|()| true)
    }

    /// Updates a row that `reader` sees. Returns the written row, or `None` if a trigger skips it.
    pub(crate) async fn update(
        &mut self,
        (table, old): PlacedRow,
        mut new: Vec<Datum>,
        reader: &Txn,
        tests: &RowTests,
    ) -> Result<Option<PlacedRow>, SqlError> {
        self.check_unmodified(&table.desc, (reader, &old), "updated")?;
        if !self.fire_before(&table, TriggerEvent::Update, Some(&old), Some(&mut new))? {
            return Ok(None);
        }
        let is_upsert = self.written.is_some();
        if (is_upsert || self.root.is_partitioned())
            && !is_within_bounds(&table.desc, &new, &self.cx)?
        {
            return match is_upsert {
                true => Err(moving_update()),
                false => Box::pin(self.move_row((table, old), &new, reader, tests)).await,
            };
        }
        self.completer
            .complete(&table, Some(&old), &mut new, tests, &self.cx)
            .await?;
        self.check_unmodified(&table.desc, (reader, &old), "updated")?;
        self.write(
            &table,
            RowChange {
                old: Some(old),
                new: Some(new.clone()),
            },
        )
        .await?;
        self.completer
            .check_options(&table.desc, &new, tests, &self.cx)
            .await?;
        Ok(Some((table, new)))
    }

    /// Deletes a row from its partition, and inserts its new version into another.
    async fn move_row(
        &mut self,
        (from, old): PlacedRow,
        new: &[Datum],
        reader: &Txn,
        tests: &RowTests,
    ) -> Result<Option<PlacedRow>, SqlError> {
        if !self.prepare_delete(&from, (reader, &old))? {
            return Ok(None);
        }
        self.flush().await?;
        let (old_key, mut deletion) = (
            key::row_key(&from.desc, &old)?,
            [RowChange {
                old: Some(old),
                new: None,
            }],
        );
        self.store(&from, &mut deletion).await?;
        let mut moved = self
            .prepare_insert(self.completer.widened(&from.desc, new)?, tests)
            .await?;
        if let Some((to, row)) = &mut moved {
            RowIds::take(&to.desc, 1, &self.cx.txn).await?.assign(row)?;
        }
        // Foreign keys see an update, to the values that the triggers of the new partition have left.
        if let Some(((to, row), tree)) = moved.as_ref().zip(self.tree.as_ref()) {
            let as_before = tree
                .member(from.desc.oid)?
                .1
                .row_of(&self.completer.widened(&to.desc, row)?);
            Events::of(&self.cx)?.note_move(old_key, as_before);
        }
        self.queue_events(&from, &deletion).await?;
        if let Some((to, row)) = &moved {
            self.write(to, RowChange::insert(row.clone())).await?;
            self.completer
                .check_options(&to.desc, row, tests, &self.cx)
                .await?;
        }
        Ok(moved)
    }

    pub(super) async fn write(
        &mut self,
        table: &Arc<RowRules>,
        change: RowChange,
    ) -> Result<(), SqlError> {
        self.cx.eval.check_cancelled()?;
        if table.desc.view.is_some() {
            return Ok(());
        }
        if self
            .pending_table
            .as_ref()
            .is_none_or(|own| !Arc::ptr_eq(own, table))
        {
            self.flush().await?;
            self.pending_table = Some(Arc::clone(table));
        }
        self.pending.push(change);
        if !self.is_batched || self.pending.len() >= PENDING_ROWS_MAX {
            self.flush().await?;
        }
        Ok(())
    }

    /// Writes the rows that wait for their batch.
    pub(crate) async fn flush(&mut self) -> Result<(), SqlError> {
        let Some(table) = self.pending_table.take() else {
            return Ok(());
        };
        let mut changes = std::mem::take(&mut self.pending);
        self.store(&table, &mut changes).await?;
        self.queue_events(&table, &changes).await
    }

    fn store<'a>(
        &'a mut self,
        table: &'a RowRules,
        changes: &'a mut [RowChange],
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let table = &table.desc;
            // A row whose id RETURNING may show has it already.
            let position = table.row_id();
            let lacks_id = |row: &[Datum]| {
                position
                    .and_then(|at| row.get(at))
                    .is_some_and(Datum::is_null)
            };
            let count = changes
                .iter()
                .flat_map(|change| &change.new)
                .filter(|new| lacks_id(new))
                .count();
            let mut ids = RowIds::take(table, count, &self.cx.txn).await?;
            for new in changes.iter_mut().flat_map(|change| &mut change.new) {
                if lacks_id(new) {
                    ids.assign(new)?;
                }
                if let Some(written) = &mut self.written {
                    written.insert(key::row_key(table, new)?)?;
                }
            }
            if let Some(step) = self.cx.step.as_ref().filter(|own| own.state.tracks(table)) {
                let mut written = WrittenRows::default();
                written.note(table, changes)?;
                step.state.note_written(written);
            }
            loop {
                match apply(table, changes, &self.storing).await {
                    // The lock that has moved the read timestamp is held now.
                    Err(error) if self.is_load && is_rerun(&error) => {}
                    applied => return applied,
                }
            }
        })
    }

    /// The write whose transition tables get a row. A moved row belongs to its UPDATE, but to the other actions of MERGE.
    fn write_of(&self, event: TriggerEvent) -> Option<Arc<TableWrite>> {
        if self
            .cx
            .step
            .as_ref()
            .is_some_and(|step| step.is_merge_action)
        {
            return self.cx.triggers.as_ref()?.open_write(&self.root, event);
        }
        self.writes
            .iter()
            .find(|(own, _)| *own == event)
            .or(self.writes.first())
            .map(|(_, own)| Arc::clone(own))
    }

    /// Queues the AFTER triggers and the checks of written rows, and adds the rows to the transition tables.
    fn queue_events<'a>(
        &'a self,
        table: &'a RowRules,
        changes: &'a [RowChange],
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let (cx, events) = (&self.cx, Events::of(&self.cx)?);
            for change in changes {
                let rows = [change.old.as_deref(), change.new.as_deref()];
                let event = match rows {
                    [None, _] => TriggerEvent::Insert,
                    [_, None] => TriggerEvent::Delete,
                    _ => TriggerEvent::Update,
                };
                let write = self.write_of(event);
                let write = write.as_ref();
                if let Some(write) = write.filter(|own| own.captures.contains(&true)) {
                    let [old, new] = rows.map(|row| {
                        row.map(|row| self.completer.widened(&table.desc, row))
                            .transpose()
                    });
                    write.capture([old?, new?].map(|row| record_of(&self.root, row.as_deref())))?;
                }
                let (triggers, mut records) = (self.triggers(table, event)?, None);
                let mut queue = |precedes_keys: bool| {
                    let own = triggers
                        .iter()
                        .filter(|own| own.desc.clauses.is_for_row && own.is_after());
                    for trigger in
                        own.filter(|own| (*own.desc.name < *FOREIGN_KEY_TRIGGERS) == precedes_keys)
                    {
                        let rows = records
                            .get_or_insert_with(|| rows.map(|row| record_of(&table.desc, row)));
                        if trigger.applies(rows, &self.assigned, cx)? {
                            let write = write
                                .filter(|_| trigger.desc.has_transition_tables())
                                .cloned();
                            events.push_trigger(Firing {
                                trigger: Arc::clone(trigger),
                                rows: rows.clone(),
                                write,
                                end: None,
                            })?;
                        }
                    }
                    Ok::<(), SqlError>(())
                };
                queue(true)?;
                events.note_in_order(&table.desc, change, cx).await?;
                queue(false)?;
            }
            Ok(())
        })
    }
}
