//! [`TriggerState`]: the triggers of one statement, with those of the actions of its foreign keys.
//!
//! As in PostgreSQL, all writes of one kind to one table fire its statement triggers once and share their transition
//! tables, until a trigger has seen those.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_catalog::desc::TableDesc;
use pontoon_parse::ddl::trigger::{TriggerEvent, TriggerTiming};
use pontoon_types::array::ArrayValue;
use pontoon_types::{Datum, Oid};

use super::bound::{BoundTrigger, row_type};
use crate::ExecContext;
use crate::integrity::Events;

const NO_ROWS: [Datum; 2] = [Datum::Null, Datum::Null];

type ByTableAndEvent<T> = Mutex<BTreeMap<(Oid, TriggerEvent), Arc<T>>>;

#[derive(Default)]
pub struct TriggerState {
    /// The statement calls volatile functions apart from its triggers.
    pub(crate) has_volatile_calls: bool,
    /// The columns that any action of MERGE updates. UPDATE OF counts them for each action.
    pub(crate) merged_columns: OnceLock<Vec<String>>,
    bound: ByTableAndEvent<[Arc<BoundTrigger>]>,
    writes: ByTableAndEvent<TableWrite>,
}

/// The writes of one kind to a table that a statement names.
pub(crate) struct TableWrite {
    /// Whether a trigger has OLD TABLE, and NEW TABLE.
    pub(crate) captures: [bool; 2],
    progress: Mutex<WriteProgress>,
}

#[derive(Default)]
struct WriteProgress {
    rows: [Vec<Datum>; 2],
    /// The arrays of `rows`, once a trigger has needed them.
    tables: Option<[Datum; 2]>,
    /// How often the AFTER STATEMENT triggers were queued. Only the last time counts.
    ends: u64,
}

impl TableWrite {
    /// Adds OLD and NEW to the transition tables, unless they are NULL.
    pub(crate) fn capture(&self, records: [Datum; 2]) -> Result<(), SqlError> {
        for ((rows, record), is_wanted) in self
            .progress
            .lock()
            .rows
            .iter_mut()
            .zip(records)
            .zip(self.captures)
        {
            if is_wanted && !record.is_null() {
                let bytes = record.estimated_memory();
                memory_limit::push(rows, record, bytes)?;
            }
        }
        Ok(())
    }

    fn tables(&self, row_type: Oid) -> [Datum; 2] {
        let WriteProgress { rows, tables, .. } = &mut *self.progress.lock();
        let array = |rows| Datum::Array(Arc::new(ArrayValue::vector(row_type, rows)));
        tables
            .get_or_insert_with(|| std::mem::take(rows).map(array))
            .clone()
    }
}

/// A queued call of an AFTER trigger.
#[derive(Clone)]
pub(crate) struct Firing {
    pub(crate) trigger: Arc<BoundTrigger>,
    /// OLD and NEW.
    pub(crate) rows: [Datum; 2],
    pub(crate) write: Option<Arc<TableWrite>>,
    /// For a statement trigger, the end of the write that has queued it.
    pub(crate) end: Option<u64>,
}

impl Firing {
    pub(crate) fn run(&self, cx: &ExecContext) -> Result<(), SqlError> {
        let (trigger, write) = (&self.trigger, self.write.as_ref());
        let is_superseded = self
            .end
            .zip(write)
            .is_some_and(|(end, write)| write.progress.lock().ends != end);
        // The transaction may have dropped a deferred trigger.
        if is_superseded || cx.catalog.owning_table(trigger.desc.oid).is_none() {
            return Ok(());
        }
        let tables = write
            .filter(|_| trigger.desc.has_transition_tables())
            .map(|own| own.tables(row_type(&trigger.table)));
        trigger
            .call(&self.rows, &tables.unwrap_or(NO_ROWS), cx)
            .map(drop)
    }
}

impl TriggerState {
    pub fn new(has_volatile_calls: bool) -> Self {
        Self {
            has_volatile_calls,
            ..Self::default()
        }
    }

    pub(crate) fn of(cx: &ExecContext) -> Result<&Self, SqlError> {
        cx.triggers
            .as_deref()
            .ok_or_else(|| SqlError::internal("a statement cannot fire triggers"))
    }

    /// The enabled triggers of a table for an event, in firing order.
    pub(crate) fn triggers(
        &self,
        table: &Arc<TableDesc>,
        event: TriggerEvent,
        cx: &ExecContext,
    ) -> Result<Arc<[Arc<BoundTrigger>]>, SqlError> {
        if let Some(known) = self.bound.lock().get(&(table.oid, event)) {
            return Ok(Arc::clone(known));
        }
        let enabled = table
            .triggers_on(event)
            .filter(|own| own.is_enabled(cx.eval.is_replica()))
            // A subscription applies rows, not statements.
            .filter(|own| {
                own.clauses.is_for_row || event == TriggerEvent::Truncate || !cx.eval.is_applying()
            });
        let bound: Arc<[_]> = enabled
            .map(|own| BoundTrigger::new(own, table, event, cx).map(Arc::new))
            .collect::<Result<_, _>>()?;
        self.bound
            .lock()
            .insert((table.oid, event), Arc::clone(&bound));
        Ok(bound)
    }

    fn fire_for_statement(
        &self,
        table: &Arc<TableDesc>,
        (timing, event): (TriggerTiming, TriggerEvent),
        assigned: &[String],
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        for trigger in self.triggers(table, event, cx)?.iter() {
            let clauses = &trigger.desc.clauses;
            if !clauses.is_for_row
                && clauses.timing == timing
                && trigger.applies(&NO_ROWS, assigned, cx)?
            {
                trigger.call(&NO_ROWS, &[], cx)?;
            }
        }
        Ok(())
    }

    /// The write that has begun, unless a trigger has seen its transition tables.
    pub(crate) fn open_write(
        &self,
        table: &TableDesc,
        event: TriggerEvent,
    ) -> Option<Arc<TableWrite>> {
        self.writes
            .lock()
            .get(&(table.oid, event))
            .filter(|own| own.progress.lock().tables.is_none())
            .cloned()
    }

    /// Begins or continues a write, and fires the BEFORE STATEMENT triggers of a new one.
    pub(crate) fn begin(
        &self,
        table: &Arc<TableDesc>,
        event: TriggerEvent,
        assigned: &[String],
        cx: &ExecContext,
    ) -> Result<Arc<TableWrite>, SqlError> {
        if let Some(open) = self.open_write(table, event) {
            return Ok(open);
        }
        let captures = [0, 1].map(|at| {
            table
                .triggers_on(event)
                .any(|own| matches!(own.clauses.transition_tables.get(at), Some(Some(_))))
        });
        let write = Arc::new(TableWrite {
            captures,
            progress: Mutex::default(),
        });
        self.writes
            .lock()
            .insert((table.oid, event), Arc::clone(&write));
        self.fire_for_statement(table, (TriggerTiming::Before, event), assigned, cx)
            .map(|()| write)
    }

    /// Queues the AFTER STATEMENT triggers of a write.
    pub(crate) fn end(
        &self,
        table: &Arc<TableDesc>,
        event: TriggerEvent,
        assigned: &[String],
        cx: &ExecContext,
    ) -> Result<(), SqlError> {
        let write = self.begin(table, event, assigned, cx)?;
        let end = {
            let mut progress = write.progress.lock();
            progress.ends += 1;
            Some(progress.ends)
        };
        for trigger in self.triggers(table, event, cx)?.iter() {
            if trigger.is_after()
                && !trigger.desc.clauses.is_for_row
                && trigger.applies(&NO_ROWS, assigned, cx)?
            {
                Events::of(cx)?.push_trigger(Firing {
                    trigger: Arc::clone(trigger),
                    rows: NO_ROWS,
                    write: Some(Arc::clone(&write)),
                    end,
                })?;
            }
        }
        Ok(())
    }
}

pub fn fire_truncate_triggers(
    tables: &[Arc<TableDesc>],
    timing: TriggerTiming,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let state = TriggerState::default();
    tables.iter().try_for_each(|table| {
        state.fire_for_statement(table, (timing, TriggerEvent::Truncate), &[], cx)
    })
}
