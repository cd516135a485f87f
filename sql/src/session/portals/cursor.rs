//! DECLARE, FETCH, MOVE, CLOSE. A cursor reads rows on demand and buffers them while it may still scroll
//! back.
//!
//! Cursors and the portals of the extended protocol share their names, as in PostgreSQL: Execute reads from a
//! cursor, and FETCH or MOVE turns a portal into one.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::analysis::walk::is_volatile_rel;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_bind::tree::{BoundStatement, OutputColumn, Rel};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_engine::cursors::cursor_keys::{CursorKey, no_cursor};
use pontoon_engine::cursors::cursor_rows::CursorRows;
use pontoon_engine::run::{BoundExecutable, ReadyRows, Runner, rows_of};
use pontoon_exec::unlocked::{RowDemand, UnlockedRows};
use pontoon_parse::statement::{DeclareCursor, Fetch, FetchDirection};
use pontoon_parse::{Parsed, Statement};
use pontoon_plan::any_operator;
use pontoon_plan::result::{CommandTag, Format, Outcome, ResultStream, RowSource, RowsTag};
use pontoon_types::Datum;
use pontoon_types::context::backend::ListedCursor;

use super::prepared::is_query_or_dml;
use crate::session::functions::calls::with_cursor_calls;
use crate::session::state::{Session, StatementToRun};

/// A cursor.
pub(crate) struct Cursor {
    pub(in crate::session) rows: CursorRows,
    /// The formats of its columns for Execute.
    pub(in crate::session) formats: Vec<Format>,
    /// The columns of `source`: those that FETCH returns, then those of `key`.
    source_columns: Arc<[OutputColumn]>,
    /// The key of the current row, for WHERE CURRENT OF.
    key: Arc<Mutex<CursorKey>>,
    /// WITH HOLD: outlives its transaction, if that commits.
    with_hold: bool,
    /// How many savepoints the transaction had set before DECLARE. `None` for a WITH HOLD cursor whose
    /// transaction has committed.
    savepoints_before: Option<u64>,
    /// Its query may call functions that write, which continue from the state of the client's transaction.
    may_write: bool,
    /// The rows not read yet; `None` once they are exhausted.
    source: Option<Box<dyn RowSource>>,
    /// A read of `source` has ended in an error or a cancel.
    has_failed: bool,
}

impl Cursor {
    /// Whether it was declared after the open transaction set the savepoint of that number; 0 stands for
    /// the beginning of the transaction.
    fn is_declared_after(&self, savepoint: u64) -> bool {
        self.savepoints_before.is_some_and(|set| set >= savepoint)
    }

    /// Detaches a WITH HOLD cursor from its committed transaction.
    fn commit(&mut self) {
        self.savepoints_before
            .take_if(|_| self.with_hold && !self.has_failed);
        self.key.lock().is_held = true;
    }

    /// Reads until row `number` is there (from 1) or the source ends.
    async fn read_to(&mut self, number: i64) -> Result<(), SqlError> {
        while self.rows.count() < number {
            let Some(source) = &mut self.source else {
                return Ok(());
            };
            self.has_failed = true;
            let batch = source.next().await?;
            self.has_failed = false;
            match batch {
                Some(batch) => self.rows.extend(rows_of(batch, &self.source_columns)),
                None => self.source = None,
            }
        }
        Ok(())
    }

    /// Moves the cursor and returns the rows that FETCH sends. A negative `Forward` moves backward.
    async fn move_by(&mut self, direction: FetchDirection) -> Result<Vec<Vec<Datum>>, SqlError> {
        if self.has_failed {
            let message = format!("portal \"{}\" cannot be run", self.key.lock().listed.name);
            return Err(SqlError::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                message,
            ));
        }
        self.read_to(self.rows.count_for(direction)).await?;
        let fetched = self.rows.move_by(direction)?;
        self.key.lock().values = self.rows.key().values;
        self.rows.forget_passed();
        Ok(fetched)
    }
}

fn fetched(fetch: &Fetch, rows: Vec<Vec<Datum>>, columns: &Arc<[OutputColumn]>) -> Outcome {
    match fetch.is_move {
        true => Outcome::Done(CommandTag::counted("MOVE", rows.len() as u64)),
        false => Outcome::Rows {
            columns: Arc::clone(columns),
            source: Box::new(ReadyRows(Some(rows))),
            tag: RowsTag::Counted("FETCH"),
        },
    }
}

/// Whether a query has a recursive CTE, which may end only because its reader stops.
fn has_recursion(rel: &Rel) -> bool {
    any_operator(rel, &|own| {
        matches!(
            own,
            Rel::With {
                recursive: Some(_),
                ..
            }
        )
    })
}

impl Session {
    /// DECLARE CURSOR. `work` is the same statement, in its prepared form if it has one.
    pub(crate) async fn declare(
        &mut self,
        declare: &DeclareCursor,
        work: &StatementToRun<'_>,
        params: Arc<[Datum]>,
    ) -> Result<Outcome, SqlError> {
        if !declare.hold {
            self.require_block("DECLARE CURSOR")?;
        }
        if self.named.has_cursor(&declare.name)
            || self.shared.state().cursors.find(&declare.name).is_some()
            || self.portals.contains_key(&declare.name)
        {
            return Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{}\" already exists", declare.name),
            ));
        }
        let statement = Statement::CursorQuery(declare.query.clone());
        let bounded = self.interrupts();
        self.clear_deadline();
        let (work, demand) = (work.inner(&statement), RowDemand::Fetched);
        self.demand = if declare.hold { RowDemand::All } else { demand };
        let outcome = bounded
            .run(Box::pin(self.run_bound(&work, params, false)))
            .await;
        let unlocked = self.take_unlocked();
        let Outcome::Rows {
            columns, source, ..
        } = outcome?
        else {
            return Err(SqlError::internal("a query without rows"));
        };
        // A replay cannot move the cursor, so WHERE CURRENT OF would find other rows.
        if let Some(tx) = &mut self.transaction {
            tx.replay_log = None;
        }
        let listed = ListedCursor {
            name: declare.name.clone(),
            text: Arc::clone(&self.text),
            created: self.statement_time,
            is_holdable: declare.hold,
            is_binary: declare.binary,
            is_scrollable: declare.scroll != Some(false),
        };
        let mut rows = CursorRows::new(listed, &columns);
        rows.unlocked = unlocked;
        let mut cursor = Cursor {
            formats: vec![Format::Text; rows.columns.len()],
            source_columns: columns,
            with_hold: declare.hold,
            savepoints_before: Some(self.transaction.as_ref().map_or(0, |tx| tx.savepoints_set)),
            may_write: self.transaction().cursor_effects.is_some(),
            key: self.shared.cursor_keys.declare(rows.key()),
            source: Some(source),
            rows,
            has_failed: false,
        };
        if declare.hold && !self.in_block() {
            let reading = with_cursor_calls(self.transaction.as_mut(), cursor.read_to(i64::MAX));
            bounded.run(reading).await?;
            cursor.commit();
        }
        let name = declare.name.clone();
        self.named.cursors.lock().insert(name, cursor);
        Ok(Outcome::Done("DECLARE CURSOR".into()))
    }

    /// The outcome of a query whose locks, volatile calls or recursion wait for its fetches; `None` for any other.
    pub(in crate::session) async fn open_cursor_query(
        &mut self,
        (work, bound): (&StatementToRun<'_>, &BoundExecutable),
        (runner, catalog): (&Runner, &Arc<CatalogSnapshot>),
        params: &Arc<[Datum]>,
    ) -> Result<Option<Outcome>, SqlError> {
        let is_declared = matches!(work.statement(), Statement::CursorQuery(_));
        let BoundStatement::Query(query) = &bound.statement.statement else {
            return Ok(None);
        };
        let source: Box<dyn RowSource> = if !query.takes_locks {
            if !is_declared || !(is_volatile_rel(&query.rel) || has_recursion(&query.rel)) {
                return Ok(None);
            }
            let params = Arc::clone(params);
            self.open_on_demand(&bound.statement, runner.clone(), catalog, params)?
        } else {
            // A client's other queries belong to a replay before DECLARE.
            let is_fetched =
                self.demand == RowDemand::Fetched && (is_declared || !self.is_client());
            let context = runner.context(catalog, Arc::clone(params));
            let opening = (is_fetched && bound.calls != FunctionCalls::Volatile)
                .then(|| UnlockedRows::open(&bound.statement, context));
            let Some(opening) = opening.flatten() else {
                return Ok(None);
            };
            self.unlocked = Some(Box::new(runner.interrupts.run(opening).await?));
            Box::new(ReadyRows(None))
        };
        Ok(Some(Outcome::Rows {
            columns: Arc::clone(&query.output),
            source,
            tag: RowsTag::Counted("SELECT"),
        }))
    }

    /// Ends the demand of a query, and returns the rows that it has left unlocked.
    pub(in crate::session) fn take_unlocked(&mut self) -> Option<UnlockedRows> {
        self.demand = RowDemand::All;
        self.unlocked.take().map(|rows| *rows)
    }

    /// Applies `change` to the rows of a function's or the client's cursor, if there is one of that name.
    fn with_cursor_rows<T>(
        &self,
        name: &str,
        change: impl FnOnce(&mut CursorRows) -> T,
    ) -> Option<T> {
        if let Some(rows) = self.shared.state().cursors.find_mut(name) {
            return Some(change(rows));
        }
        let mut cursors = self.named.cursors.lock();
        cursors.get_mut(name).map(|cursor| change(&mut cursor.rows))
    }

    /// Locks the rows that a move of a cursor reaches, as a statement of its own.
    pub(in crate::session) async fn lock_for_move(
        &mut self,
        name: &str,
        direction: FetchDirection,
    ) -> Result<(), SqlError> {
        let due = self.with_cursor_rows(name, |rows| rows.locks_due(rows.count_for(direction)));
        let Some((mut rest, wanted)) = due.flatten() else {
            return Ok(());
        };
        self.caller.nesting.check_access("SELECT FOR UPDATE")?;
        let (txn, catalog) = Box::pin(self.begin_kv_statement()).await?;
        let mut runner = self.runner(txn);
        self.call_in_snapshot(&mut runner, rest.snapshot().clone());
        let locking = rest.lock_next(wanted, runner.context(&catalog, Arc::default()));
        let locked = runner.interrupts.run(locking).await?;
        self.with_cursor_rows(name, |rows| {
            rows.extend(locked);
            rows.unlocked = Some(rest).filter(|rest| !rest.is_exhausted());
        });
        Ok(())
    }

    /// Materializes WITH HOLD cursors before the transaction commits.
    pub(crate) async fn prepare_held_cursors(&mut self) -> Result<(), SqlError> {
        let held: Vec<String> = (self.named.cursors.lock().iter())
            .filter(|(_, own)| own.with_hold && !own.has_failed && own.source.is_some())
            .map(|(name, _)| name.clone())
            .collect();
        for name in held {
            if let Some(cursor) = self.named.take_cursor(&name).get() {
                with_cursor_calls(self.transaction.as_mut(), cursor.read_to(i64::MAX)).await?;
            }
        }
        Ok(())
    }

    /// Follows a commit. A procedure commits only where all cursors are held already.
    pub(in crate::session) fn commit_cursors(&self) {
        let mut cursors = self.named.cursors.lock();
        cursors.values_mut().for_each(Cursor::commit);
    }

    /// Closes the cursors that follow a savepoint; 0 stands for the beginning of the transaction. The savepoints of
    /// a function follow all cursors of its client.
    pub(in crate::session) fn close_cursors_after(&self, savepoint: u64) {
        if self.is_client() {
            let mut cursors = self.named.cursors.lock();
            cursors.retain(|_, cursor| !cursor.is_declared_after(savepoint));
        }
    }

    /// Replaces a portal whose statement is a query, or a write with RETURNING, by a cursor at its position. Starts
    /// the portal if no Execute has.
    async fn turn_into_cursor(&mut self, name: &str) -> Result<(), SqlError> {
        let portal = self.portals.get_mut(name).ok_or_else(|| no_cursor(name))?;
        let (parsed, formats) = (Arc::clone(&portal.prepared.parsed), portal.formats.clone());
        let columns = portal
            .prepared
            .output
            .clone()
            .filter(|_| is_query_or_dml(&parsed.statement));
        let columns = columns
            .ok_or_else(|| SqlError::unsupported("FETCH or MOVE in a portal of this statement"))?;
        let listed = super::extended::listed_portal(name, &parsed);
        let (mut pending, mut sent) = (Vec::new(), 0);
        let source = match portal.suspended.take() {
            Some(rest) => {
                if let Some((batch, from)) = rest.pending {
                    pending.extend(rows_of(batch, &columns).into_iter().skip(from));
                }
                sent = i64::try_from(rest.sent).map_err(SqlError::internal)?;
                Some(rest.source)
            }
            None if portal.is_started() => None,
            None => match self.try_execute(name, false).await? {
                Outcome::Rows { source, .. } => Some(source),
                _ => None,
            },
        };
        self.transaction().replay_log = None;
        let mut rows = CursorRows::new(listed, &columns).after(sent);
        rows.extend(pending);
        let cursor = Cursor {
            formats,
            source_columns: columns,
            key: self.shared.cursor_keys.declare(rows.key()),
            with_hold: false,
            savepoints_before: Some(0),
            may_write: false,
            source,
            rows,
            has_failed: false,
        };
        self.portals.remove(name);
        self.named.cursors.lock().insert(name.to_owned(), cursor);
        Ok(())
    }

    /// The next `rows_max` rows of a cursor, for Execute.
    pub(in crate::session) fn execute_cursor<'a>(
        &'a mut self,
        name: &'a str,
        rows_max: usize,
    ) -> BoxFuture<'a, Result<Box<ResultStream>, SqlError>> {
        Box::pin(async move {
            self.begin_command();
            self.check_not_failed(&Statement::Empty)?;
            let forward = FetchDirection::Forward(i64::try_from(rows_max).unwrap_or(i64::MAX));
            self.lock_for_move(name, forward).await?;
            let interrupts = self.interrupts();
            let mut taken = self.named.take_cursor(name);
            let cursor = taken.get().ok_or_else(|| no_cursor(name))?;
            let moving = with_cursor_calls(self.transaction.as_mut(), cursor.move_by(forward));
            let rows = ReadyRows(Some(interrupts.run(moving).await?));
            Ok(Box::new(ResultStream::new(
                Box::new(rows),
                RowsTag::Counted("SELECT"),
                None,
            )))
        })
    }

    /// The format of a statement's result in the simple protocol: binary only for FETCH from a BINARY cursor.
    pub fn simple_format(&self, statement: &Parsed) -> Format {
        let is_binary = |name| {
            (self.named.cursors.lock().get(name)).is_some_and(|own| own.key.lock().listed.is_binary)
        };
        match &statement.statement {
            Statement::Fetch(fetch) if is_binary(&fetch.cursor) => Format::Binary,
            _ => Format::Text,
        }
    }

    /// FETCH and MOVE.
    pub(crate) async fn fetch(&mut self, fetch: &Fetch) -> Result<Outcome, SqlError> {
        Box::pin(self.lock_for_move(&fetch.cursor, fetch.direction)).await?;
        if let Some(cursor) = self.shared.state().cursors.find_mut(&fetch.cursor) {
            self.shared.prevent_replay();
            return Ok(fetched(
                fetch,
                cursor.move_by(fetch.direction)?,
                &cursor.columns,
            ));
        }
        if self.is_client() && !self.named.has_cursor(&fetch.cursor) {
            Box::pin(self.turn_into_cursor(&fetch.cursor)).await?;
        }
        let (interrupts, mut taken) = (self.interrupts(), self.named.take_cursor(&fetch.cursor));
        let is_readable =
            |own: &&mut Cursor| self.is_client() || !own.may_write || own.source.is_none();
        let cursor = taken
            .get()
            .filter(is_readable)
            .ok_or_else(|| self.unusable_cursor(&fetch.cursor))?;
        let moving = with_cursor_calls(self.transaction.as_mut(), cursor.move_by(fetch.direction));
        let rows = interrupts.run(moving).await?;
        Ok(fetched(fetch, rows, &cursor.rows.columns))
    }

    /// CLOSE.
    pub(crate) fn close_cursor(&mut self, name: Option<&str>) -> Result<Outcome, SqlError> {
        if !self.shared.state().cursors.is_empty() {
            self.shared.prevent_replay();
        }
        match name {
            Some(name) if self.shared.state().cursors.close(name) => {
                Ok(Outcome::Done("CLOSE CURSOR".into()))
            }
            None => {
                self.named.cursors.lock().clear();
                self.shared.state().cursors.close_after(0);
                Ok(Outcome::Done("CLOSE CURSOR ALL".into()))
            }
            Some(name) if self.named.has_cursor(name) || self.portals.contains_key(name) => {
                self.close_portal(name);
                Ok(Outcome::Done("CLOSE CURSOR".into()))
            }
            Some(name) => Err(self.unusable_cursor(name)),
        }
    }

    fn unusable_cursor(&self, name: &str) -> SqlError {
        match self.shared.cursor_keys.contains(name) {
            true => SqlError::unsupported("the use of this cursor in a function"),
            false => no_cursor(name),
        }
    }
}
