//! DECLARE, FETCH, MOVE, CLOSE. A cursor reads rows on demand and buffers them while it may still scroll
//! back.
//!
//! Cursors and the portals of the extended protocol share their names, as in PostgreSQL: Execute reads from a
//! cursor, and FETCH or MOVE turns a portal into one.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::OutputColumn;
use pontoon_engine::cursors::cursor_keys::{CursorKey, no_cursor};
use pontoon_engine::cursors::cursor_rows::CursorRows;
use pontoon_engine::cursors::later_rows::cannot_be_run;
use pontoon_engine::run::{ReadyRows, rows_of};
use pontoon_exec::unlocked::RowDemand;
use pontoon_parse::statement::{DeclareCursor, Fetch, FetchDirection};
use pontoon_parse::{Parsed, Statement};
use pontoon_plan::result::{CommandTag, Format, Outcome, ResultStream, RowSource, RowsTag};
use pontoon_types::Datum;
use pontoon_types::context::backend::ListedCursor;

use super::prepared::is_query_or_dml;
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
    /// The rows not read yet; `None` once they are exhausted.
    source: Option<Box<dyn RowSource>>,
    /// A read has ended in an error or a cancel.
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
            return Err(cannot_be_run(&self.rows.listed.name));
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
        self.set_deadline(None);
        let work = work.inner(&statement);
        self.demand = RowDemand::Fetched;
        let outcome = bounded
            .run(Box::pin(self.run_bound(&work, params, false)))
            .await;
        let later = self.take_later();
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
        // No lock may wait for the commit.
        let is_read_now =
            !self.in_block() || later.as_ref().is_some_and(|own| own.unlocked.is_some());
        rows.later = later;
        let cursor = Cursor {
            formats: vec![Format::Text; rows.columns.len()],
            source_columns: columns,
            with_hold: declare.hold,
            savepoints_before: Some(self.transaction.as_ref().map_or(0, |tx| tx.savepoints_set)),
            key: self.shared.cursor_keys.declare(rows.key()),
            source: Some(source),
            rows,
            has_failed: false,
        };
        let name = declare.name.clone();
        self.named.cursors.lock().insert(name, cursor);
        if declare.hold && is_read_now {
            self.set_deadline(bounded.deadline);
            self.read_to_end(&declare.name).await?;
        }
        Ok(Outcome::Done("DECLARE CURSOR".into()))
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

    /// Computes or locks the rows that a move of a cursor reaches.
    pub(in crate::session) async fn prepare_move(
        &mut self,
        name: &str,
        direction: FetchDirection,
    ) -> Result<(), SqlError> {
        let due = self.with_cursor_rows(name, |rows| rows.rows_due(rows.count_for(direction)));
        let Some((rest, wanted)) = due.flatten() else {
            return Ok(());
        };
        let mut rest = Some(rest);
        let fetched = self.fetch_later(name, &mut rest, wanted).await;
        if let Some(cursor) = self.named.cursors.lock().get_mut(name) {
            cursor.has_failed |=
                fetched.is_err() && rest.as_ref().is_some_and(|own| own.uncomputed.is_some());
        }
        let fetched = fetched?;
        self.with_cursor_rows(name, |rows| {
            rows.extend(fetched);
            rows.later = rest;
        });
        Ok(())
    }

    /// Reads all rows of a client's cursor.
    async fn read_to_end(&mut self, name: &str) -> Result<(), SqlError> {
        Box::pin(self.prepare_move(name, FetchDirection::Absolute(-1))).await?;
        match self.named.take_cursor(name).get() {
            Some(cursor) => self.interrupts().run(cursor.read_to(i64::MAX)).await,
            None => Ok(()),
        }
    }

    /// Materializes WITH HOLD cursors before the transaction commits.
    pub(crate) async fn prepare_held_cursors(&mut self) -> Result<(), SqlError> {
        let held: Vec<String> = (self.named.cursors.lock().iter())
            .filter(|(_, own)| own.with_hold && !own.has_failed)
            .filter(|(_, own)| own.source.is_some() || own.rows.later.is_some())
            .map(|(name, _)| name.clone())
            .collect();
        for name in held {
            self.read_to_end(&name).await?;
        }
        Ok(())
    }

    /// Whether the open transaction has declared a cursor WITH HOLD.
    pub(in crate::session) fn has_new_held_cursor(&self) -> bool {
        let cursors = self.named.cursors.lock();
        (cursors.values()).any(|own| own.with_hold && own.is_declared_after(0))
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
            None => match self.start_portal(name, RowDemand::Fetched, false).await? {
                Outcome::Rows { source, .. } => Some(source),
                _ => None,
            },
        };
        self.transaction().replay_log = None;
        let mut rows = CursorRows::new(listed, &columns).after(sent);
        rows.extend(pending);
        rows.later = self.portals.remove(name).and_then(|portal| portal.later);
        let cursor = Cursor {
            formats,
            source_columns: columns,
            key: self.shared.cursor_keys.declare(rows.key()),
            with_hold: false,
            savepoints_before: Some(0),
            source,
            rows,
            has_failed: false,
        };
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
            self.prepare_move(name, forward).await?;
            let interrupts = self.interrupts();
            let mut taken = self.named.take_cursor(name);
            let cursor = taken.get().ok_or_else(|| no_cursor(name))?;
            let rows = ReadyRows(Some(interrupts.run(cursor.move_by(forward)).await?));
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
        if self.portals.contains_key(&fetch.cursor) {
            Box::pin(self.turn_into_cursor(&fetch.cursor)).await?;
        }
        Box::pin(self.prepare_move(&fetch.cursor, fetch.direction)).await?;
        if let Some(cursor) = self.shared.state().cursors.find_mut(&fetch.cursor) {
            self.shared.prevent_replay();
            return Ok(fetched(
                fetch,
                cursor.move_by(fetch.direction)?,
                &cursor.columns,
            ));
        }
        let (interrupts, mut taken) = (self.interrupts(), self.named.take_cursor(&fetch.cursor));
        let cursor = taken
            .get()
            .ok_or_else(|| self.unusable_cursor(&fetch.cursor))?;
        let rows = interrupts.run(cursor.move_by(fetch.direction)).await?;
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
