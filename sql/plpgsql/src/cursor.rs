//! OPEN, FETCH, MOVE, CLOSE and the loop over a cursor. A variable holds the name of its cursor.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::routines::variable::DeclaredType;
use pontoon_engine::cursors::cursor_keys::no_cursor;
use pontoon_engine::cursors::cursor_rows::CursorRows;
use pontoon_exec::unlocked::RowDemand;
use pontoon_parse::plpgsql::tree::{
    Command, FetchCursor, Flow, OpenCursor, Slot, Target, TypeOfVariable,
};
use pontoon_parse::statement::{Fetch, FetchDirection};
use pontoon_types::context::backend::ListedCursor;
use pontoon_types::{Datum, Oid};

use super::control::{LoopBody, no_rows};
use super::frame::Frame;
use super::host::StatementResult;

/// The rows that a loop over a query fetches ahead at its start, and later, as in PostgreSQL.
const ROWS_AHEAD: [i64; 2] = [10, 50];

impl Frame<'_> {
    fn cursor_name(&self, slot: Slot) -> Result<Option<String>, SqlError> {
        let variable = self.variable(slot)?;
        if variable.declared.base.oid != Oid::REFCURSOR {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!(
                    "variable \"{}\" must be of type cursor or refcursor",
                    self.definition(slot)?.name
                ),
            ));
        }
        Ok(variable.value.as_str().map(str::to_owned))
    }

    /// The name of the cursor that FETCH, MOVE or CLOSE uses.
    fn used_cursor(&self, slot: Slot) -> Result<String, SqlError> {
        match self.cursor_name(slot)? {
            Some(name) => Ok(name),
            None => Err(SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                format!(
                    "cursor variable \"{}\" is null",
                    self.definition(slot)?.name
                ),
            )),
        }
    }

    /// A new cursor over the result of a command.
    fn cursor_rows(
        &self,
        name: &str,
        (command, result): (&Command, StatementResult),
        is_scrollable: bool,
    ) -> Result<CursorRows, SqlError> {
        let (Command::Static(sql) | Command::Dynamic(sql, _)) = command;
        let listed = ListedCursor {
            name: name.to_owned(),
            text: Arc::clone(&sql.parsed.text),
            created: self.env.runner.statement_time,
            is_holdable: false,
            is_binary: false,
            is_scrollable,
        };
        let mut rows = CursorRows::new(listed, &result.columns.ok_or_else(no_rows)?);
        rows.extend(result.rows);
        rows.later = result.later;
        Ok(rows)
    }

    /// Returns the name of the cursor.
    pub(super) fn open(&mut self, open: &OpenCursor, is_pinned: bool) -> Result<String, SqlError> {
        let shared = Arc::clone(&self.env.runner.shared);
        let name = match self.cursor_name(open.slot)? {
            Some(name) => name,
            None => {
                self.check_assignable(open.slot)?;
                shared.state().cursors.new_name()
            }
        };
        if shared.cursor_keys.contains(&name) || shared.state().cursors.find(&name).is_some() {
            return Err(SqlError::new(
                SqlState::DUPLICATE_CURSOR,
                format!("cursor \"{name}\" already in use"),
            ));
        }
        let query = match (&open.query, &self.definition(open.slot)?.ty) {
            (Some(query), _) => query,
            (None, Some(TypeOfVariable::Cursor(query))) => query,
            _ => return Err(SqlError::internal("a cursor has no query")),
        };
        for (slot, value) in &open.arguments {
            self.declare(*slot, Some(value))?;
        }
        let result = self.command(&query.command, usize::MAX, RowDemand::Fetched)?;
        let rows = self.cursor_rows(&name, (&query.command, result), query.scroll)?;
        shared.state().cursors.open(rows, is_pinned);
        self.variable_mut(open.slot)?.value = Datum::text(&*name);
        Ok(name)
    }

    /// Moves a cursor, and returns the rows that it passes. With `is_move`, only their number counts.
    fn moved(
        &mut self,
        name: &str,
        direction: FetchDirection,
        is_move: bool,
    ) -> Result<StatementResult, SqlError> {
        let shared = &self.env.runner.shared;
        if shared.cursor_keys.contains(name) {
            return self.host.fetch(&Fetch {
                cursor: name.to_owned(),
                direction,
                is_move,
            });
        }
        let has_later = |rows: &CursorRows| rows.later.is_some();
        if shared.state().cursors.find(name).is_some_and(has_later) {
            self.host.prepare_move(name, direction)?;
        }
        let mut state = shared.state();
        let cursor = state.cursors.find_mut(name);
        let cursor = cursor.ok_or_else(|| no_cursor(name))?;
        let rows = cursor.move_by(direction)?;
        Ok(StatementResult {
            columns: Some(Arc::clone(&cursor.columns)),
            count: rows.len(),
            rows,
            later: None,
        })
    }

    /// Assigns the last row of a move, or a row of NULLs.
    fn assign_last(
        &mut self,
        targets: &[Target],
        mut moved: StatementResult,
    ) -> Result<(), SqlError> {
        match moved.columns.filter(|_| !targets.is_empty()) {
            Some(columns) => {
                self.assign_result(targets, &columns, moved.rows.pop().unwrap_or_default())
            }
            None => Ok(()),
        }
    }

    /// Moves a cursor. Assigns the last row or a row of NULLs, and returns the number of rows.
    fn move_cursor(
        &mut self,
        name: &str,
        direction: FetchDirection,
        targets: &[Target],
    ) -> Result<usize, SqlError> {
        let moved = self.moved(name, direction, targets.is_empty())?;
        let count = moved.count;
        self.assign_last(targets, moved).map(|()| count)
    }

    pub(super) fn fetch(&mut self, fetch: &FetchCursor) -> Result<(), SqlError> {
        let (name, mut direction) = (self.used_cursor(fetch.slot)?, fetch.direction);
        if let Some(count) = &fetch.count {
            let (FetchDirection::Forward(rows)
            | FetchDirection::Absolute(rows)
            | FetchDirection::RelativeOne(rows)) = &mut direction;
            *rows *= self.value_as(count, Oid::INT4)?.as_i64().ok_or_else(|| {
                SqlError::new(
                    SqlState::NULL_VALUE_NOT_ALLOWED,
                    "relative or absolute cursor position is null",
                )
            })?;
        }
        let count = self.move_cursor(&name, direction, &fetch.targets)?;
        self.note_rows(count)
    }

    pub(super) fn close(&mut self, slot: Slot) -> Result<(), SqlError> {
        let name = self.used_cursor(slot)?;
        if self.env.runner.shared.cursor_keys.contains(&name) {
            return self.host.close_cursor(&name);
        }
        self.env
            .runner
            .shared
            .state()
            .cursors
            .close(&name)
            .then_some(())
            .ok_or_else(|| no_cursor(&name))
    }

    /// FOR over a query with locks or volatile calls. It reads through a cursor, so that a COMMIT in the loop finds the remaining rows.
    pub(super) fn fetching_loop(
        &mut self,
        targets: &[Target],
        query: (&Command, StatementResult),
        body: LoopBody<'_>,
    ) -> Result<Flow, SqlError> {
        let shared = Arc::clone(&self.env.runner.shared);
        let name = shared.state().cursors.new_name();
        let rows = self.cursor_rows(&name, query, false)?;
        shared.state().cursors.open(rows, true);
        let ([first, later], next) = (ROWS_AHEAD, FetchDirection::Forward(1));
        let (reads_ahead, mut rounds) = (!self.host.may_end_transaction(), 0);
        let flow = self.repeat(body, |frame| {
            let ahead = match rounds {
                0 => first,
                _ if (rounds - first) % later == 0 => later,
                _ => 0,
            };
            if reads_ahead && ahead > 0 {
                frame
                    .host
                    .prepare_move(&name, FetchDirection::Forward(ahead))?;
            }
            // The targets keep the last row, unless there is none.
            let result = frame.moved(&name, next, false)?;
            let has_row = result.count > 0;
            if has_row || rounds == 0 {
                frame.assign_last(targets, result)?;
            }
            rounds += i64::from(has_row);
            Ok(has_row)
        });
        shared.state().cursors.close(&name);
        self.set_found(rounds > 0).and(flow)
    }

    pub(super) fn cursor_loop(
        &mut self,
        record: Slot,
        open: &OpenCursor,
        body: LoopBody<'_>,
    ) -> Result<Flow, SqlError> {
        let (before, mut is_found) = (self.variable(open.slot)?.value.clone(), false);
        let name = self.open(open, true)?;
        self.reset(record, DeclaredType::plain(Oid::RECORD), Datum::Null)?;
        let targets = [Target {
            slot: record,
            path: Vec::new(),
        }];
        let flow = self.repeat(body, |frame| {
            let count = frame.move_cursor(&name, FetchDirection::Forward(1), &targets)?;
            is_found |= count > 0;
            Ok(count > 0)
        });
        self.env.runner.shared.state().cursors.close(&name);
        self.variable_mut(open.slot)?.value = before;
        self.set_found(is_found).and(flow)
    }
}
