//! `pontoon events`: prints the cluster's event log, which it reads from `pontoon_internal.events`.

use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use pontoon_client::WireError;
use pontoon_kv::EventKind;
use pontoon_sql::types::defined::catalog_text::string_literal;

use super::contact::print_flushed;
use super::sql_connection::SqlConnection;
use super::units::duration;
use crate::node::Failure;

const SEVERITIES: [&str; 3] = ["info", "warning", "error"];

/// Flags of `pontoon events`.
#[derive(Args, Debug)]
pub(crate) struct EventsCommand {
    /// Only events of this age or less, as in 30m, 12h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    since: Option<Duration>,
    /// Only events of these kinds, separated by commas.
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kind_names())]
    kind: Vec<String>,
    /// Only events of this severity or a higher one.
    #[arg(long, value_name = "LEVEL", value_parser = SEVERITIES)]
    severity: Option<String>,
    /// How many of the newest events to print.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Print a JSON object for each event.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: SqlConnection,
}

fn kind_names() -> PossibleValuesParser {
    PossibleValuesParser::new(EventKind::ALL.iter().map(|kind| kind.name()))
}

fn one_of<'a>(column: &str, values: impl Iterator<Item = &'a str>) -> String {
    let values = Vec::from_iter(values.map(string_literal));
    format!("{column} IN ({})", values.join(", "))
}

impl EventsCommand {
    /// Lists the chosen events, oldest first: each as JSON, and then its fields for a line of text.
    fn query(&self) -> String {
        let mut conditions = vec!["true".to_owned()];
        if let Some(since) = self.since {
            let seconds = since.as_secs();
            conditions.push(format!(
                "extract(epoch FROM now() - event_time) <= {seconds}"
            ));
        }
        if !self.kind.is_empty() {
            conditions.push(one_of("kind", self.kind.iter().map(String::as_str)));
        }
        if let Some(lowest) = &self.severity {
            let wanted = SEVERITIES.into_iter().skip_while(|own| own != lowest);
            conditions.push(one_of("severity", wanted));
        }
        format!(
            "SET timezone = 'UTC'; SET search_path = ''; \
             SELECT row_to_json(e), to_char(event_time, 'YYYY-MM-DD HH24:MI:SS'), node_id, severity, kind, \
             message || coalesce(' (by ' || role_name || ')', '') \
             FROM pontoon_internal.events e WHERE {}",
            conditions.join(" AND ")
        )
    }
}

pub(super) fn run(command: &EventsCommand) -> Result<(), Failure> {
    let answer = command.connection.connect()?.query(&command.query());
    let mut rows = answer
        .map_err(|error| match error {
            WireError::Server(error) => Failure::Message(error.explain()),
            other => Failure::Message(other.to_string()),
        })?
        .rows;
    let omitted = rows.len().saturating_sub(command.limit as usize);
    if omitted > 0 {
        eprintln!("{omitted} earlier events are left out; raise --limit to see them");
    }
    if rows.is_empty() && !command.json {
        eprintln!("there are no such events");
    }
    let mut text = String::new();
    for row in rows.split_off(omitted) {
        let fields = Vec::from_iter(row.into_iter().map(Option::unwrap_or_default));
        text += &match (&fields[..], command.json) {
            ([_, time, node, severity, kind, message], false) => {
                format!("{time} UTC  n{node:<2} {severity:<7} {kind:<15} {message}\n")
            }
            _ => format!("{}\n", fields.first().map_or("", String::as_str)),
        };
    }
    print_flushed(&text);
    Ok(())
}
