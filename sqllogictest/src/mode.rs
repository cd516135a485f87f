//! [`Mode`]: the path that a suite's statements are made to take. No mode may change an answer.

use crate::wire::{Client, Outcome, ServerError, WireError, bind_body, data_row, message};

/// The name of the portal of [`start_portal`].
const PORTAL: &str = "interrupted";

/// A path of a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::ValueEnum)]
pub enum Mode {
    /// The one that the server chooses.
    #[default]
    Usual,
    /// Transactions are replayed wherever that is allowed.
    Replay,
    /// Every scan runs on DataFusion, with several partitions.
    Datafusion,
    /// Writes go row by row, as with triggers.
    RowByRow,
    /// No statement takes the point path.
    Planned,
    /// Single statements of the cases go through the extended protocol, which the generator uses in every mode.
    Extended,
    /// Generated queries are read through a cursor on DataFusion, after their transaction has emptied the tables.
    Cursor,
}

impl Mode {
    /// The settings of a session.
    pub fn settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Usual | Self::Extended => &[],
            Self::Replay => &[("pontoon.force_replay", "on")],
            Self::Datafusion | Self::Cursor => {
                &[("pontoon.force_datafusion", "on"), ("pontoon.workers", "2")]
            }
            Self::RowByRow => &[("pontoon.force_row_by_row", "on")],
            Self::Planned => &[("pontoon.fast_path", "off")],
        }
    }

    /// What `skipif` calls it, for a record whose answer depends on the order of rows in PostgreSQL too.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::RowByRow => "row-by-row",
            _ => "in-batches",
        }
    }

    /// Whether a plan may differ from the usual one.
    pub(crate) fn changes_plans(self) -> bool {
        !matches!(self, Self::Usual | Self::Replay | Self::Extended)
    }

    /// Runs `sql`, and returns the result of its last statement.
    pub(crate) fn query(self, client: &mut Client, sql: &str) -> Result<Outcome, WireError> {
        // Parse takes one statement, and `$1` would be a parameter.
        let is_single = !sql.trim_end().trim_end_matches(';').contains([';', '$']);
        match self == Self::Extended && is_single {
            true => client.extended(sql, &[]),
            false => client.query(sql),
        }
    }
}

/// The values of a row as text.
pub type TextRow = Vec<Option<String>>;

/// Runs a query in a named portal up to `rows_max` rows, as a driver with a fetch size does. Needs a transaction block.
///
/// # Errors
/// Those of the query.
pub fn start_portal(
    client: &mut Client,
    sql: &str,
    rows_max: i32,
) -> Result<Vec<TextRow>, WireError> {
    let parse = message(b'P', format!("\0{sql}\0\0\0").as_bytes());
    client.send(&[parse, message(b'B', &bind_body(PORTAL, "", &[]))].concat())?;
    execute_portal(client, rows_max)
}

/// The remaining rows of the portal of [`start_portal`].
///
/// # Errors
/// Those of the query.
pub fn read_portal(client: &mut Client) -> Result<Vec<TextRow>, WireError> {
    execute_portal(client, 0)
}

fn execute_portal(client: &mut Client, rows_max: i32) -> Result<Vec<TextRow>, WireError> {
    let execute = [PORTAL.as_bytes(), b"\0", &rows_max.to_be_bytes()].concat();
    client.send(&[message(b'E', &execute), message(b'S', &[])].concat())?;
    let (mut rows, mut failure) = (Vec::new(), None);
    loop {
        let frame = client.next_frame()?;
        match frame.kind {
            b'D' => rows.push(data_row(&frame.body)),
            b'E' => failure = Some(ServerError::parse(&frame.body)),
            b'Z' => return failure.map_or(Ok(rows), |error| Err(error.into())),
            _ => {}
        }
    }
}
