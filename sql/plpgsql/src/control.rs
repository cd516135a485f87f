//! Runs steps in order, and the steps that choose and repeat. A loop checks for interrupts.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use pontoon_bind::element_of;
use pontoon_bind::routines::variable::DeclaredType;
use pontoon_exec::unlocked::RowDemand;
use pontoon_parse::plpgsql::tree::{
    Choice, Embedded, Flow, Iteration, ScopeDepth, Step, StepKind, Target,
};
use pontoon_types::{ArrayValue, Datum, Oid, PgType, format_type};

use super::frame::Frame;
use super::integer::overwrite;

/// A check reads the clock, which takes longer than a round of arithmetic.
const ROUNDS_PER_CHECK: u32 = 16;

/// A loop's depth and steps.
pub(super) type LoopBody<'p> = (ScopeDepth, &'p [Step]);

pub(super) fn no_rows() -> SqlError {
    SqlError::new(
        SqlState::INVALID_CURSOR_DEFINITION,
        "cannot open a statement without rows as cursor",
    )
}

impl Frame<'_> {
    pub(super) fn steps(&mut self, steps: &[Step]) -> Result<Flow, SqlError> {
        let (outer, mut flow) = (self.place, Flow::Next);
        for step in steps {
            self.place = (step.line, step.name);
            if matches!(&step.kind, StepKind::Assign(target, sql) if self.assign_integer(target, sql))
            {
                continue;
            }
            flow = with_stack(|| self.step(&step.kind))?;
            if flow != Flow::Next {
                break;
            }
        }
        self.place = outer;
        Ok(flow)
    }

    fn step(&mut self, kind: &StepKind) -> Result<Flow, SqlError> {
        match kind {
            StepKind::Block(block) => return self.block(block),
            StepKind::Choice(choice) => return self.choice(choice),
            StepKind::Loop(depth, iteration, steps) => {
                return self.iterate(iteration, (*depth, steps));
            }
            StepKind::Jump(flow, condition) if self.holds(condition.as_deref())? => {
                return Ok(*flow);
            }
            StepKind::Jump(..) | StepKind::Null => Ok(()),
            StepKind::Return(None) => return Ok(Flow::Return),
            StepKind::Return(value) => {
                return self.add_result(value.as_deref()).map(|()| Flow::Return);
            }
            StepKind::ReturnNext(value) => self.add_result(value.as_deref()),
            StepKind::ReturnQuery(command) => self.return_query(command),
            StepKind::FinalStatement(sql) => self.final_statement(sql),
            StepKind::Declare(slot, default) => self.declare(*slot, default.as_deref()),
            StepKind::Assign(target, sql) => {
                self.value(sql).and_then(|value| self.assign(target, value))
            }
            StepKind::Perform(sql) => self
                .query(sql, 0, RowDemand::All)
                .and_then(|result| self.note_rows(result.count)),
            StepKind::Run(command, into) => self.run_command(command, into.as_ref()),
            StepKind::Raise(raise) => self.raise(raise),
            StepKind::Open(open) => self.open(open, false).map(drop),
            StepKind::Fetch(fetch) => self.fetch(fetch),
            StepKind::Close(slot) => self.close(*slot),
            StepKind::EndTransaction { commits, chain } => self
                .host
                .end_transaction(*commits, *chain)
                .and_then(|()| self.renew_environment()),
            StepKind::RaiseAgain => Err(self.raise_again()),
            StepKind::Assert(parts) => self.assert(&parts.0, parts.1.as_ref()),
            StepKind::Diagnostics(items) => self.diagnostics(items),
        }
        .map(|()| Flow::Next)
    }

    fn choice(&mut self, choice: &Choice) -> Result<Flow, SqlError> {
        if let Some((slot, operand)) = &choice.operand {
            let (value, base) = self.value(operand)?;
            self.reset(*slot, DeclaredType::of_base(base), value)?;
        }
        for (condition, steps) in &choice.branches {
            if self.holds(Some(condition))? {
                return self.steps(steps);
            }
        }
        match &choice.otherwise {
            Some(steps) => self.steps(steps),
            None => Err(SqlError::new(SqlState::CASE_NOT_FOUND, "case not found")
                .with_hint("CASE statement is missing ELSE part.")),
        }
    }

    /// Runs a loop while `begin_round` returns true.
    pub(super) fn repeat(
        &mut self,
        (depth, steps): LoopBody<'_>,
        mut begin_round: impl FnMut(&mut Self) -> Result<bool, SqlError>,
    ) -> Result<Flow, SqlError> {
        let mut round = 0;
        self.is_looping = true;
        while begin_round(self)? {
            if round == 0 {
                self.env.eval.check_cancelled()?;
            }
            round = (round + 1) % ROUNDS_PER_CHECK;
            match self.steps(steps)? {
                Flow::Next => {}
                Flow::Continue(own) if own == depth => {}
                Flow::Exit(own) if own == depth => break,
                outer => return Ok(outer),
            }
        }
        Ok(Flow::Next)
    }

    /// Runs a round for each item, and sets FOUND.
    fn for_each<T>(
        &mut self,
        body: LoopBody<'_>,
        items: impl Iterator<Item = T>,
        assign: impl Fn(&mut Self, T) -> Result<(), SqlError>,
    ) -> Result<Flow, SqlError> {
        let mut items = items.peekable();
        let is_found = items.peek().is_some();
        let flow = self.repeat(body, |frame| {
            items
                .next()
                .map_or(Ok(false), |item| assign(frame, item).map(|()| true))
        })?;
        self.set_found(is_found).map(|()| flow)
    }

    fn iterate(&mut self, iteration: &Iteration, body: LoopBody<'_>) -> Result<Flow, SqlError> {
        match iteration {
            Iteration::While(condition) => {
                self.repeat(body, |frame| frame.holds(condition.as_ref()))
            }
            Iteration::Integers {
                counter,
                is_reverse,
                bounds,
            } => {
                let [first, last, step] = self.bounds(bounds)?;
                let numbers = std::iter::successors(Some(first), |n| {
                    n.checked_add(if *is_reverse { -step } else { step })
                });
                let numbers =
                    numbers.take_while(|n| if *is_reverse { *n >= last } else { *n <= last });
                let ty = DeclaredType::plain(Oid::INT4);
                self.reset(*counter, ty, Datum::Int4(first))?;
                self.for_each(body, numbers, |frame, n| {
                    match overwrite(&mut frame.variable_mut(*counter)?.value, n.into()) {
                        true => Ok(()),
                        false => frame.reset(*counter, ty, Datum::Int4(n)),
                    }
                })
            }
            Iteration::Rows(targets, command) => {
                let result = self.command(command, usize::MAX, RowDemand::Fetched)?;
                if result.later.is_some() {
                    return self.fetching_loop(targets, (command, result), body);
                }
                let columns = result.columns.ok_or_else(no_rows)?;
                let assign = |frame: &mut Self, row| frame.assign_result(targets, &columns, row);
                if result.rows.is_empty() {
                    assign(self, Vec::new())?;
                }
                self.for_each(body, result.rows.into_iter(), assign)
            }
            Iteration::Cursor(record, open) => self.cursor_loop(*record, open, body),
            Iteration::Elements {
                targets,
                slice,
                array,
            } => self.elements(targets, *slice, array, body),
        }
    }

    /// The first and the last number of FOR, and its step.
    fn bounds(&mut self, written: &[Embedded]) -> Result<[i32; 3], SqlError> {
        let mut bounds = [1; 3];
        for ((bound, sql), name) in
            bounds
                .iter_mut()
                .zip(written)
                .zip(["lower bound", "upper bound", "BY value"])
        {
            let Datum::Int4(number) = self.value_as(sql, Oid::INT4)? else {
                return Err(SqlError::new(
                    SqlState::NULL_VALUE_NOT_ALLOWED,
                    format!("{name} of FOR loop cannot be null"),
                ));
            };
            *bound = number;
        }
        match bounds {
            [.., 1..=i32::MAX] => Ok(bounds),
            _ => Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                "BY value of FOR loop must be greater than zero",
            )),
        }
    }

    /// FOREACH.
    fn elements(
        &mut self,
        targets: &[Target],
        slice: usize,
        array: &Embedded,
        body: LoopBody<'_>,
    ) -> Result<Flow, SqlError> {
        let mismatch = |message: &str| {
            Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!("FOREACH {message}"),
            ))
        };
        let (array, ty) = match self.value(array)? {
            (Datum::Array(array), ty) => (array, ty),
            (Datum::Null, _) => {
                return Err(SqlError::new(
                    SqlState::NULL_VALUE_NOT_ALLOWED,
                    "FOREACH expression must not be null",
                ));
            }
            (_, ty) => {
                return mismatch(&format!(
                    "expression must yield an array, not type {}",
                    format_type(ty, self.env.eval.types())
                ));
            }
        };
        let Some(dims) = array
            .dims
            .len()
            .checked_sub(slice)
            .and_then(|outer| array.dims.get(outer..))
        else {
            let message = format!(
                "slice dimension ({slice}) is out of the valid range 0..{}",
                array.dims.len()
            );
            return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
        };
        let takes_array = matches!(targets, [one] if element_of(self.variable(one.slot)?.actual.ty.oid).is_some());
        match (slice, takes_array) {
            (0, true) => return mismatch("loop variable must not be of an array type"),
            (1.., false) => return mismatch("... SLICE loop variable must be of an array type"),
            _ => {}
        }
        let (element, length) = (
            array.element,
            dims.iter()
                .map(|(length, _)| length.unsigned_abs() as usize)
                .product::<usize>(),
        );
        let values = array.items.chunks(length.max(1)).map(|items| match items {
            [item] if slice == 0 => (item.clone(), PgType::with_typmod(element, ty.typmod)),
            _ => (
                Datum::Array(Arc::new(ArrayValue {
                    element,
                    dims: dims.to_vec(),
                    items: items.to_vec(),
                })),
                ty,
            ),
        });
        self.for_each(body, values, |frame, value| match targets {
            [one] => frame.assign(one, value),
            _ => frame.assign_row(targets, value),
        })
    }
}
