//! The result of a write: its row count and RETURNING rows.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_bind::tree::{OutputColumn, Returning};
use pontoon_plan::result::{CommandTag, Outcome, RowsTag};
use pontoon_types::Datum;

use crate::query::Materialised;

/// Rows of RETURNING and the number of rows written.
#[derive(Default)]
pub struct Returned {
    /// The rows.
    pub rows: Vec<Vec<Datum>>,
    /// How many rows were written.
    pub count: usize,
}

impl Returned {
    /// The result for the client, with rows if there are `columns`. `tag` is the command tag without its row
    /// count, such as `INSERT 0`.
    pub fn into_outcome(self, columns: Option<&Arc<[OutputColumn]>>, tag: &'static str) -> Outcome {
        match columns {
            Some(columns) => Outcome::Rows {
                columns: Arc::clone(columns),
                source: Box::new(Materialised::new(self.rows)),
                tag: RowsTag::Counted(tag),
            },
            None => Outcome::Done(CommandTag::counted(tag, self.count as u64)),
        }
    }
}

/// [`Returned::into_outcome`] for a write with this RETURNING clause.
pub fn outcome(
    returned: Returned,
    returning: Option<&Returning>,
    tag: &'static str,
) -> Result<Outcome, SqlError> {
    Ok(returned.into_outcome(returning.map(|returning| &returning.output), tag))
}
