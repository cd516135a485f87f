//! [`Mode`]: the path that a suite's statements are made to take. No mode may change an answer.

use crate::server::{Engine, PontoonNode, Server, ServerControlError};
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
    /// Single statements of the suites go through the extended protocol, which the generator uses in every mode.
    Extended,
    /// Generated queries are read through a cursor on DataFusion, after their transaction has emptied the tables.
    Cursor,
    /// Queries run on DataFusion, in a portal that is suspended after its first row. The transaction of a generated one
    /// then empties the tables.
    Portal,
    /// Sessions are on a node that holds no range, and so leads none.
    Gateway,
}

impl Mode {
    /// The settings of a session.
    pub fn settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Usual | Self::Extended | Self::Gateway => &[],
            Self::Replay => &[("pontoon.force_replay", "on")],
            Self::Datafusion | Self::Cursor | Self::Portal => {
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

    /// Starts an empty server.
    pub(crate) fn start(self, engine: Engine) -> Result<Server, ServerControlError> {
        match (self, engine) {
            (Self::Gateway, Engine::Pontoon) => PontoonNode::start_gateway().map(Server::Pontoon),
            _ => Server::start(engine),
        }
    }

    /// Runs `sql`, and returns the result of each of its statements.
    pub(crate) fn query_all(
        self,
        client: &mut Client,
        sql: &str,
    ) -> Result<Vec<Outcome>, WireError> {
        // Parse takes one statement, and `$1` would be a parameter.
        let is_single = !sql.trim_end().trim_end_matches(';').contains([';', '$']);
        let first_word = sql.split_whitespace().next().unwrap_or_default();
        // PostgreSQL cannot run the portal of a utility statement twice.
        let is_query = first_word.eq_ignore_ascii_case("select")
            && !sql
                .split_whitespace()
                .any(|word| word.eq_ignore_ascii_case("into"));
        match self {
            Self::Extended if is_single => Ok(vec![client.extended(sql, &[])?]),
            Self::Portal if is_single && is_query => in_two_parts(client, sql),
            _ => client.query_all(sql),
        }
    }

    /// Runs `sql`, and returns the result of its last statement.
    pub(crate) fn query(self, client: &mut Client, sql: &str) -> Result<Outcome, WireError> {
        Ok(self.query_all(client, sql)?.pop().unwrap_or_default())
    }
}

/// Executes a query up to its first row, and then to its end.
fn in_two_parts(client: &mut Client, sql: &str) -> Result<Vec<Outcome>, WireError> {
    let messages = [
        open_portal(sql),
        execute_message(1),
        execute_message(0),
        message(b'C', format!("P{PORTAL}\0").as_bytes()),
        message(b'S', &[]),
    ];
    client.send(&messages.concat())?;
    // A query without rows completes twice.
    let mut outcomes = client.collect(None)?;
    outcomes.truncate(1);
    for outcome in &mut outcomes {
        outcome.tag = format!("SELECT {}", outcome.rows.len());
    }
    Ok(outcomes)
}

/// The messages that bind a query to the named portal, and describe that.
pub(crate) fn open_portal(sql: &str) -> Vec<u8> {
    let messages = [
        message(b'P', format!("\0{sql}\0\0\0").as_bytes()),
        message(b'B', &bind_body(PORTAL, "", &[])),
        message(b'D', format!("P{PORTAL}\0").as_bytes()),
    ];
    messages.concat()
}

/// Execute of the named portal; 0 asks for all rows.
pub(crate) fn execute_message(rows_max: i32) -> Vec<u8> {
    message(
        b'E',
        &[PORTAL.as_bytes(), b"\0", &rows_max.to_be_bytes()].concat(),
    )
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
    client.send(&open_portal(sql))?;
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
    client.send(&[execute_message(rows_max), message(b'S', &[])].concat())?;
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
