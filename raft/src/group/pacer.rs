//! Paces append requests. openraft keeps one request in flight per peer, and each costs both nodes and the
//! peer's disk about the same regardless of its size.
//!
//! * **A commit-only request is superseded by one with entries.** openraft issues it as soon as the commit
//!   index advances. Under load, new entries follow moments later and would wait for its response: without
//!   pacing, one message in four is empty and delays another. That also holds once it is in flight.
//! * **Appends to followers outside the quorum are batched.** With three members a commit needs one follower.
//!   The slower one receives its entries up to [`BATCH_DELAY`] later, many per request. If the faster
//!   follower stops responding, the other overtakes it with its next response and is no longer delayed.
//! * **A spared node stays outside the quorum** while other followers are as near and keep up.
//! * **A busy peer gets fewer requests.** Both delays grow with the time that its responses take beyond the
//!   shortest seen, which is time spent in queues.
//!
//! Invariant (no false acknowledgements): a superseded request gets no response. openraft learns the peer's
//! state from the response to a later request.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{BoxStream, Fuse, Stream, unfold};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;

use super::types::Types;
use crate::ids::{NodeId, ReplicaId};
use crate::membership::Membership;

/// How long a commit-only request waits to be superseded.
const COMMIT_ONLY_DELAY: Duration = Duration::from_millis(10);
/// Delay between a response and the next request for a peer that the quorum does not need.
const BATCH_DELAY: Duration = Duration::from_millis(4);
/// That delay grows by this multiple of a peer's queueing time.
const QUEUEING_FACTOR: u32 = 16;
/// The most that it grows.
const EXTRA_DELAY_MAX: Duration = Duration::from_millis(100);
/// The delay of a commit-only request grows this many times less. Follower reads wait for it.
const COMMIT_ONLY_DIVISOR: u32 = 4;
/// A spared peer counts as so many entries behind. That many commits wait for it when the other followers stall.
const SPARED_HANDICAP: u64 = 2;
/// A peer is as near as the spared one if its round trip takes at most a quarter and this much longer.
const NEAR_MARGIN: Duration = Duration::from_millis(1);
/// A request with this many entries indicates a backlog, so the next one is not delayed.
const MANY_ENTRIES: usize = 64;
/// The same for bytes of commands.
const MANY_BYTES: usize = 64 << 10;

type RaftAppendRequest = AppendEntriesRequest<Types>;

/// The replication progress of a leader's peers.
#[derive(Debug, Default)]
pub(super) struct AppendPacer {
    state: Mutex<PacerState>,
    spared: Arc<SparedNode>,
}

/// See [`crate::Host::spare`].
pub(crate) type SparedNode = Mutex<Option<NodeId>>;

#[derive(Debug, Default)]
struct PacerState {
    /// A commit needs a majority of each of its voter sets.
    membership: Membership,
    /// The last index that each peer has acknowledged as durable.
    stored: BTreeMap<ReplicaId, u64>,
    round_trips: BTreeMap<ReplicaId, RoundTrips>,
}

/// How long a peer takes to store entries.
#[derive(Debug)]
struct RoundTrips {
    shortest: Duration,
    average: Duration,
}

impl AppendPacer {
    /// For a group with these members.
    pub(super) fn new(membership: Membership, spared: &Arc<SparedNode>) -> Self {
        let (state, spared) = (Mutex::default(), Arc::clone(spared));
        let pacer = Self { state, spared };
        pacer.set_members(membership);
        pacer
    }

    /// Replaces the voter sets.
    pub(super) fn set_members(&self, membership: Membership) {
        self.state.lock().membership = membership;
    }

    /// Clears a peer's progress.
    pub(super) fn forget(&self, peer: ReplicaId) {
        let mut state = self.state.lock();
        state.stored.remove(&peer);
        state.round_trips.remove(&peer);
    }

    /// A peer has taken `elapsed` to store entries.
    pub(super) fn note_round_trip(&self, peer: ReplicaId, elapsed: Duration) {
        let mut state = self.state.lock();
        let trips = state.round_trips.entry(peer).or_insert(RoundTrips {
            shortest: elapsed,
            average: elapsed,
        });
        trips.shortest = trips.shortest.min(elapsed);
        trips.average = (trips.average * 7 + elapsed) / 8;
    }

    /// What a peer's load adds to the delay of a request that no commit waits for.
    fn extra_delay(&self, peer: ReplicaId) -> Duration {
        let queueing = |trips: &RoundTrips| trips.average.saturating_sub(trips.shortest);
        let queueing = self.state.lock().round_trips.get(&peer).map(queueing);
        (queueing.unwrap_or_default() * QUEUEING_FACTOR).min(EXTRA_DELAY_MAX)
    }

    /// A peer has entries up to `index` on disk.
    pub(super) fn note_stored(&self, peer: ReplicaId, index: u64) {
        self.state.lock().stored.insert(peer, index);
    }

    /// Whether the leader and the voters ahead of `peer` form a quorum without it. Of two peers at the same
    /// index, the one with the higher id counts as ahead.
    pub(super) fn can_wait(&self, peer: ReplicaId) -> bool {
        let state = &*self.state.lock();
        let spared = (*self.spared.lock()).and_then(|node| state.spared_replica(node));
        let rank = |replica| {
            let handicap = SPARED_HANDICAP * u64::from(Some(replica) == spared);
            Some((
                state.stored.get(&replica)?.saturating_sub(handicap),
                replica,
            ))
        };
        let voters_ahead = |config: &BTreeSet<ReplicaId>| {
            let others = config.iter().filter(|other| **other != peer);
            others.filter(|other| rank(**other) > rank(peer)).count()
        };
        let needed = |config: &BTreeSet<ReplicaId>| config.len() / 2;
        let mut configs = state.membership.configs.iter();
        configs.all(|config| voters_ahead(config) >= needed(config))
    }
}

impl PacerState {
    /// The peer on a node, if no other is much farther away.
    fn spared_replica(&self, node: NodeId) -> Option<ReplicaId> {
        let mut members = self.membership.members.iter();
        let (replica, _) = members.find(|(_, at)| at.node == node)?;
        let near = self.round_trips.get(replica)?.shortest * 5 / 4 + NEAR_MARGIN;
        let mut all = self.round_trips.values();
        all.all(|other| other.shortest <= near).then_some(*replica)
    }
}

/// Applies pacing to the request stream of a peer.
pub(super) fn paced<S>(
    requests: S,
    pacer: Arc<AppendPacer>,
    peer: ReplicaId,
) -> BoxStream<'static, RaftAppendRequest>
where
    S: Stream<Item = RaftAppendRequest> + Send + Unpin + 'static,
{
    // The first request may be a probe of the peer's log position.
    let is_urgent = true;
    unfold(
        (requests.fuse(), is_urgent),
        move |(mut requests, is_urgent)| {
            let pacer = Arc::clone(&pacer);
            async move {
                let extra = pacer.extra_delay(peer);
                if !is_urgent && pacer.can_wait(peer) {
                    // Sleep before pulling the request, so that it includes entries appended meanwhile.
                    tokio::time::sleep(BATCH_DELAY + extra).await;
                }
                let first = requests.next().await?;
                let request = if first.entries.is_empty() {
                    let delay = COMMIT_ONLY_DELAY + extra / COMMIT_ONLY_DIVISOR;
                    coalesce_commit_only(first, &mut requests, delay).await
                } else {
                    first
                };
                let has_backlog = suggests_backlog(&request);
                Some((request, (requests, has_backlog)))
            }
        },
    )
    .fuse()
    .boxed()
}

/// Sends the next request, and returns its response or that of a request that supersedes it. `None` at the end.
pub(super) async fn send_next<F: Future>(
    requests: &mut BoxStream<'static, RaftAppendRequest>,
    send: impl Fn(RaftAppendRequest) -> F,
) -> Option<F::Output> {
    let mut request = requests.next().await?;
    loop {
        let is_commit_only = request.entries.is_empty();
        tokio::select! {
            biased;
            response = send(request) => return Some(response),
            Some(later) = requests.next(), if is_commit_only => request = later,
        }
    }
}

/// Whether the request is so large that more entries are probably waiting to be sent.
fn suggests_backlog(request: &RaftAppendRequest) -> bool {
    let bytes = request.entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Normal(command) => command.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    });
    request.entries.len() >= MANY_ENTRIES || bytes.sum::<usize>() >= MANY_BYTES
}

/// Returns the empty request `commit_only`, or a later one that supersedes it within the delay.
async fn coalesce_commit_only<S>(
    commit_only: RaftAppendRequest,
    requests: &mut Fuse<S>,
    delay: Duration,
) -> RaftAppendRequest
where
    S: Stream<Item = RaftAppendRequest> + Unpin,
{
    let mut request = commit_only;
    let mut delay = pin!(tokio::time::sleep(delay));
    while request.entries.is_empty() {
        let later = tokio::select! {
            biased;
            later = requests.next() => later,
            () = &mut delay => None,
        };
        // The delay is over or the stream has ended. A probe of the peer's log position is also empty, but it
        // is the only request of its stream, so it is not delayed.
        let Some(later) = later else { break };
        request = later;
    }
    request
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;
    use crate::group::convert;
    use crate::group::types::{Command, RaftEntry};
    use crate::ids::LogPosition;
    use crate::transport::Vote;

    const PEER: ReplicaId = ReplicaId(2);

    fn members(configs: &[&[u64]]) -> Membership {
        let config = |ids: &&[u64]| ids.iter().copied().map(ReplicaId).collect();
        Membership {
            configs: configs.iter().map(config).collect(),
            ..Membership::default()
        }
    }

    fn pacer_of(membership: Membership) -> AppendPacer {
        AppendPacer::new(membership, &Arc::default())
    }

    #[test]
    fn a_spared_peer_waits_while_the_other_is_near_and_keeps_up() {
        let (mut membership, other) = (members(&[&[1, 2, 3]]), ReplicaId(3));
        let (node, store) = (NodeId(7), crate::ids::StoreId(1));
        (membership.members).insert(other, crate::membership::NodeAndStore { node, store });
        let waits = |peer_ms, lead: u64| {
            let pacer = AppendPacer::new(membership.clone(), &Arc::new(Mutex::new(Some(node))));
            for (replica, ms, index) in [(PEER, peer_ms, 10), (other, 4, 10 + lead)] {
                pacer.note_round_trip(replica, Duration::from_millis(ms));
                pacer.note_stored(replica, index);
            }
            [PEER, other].map(|replica| pacer.can_wait(replica))
        };
        assert_eq!(waits(5, 1), [false, true]);
        assert_eq!(waits(5, 3), [true, false]);
        assert_eq!(waits(40, 1), [true, false]);
    }

    /// A request with `count` entries after entry `after`, and `after` as its commit index.
    fn request(after: u64, count: u64) -> RaftAppendRequest {
        let id = |index| convert::log_id(LogPosition { term: 1, index });
        let entry = |index| RaftEntry {
            log_id: id(index),
            payload: EntryPayload::Normal(Command(bytes::Bytes::new())),
        };
        let vote = Vote {
            term: 1,
            candidate: ReplicaId(1),
            committed: true,
        };
        RaftAppendRequest {
            vote: convert::raft_vote(&vote),
            prev_log_id: Some(id(after)),
            entries: (after + 1..=after + count).map(entry).collect(),
            leader_commit: Some(id(after)),
        }
    }

    fn stream_of(
        requests: mpsc::Receiver<RaftAppendRequest>,
        pacer: &Arc<AppendPacer>,
    ) -> BoxStream<'static, RaftAppendRequest> {
        let next = |mut requests: mpsc::Receiver<RaftAppendRequest>| async {
            requests.recv().await.map(|request| (request, requests))
        };
        paced(unfold(requests, next).boxed(), Arc::clone(pacer), PEER)
    }

    #[test]
    fn delays_grow_with_queueing_and_not_with_distance() {
        let (pacer, ms) = (AppendPacer::default(), Duration::from_millis);
        (0..50).for_each(|_| pacer.note_round_trip(PEER, ms(80)));
        assert_eq!(pacer.extra_delay(PEER), Duration::ZERO);
        pacer.note_round_trip(PEER, ms(88));
        assert_eq!(pacer.extra_delay(PEER), ms(16));
        (0..50).for_each(|_| pacer.note_round_trip(PEER, ms(500)));
        assert_eq!(pacer.extra_delay(PEER), EXTRA_DELAY_MAX);
        pacer.forget(PEER);
        assert_eq!(pacer.extra_delay(PEER), Duration::ZERO);
    }

    #[test]
    fn appends_outside_the_quorum_can_wait() {
        let (a, b, c) = (ReplicaId(2), ReplicaId(3), ReplicaId(4));
        let pacer = pacer_of(members(&[&[1, 2, 3]]));
        assert!(!pacer.can_wait(a) && !pacer.can_wait(b), "nothing is known");
        pacer.note_stored(a, 5);
        assert!(!pacer.can_wait(a) && pacer.can_wait(b));
        pacer.note_stored(b, 5);
        assert_ne!(
            pacer.can_wait(a),
            pacer.can_wait(b),
            "one of two that are level"
        );
        pacer.note_stored(b, 9);
        assert!(
            pacer.can_wait(a) && !pacer.can_wait(b),
            "the other has failed to answer"
        );
        pacer.forget(b);
        assert!(!pacer.can_wait(a), "a new connection proves nothing");
        // The leader needs two followers among five voters; in joint consensus, one in each set of three.
        pacer.set_members(members(&[&[1, 2, 3, 4, 5]]));
        pacer.note_stored(b, 9);
        assert!(!pacer.can_wait(a) && !pacer.can_wait(b) && pacer.can_wait(c));
        pacer.set_members(members(&[&[1, 2, 3], &[1, 2, 4]]));
        assert!(
            !pacer.can_wait(a),
            "the second voter set has no other follower ahead"
        );
        assert!(pacer.can_wait(c));
    }

    #[tokio::test(start_paused = true)]
    async fn appends_outside_the_quorum_are_delayed_unless_there_is_a_backlog() {
        let pacer = Arc::new(pacer_of(members(&[&[1, 2, 3]])));
        let (send, requests) = mpsc::channel(4);
        let mut sent = stream_of(requests, &pacer);
        pacer.note_stored(ReplicaId(3), 7);
        for each in [
            request(1, 1),
            request(2, 200),
            request(202, 1),
            request(203, 1),
        ] {
            send.send(each).await.unwrap();
        }
        assert!(
            sent.next().now_or_never().is_some(),
            "the first is a question"
        );
        let early = BATCH_DELAY - Duration::from_millis(1);
        assert!(timeout(early, sent.next()).await.is_err(), "it waits");
        assert_eq!(sent.next().await.unwrap().entries.len(), 200);
        assert!(
            sent.next().now_or_never().is_some(),
            "there was more behind"
        );
        pacer.note_stored(PEER, 203);
        assert!(sent.next().now_or_never().is_some(), "it is in front");
    }

    #[tokio::test(start_paused = true)]
    async fn entries_supersede_a_commit_only_request() {
        let (send, requests) = mpsc::channel(4);
        let mut sent = stream_of(requests, &Arc::default());
        for each in [request(2, 0), request(2, 0), request(2, 3)] {
            send.send(each).await.unwrap();
        }
        let next = sent.next().now_or_never().flatten();
        assert_eq!(next.unwrap().entries.len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_only_request_is_sent_after_the_delay() {
        let (send, requests) = mpsc::channel(4);
        let mut sent = stream_of(requests, &Arc::default());
        send.send(request(2, 0)).await.unwrap();
        let early = COMMIT_ONLY_DELAY - Duration::from_millis(1);
        assert!(timeout(early, sent.next()).await.is_err(), "it waits");
        let commit_only = timeout(Duration::from_millis(2), sent.next()).await;
        assert!(commit_only.unwrap().unwrap().entries.is_empty());
        // A later request is not lost.
        send.send(request(2, 1)).await.unwrap();
        assert_eq!(sent.next().await.unwrap().entries.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn entries_wait_for_entries_in_flight_and_not_for_a_commit_only_request() {
        let ms = Duration::from_millis;
        for (first, answered, after) in [(0, 3, ms(60)), (1, 1, ms(40))] {
            let (send, requests) = mpsc::channel(4);
            let mut sent = stream_of(requests, &Arc::default());
            let round_trip = |request: RaftAppendRequest| async move {
                tokio::time::sleep(ms(40)).await;
                request.entries.len()
            };
            let write = async {
                send.send(request(2, first)).await.unwrap();
                tokio::time::sleep(ms(20)).await;
                send.send(request(2 + first, 3)).await.unwrap();
            };
            let response = timeout(after + ms(3), send_next(&mut sent, round_trip));
            assert_eq!(tokio::join!(response, write).0, Ok(Some(answered)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_is_sent_at_once() {
        let (send, requests) = mpsc::channel(4);
        let mut sent = stream_of(requests, &Arc::default());
        send.send(request(2, 0)).await.unwrap();
        drop(send);
        let probe = sent.next().now_or_never().flatten();
        assert!(probe.unwrap().entries.is_empty());
        assert!(sent.next().await.is_none());
        assert!(sent.next().await.is_none(), "and may be asked again");
    }
}
