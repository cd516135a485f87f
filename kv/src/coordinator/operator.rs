//! The coordinator's handling of admin requests to change ranges.
//!
//! A leadership transfer or a merge is one change, executed immediately. Moving a replica to another node
//! takes several steps, which [`crate::placement`] plans along with repairs and rebalancing, so the request
//! is kept until it completes or becomes invalid. After a move or a transfer the range is pinned for a while:
//! rebalancing skips it.
//!
//! None of this is durable. A new coordinator has no requests, and completes or reverts a partial
//! move like any other change.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use pontoon_raft::NodeId;

use crate::cluster::{
    Call, ChangeKind, OperatorAction, OperatorRequest, RangeChange, RangeReport, RunningChange,
};
use crate::coordinator::Coordinator;
use crate::coordinator::state::Leading;
use crate::error::Error;
use crate::placement::{self, PlacementConfig, PlannerInput};
use crate::range::Refusal;

/// How long a range that an administrator has placed stays pinned.
const PIN_DURATION: Duration = Duration::from_secs(600);
/// Timeout for a requested move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Pending operator moves and pinned ranges.
#[derive(Debug, Default)]
pub(super) struct OperatorRequests {
    /// Pending moves by range: source, target and request time.
    moves: BTreeMap<u64, (NodeId, NodeId, Duration)>,
    /// Pinned ranges, and when each was pinned.
    pinned_ranges: BTreeMap<u64, Duration>,
}

impl OperatorRequests {
    /// The pending moves for the cluster overview, each shown as the addition of its target replica.
    pub(super) fn moves(&self) -> impl Iterator<Item = RunningChange> {
        self.moves
            .iter()
            .map(|(range, (from, to, _))| RunningChange {
                range: *range,
                what: ChangeKind::Add(*to),
                why: format!("an operator requested a move from {from}"),
            })
    }

    /// Drops completed and invalid requests, and adds the remaining ones to the planner's input.
    fn apply_to(
        &mut self,
        planner_input: &mut PlannerInput,
        placement_config: &PlacementConfig,
        now: Duration,
    ) {
        let Self {
            moves,
            pinned_ranges,
        } = self;
        moves.retain(|number, (from, to, since)| {
            let found = planner_input.ranges.iter();
            let mut found = found.filter(|range| range.descriptor.range == *number);
            let Some(range) = found.next().filter(|range| range.is_membership_stable) else {
                return now.saturating_sub(*since) < MOVE_TIMEOUT;
            };
            let (from, to) = (*from, *to);
            if placement::is_fulfilled(range, (from, to)) {
                pinned_ranges.insert(*number, now);
                return false;
            }
            let wanted = OperatorAction::Move { from, to };
            let why = match now.saturating_sub(*since) < MOVE_TIMEOUT {
                true => placement::objection(planner_input, placement_config, range, &wanted),
                false => Some("it timed out".to_owned()),
            };
            if let Some(why) = &why {
                tracing::warn!("the move of range {number} from {from} to {to} was aborted: {why}");
            }
            why.is_none()
        });
        pinned_ranges.retain(|_, since| now.saturating_sub(*since) < PIN_DURATION);
        let wanted = moves
            .iter()
            .map(|(range, (from, to, _))| (*range, (*from, *to)));
        planner_input.requested_moves = wanted.collect();
        planner_input.pinned_ranges = pinned_ranges.keys().copied().collect();
    }
}

fn refuse(message: impl Into<String>) -> Refusal {
    Refusal::Error(Error::Unavailable {
        message: message.into(),
    })
}

impl Coordinator {
    /// Adds admin requests to the planner's input.
    pub(super) fn apply_operator_requests(&self, planner_input: &mut PlannerInput, now: Duration) {
        let placement_config = &self.router.config.placement;
        self.term_state.operator_requests(|operator_requests| {
            operator_requests.apply_to(planner_input, placement_config, now)
        });
    }

    /// Executes an admin request, if this node is the coordinator. A move is only scheduled.
    ///
    /// Invariant: the range changes only if it still has the membership that the operator saw.
    pub(crate) async fn operate_range(
        &self,
        operator_request: OperatorRequest,
    ) -> Result<(), Refusal> {
        let Leading { system, term, now } = self.lead()?;
        let number = operator_request.range;
        // Refresh the local report without waiting for a heartbeat.
        self.term_state.note(self.store.report(), now);
        let mut planner_input = self.planner_input(now);
        let metadata = self.metadata.metadata(&system, term).await?;
        (_, planner_input.manual_splits, planner_input.rules) = metadata;
        self.apply_operator_requests(&mut planner_input, now);
        let mut ranges = planner_input.ranges.iter();
        let range = ranges.find(|range| range.descriptor.range == number);
        let range = range.ok_or_else(|| refuse(format!("no node leads range {number}")))?;
        let is_changing = planner_input.changing.contains(&number) || !range.is_membership_stable;
        if is_changing || planner_input.requested_moves.contains_key(&number) {
            let message = format!("range {number} is being changed; try again");
            return Err(refuse(message));
        }
        if range.membership.position != operator_request.membership {
            let message = format!("the members of range {number} have changed; check it again");
            return Err(refuse(message));
        }
        let placement_config = &self.router.config.placement;
        if let Some(why) = placement::objection(
            &planner_input,
            placement_config,
            range,
            &operator_request.what,
        ) {
            return Err(refuse(why));
        }
        tracing::debug!(range = number, what = ?operator_request.what, "operator requested a range change");
        let earlier_pin = self
            .term_state
            .operator_requests(|requests| requests.pinned_ranges.get(&number).copied());
        let what = match operator_request.what {
            OperatorAction::Move { from, to } => {
                // Begins with the next plan, which is made within seconds.
                let wanted = (from, to, now);
                self.term_state.operator_requests(|operator_requests| {
                    operator_requests.moves.insert(number, wanted)
                });
                return Ok(());
            }
            OperatorAction::Lead(node) => {
                let members = range.membership.members.iter();
                let mut on_node = members.filter(|(_, node_store)| node_store.node == node);
                // Validation has already refused a node without a replica.
                let (replica, _) = on_node.next().ok_or(Refusal::NotServed)?;
                self.term_state.operator_requests(|operator_requests| {
                    operator_requests.pinned_ranges.insert(number, now)
                });
                ChangeKind::Lead(*replica)
            }
            OperatorAction::Merge(right) => ChangeKind::Merge(right),
        };
        let done = self.change_for_operator(range, what, now).await;
        if done.is_err() {
            self.term_state
                .operator_requests(|requests| match earlier_pin {
                    Some(since) => requests.pinned_ranges.insert(number, since),
                    None => requests.pinned_ranges.remove(&number),
                });
        }
        done
    }

    /// Executes a range change immediately, tracked like a planned step.
    fn change_for_operator(
        &self,
        range: &RangeReport,
        what: ChangeKind,
        now: Duration,
    ) -> BoxFuture<'static, Result<(), Refusal>> {
        let Some(strong) = self.weak_self.upgrade() else {
            return future::ready(Err(refuse("the node is shutting down"))).boxed();
        };
        let (number, leader) = (range.descriptor.range, range.leader.node_store.node);
        let begun = RunningChange {
            range: number,
            what: what.clone(),
            why: "an operator requested it".to_owned(),
        };
        let change = RangeChange {
            range: number,
            membership: range.membership.position,
            what,
        };
        self.term_state.begin_change(begun, now);
        async move {
            let done = strong
                .router
                .call_node(leader, Call::ChangeRange(change))
                .await;
            strong.term_state.end_change(number);
            done.map(|_| ())
        }
        .boxed()
    }
}
