//! OPEN, FETCH, MOVE, CLOSE and the loop over a cursor. A variable holds the name of its cursor.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::routines::variable::DeclaredType;
use pontoon_engine::cursor_keys::no_cursor;
use pontoon_engine::cursor_rows::CursorRows;
use pontoon_parse::plpgsql::tree::{
    Command, FetchCursor, Flow, OpenCursor, Slot, Target, TypeOfVariable,
};
use pontoon_parse::statement::{Fetch, FetchDirection};
use pontoon_types::context::backend::ListedCursor;
use pontoon_types::{Datum, Oid};

use super::control::{LoopBody, no_rows};
use super::frame::Frame;
use super::host::StatementResult;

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
        let result = self.command(&query.command, usize::MAX)?;
        let (Command::Static(sql) | Command::Dynamic(sql, _)) = &query.command;
        let listed = ListedCursor {
            name: name.clone(),
            text: Arc::clone(&sql.parsed.text),
            created: self.env.runner.statement_time,
            is_holdable: false,
            is_binary: false,
            is_scrollable: query.scroll,
        };
        let mut rows = CursorRows::new(listed, &result.columns.ok_or_else(no_rows)?);
        rows.extend(result.rows);
        shared.state().cursors.open(rows, is_pinned);
        self.variable_mut(open.slot)?.value = Datum::text(&*name);
        Ok(name)
    }

    /// Moves a cursor. Assigns the last row or a row of NULLs, and returns the number of rows.
    fn move_cursor(
        &mut self,
        name: &str,
        direction: FetchDirection,
        targets: &[Target],
    ) -> Result<usize, SqlError> {
        let mut result = if self.env.runner.shared.cursor_keys.contains(name) {
            self.host.fetch(&Fetch {
                cursor: name.to_owned(),
                direction,
                is_move: targets.is_empty(),
            })?
        } else {
            let mut state = self.env.runner.shared.state();
            let cursor = state.cursors.find_mut(name);
            let cursor = cursor.ok_or_else(|| no_cursor(name))?;
            let rows = cursor.move_by(direction)?;
            StatementResult {
                columns: Some(Arc::clone(&cursor.columns)),
                count: rows.len(),
                rows,
            }
        };
        if let Some(columns) = result.columns.filter(|_| !targets.is_empty()) {
            self.assign_result(targets, &columns, result.rows.pop().unwrap_or_default())?;
        }
        Ok(result.count)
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
