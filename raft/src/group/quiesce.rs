//! Quiescence: an idle group stops its timers and heartbeats until it is used again.
//!
//! An idle leader whose log is fully replicated and applied stops its timers and asks the members to do the
//! same. A member agrees if its state matches. If any does not, the leader resumes, and its heartbeats wake
//! the others.
//!
//! A group wakes on a request to the leader, on an append, vote, snapshot or transfer that it handles, or on
//! a request to a follower, which asks the leader to wake. If the leader does not respond, the follower
//! campaigns at once. So a group whose leader fails while quiescent elects a new one on first use; or sooner,
//! when the layer above detects the dead node and wakes the groups it led, or when a follower probes the
//! leader, about once a minute.
//!
//! A quiescent replica refuses a pre-vote and wakes instead. Having had no recent heartbeat, it would
//! otherwise grant it, and a restarting node would take over every quiescent group.
//!
//! Idle time is counted in rounds of the host's supervisor, which visits each replica every `supervise_ms`.
//! [`Core`] is the openraft instance of a replica, and `led_term()` is 0 unless the replica leads.
//!
//! Safety does not depend on this module. A quiescent leader's lease expires as usual, after which it serves
//! nothing without a quorum round trip. Timers affect only liveness.
//!
//! Invariant: a replica stops its timers only if it knows a leader and has applied its whole log. If it loses
//! that leader afterwards, the next supervisor round restarts the timers.
//! Invariant: while a leader's timers run, so do its members', after at most three heartbeats.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures::future::join_all;
use openraft::ServerState;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use parking_lot::Mutex;

use super::convert;
use super::core::Core;
use super::handle::{GroupInner, Running};
use super::leadership::CellView;
use super::types::Instant;
use crate::ids::{LogPosition, ReplicaId};
use crate::membership::Peer;
use crate::transport::{Envelope, Quiesce, Reply, Request, TransportError};

/// Interval at which a quiescent follower probes its leader, in milliseconds: a node with 600 followers sends
/// ten probes a second.
const PROBE_MS: u64 = 60_000;
/// Probes are staggered by group id over this many supervisor rounds.
const PROBE_SPREAD: u64 = 64;

/// The quiescence state of a running replica. A replica starts awake.
#[derive(Debug, Default)]
pub(crate) struct Quiescence {
    /// Held while timers are switched, to keep them consistent with `quiescent`.
    switch: Mutex<()>,
    quiescent: AtomicBool,
    /// The replica was used since the last supervisor round.
    used: AtomicBool,
    /// Supervisor rounds since the last use, probe, or change of `quiescent`.
    rounds: AtomicU32,
    /// A follower is asking its leader to wake.
    waking: AtomicBool,
    /// When the timers last stopped.
    stopped_at: Mutex<Option<Instant>>,
}

impl Core {
    /// Whether the replica's timers are off.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.quiescence.quiescent.load(Ordering::SeqCst)
    }

    /// Records a use that is served under the lease, without contacting peers.
    pub(super) fn note_use(&self) {
        // Load before storing: threads on the hot path share this cache line.
        if !self.quiescence.used.load(Ordering::Relaxed) {
            self.quiescence.used.store(true, Ordering::Relaxed);
        }
    }

    /// Stops the timers, unless the replica was used since the last round; returns whether they
    /// are off.
    fn stop_timers(&self) -> bool {
        let quiescence = &self.quiescence;
        *quiescence.stopped_at.lock() = Some(Instant::now());
        quiescence.rounds.store(0, Ordering::Relaxed);
        quiescence.quiescent.store(true, Ordering::SeqCst);
        self.switch_timers();
        // `note_use_and_wake` sets `used` and then checks `quiescent`, so at least one side sees the other's write.
        if quiescence.used.load(Ordering::SeqCst) {
            self.resume_timers();
        }
        self.is_quiescent()
    }

    /// Whether the replica has been quiescent for less than `time`.
    pub(super) fn has_just_stopped(&self, time: Duration) -> bool {
        self.is_quiescent()
            && (self.quiescence.stopped_at.lock()).is_some_and(|at| at.elapsed() < time)
    }

    /// Starts the timers again.
    pub(super) fn resume_timers(&self) {
        let quiescence = &self.quiescence;
        if !self.is_quiescent() {
            return;
        }
        quiescence.rounds.store(0, Ordering::Relaxed);
        quiescence.quiescent.store(false, Ordering::SeqCst);
        self.switch_timers();
    }

    /// Runs the timers of heartbeats and elections unless the replica is quiescent. Elections also wait for the
    /// end of the vote guard.
    pub(crate) fn switch_timers(&self) {
        let _switch = self.quiescence.switch.lock();
        let timers = self.raft.runtime_config();
        let is_awake = !self.is_quiescent();
        let campaigns = is_awake && !self.vote_guard_holds();
        // Each call of `tick` or `elect` wakes openraft's core.
        if timers.is_tick_enabled() != is_awake {
            timers.tick(is_awake);
        }
        if timers.is_elect_enabled() != campaigns {
            timers.elect(campaigns);
        }
    }

    /// The end of the log, if all of it is committed and applied here.
    fn fully_applied_end(&self) -> Option<LogPosition> {
        let last = self.log.state().last?;
        let metrics = self.metrics.borrow_watched();
        let applied = metrics.last_applied.as_ref().map(convert::position);
        (applied == Some(last)).then_some(last)
    }

    /// The quiesce request and its recipients, if the leader may quiesce: every member has the whole log and
    /// nothing is in flight.
    fn quiesce_request(&self, term: u64) -> Option<(Quiesce, Vec<Peer>)> {
        let last = self.fully_applied_end()?;
        let metrics = self.metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let is_membership_stable = membership.membership().get_joint_config().len() == 1
            && *membership == metrics.committed_membership_config;
        let leads = metrics.current_term == term && metrics.state == ServerState::Leader;
        let matched = metrics.replication.as_ref()?;
        let is_replicated = membership.nodes().all(|(id, _)| {
            if *id == metrics.id {
                return true;
            }
            let matched = matched.get(id).and_then(|matched| matched.as_ref());
            matched.is_some_and(|matched| convert::position(matched) == last)
        });
        let others = membership.nodes().filter(|(id, _)| **id != metrics.id);
        let others = others.map(|(id, node_store)| Peer {
            replica: ReplicaId(*id),
            node_store: *node_store,
        });
        (leads && is_membership_stable && is_replicated)
            .then(|| (Quiesce { term, last }, others.collect()))
    }
}

impl GroupInner {
    /// Records a use that needs the peers, and wakes the group.
    pub(super) fn note_use_and_wake(&self, core: &Arc<Core>) {
        core.quiescence.used.store(true, Ordering::SeqCst);
        if core.is_quiescent() {
            self.wake(core);
        }
    }

    /// Wakes the group: a leader restarts its timers, a follower asks its leader to.
    pub(super) fn wake(&self, core: &Arc<Core>) {
        if self.cell.led_term() != 0 {
            core.resume_timers();
            return;
        }
        if !core.is_quiescent() || core.quiescence.waking.swap(true, Ordering::AcqRel) {
            return;
        }
        let Some(leader) = core.leader_hint() else {
            core.quiescence.waking.store(false, Ordering::Release);
            core.resume_timers();
            return;
        };
        let reply = self.send(leader, Request::Wake);
        let timing = self.host_context.config.timing;
        let core = Arc::clone(core);
        crate::shell::spawn_task(async move {
            if let Ok(Reply::Wake { leads: true }) = reply.await {
                // Wait for the leader's heartbeat, which wakes this replica.
                tokio::time::sleep(Duration::from_millis(timing.heartbeat_ms * 2)).await;
            }
            core.quiescence.waking.store(false, Ordering::Release);
            core.resume_timers();
        });
    }

    /// Sends a follower a wake request; returns whether it responds.
    pub(super) async fn is_responsive(&self, follower: Peer) -> bool {
        self.send(follower, Request::Wake).await.is_ok()
    }

    fn send(
        &self,
        to: Peer,
        body: Request,
    ) -> impl Future<Output = Result<Reply, TransportError>> + use<> {
        let envelope = Envelope {
            group: self.id,
            from: self.me,
            to,
            body,
        };
        let ttl = Duration::from_millis(self.host_context.config.timing.election_min_ms);
        let sent = self.host_context.transport.send(envelope, ttl);
        async move {
            let answer = tokio::time::timeout(ttl, sent).await;
            answer.unwrap_or(Err(TransportError::Timeout))
        }
    }

    /// Runs once per supervisor round: an idle leader quiesces, and a quiescent follower periodically probes
    /// its leader.
    pub(crate) fn supervise_quiescence(self: &Arc<Self>, core: &Arc<Core>) {
        let config = &self.host_context.config;
        if config.quiesce_after_ms == 0 || self.stays_awake.load(Ordering::Relaxed) {
            return;
        }
        let quiescence = &core.quiescence;
        let rounds = if quiescence.used.swap(false, Ordering::SeqCst) {
            quiescence.rounds.store(0, Ordering::Relaxed);
            0
        } else {
            quiescence.rounds.fetch_add(1, Ordering::Relaxed) + 1
        };
        let idle_ms = u64::from(rounds) * config.supervise_ms.max(1);
        if core.is_quiescent() && core.leader_hint().is_none() {
            core.resume_timers();
        } else if core.is_quiescent() {
            let spread_ms = self.id.0 % PROBE_SPREAD * config.supervise_ms;
            if self.cell.led_term() == 0 && idle_ms >= PROBE_MS + spread_ms {
                quiescence.rounds.store(0, Ordering::Relaxed);
                self.probe(core);
            }
        } else if idle_ms >= config.quiesce_after_ms
            && !core.withdrawal.is_in_force()
            && let CellView::Leased(term) = self.cell.view()
            && let Some((quiesce, others)) = core.quiesce_request(term)
        {
            self.quiesce_group(core, quiesce, others);
        }
    }

    /// Stops the leader's timers and asks the other members to stop theirs.
    fn quiesce_group(self: &Arc<Self>, core: &Arc<Core>, quiesce: Quiesce, others: Vec<Peer>) {
        // The leader quiesces first: any later use wakes it, and its heartbeats then wake the members that
        // receive the quiesce request late.
        if !core.stop_timers() {
            return;
        }
        let others = others.into_iter();
        let replies = join_all(others.map(|other| self.send(other, Request::Quiesce(quiesce))));
        let core = Arc::clone(core);
        crate::shell::spawn_task(async move {
            let agreed =
                |answer: &Result<Reply, _>| matches!(answer, Ok(Reply::Quiesce { agreed: true }));
            if !replies.await.iter().all(agreed) {
                core.resume_timers();
            }
        });
    }

    /// Asks the leader whether it is still quiescent at this follower's term and log position.
    fn probe(self: &Arc<Self>, core: &Arc<Core>) {
        let (Some(leader), Some(last)) = (core.leader_hint(), core.log.state().last) else {
            core.resume_timers();
            return;
        };
        let term = core.term();
        let reply = self.send(leader, Request::Quiesce(Quiesce { term, last }));
        let (group, core) = (Arc::clone(self), Arc::clone(core));
        crate::shell::spawn_task(async move {
            if !matches!(reply.await, Ok(Reply::Quiesce { agreed: true })) {
                group.wake(&core);
            }
        });
    }

    /// Handles a leader's quiesce request or a follower's probe.
    pub(super) fn serve_quiesce(&self, core: &Core, from: Peer, quiesce: Quiesce) -> Reply {
        let state_matches =
            core.fully_applied_end() == Some(quiesce.last) && core.term() == quiesce.term;
        if self.cell.led_term() != 0 {
            let agreed = state_matches && core.is_quiescent();
            return Reply::Quiesce { agreed };
        }
        let is_from_leader = core
            .leader_hint()
            .is_some_and(|leader| leader.replica == from.replica);
        // The vote guard is the period after a restart in which a replica neither votes nor campaigns.
        let is_allowed = !self.stays_awake.load(Ordering::Relaxed) && !core.vote_guard_holds();
        let agreed = state_matches && is_from_leader && is_allowed && core.stop_timers();
        Reply::Quiesce { agreed }
    }

    /// Handles a wake request.
    pub(super) fn serve_wake(&self, core: &Arc<Core>) -> Reply {
        self.wake(core);
        Reply::Wake {
            leads: self.cell.led_term() != 0,
        }
    }
}

impl super::Group {
    /// Keeps this replica, and thus the whole group, from quiescing. For groups whose leader has background
    /// work.
    pub fn stay_awake(&self) {
        self.inner.stays_awake.store(true, Ordering::Relaxed);
        if let Some(Running::OpenRaft(core)) = self.inner.running() {
            self.inner.note_use_and_wake(&core);
        }
    }

    /// Whether the replica's timers are off because the group is idle.
    pub fn is_quiescent(&self) -> bool {
        match &*self.inner.running.read() {
            Some(Running::OpenRaft(core)) => core.is_quiescent(),
            _ => false,
        }
    }

    /// Wakes the group if this replica is quiescent: because its leader is needed, or is believed
    /// to be lost. Returns at once.
    pub fn wake(&self) {
        if let Some(Running::OpenRaft(core)) = self.inner.running() {
            self.inner.wake(&core);
        }
    }

    /// Whether this replica leads, or led when the group quiesced. Unlike [`Self::leadership`], this does not
    /// count as a use and may be stale: it must not authorize reads.
    pub fn is_presumed_leader(&self) -> bool {
        let term = match self.inner.cell.view() {
            CellView::NotServing => return false,
            CellView::Sole(_) => return true,
            CellView::Leased(term) => term,
        };
        match &*self.inner.running.read() {
            Some(Running::OpenRaft(core)) => {
                core.is_quiescent() || core.holds_lease(&self.inner, term)
            }
            _ => false,
        }
    }
}
