//! `pontoon range`: inspects and changes the ranges of a cluster over RPC.
//!
//! The range list comes from the coordinator (the raft leader of range 1), to which the leaders report their
//! ranges. Table and index names come from the SQL layer of the contacted node and are omitted if it is
//! unavailable. Splits and unsplits run there as SQL. The coordinator applies any other change, and only if
//! the range's membership is still the one that the command read.

use std::time::Duration;

use pontoon_kv::cluster::{
    Call, CallAnswer, OperatorAction, OperatorRequest, Overview, RangeReport,
};
use pontoon_kv::{NodeId, Span, placement};
use pontoon_sql::pg_catalog::NamedSpan;

use super::contact::{Contact, POLL_INTERVAL, block_on, parse_node_id, print_flushed};
use super::range_args::{RangeAction, RangeCommand, Splittable};
use crate::admin::ranges;
use crate::node::Failure;
use crate::rpc::{Operation, OperationResult};

/// Timeout for resolving table names.
const NAMES_TIME_MAX: Duration = Duration::from_secs(5);
/// Attempts to get a complete overview: a range is briefly unreported after a leader change.
const POLLS_MAX: usize = 6;
/// The delay between those attempts.
const POLL_DELAY: Duration = Duration::from_millis(500);

/// Runs the command and prints its result.
pub(super) fn run(command: &RangeCommand) -> Result<(), Failure> {
    block_on(execute(command))
}

async fn execute(command: &RangeCommand) -> Result<(), Failure> {
    let contact = Contact::new(&command.contact)?;
    let database = command.database.as_deref();
    match &command.what {
        RangeAction::Ls { table } => contact.list_ranges(database, table.as_deref()).await,
        RangeAction::Status { .. }
        | RangeAction::Compare { .. }
        | RangeAction::Merge { .. }
        | RangeAction::Move { .. }
        | RangeAction::Lead { .. }
            if database.is_some() =>
        {
            let message =
                "the number of a range is the same in all databases: leave out --database";
            Err(Failure::Message(message.to_owned()))
        }
        RangeAction::Status { range } => contact.show_range(*range).await,
        RangeAction::Compare { range: None } => contact.compare(None).await,
        RangeAction::Compare { range: Some(range) } => {
            let overview = contact.fetch_full_overview().await?;
            let span = find(&overview, *range)?.descriptor.span.clone();
            contact.compare(Some(span)).await
        }
        RangeAction::Split { of, at } => {
            contact
                .split_or_unsplit(statement(database, of, "SPLIT AT", at))
                .await?;
            print_flushed(&format!("ranges now begin at: {}\n", at.join("; ")));
            Ok(())
        }
        RangeAction::Unsplit { of, all: true, .. } => {
            contact
                .split_or_unsplit(statement(database, of, "UNSPLIT ALL", &[]))
                .await
        }
        RangeAction::Unsplit { of, at, .. } => {
            contact
                .split_or_unsplit(statement(database, of, "UNSPLIT AT", at))
                .await
        }
        RangeAction::Merge { range } => contact.merge(*range).await,
        RangeAction::Move { range, from, to } => {
            contact
                .move_replica(*range, parse_node_id(from)?, parse_node_id(to)?)
                .await
        }
        RangeAction::Lead { range, node } => {
            let node = parse_node_id(node)?;
            let overview = contact.fetch_full_overview().await?;
            let report = find(&overview, *range)?;
            contact
                .request_change(&overview, report, OperatorAction::Lead(node))
                .await?;
            print_flushed(&format!("{node} leads range {range}\n"));
            Ok(())
        }
    }
}

/// Builds `ALTER TABLE` or `ALTER INDEX` with the clause `what`; each of `at` is one row of its `VALUES`.
fn statement(database: Option<&str>, of: &Splittable, what: &str, at: &[String]) -> String {
    let (kind, name) = match (&of.table, &of.index) {
        (Some(table), _) => ("TABLE", table.as_str()),
        (None, index) => ("INDEX", index.as_deref().unwrap_or_default()),
    };
    let name = match database.map(|database| database.replace('"', "\"\"")) {
        // Every second piece lies outside quotes.
        Some(database) if name.split('"').step_by(2).any(|piece| piece.contains('.')) => {
            format!("\"{database}\".{name}")
        }
        Some(database) => format!("\"{database}\".public.{name}"),
        None => name.to_owned(),
    };
    let rows = at.iter().map(|values| format!("({values})"));
    let rows: Vec<_> = rows.collect();
    match rows.is_empty() {
        true => format!("ALTER {kind} {name} {what}"),
        false => format!("ALTER {kind} {name} {what} VALUES {}", rows.join(", ")),
    }
}

/// Whether a name in [`NamedSpan::tables`] is of this database and this table, as far as they are given.
fn is_selected(name: &str, database: Option<&str>, table: Option<&str>) -> bool {
    let (own_database, qualified) = match name.split_once('.') {
        Some((database, rest)) if rest.contains('.') => (database, rest),
        _ => ("postgres", name),
    };
    let [own, wanted] = [Some(qualified), table]
        .map(|name| name.map(|name| name.strip_prefix("public.").unwrap_or(name)));
    database.is_none_or(|database| database == own_database)
        && (table.is_none() || table == Some(name) || own == wanted)
}

fn find(overview: &Overview, range: u64) -> Result<&RangeReport, Failure> {
    let mut ranges = overview.ranges.iter();
    let found = ranges.find(|report| report.descriptor.range == range);
    found.ok_or_else(|| {
        Failure::Message(format!(
            "no node leads range {range}: it does not exist, or too few of its replicas are up; \
             `pontoon range ls` shows the ranges"
        ))
    })
}

impl Contact {
    /// Resolves spans to readable bounds and table names. On failure, returns raw keys and the reason.
    pub(super) async fn names(&self, spans: Vec<Span>) -> (Vec<NamedSpan>, Option<String>) {
        let operation = Operation::NameSpans(spans.clone());
        let naming_error = match self.run_in_sql_layer(operation, NAMES_TIME_MAX).await {
            Ok(OperationResult::Named(named)) if named.len() == spans.len() => {
                return (named, None);
            }
            Ok(_) => "it sent an unexpected response".to_owned(),
            Err(reason) => reason,
        };
        (
            spans.iter().map(ranges::unnamed).collect(),
            Some(naming_error),
        )
    }

    /// Fetches the cluster overview, retrying briefly while ranges are missing from it.
    pub(super) async fn fetch_full_overview(&self) -> Result<Overview, Failure> {
        for _ in 1..POLLS_MAX {
            let overview = self.fetch_overview().await?;
            if overview.gaps().is_empty() {
                return Ok(overview);
            }
            tokio::time::sleep(POLL_DELAY).await;
        }
        self.fetch_overview().await
    }

    async fn list_ranges(
        &self,
        database: Option<&str>,
        table: Option<&str>,
    ) -> Result<(), Failure> {
        let selection = match (database, table) {
            (Some(database), Some(table)) => Some(format!("{table:?} in database {database:?}")),
            (Some(database), None) => Some(format!("in database {database:?}")),
            (None, table) => table.map(|table| format!("{table:?}")),
        };
        let overview = self.fetch_full_overview().await?;
        let gaps = overview.gaps();
        let spans = overview.ranges.iter();
        let spans = spans.map(|range| range.descriptor.span.clone());
        let (mut named, naming_error) = self.names(spans.chain(gaps).collect()).await;
        let leaderless = named.split_off(overview.ranges.len());
        match (&selection, &naming_error) {
            (Some(_), Some(reason)) => {
                let message = format!("could not map tables to ranges: {reason}");
                return Err(Failure::Message(message));
            }
            (None, Some(reason)) => {
                print_flushed(&format!("table names are unavailable: {reason}\n\n"))
            }
            (_, None) => {}
        }
        let wanted = |of: &NamedSpan| {
            selection.is_none()
                || of
                    .tables
                    .iter()
                    .any(|name| is_selected(name, database, table))
        };
        let shown = overview.ranges.iter().zip(&named);
        let shown: Vec<_> = shown.filter(|(_, named)| wanted(named)).collect();
        let leaderless: Vec<_> = leaderless.iter().filter(|named| wanted(named)).collect();
        if let (Some(selection), true) = (&selection, shown.is_empty() && leaderless.is_empty()) {
            return Err(Failure::Message(format!(
                "there is no table {selection}; `pontoon range ls` shows the tables that ranges hold \
                 (schema-qualified, except in public)"
            )));
        }
        print_flushed(&ranges::list(&overview, &shown));
        for NamedSpan { start, end, .. } in leaderless {
            print_flushed(&format!(
                "\nno node leads the keys from {start} to {end}: too few of their replicas are up\n"
            ));
        }
        Ok(())
    }

    async fn show_range(&self, range: u64) -> Result<(), Failure> {
        let overview = self.fetch_full_overview().await?;
        let report = find(&overview, range)?;
        let (named, _) = self.names(vec![report.descriptor.span.clone()]).await;
        let named = named.first().ok_or_else(|| self.unexpected_response())?;
        print_flushed(&ranges::status(&overview, report, named));
        Ok(())
    }

    /// Asks the coordinator to change a range, provided that its membership is still that of `range`.
    async fn request_change(
        &self,
        overview: &Overview,
        range: &RangeReport,
        what: OperatorAction,
    ) -> Result<(), Failure> {
        let request = Call::Operate(OperatorRequest {
            range: range.descriptor.range,
            membership: range.membership.position,
            what,
        });
        match self.call_coordinator(overview, request).await? {
            Some(CallAnswer::Done) => Ok(()),
            Some(_) => Err(self.unexpected_response()),
            None => Err(Failure::Message(
                "the coordinator has changed; try again".to_owned(),
            )),
        }
    }

    async fn merge(&self, range: u64) -> Result<(), Failure> {
        let overview = self.fetch_full_overview().await?;
        let right = find(&overview, range)?;
        let start = &right.descriptor.span.start;
        let mut ranges = overview.ranges.iter();
        let left = ranges.find(|left| left.descriptor.span.end == *start);
        let left = left.ok_or_else(|| {
            Failure::Message(match start.is_empty() {
                true => format!("there is no range before range {range}"),
                false => format!("no node leads the range before range {range}"),
            })
        })?;
        self.request_change(&overview, left, OperatorAction::Merge(range))
            .await?;
        let left = left.descriptor.range;
        print_flushed(&format!("range {range} is merged into range {left}\n"));
        Ok(())
    }

    /// Moves a replica and prints the progress.
    async fn move_replica(&self, range: u64, from: NodeId, to: NodeId) -> Result<(), Failure> {
        let overview = self.fetch_full_overview().await?;
        let report = find(&overview, range)?;
        let wanted = OperatorAction::Move { from, to };
        self.request_change(&overview, report, wanted).await?;
        let mut last_printed = String::new();
        loop {
            let overview = self.fetch_overview().await?;
            if let Ok(report) = find(&overview, range) {
                if placement::is_fulfilled(report, (from, to)) {
                    break;
                }
                let progress_line = ranges::progress(report, to);
                if progress_line != last_printed {
                    print_flushed(&progress_line);
                    last_printed = progress_line;
                }
                if !overview
                    .moves
                    .iter()
                    .any(|replica_move| replica_move.range == range)
                {
                    return Err(Failure::Message(format!(
                        "the move was aborted: see the log of {} for the reason, and `pontoon \
                         range status {range}` for the range's state",
                        overview.view.coordinator
                    )));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        print_flushed(&format!(
            "range {range} now has a replica on {to}, and no longer on {from}\n"
        ));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_arguments_become_alter_statements() {
        let of = Splittable {
            table: Some("s.t".to_owned()),
            index: None,
        };
        let at = ["1, 'a'".to_owned(), "2".to_owned()];
        assert_eq!(
            statement(None, &of, "SPLIT AT", &at),
            "ALTER TABLE s.t SPLIT AT VALUES (1, 'a'), (2)"
        );
        let of = Splittable {
            table: None,
            index: Some("i".to_owned()),
        };
        assert_eq!(
            statement(None, &of, "UNSPLIT ALL", &[]),
            "ALTER INDEX i UNSPLIT ALL"
        );
        assert_eq!(
            statement(Some("Shop"), &of, "UNSPLIT ALL", &[]),
            "ALTER INDEX \"Shop\".public.i UNSPLIT ALL"
        );
    }

    #[test]
    fn tables_are_selected_by_database_and_name() {
        let names = ["t", "s.t", "shop.public.t", "shop.s.t"];
        let selected = |database, table| {
            Vec::from_iter(
                names
                    .into_iter()
                    .filter(|name| is_selected(name, database, table)),
            )
        };
        assert_eq!(selected(None, Some("t")), ["t", "shop.public.t"]);
        assert_eq!(selected(None, Some("shop.s.t")), ["shop.s.t"]);
        assert_eq!(selected(Some("postgres"), Some("public.t")), ["t"]);
        assert_eq!(selected(Some("shop"), Some("s.t")), ["shop.s.t"]);
        assert_eq!(selected(Some("shop"), None), ["shop.public.t", "shop.s.t"]);
    }
}
