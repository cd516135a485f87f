//! `pontoon range compare`: has the leaders compare the replicas of their ranges, and prints each result.
//!
//! The command follows keys, not range numbers, so it misses no row when ranges split or merge meanwhile.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pontoon_kv::cluster::{Call, CallAnswer, Comparison, Overview};
use pontoon_kv::{NodeId, Span, keys};

use super::contact::{Contact, POLL_INTERVAL, print_flushed};
use crate::node::Failure;

/// How long a piece is retried while its range changes its leader, members or bounds.
const RETRY_TIME_MAX: Duration = Duration::from_secs(15);
/// The interval between two lines about the progress in one range.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// One compared piece.
struct Piece {
    range: u64,
    range_end: Bytes,
    comparison: Comparison,
}

fn listed<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    Vec::from_iter(nodes.into_iter().map(NodeId::to_string)).join(", ")
}

/// The result for a range, from its last piece and the nodes that have missed any piece.
fn verdict(last: &Comparison, unanswered: &BTreeSet<NodeId>) -> String {
    let equal = last.equal.iter().filter(|node| !unanswered.contains(node));
    let (equal, different) = (listed(equal), listed(&last.different));
    if different.is_empty() {
        return match (unanswered.is_empty(), last.equal.len()) {
            (false, _) => format!("not compared on {}: down or behind", listed(unanswered)),
            (true, 1) => format!("readable on {equal}, its only replica"),
            (true, _) => format!("equal on {equal}"),
        };
    }
    let outcome = match last.is_decided {
        true => "so that replica is removed and rebuilt",
        false => "and no majority shows which is right; restore its tables from a backup",
    };
    format!(
        "{different} differs from {}, {outcome}",
        listed(&last.equal)
    )
}

impl Contact {
    /// Compares the keys of `span`, or all. Fails unless all replicas have answered and are equal.
    pub(super) async fn compare(&self, span: Option<Span>) -> Result<(), Failure> {
        let Span {
            start: mut from,
            end,
        } = span.unwrap_or_else(|| Span {
            start: keys::system_span().start,
            end: keys::user_span().end,
        });
        let mut overview = self.fetch_full_overview().await?;
        let (mut compared, mut different, mut incomplete) = (0, 0, 0);
        let (mut unanswered, mut pieces, mut printed_at) = (BTreeSet::new(), 0, Instant::now());
        while from < end {
            let Piece {
                range,
                range_end,
                comparison,
            } = self.compare_piece(&mut overview, &from).await?;
            unanswered.extend(&comparison.unanswered);
            pieces += 1;
            if let (Some(next), true) = (&comparison.next, comparison.different.is_empty()) {
                if printed_at.elapsed() >= PROGRESS_INTERVAL {
                    print_flushed(&format!("range {range}: {pieces} pieces so far\n"));
                    printed_at = Instant::now();
                }
                from = next.clone();
                continue;
            }
            print_flushed(&format!(
                "range {range}: {}\n",
                verdict(&comparison, &unanswered)
            ));
            compared += 1;
            different += usize::from(!comparison.different.is_empty());
            incomplete += usize::from(comparison.different.is_empty() && !unanswered.is_empty());
            (from, unanswered, pieces, printed_at) =
                (range_end, BTreeSet::new(), 0, Instant::now());
        }
        let summary = format!(
            "ranges compared: {compared}, with a difference: {different}, incomplete: {incomplete}"
        );
        if different + incomplete > 0 {
            return Err(Failure::Message(summary));
        }
        print_flushed(&format!("{summary}\n"));
        Ok(())
    }

    /// Compares the piece that begins at `from`. Renews `overview` if it is outdated.
    async fn compare_piece(&self, overview: &mut Overview, from: &Bytes) -> Result<Piece, Failure> {
        let began = Instant::now();
        loop {
            let mut ranges = overview.ranges.iter();
            let failure = match ranges.find(|report| report.descriptor.span.contains(from)) {
                None => Failure::Message(
                    "a range has no leader; `pontoon range ls` shows its keys".to_owned(),
                ),
                Some(report) => {
                    let (descriptor, leader) = (&report.descriptor, report.leader.node_store.node);
                    let (range, generation) = (descriptor.range, descriptor.generation);
                    let call = Call::Compare {
                        range,
                        generation,
                        from: from.clone(),
                    };
                    match self.call_node(overview, leader, call).await {
                        Ok(Some(CallAnswer::Compared(comparison))) => {
                            let range_end = descriptor.span.end.clone();
                            return Ok(Piece {
                                range,
                                range_end,
                                comparison,
                            });
                        }
                        Ok(Some(_)) => return Err(self.unexpected_response()),
                        Ok(None) => Failure::Message(format!(
                            "range {range} keeps changing its leader; try again"
                        )),
                        Err(failure) => failure,
                    }
                }
            };
            if began.elapsed() > RETRY_TIME_MAX || matches!(failure, Failure::NoMajority(_)) {
                return Err(failure);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            *overview = self.fetch_overview().await?;
        }
    }
}
