//! The result of a write: its row count and RETURNING rows.

use std::sync::Arc;

use crate::bind::tree::Returning;
use crate::error::SqlError;
use crate::exec::query::Materialised;
use crate::result::{Outcome, RowsTag};
use crate::types::Datum;

/// Rows of RETURNING and the number of rows written.
#[derive(Default)]
pub struct Returned {
    /// The rows.
    pub rows: Vec<Vec<Datum>>,
    /// How many rows were written.
    pub count: usize,
}

/// The result for the client. `tag` is the command tag without its row count, such as `INSERT 0`.
pub fn outcome(
    returned: Returned,
    returning: Option<&Returning>,
    tag: &'static str,
) -> Result<Outcome, SqlError> {
    Ok(match returning {
        Some(returning) => Outcome::Rows {
            columns: Arc::clone(&returning.output),
            source: Box::new(Materialised::new(returned.rows)),
            tag: RowsTag::Counted(tag),
        },
        None => Outcome::Done(format!("{tag} {}", returned.count)),
    })
}
