//! Compares the replicas of a range, piece by piece, and removes one that differs from the majority.
//!
//! The leader proposes an entry that names a span. Each replica captures that span when it applies the entry, and
//! then answers with its digest. A removed replica counts as lost, so the coordinator replaces it.
//!
//! Invariant: a replica is removed only if a majority of the voters, without it, have twice had equal digests that
//! differ from its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use pontoon_raft::{Membership, NodeId, ReplicaId};

use crate::cluster::{Call, CallAnswer, Comparison, Feature};
use crate::error::Error;
use crate::events::EventKind;
use crate::fault::Fault;
use crate::keys::Span;
use crate::range::{Body, Refusal, Replica, first_piece, into_error};
use crate::store::Store;
use crate::timestamp::Timestamp;

/// The size of a piece, for each of rows, history and intents.
const PIECE_BYTES: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };
/// How long a replica may take to apply the entry.
const CAPTURE_TIME_MAX: Duration = Duration::from_secs(3);
const CAPTURE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time for a digest. A piece is large on the other replicas if the leader has lost its rows.
const DIGEST_TIME_MAX: Duration = Duration::from_secs(30);
/// A capture that no leader asks for is dropped after one to two of these intervals.
const CAPTURE_SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a piece in the background, as a multiple of its duration, and its bounds.
const PAUSE_FACTOR: u32 = 50;
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));
/// The interval at which a node looks for a range that is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn refuse(message: String) -> Refusal {
    Refusal::Error(Error::Unavailable { message })
}

/// The voters of a range by their digests of one piece.
#[derive(PartialEq, Eq, Debug, Default)]
struct Tally {
    /// The largest group of equal digests.
    equal: BTreeSet<ReplicaId>,
    different: BTreeSet<ReplicaId>,
    unanswered: BTreeSet<ReplicaId>,
}

impl Tally {
    fn of(digests: Vec<(ReplicaId, Option<u128>)>) -> Self {
        let mut groups: BTreeMap<Option<u128>, BTreeSet<ReplicaId>> = BTreeMap::new();
        for (replica, digest) in digests {
            groups.entry(digest).or_default().insert(replica);
        }
        let unanswered = groups.remove(&None).unwrap_or_default();
        let mut groups = Vec::from_iter(groups.into_values());
        groups.sort_by_key(|group| (group.len(), group.first().copied()));
        Self {
            equal: groups.pop().unwrap_or_default(),
            different: groups.into_iter().flatten().collect(),
            unanswered,
        }
    }

    fn has_majority(&self) -> bool {
        self.equal.len() > self.different.len() + self.unanswered.len()
    }
}

fn nodes_of(membership: &Membership, replicas: &BTreeSet<ReplicaId>) -> Vec<NodeId> {
    let members = replicas
        .iter()
        .filter_map(|replica| membership.members.get(replica));
    let nodes: BTreeSet<NodeId> = members.map(|member| member.node).collect();
    nodes.into_iter().collect()
}

fn listed(nodes: &[NodeId]) -> String {
    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ")
}

impl Store {
    /// Compares the piece of a range that begins at `from`, or at its start if that is later. Its bounds must be
    /// those of `generation`.
    pub(crate) async fn compare_piece(
        &self,
        range: u64,
        generation: u64,
        from: Bytes,
    ) -> Result<Comparison, Refusal> {
        if !self
            .router
            .view_cache
            .cluster_version()
            .supports(Feature::Repairs)
        {
            return Err(refuse(
                "replicas are compared once all nodes run this release".to_owned(),
            ));
        }
        let replica = self.router.ranges.of(range).ok_or(Refusal::NotServed)?;
        // A replica keeps only its last capture.
        let _guard = self.comparison_mutex.lock().await;
        replica.await_leadership().await?;
        let descriptor = replica.state().descriptor();
        if descriptor.generation != generation || descriptor.frozen.is_some() {
            return Err(refuse(format!("range {range} is being split or merged")));
        }
        let (bounds, membership) = (descriptor.span, replica.group().status().membership);
        let rest = Span {
            start: from.clamp(bounds.start, bounds.end.clone()),
            end: bounds.end.clone(),
        };
        let engine = Arc::clone(&self.engine);
        let measure = move || first_piece(&*engine.snapshot(), rest, PIECE_BYTES);
        let piece = self.runtime.try_blocking(measure).await?;
        let tally = self.tally(&replica, &membership, &piece).await?;
        let comparison = Comparison {
            next: (piece.end < bounds.end).then(|| piece.end.clone()),
            equal: nodes_of(&membership, &tally.equal),
            different: nodes_of(&membership, &tally.different),
            unanswered: nodes_of(&membership, &tally.unanswered),
            is_decided: tally.has_majority(),
        };
        if !tally.different.is_empty() {
            let is_repeated = self.tally(&replica, &membership, &piece).await? == tally;
            let status = replica.group().status();
            if !is_repeated || status.membership != membership || membership.configs.len() > 1 {
                return Err(refuse(format!(
                    "range {range} has changed during the comparison"
                )));
            }
            self.remove_different(&replica, &membership, &tally).await?;
        }
        Ok(comparison)
    }

    async fn tally(
        &self,
        replica: &Replica,
        membership: &Membership,
        piece: &Span,
    ) -> Result<Tally, Refusal> {
        let (range, id) = (replica.state().range, self.router.timestamps.now().await?);
        replica.propose(Body::Capture(id, piece.clone())).await?;
        let voters = membership.voters().into_iter();
        let asked = voters
            .filter_map(|voter| membership.peer(voter))
            .map(async |peer| {
                let (node, replica) = (peer.node_store.node, peer.replica);
                let called = self
                    .router
                    .call_node(node, Call::Digest { range, replica, id });
                (replica, self.runtime.timeout(DIGEST_TIME_MAX, called).await)
            });
        let mut digests = Vec::new();
        for (voter, answer) in join_all(asked).await {
            digests.push(match answer {
                // The rows are being erased, by each replica in its own time.
                Some(Ok(CallAnswer::Digest(None))) => {
                    return Err(refuse(format!(
                        "dropped rows of range {range} are being erased; compare it later"
                    )));
                }
                Some(Ok(CallAnswer::Digest(digest))) => (voter, digest),
                _ => (voter, None),
            });
        }
        Ok(Tally::of(digests))
    }

    async fn remove_different(
        &self,
        replica: &Arc<Replica>,
        membership: &Membership,
        tally: &Tally,
    ) -> Result<(), Refusal> {
        let (range, own) = (replica.state().range, replica.group().replica());
        let [equal, different] =
            [&tally.equal, &tally.different].map(|group| listed(&nodes_of(membership, group)));
        let found =
            format!("the rows of range {range} on {different} differ from those on {equal}");
        if !tally.has_majority() {
            let message = format!("{found}, and no majority shows which are right");
            self.router.record_event(EventKind::Damage, message);
            return Ok(());
        }
        self.router.record_event(EventKind::Damage, found);
        let mut removed = tally.different.clone();
        if let Some(successor) = tally.equal.first().filter(|_| removed.contains(&own)) {
            match self.router.planted.has(Fault::TrustsLeadersRows) {
                true => removed = tally.equal.iter().take(1).copied().collect(),
                // Without the transfer, the others hold an election.
                false => drop(self.transfer_leadership(replica, *successor).await),
            }
        }
        for peer in removed.into_iter().filter_map(|odd| membership.peer(odd)) {
            let (node, replica) = (peer.node_store.node, peer.replica);
            self.router
                .call_node(node, Call::RemoveDamaged { range, replica })
                .await?;
            let message = format!(
                "the replica of range {range} on {node} is removed, and rebuilt from the others"
            );
            self.router.record_event(EventKind::Repair, message);
        }
        Ok(())
    }

    /// The digest of the capture `id` of a local replica; `None` if its rows are being erased.
    pub(crate) async fn digest(
        &self,
        range: u64,
        wanted: ReplicaId,
        id: Timestamp,
    ) -> Result<Option<u128>, Refusal> {
        let replica = self.router.ranges.of(range);
        let replica = replica.filter(|local| local.group().replica() == wanted);
        let replica = replica.ok_or(Refusal::NotServed)?;
        let captured = async {
            loop {
                if let Some((_, capture)) = replica
                    .state()
                    .capture
                    .lock()
                    .take_if(|(found, _)| *found == id)
                {
                    return capture;
                }
                self.runtime.sleep(CAPTURE_POLL_INTERVAL).await;
            }
        };
        let capture = self.runtime.timeout(CAPTURE_TIME_MAX, captured).await;
        let capture = capture.ok_or_else(|| refuse(format!("range {range} is behind")))?;
        if self
            .reclaim
            .is_discarding(capture.span(), self.runtime.monotonic())
        {
            return Ok(None);
        }
        Ok(Some(
            self.runtime.try_blocking(move || capture.digest()).await?,
        ))
    }
}

/// When a range is compared next, and from which key.
struct Turn {
    due: Duration,
    from: Bytes,
}

/// Compares the ranges that this node leads, one piece at a time, until the node is dropped.
pub(super) async fn compare_in_background(store: Weak<Store>) {
    let (mut turns, mut pause) = (BTreeMap::<u64, Turn>::new(), POLL_INTERVAL);
    while let Some(runtime) = store.upgrade().map(|store| store.runtime.clone()) {
        runtime
            .sleep(std::mem::replace(&mut pause, POLL_INTERVAL))
            .await;
        let Some(store) = store.upgrade() else { return };
        let (config, began) = (&store.router.config, runtime.monotonic());
        let [delay, interval] =
            [config.compare_after_ms, config.compare_interval_ms].map(Duration::from_millis);
        turns.retain(|range, _| store.router.ranges.of(*range).is_some());
        let mut due = Vec::new();
        for replica in store.router.replicas() {
            let range = replica.state().range;
            let first = || Turn {
                due: began + delay,
                from: Bytes::new(),
            };
            let turn = turns.entry(range).or_insert_with(first);
            if turn.due <= began && replica.is_presumed_leader() {
                match replica.group().status().membership.voters().len() {
                    ..2 => turn.due = began + delay,
                    _ => due.push((turn.due, range, replica)),
                }
            }
        }
        let Some((_, range, replica)) =
            due.into_iter().min_by_key(|(due, range, _)| (*due, *range))
        else {
            continue;
        };
        let Some(turn) = turns.get_mut(&range) else {
            continue;
        };
        let generation = replica.state().descriptor().generation;
        match store
            .compare_piece(range, generation, turn.from.clone())
            .await
        {
            // That piece is repeated when the voter is back.
            Ok(comparison) if !comparison.unanswered.is_empty() => turn.due = began + delay,
            Ok(Comparison {
                next: Some(next), ..
            }) => turn.from = next,
            Ok(_) => (turn.due, turn.from) = (began + interval, Bytes::new()),
            Err(refusal) => {
                tracing::debug!(range, error = %into_error(refusal), "could not compare replicas");
                turn.due = began + delay;
            }
        }
        let took = runtime.monotonic().saturating_sub(began);
        pause = (took * PAUSE_FACTOR).clamp(PAUSE.0, PAUSE.1).min(interval);
    }
}

/// Drops the captures that no leader asks for, as after a replay of the log, until the node is dropped.
pub(super) async fn drop_stale_captures(store: Weak<Store>) {
    let mut seen = BTreeSet::new();
    while let Some(runtime) = store.upgrade().map(|store| store.runtime.clone()) {
        runtime.sleep(CAPTURE_SWEEP_INTERVAL).await;
        let Some(store) = store.upgrade() else { return };
        let remaining = store.router.replicas().into_iter().filter_map(|replica| {
            let mut capture = replica.state().capture.lock();
            capture.take_if(|(id, _)| seen.contains(id));
            capture.as_ref().map(|(id, _)| *id)
        });
        seen = remaining.collect();
    }
}
