//! INSERT, UPDATE and DELETE with triggers or volatile functions. Each row passes a [`RowWriter`] and RETURNING before
//! the next one, and a source with volatile calls computes one row at a time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::slice::from_ref;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::analysis::walk::is_volatile_rel;
use pontoon_bind::tree::{BoundDelete, BoundInsert, BoundStatement, BoundUpdate, Column};
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::table::key;
use pontoon_kv::{LockStrength, Txn};
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_types::{Datum, Oid};

use super::batches::{BatchedWrite, Batching, reads_once};
use super::insert::{Arbiter, return_inserted, second_update};
use super::row_id::RowIds;
use super::row_writer::{PlacedRow, RowWriter};
use super::tree::{insert_into, member_of};
use super::update::{ChangedRows, assign, evaluated, return_updated, row_of};
use super::{Returned, RowChange, TriggerState, WrittenRows, lock_as, null_row};
use crate::rows::{Env, Executor, Pipeline, Slots};
use crate::steps::ReturningStep;
use crate::{ExecContext, Executable, query};

/// The table of a write, the events of its statement triggers, and the names of the columns that it updates.
type WriteEvents<'a> = (&'a Arc<TableDesc>, &'static [TriggerEvent], Vec<String>);

pub(crate) fn events_of(statement: &BoundStatement) -> Result<WriteEvents<'_>, SqlError> {
    use TriggerEvent::{Delete, Insert, Update};
    fn names<T>(table: &TableDesc, set: &[(usize, T)]) -> Vec<String> {
        set.iter()
            .filter_map(|(at, _)| Some(table.columns.get(*at)?.name.clone()))
            .collect()
    }
    Ok(match statement {
        BoundStatement::Insert(insert) => match insert
            .on_conflict
            .as_ref()
            .and_then(|own| own.update.as_ref())
        {
            Some(update) => (
                &insert.table,
                &[Insert, Update],
                names(&insert.table, &update.set),
            ),
            None => (&insert.table, &[Insert], Vec::new()),
        },
        BoundStatement::Update(update) => {
            (&update.table, &[Update], names(&update.table, &update.set))
        }
        BoundStatement::Delete(delete) => (&delete.table, &[Delete], Vec::new()),
        BoundStatement::Query(_) | BoundStatement::Steps(_) => {
            return Err(SqlError::internal("not a single write"));
        }
    })
}

/// A running write.
struct RowByRow<'a> {
    writer: RowWriter,
    cx: &'a ExecContext,
    /// The transaction as the source sees it.
    reader: &'a Txn,
    slots: Slots,
    seen: ChangedRows,
    /// An insert with the positions of each table that it has reached.
    inserts: BTreeMap<Oid, Arc<BoundInsert>>,
    returned: Returned,
    /// A RETURNING that is a step of its own, and what runs its subqueries.
    returning_step: Option<(Arc<ReturningStep>, Arc<Executor>)>,
}

/// Runs a write. The caller undoes it if it has to run again.
pub(crate) async fn row_by_row(
    executable: &Executable,
    cx: &ExecContext,
) -> Result<Returned, SqlError> {
    let (statement, (plan, wanted)) = (&executable.statement, executable.plan(cx)?);
    let (table, events, assigned) = events_of(statement)?;
    for event in events
        .iter()
        .filter(|event| **event != TriggerEvent::Insert)
    {
        super::capture::check_statement(table, *event == TriggerEvent::Update, cx)?;
    }
    let is_merge_action = cx.step.as_ref().is_some_and(|step| step.is_merge_action);
    let assigned = TriggerState::of(cx)?
        .merged_columns
        .get()
        .filter(|_| is_merge_action)
        .cloned()
        .unwrap_or(assigned);
    let tree = match statement {
        BoundStatement::Update(BoundUpdate { tree, .. })
        | BoundStatement::Delete(BoundDelete { tree, .. }) => tree.clone(),
        _ => table.is_partitioned().then(|| cx.tree(table)).transpose()?,
    };
    let mut writer = RowWriter::begin(table, tree, events, assigned, cx)?;
    match statement {
        BoundStatement::Insert(BoundInsert {
            on_conflict: Some(conflict),
            ..
        }) => writer.written = conflict.update.as_ref().map(|_| WrittenRows::default()),
        _ if cx.has_steps_on_demand() => {}
        _ => writer.allow_batches()?,
    }
    let mut running = RowByRow {
        writer,
        cx,
        reader: cx
            .reader
            .as_ref()
            .ok_or_else(|| SqlError::internal("a write would read its own rows"))?,
        slots: Slots::new(&wanted),
        seen: ChangedRows((!reads_once(&plan)).then(WrittenRows::default)),
        inserts: BTreeMap::new(),
        returned: Returned::default(),
        returning_step: (cx.step.as_ref())
            .and_then(|step| Some((step.returning.clone()?, Executor::new(cx.clone())))),
    };
    // A BEFORE trigger may draw from the sequence of a default, or read its `currval`.
    let is_interleaved = cx.has_steps_on_demand()
        || (!running.writer.is_batched()
            && statement
                .source()
                .is_some_and(|(source, _)| is_volatile_rel(source)));
    if is_interleaved {
        let executor = Executor::new(cx.clone());
        let mut source = Pipeline::new(&executor, &plan, None);
        while let Some(rows) = source.next_rows(1).await? {
            running
                .write(statement, query::project(rows, &plan.columns, &wanted)?)
                .await?;
        }
    } else {
        let mut source = Box::pin(BatchedWrite::start(
            plan,
            &wanted,
            cx,
            Batching::Independent,
        ))
        .await?;
        while let Some(rows) = source.next(table).await? {
            running.write(statement, rows).await?;
        }
        source.end()?;
    }
    if !is_merge_action {
        running.writer.end()?;
    }
    Ok(running.returned)
}

impl RowByRow<'_> {
    async fn write(
        &mut self,
        statement: &BoundStatement,
        sources: Vec<Vec<Datum>>,
    ) -> Result<(), SqlError> {
        let earlier = self.returned.rows.len();
        let written = match statement {
            BoundStatement::Insert(insert) => Box::pin(self.insert(insert, sources)).await,
            BoundStatement::Update(update) => Box::pin(self.update(update, sources)).await,
            BoundStatement::Delete(delete) => Box::pin(self.delete(delete, sources)).await,
            BoundStatement::Query(_) | BoundStatement::Steps(_) => {
                Err(SqlError::internal("not a single write"))
            }
        };
        // The error of an earlier row has precedence.
        self.writer.flush().await.and(written)?;
        memory_limit::track_allocation(
            self.returned
                .rows
                .iter()
                .skip(earlier)
                .flatten()
                .map(Datum::estimated_memory)
                .sum(),
        )
    }

    /// Counts a written row, after its RETURNING. A step that runs on demand pauses here.
    async fn count_row(&mut self) -> Result<(), SqlError> {
        self.returned.count += 1;
        if let Some((step, executor)) = &self.returning_step
            && let Some(row) = self.returned.rows.last_mut()
        {
            *row = Box::pin(step.values(executor, row)).await?;
        }
        if let Some(outlet) = self.cx.step.as_ref().and_then(|step| step.outlet.as_ref()) {
            outlet.send(self.returned.rows.drain(..)).await?;
        }
        Ok(())
    }

    /// The insert for one of its tables.
    fn insert_for(
        &mut self,
        table: &TableDesc,
        insert: &BoundInsert,
    ) -> Result<Arc<BoundInsert>, SqlError> {
        let place = match self.inserts.entry(table.oid) {
            Entry::Occupied(known) => return Ok(Arc::clone(known.get())),
            Entry::Vacant(place) => place,
        };
        let own = match &self.writer.tree {
            Some(tree) => insert_into(tree.member(table.oid)?.1, insert, self.cx)?,
            None => insert.without_source(),
        };
        Ok(Arc::clone(place.insert(Arc::new(own))))
    }

    async fn insert(
        &mut self,
        insert: &BoundInsert,
        sources: Vec<Vec<Datum>>,
    ) -> Result<(), SqlError> {
        let tests = &insert.tests;
        for source in sources {
            let mut row = null_row(&insert.table);
            for (value, (at, _)) in source.into_iter().zip(&insert.columns) {
                if let Some(place) = row.get_mut(*at) {
                    *place = value;
                }
            }
            let Some((table, mut row)) = self.writer.prepare_insert(row, tests).await? else {
                continue;
            };
            let own = self.insert_for(&table.desc, insert)?;
            if own.on_conflict.is_some()
                && Box::pin(self.resolve_conflict((insert, &own), &row)).await?
            {
                continue;
            }
            if own.row_id.is_some() {
                RowIds::take(&table.desc, 1, &self.cx.txn)
                    .await?
                    .assign(&mut row)?;
            }
            let is_needed_again = own.returning.is_some() || !tests.check_options.is_empty();
            let copy = if is_needed_again {
                row.clone()
            } else {
                Vec::new()
            };
            self.writer.write(&table, RowChange::insert(row)).await?;
            self.writer
                .completer
                .check_options(&table.desc, &copy, tests, self.cx)
                .await?;
            self.returned
                .rows
                .extend(return_inserted(&own, &[RowChange::insert(copy)], self.cx)?);
            self.count_row().await?;
        }
        Ok(())
    }

    /// Takes the action of ON CONFLICT; returns false if the row has no conflict. `own` is the insert for its table.
    async fn resolve_conflict(
        &mut self,
        (insert, own): (&BoundInsert, &BoundInsert),
        row: &Vec<Datum>,
    ) -> Result<bool, SqlError> {
        let (Some(conflict), Some(named)) = (&own.on_conflict, &insert.on_conflict) else {
            return Ok(false);
        };
        let arbiter = Arbiter::new(own, conflict, from_ref(row), self.cx).await?;
        let (key, update, named) =
            match (arbiter.conflict_of(row)?, &conflict.update, &named.update) {
                (Some(key), Some(update), Some(named)) => (key, update, named),
                (key, ..) => return Ok(key.is_some() || arbiter.is_excluded(row).await?),
            };
        if self
            .writer
            .written
            .as_ref()
            .is_some_and(|keys| keys.contains(&key))
            || self.cx.is_written_by_step(&key)
            || self.reader.buffered_write(&key)? != self.cx.txn.buffered_write(&key)?
        {
            return Err(second_update());
        }
        let old = arbiter.stored_row(&key).await?;
        let Some(new) = arbiter.updated(update, &old, row).await? else {
            return Ok(true);
        };
        let table = self.writer.table(&own.table)?;
        let previous = match own.previous.is_empty() {
            true => Vec::new(),
            false => old.clone(),
        };
        if let Some((_, new)) = self
            .writer
            .update((table, old), new, self.reader, &named.tests)
            .await?
        {
            let change = RowChange {
                old: Some(previous),
                new: Some(new),
            };
            self.returned
                .rows
                .extend(return_inserted(own, &[change], self.cx)?);
            self.count_row().await?;
        }
        Ok(true)
    }

    /// Finds the old row of each source row, and locks them all before a trigger runs for the first.
    async fn old_rows(
        &mut self,
        (root, columns): (&Arc<TableDesc>, &[(usize, Column)]),
        sources: &[Vec<Datum>],
        strength: LockStrength,
    ) -> Result<Vec<PlacedRow>, SqlError> {
        let (mut rows, mut keys) = (Vec::with_capacity(sources.len()), Vec::new());
        let tree = self.writer.tree.clone();
        for source in sources {
            let row = row_of(
                tree.as_ref().map_or(root.columns.len(), |own| own.width()),
                columns,
                &self.slots,
                source,
            );
            let (table, row) = match &tree {
                Some(tree) => {
                    member_of(tree, &row).map(|(_, own)| (&own.table, own.row_of(&row)))?
                }
                None => (root, row),
            };
            if table.view.is_none() {
                keys.push(key::row_key(table, &row)?);
            }
            rows.push((self.writer.table(table)?, row));
        }
        keys.sort_unstable();
        keys.dedup();
        lock_as(self.cx, &keys, strength).await.map(|()| rows)
    }

    fn is_new(&mut self, (table, old): &PlacedRow) -> Result<bool, SqlError> {
        Ok(table.desc.view.is_some() || self.seen.insert_if_new(&table.desc, old, self.cx)?)
    }

    async fn update(
        &mut self,
        update: &BoundUpdate,
        sources: Vec<Vec<Datum>>,
    ) -> Result<(), SqlError> {
        let olds = self
            .old_rows(
                (&update.table, &update.old),
                &sources,
                LockStrength::NoKeyUpdate,
            )
            .await?;
        for (old, source) in olds.into_iter().zip(sources) {
            if !self.is_new(&old)? {
                continue;
            }
            let mut new = self.writer.completer.widened(&old.0.desc, &old.1)?;
            assign(update, &mut new, &self.slots, &source);
            if let Some(tree) = &update.tree {
                new = member_of(tree, &new)?.1.row_of(&new);
            }
            let Some((table, new)) = self
                .writer
                .update(old, new, self.reader, &update.tests)
                .await?
            else {
                continue;
            };
            if update.returning.is_some() {
                let change = RowChange::insert(self.writer.completer.widened(&table.desc, &new)?);
                return_updated(
                    update.returning.as_ref(),
                    &update.returning_row,
                    &[change],
                    &[source],
                    &self.slots,
                    self.cx,
                    &mut self.returned.rows,
                )?;
            }
            self.count_row().await?;
        }
        Ok(())
    }

    async fn delete(
        &mut self,
        delete: &BoundDelete,
        sources: Vec<Vec<Datum>>,
    ) -> Result<(), SqlError> {
        let olds = self
            .old_rows((&delete.table, &delete.old), &sources, LockStrength::Update)
            .await?;
        for (old, source) in olds.into_iter().zip(sources) {
            if !self.is_new(&old)? || !self.writer.delete(old, self.reader).await? {
                continue;
            }
            if let Some(returning) = &delete.returning {
                self.returned.rows.push(evaluated(
                    &returning.exprs,
                    &Env::new(&self.slots, &source, None),
                    self.cx,
                )?);
            }
            self.count_row().await?;
        }
        Ok(())
    }
}
