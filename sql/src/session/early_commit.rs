//! What must hold before a write outside a block commits ahead of the sending of its rows.
//!
//! Invariant: a statement whose rows the server cannot encode has not committed.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_engine::run::{Runner, rows_of};
use pontoon_exec::query::Materialised;
use pontoon_plan::result::Outcome;
use pontoon_types::encoding::Encoding;
use pontoon_types::io;

use super::state::Session;

/// The variables by which values are printed.
const OUTPUT_VARIABLES: [&str; 6] = [
    "bytea_output",
    "client_encoding",
    "DateStyle",
    "extra_float_digits",
    "IntervalStyle",
    "TimeZone",
];

impl Session {
    /// False if a function has changed how the rows are printed, since the commit may take that back.
    pub(super) fn may_commit_before(&self, outcome: &Outcome, runner: &Runner) -> bool {
        if !matches!(outcome, Outcome::Rows { .. }) {
            return true;
        }
        let (before, now) = (&runner.values, self.shared.values());
        Arc::ptr_eq(before, &now)
            || OUTPUT_VARIABLES
                .iter()
                .all(|name| before.value(name) == now.value(name))
    }

    /// Fails if the client's encoding lacks a character of the rows.
    pub(super) async fn checked_for(
        &mut self,
        encoding: Encoding,
        outcome: Outcome,
    ) -> Result<Outcome, SqlError> {
        let Outcome::Rows {
            columns,
            mut source,
            tag,
        } = outcome
        else {
            return Ok(outcome);
        };
        let (cx, mut rows, mut text) = (self.output_context(), Vec::new(), String::new());
        while let Some(batch) = source.next().await? {
            rows.append(&mut rows_of(batch, &columns));
        }
        for (value, column) in rows.iter().flat_map(|row| row.iter().zip(columns.iter())) {
            if !value.is_null() {
                text.clear();
                io::output(value, column.ty, cx.as_ref(), &mut text);
                encoding.encode(&text)?;
            }
        }
        let source = Box::new(Materialised::new(rows));
        Ok(Outcome::Rows {
            columns,
            source,
            tag,
        })
    }
}
