//! The coordinator, which runs on the leader of range 1 (the system range): it records heartbeats, and in
//! periodic rounds plans replica placement and starts range changes. It also serves the cluster overview and
//! sets the lifecycle state of nodes.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use pontoon_raft::NodeId;

use crate::cluster::{
    Call, CallAnswer, ChangeKind, NodeState, OpenReplica, Overview, RangeReport, Report,
    RunningChange, View, find_range,
};
use crate::coordinator::Coordinator;
use crate::coordinator::state::Leading;
use crate::error::Error;
use crate::placement::PlannerInput;
use crate::placement::{self, PlacementConfig, Step};
use crate::range::{Refusal, into_error};
use crate::routing::unexpected_response;

/// The interval between coordinator rounds.
const INTERVAL: Duration = Duration::from_millis(500);
/// The replanning interval when no input has changed: nodes still time out, and disks fill up.
const REPLAN_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for a cluster overview request.
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of range changes started per round.
const STARTED_CHANGES_MAX: usize = 8;

/// A change is logged after failing this long. Late reports and restarts cause shorter failure streaks.
const LOG_FAILURES_AFTER: Duration = Duration::from_secs(60);

/// Runs coordinator rounds until the node is dropped.
pub(crate) async fn coordinate(coordinator: Weak<Coordinator>) {
    let mut last_plan = None;
    loop {
        {
            let Some(coordinator) = coordinator.upgrade() else {
                return;
            };
            if let Err(error) = coordinator.run_round(&mut last_plan).await {
                tracing::debug!(%error, "coordinator round failed");
            }
        }
        let Some(strong) = coordinator.upgrade() else {
            return;
        };
        let (runtime, interval) = (
            strong.runtime.clone(),
            strong.router.longer_if_standalone(INTERVAL),
        );
        drop(strong);
        runtime.sleep(interval).await;
    }
}

/// The versions of the planner's inputs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PlanVersion {
    pub(super) term: u64,
    /// The count of writes to the cluster metadata in the system range.
    pub(super) metadata_writes: u64,
    /// The count of changes to node reports and to the range changes in progress.
    pub(super) report_changes: u64,
}

/// The inputs and the time of the last plan.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastPlan {
    pub(super) version: PlanVersion,
    pub(super) at: Duration,
    /// The number of rounds that it stands for.
    pub(super) rounds: u32,
}

impl LastPlan {
    /// Whether no new plan is due.
    pub(super) fn holds(&self, version: PlanVersion, now: Duration) -> bool {
        let valid_for = match self.version == version {
            true => REPLAN_INTERVAL * self.rounds,
            // It ends between two rounds, whose pauses may be measured a little short.
            false => INTERVAL * self.rounds - INTERVAL / 2,
        };
        self.version.term == version.term && now.saturating_sub(self.at) < valid_for
    }
}

/// Folds the groups, plans, and returns the steps to start.
pub(super) fn first_steps(
    planner_input: &mut PlannerInput,
    placement_config: &PlacementConfig,
) -> Vec<Step> {
    placement::fold_groups(planner_input, placement_config);
    let mut steps = placement::plan(planner_input, placement_config);
    steps.truncate(STARTED_CHANGES_MAX * planner_input.rounds() as usize);
    steps
}

impl Coordinator {
    /// Records a heartbeat and returns the current cluster view.
    pub(crate) fn receive_report(&self, report: Report) -> Result<View, Refusal> {
        let Leading { system, now, .. } = self.lead()?;
        self.term_state.note(report, now);
        Ok(self.view_of(&system))
    }

    /// One round of the coordinator.
    async fn run_round(self: &Arc<Self>, last_plan: &mut Option<LastPlan>) -> Result<(), Error> {
        let Ok(Leading { system, term, now }) = self.lead() else {
            return Ok(());
        };
        // Later reports of this node arrive as ordinary heartbeats.
        if !self
            .term_state
            .has_report_of(self.router.me.node_store.node)
        {
            self.term_state.note(self.store.report(), now);
        }
        // Sample the counter before reading the metadata, so that no write is missed.
        let metadata_writes = system.state().metadata_writes.count();
        let (mut rows, splits, rules) = self.metadata.metadata(&system, term).await?;
        if !rows
            .iter()
            .any(|row| row.node_store == self.router.me.node_store)
        {
            // The bootstrap node never joins, so it writes its own row.
            let own = self.router.row.lock().clone();
            self.write_rows(std::slice::from_ref(&own)).await?;
            rows.push(own);
        }
        for changed in self.term_state.install_rows(rows) {
            self.write_reported_row(changed).await?;
        }
        let view = self.view_of(&system);
        self.learn(view).await;
        if self.router.peers.is_none() {
            return Ok(());
        }
        let version = PlanVersion {
            term,
            metadata_writes,
            report_changes: self.term_state.report_changes(),
        };
        if last_plan.is_some_and(|last| last.holds(version, now)) {
            return Ok(());
        }
        // A plan for a large cluster would hold up the timestamps and heartbeats that share its thread.
        let this = Arc::clone(self);
        let planned = self.runtime.blocking(move || {
            let mut planner_input = this.planner_input(now);
            (planner_input.manual_splits, planner_input.rules) = (splits, rules);
            this.apply_operator_requests(&mut planner_input, now);
            this.reconcile_replicas(&planner_input, now);
            this.start_changes(&mut planner_input, now);
            planner_input.rounds()
        });
        *last_plan = planned.await.map(|rounds| LastPlan {
            version,
            at: now,
            rounds,
        });
        Ok(())
    }

    /// Closes replicas that are not members of their ranges, and opens members that have no replica.
    fn reconcile_replicas(&self, planner_input: &PlannerInput, now: Duration) {
        for (node, range, replica) in self.term_state.orphans(planner_input, now) {
            tracing::debug!(%node, range, %replica, "closing a replica that has left its range");
            let known = find_range(&planner_input.ranges, range);
            let call = Call::Close {
                range,
                replica,
                membership: known.and_then(|known| known.membership.position),
            };
            self.spawn_call(node, call, None);
        }
        for (node, opening) in self.term_state.missing(planner_input, now) {
            let (range, replica) = (opening.descriptor.range, opening.replica);
            tracing::debug!(%node, range, %replica, "opening a missing replica");
            self.spawn_open(node, opening);
        }
    }

    /// Plans, and starts the first steps.
    fn start_changes(&self, planner_input: &mut PlannerInput, now: Duration) {
        for step in first_steps(planner_input, &self.router.config.placement) {
            // The message omits the range so that the log rate-limits it to once a minute.
            if let Some(target) = step.repairs_on() {
                tracing::info!(
                    "{target} is receiving missing replicas; see pontoon_internal.moves"
                );
            }
            let Step { node, change, why } = step;
            let range = change.range;
            if let Some(report) = find_range(&planner_input.ranges, range) {
                let what = change.what.describe(&report.membership);
                tracing::debug!("range {range} {what}: {why}");
                match change.what {
                    ChangeKind::Lead(to) => self.term_state.begin_transfer(report, to, now),
                    ChangeKind::Add(to) => self.term_state.begin_addition(report, to, now),
                    _ => {}
                }
            }
            let begun = RunningChange {
                range,
                what: change.what.clone(),
                why: why.to_owned(),
            };
            self.term_state.begin_change(begun, now);
            self.spawn_call(node, Call::ChangeRange(change), Some(range));
        }
    }

    /// The planner's input.
    pub(super) fn planner_input(&self, now: Duration) -> PlannerInput {
        let notices = self.store.full_notices().into_iter();
        PlannerInput {
            were_full: notices.map(|(node, notice)| (node, notice.age)).collect(),
            troubled: self.router.troubles.avoided(now),
            ..self.term_state.planner_input(now)
        }
    }

    /// Returns the cluster overview from the coordinator, which may be another node.
    pub async fn overview(&self) -> Result<Overview, Refusal> {
        let Ok(Leading { system, now, .. }) = self.lead() else {
            return match self
                .router
                .call_coordinator(Call::Overview, OVERVIEW_TIMEOUT)
                .await?
            {
                CallAnswer::Overview(overview) => Ok(overview),
                _ => Err(unexpected_response()),
            };
        };
        // Refresh the local report without waiting for a heartbeat.
        self.term_state.note(self.store.report(), now);
        // A new coordinator must load the node rows first, or it would report an empty cluster.
        while !self.term_state.knows_nodes() {
            if self.runtime.monotonic() - now >= OVERVIEW_TIMEOUT {
                return Err(Refusal::NotLeader(None));
            }
            self.runtime
                .sleep(self.router.longer_if_standalone(INTERVAL) / 10)
                .await;
        }
        let mut planner_input = self.planner_input(now);
        planner_input.rules = self.metadata.cached_rules();
        let start = |range: &RangeReport| range.descriptor.span.start.clone();
        planner_input.ranges.sort_by_key(start);
        let placement_config = &self.router.config.placement;
        Ok(Overview {
            view: self.view_of(&system),
            stuck: placement::stuck(&planner_input, placement_config),
            ranges: planner_input.ranges,
            moves: self.term_state.changes_and_requested_moves(),
        })
    }

    /// Persists the lifecycle state that an operator sets for a node.
    pub(crate) async fn set_node_state(&self, node: NodeId, state: NodeState) -> Result<(), Error> {
        let rows = self.node_rows().await?;
        let row = rows.into_iter().find(|row| row.node_store.node == node);
        let row = row.filter(|row| row.state != NodeState::Gone);
        let Some(row) = row else {
            return Err(Error::Unavailable {
                message: format!("there is no {node} in the cluster"),
            });
        };
        self.write_state(row, state).await?;
        if (node, state) == (self.router.id(), NodeState::Active) {
            // This also cancels a drain.
            self.router.stopping.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Sends a request to a node in the background. For a change of `range`, records its outcome.
    pub(super) fn spawn_call(&self, node: NodeId, call: Call, range: Option<u64>) {
        let Some(strong) = self.weak_self.upgrade() else {
            return;
        };
        self.runtime.spawn(async move {
            let done = strong.router.call_node(node, call).await;
            let now = strong.runtime.monotonic();
            // A change that was planned from an outdated report has not failed.
            let has_not_failed = matches!(done, Ok(_) | Err(Refusal::NotLeader(_) | Refusal::NotServed));
            let failing = range.map(|range| strong.term_state.note_outcome(range, has_not_failed, now));
            match (done.map_err(into_error), range.zip(failing)) {
                (Ok(_), _) => {}
                (Err(error), Some((range, time))) if time >= LOG_FAILURES_AFTER => {
                    tracing::warn!(
                        "a change of range {range} on {node} has failed for over a minute, and will be \
                         retried: {}. See: pontoon range status {range}",
                        error.reason()
                    );
                }
                (Err(error), _) => tracing::debug!(%node, range, %error, "a request has failed"),
            }
            if let Some(range) = range {
                strong.term_state.end_change(range);
            }
        });
    }

    /// Asks a node, in the background, to create a missing member. If the node has removed that
    /// replica permanently, marks the member as lost, so that the planner replaces it.
    fn spawn_open(&self, node: NodeId, opening: OpenReplica) {
        let Some(strong) = self.weak_self.upgrade() else {
            return;
        };
        self.runtime.spawn(async move {
            let member = (opening.descriptor.range, opening.replica);
            match strong.router.call_node(node, Call::Open(opening)).await {
                Ok(CallAnswer::Closed) => strong.term_state.note_lost_member(member),
                Ok(_) => {}
                Err(refusal) => {
                    let error = into_error(refusal);
                    tracing::debug!(%node, %error, "range change failed, will retry");
                }
            }
        });
    }

    /// The time since this node, as the coordinator, received a heartbeat from `node`.
    pub(crate) fn time_since_heartbeat(&self, node: NodeId) -> Result<Duration, Refusal> {
        let now = self.lead()?.now;
        Ok(self.term_state.time_since_report(node, now))
    }
}
