//! `pontoon watch rows`: prints the changes of a table, which it reads from `pontoon_watch`.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use clap::Args;
use pontoon_client::{Client, WireError};

use super::sql_connection::SqlConnection;
use crate::node::Failure;

/// After a fault, the command tries again for this long, at this interval.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Well above the time for which a call waits for changes.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(120);

/// Each row as JSON, and its parts.
const PAGE: &str = "SELECT pg_catalog.row_to_json(w), w.position, w.change, w.old, w.new \
    FROM pg_catalog.pontoon_watch($1::regclass, after => $2, filter => $3, snapshot => $4::boolean) w";

/// Flags of `pontoon watch rows`.
#[derive(Args, Debug)]
pub(crate) struct WatchRowsCommand {
    /// The table, as SQL writes it.
    #[arg(value_name = "TABLE")]
    table: String,
    /// Only the rows that meet this SQL condition. A row that begins to meet it is an insert.
    #[arg(long = "where", value_name = "CONDITION")]
    filter: Option<String>,
    /// Print the current rows first.
    #[arg(long, conflicts_with = "after")]
    snapshot: bool,
    /// Resume after this position, with which each printed line begins.
    #[arg(long, value_name = "POSITION")]
    after: Option<String>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: SqlConnection,
}

/// Whether another attempt, perhaps on another node, may succeed.
fn is_transient(error: &WireError) -> bool {
    error.code().is_none_or(|code| {
        ["08", "40", "57P", "53"]
            .iter()
            .any(|class| code.starts_with(class))
    })
}

impl WatchRowsCommand {
    /// The lines of the next page; advances `position`.
    fn page(
        &self,
        client: &mut Client,
        position: &mut Option<String>,
    ) -> Result<String, WireError> {
        let snapshot = (self.snapshot && position.is_none()).to_string();
        let parameters = [
            Some(&*self.table),
            position.as_deref(),
            self.filter.as_deref(),
            Some(&*snapshot),
        ];
        let (rows, mut text) = (client.extended(PAGE, &parameters)?.rows, String::new());
        for row in rows {
            let Ok([Some(json), Some(at), Some(change), old, new]) = <[_; 5]>::try_from(row) else {
                return Err(WireError::Protocol(
                    "a row of a watch lacks a value".to_owned(),
                ));
            };
            if change == "position" && position.is_none() && !self.snapshot {
                eprintln!("watching {} after {at}", self.table);
            } else if change != "position" && self.json {
                text += &format!("{json}\n");
            } else if change != "position" {
                let rows = Vec::from_iter([old, new].into_iter().flatten()).join(" -> ");
                text += &format!("{}\n", format!("{at} {change} {rows}").trim_end());
            }
            *position = Some(at);
        }
        Ok(text)
    }

    /// Prints pages until standard output is closed. `failing_since` is cleared by each.
    fn follow(
        &self,
        mut client: Client,
        position: &mut Option<String>,
        failing_since: &mut Option<Instant>,
    ) -> Result<(), WireError> {
        client.set_wait_max(ANSWER_TIME_MAX);
        loop {
            let (text, mut out) = (self.page(&mut client, position)?, io::stdout().lock());
            *failing_since = None;
            if out
                .write_all(text.as_bytes())
                .and_then(|()| out.flush())
                .is_err()
            {
                return Ok(());
            }
        }
    }
}

pub(super) fn run(command: &WatchRowsCommand) -> Result<(), Failure> {
    let (mut position, mut failing_since) = (command.after.clone(), None);
    let mut connected = Ok(command.connection.connect()?);
    loop {
        let reason = match connected
            .map(|client| command.follow(client, &mut position, &mut failing_since))
        {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) if is_transient(&error) => error.explain(),
            Ok(Err(error)) => return Err(Failure::Message(error.explain())),
            Err(failure) => Failure::to_string(&failure),
        };
        if failing_since.get_or_insert_with(Instant::now).elapsed() > RETRY_TIME_MAX {
            let resume =
                position.map(|at| format!("\nResume on this node or another: --after {at}"));
            return Err(Failure::Message(format!(
                "{reason}{}",
                resume.unwrap_or_default()
            )));
        }
        std::thread::sleep(RETRY_DELAY);
        connected = command.connection.connect();
    }
}
