//! The watchdog of a node: detects a disk that hangs or fails, withdraws the node from its ranges, and exchanges
//! [`Notice`]s with the other nodes. `docs/internals/disk-faults.md` has the argument.
//!
//! It runs on its own thread with its own connections, and takes no lock that is held during IO. So it goes on
//! when all workers of the node's runtime wait for the disk.
//!
//! Invariant: a node withdraws only in favour of nodes that have just answered it and have no trouble.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use pontoon_raft::NodeId;
use tokio::task::JoinHandle;

use crate::Feature;
use crate::cluster::{Call, CallAnswer, NodeState, Notice, Peers, Recipient, TroubleKind};
use crate::error::Error;
use crate::events::EventKind;
use crate::fault::Fault;
use crate::routing::Router;
use crate::shell::{DiskSample, DiskSensor, PendingIo, Runtime};
use crate::store::Store;
use crate::store::disk_faults::{FaultDetector, SAMPLE_INTERVAL};

/// The time for the answer to a notice.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
/// A node can take over for this long after its last answer.
const WELL_FOR: Duration = Duration::from_secs(3);
/// A node in trouble is asked for its state when it has sent no notice for this long.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);
/// A node gives up its transactions when it has been withdrawn for this long. No successor is elected earlier.
const ABANDON_AFTER: Duration = Duration::from_secs(2);

/// What a watchdog observes and sends with.
#[derive(Clone, Default)]
pub struct WatchdogParts {
    /// Without one, only the Raft log is observed.
    pub sensor: Option<Arc<dyn DiskSensor>>,
    /// Carries the notices. Its connections must run on the runtime of their first caller.
    pub peers: Option<Arc<dyn Peers>>,
}

struct Watchdog {
    parts: WatchdogParts,
    /// The runtime of the watchdog's thread.
    runtime: Runtime,
    detector: FaultDetector,
    /// Whether this node had a trouble in the last round.
    had_trouble: bool,
    /// The disk troubles of all nodes in the last round.
    known: BTreeSet<(NodeId, TroubleKind)>,
    /// The nodes to which the ranges are left.
    substitutes: BTreeSet<NodeId>,
    withdrawn_at: Option<Duration>,
    /// The last notice to each node; one is under way at a time.
    calls: BTreeMap<NodeId, JoinHandle<()>>,
    /// The last task that was started to wake a worker of the node's runtime.
    nudge: Option<JoinHandle<()>>,
}

impl Store {
    /// Starts the watchdog, which runs until its task is aborted or the store is dropped.
    pub(crate) async fn start_watchdog(
        self: &Arc<Self>,
        parts: WatchdogParts,
    ) -> Result<JoinHandle<()>, Error> {
        let store = Arc::downgrade(self);
        let run = |runtime| {
            let watchdog = Watchdog {
                parts,
                runtime,
                detector: FaultDetector::default(),
                had_trouble: false,
                known: BTreeSet::new(),
                substitutes: BTreeSet::new(),
                withdrawn_at: None,
                calls: BTreeMap::new(),
                nudge: None,
            };
            watchdog.run(store)
        };
        self.runtime.spawn_on_own_thread("watchdog", run).await
    }

    /// Records the notice of another node, and returns this node's.
    pub(crate) fn answer_notice(&self, notice: Notice) -> Notice {
        if notice.is_withdrawn {
            self.take_over_from(&notice);
        }
        let troubles = &self.router.troubles;
        troubles.receive(notice, self.runtime.monotonic());
        troubles.own()
    }

    /// Wakes the quiescent ranges of a withdrawn node, so that they elect a leader, and ends the transactions
    /// that it has abandoned.
    fn take_over_from(&self, notice: &Notice) {
        let abandoned: Arc<[_]> = notice.abandoned.as_slice().into();
        for replica in self.router.replicas() {
            let group = replica.group();
            let leader = group.leader_hint().map(|leader| leader.node_store.node);
            if leader == Some(notice.node) {
                group.wake();
            }
            if abandoned.is_empty() {
                continue;
            }
            let state = replica.state();
            state.heartbeats.expire(notice.node, Arc::clone(&abandoned));
            for owner in state.locks.remote_owners() {
                if owner.node == notice.node && abandoned.binary_search(&owner.txn).is_ok() {
                    state.locks.release_remote(owner.txn);
                }
            }
        }
    }
}

impl Watchdog {
    async fn run(mut self, store: Weak<Store>) {
        loop {
            self.runtime.sleep(SAMPLE_INTERVAL).await;
            let Some(store) = store.upgrade() else {
                return;
            };
            self.run_round(&store);
        }
    }

    fn run_round(&mut self, store: &Store) {
        let (troubles, now) = (&store.router.troubles, self.runtime.monotonic());
        let mut sample = self.sample(store);
        troubles.set(TroubleKind::StoreFailed, sample.fatal.take());
        let verdict = self.detector.observe(sample);
        troubles.set(TroubleKind::DiskHangs, verdict.hangs);
        troubles.set(TroubleKind::DiskFails, verdict.fails);
        if verdict.is_stalled && self.nudge.as_ref().is_none_or(JoinHandle::is_finished) {
            // If the blocked worker was the last to poll for timers and sockets, the others sleep until they
            // get a task.
            self.nudge = Some(store.runtime.spawn(async {}));
        }
        let own = troubles.own();
        self.withdraw_or_return(store, own.disables_disk(), now);
        troubles.set_state(verdict.is_stalled, self.withdrawn_at.is_some());
        let abandons = (self.withdrawn_at).is_some_and(|at| now >= at + ABANDON_AFTER)
            && !store.router.planted.has(Fault::KeepsLocksOfHangingNode);
        if abandons || !own.abandoned.is_empty() {
            store.txn_context.update_abandoned(abandons);
        }
        let is_news = !own.troubles.is_empty() || self.had_trouble;
        if is_news {
            troubles.note_own_trouble(!self.had_trouble, now);
        }
        self.had_trouble = !own.troubles.is_empty();
        // With the answers to a stall, the node can withdraw as soon as that counts as a hang.
        self.send_notices(store, is_news || verdict.is_stalled, now);
        self.record_changes(&store.router);
    }

    fn sample(&self, store: &Store) -> DiskSample {
        let sensor = self.parts.sensor.as_ref();
        let mut sample = sensor.map(|sensor| sensor.sample()).unwrap_or_default();
        let log = store.log.stats();
        if log.is_busy && !log.waits_for_space {
            sample.pending.push(PendingIo {
                what: "a write to the Raft log".to_owned(),
                progress: (0, log.batches),
            });
        }
        sample
    }

    fn withdraw_or_return(&mut self, store: &Store, is_disk_disabled: bool, now: Duration) {
        let router = &store.router;
        let mut substitutes = BTreeSet::new();
        if is_disk_disabled && !router.planted.has(Fault::LeadsOnHangingDisk) {
            let since = now.saturating_sub(WELL_FOR);
            substitutes = router.troubles.well_since(since, &self.substitutes);
        }
        if substitutes == self.substitutes {
            return;
        }
        // The node stops serving if the others can run the cluster, which takes a majority of range 1.
        let system = router.view_cache.system_members();
        let well = system
            .iter()
            .filter(|member| substitutes.contains(&member.node_store.node));
        let is_withdrawn = 2 * well.count() > system.len();
        self.withdrawn_at = is_withdrawn.then(|| self.withdrawn_at.unwrap_or(now));
        store.host.withdraw_in_favour_of(substitutes.clone());
        self.substitutes = substitutes;
    }

    /// Sends this node's notice to all others if `is_news`, and else to those whose troubles may have ended.
    fn send_notices(&mut self, store: &Store, is_news: bool, now: Duration) {
        let (router, Some(peers)) = (&store.router, &self.parts.peers) else {
            return;
        };
        let unconfirmed = (router.troubles).unconfirmed_since(now.saturating_sub(CONFIRM_AFTER));
        if !is_news && unconfirmed.is_empty() {
            return;
        }
        let rows = router.view().nodes.into_iter().map(|status| status.row);
        let members = rows.filter(|row| row.state != NodeState::Gone);
        let mut others: BTreeSet<_> = members.map(|row| row.node_store.node).collect();
        others.remove(&router.id());
        router.troubles.retain(&others);
        self.calls.retain(|_, call| !call.is_finished());
        let version = router.view_cache.cluster_version();
        for node in if is_news { others } else { unconfirmed } {
            if self.calls.contains_key(&node) {
                continue;
            }
            let call = match version.supports(Feature::Troubles) {
                true => Call::Notice(router.troubles.own()),
                // Every release answers this.
                false => Call::OpenTxns(Vec::new()),
            };
            let called = peers.call(Recipient::Node(node), call);
            let (runtime, troubles) = (self.runtime.clone(), Arc::clone(&router.troubles));
            let exchange = async move {
                let notice = match runtime.timeout(ANSWER_TIME_MAX, called).await {
                    Some(Ok(CallAnswer::Notice(notice))) => notice,
                    Some(Ok(_)) => Notice {
                        node,
                        ..Notice::default()
                    },
                    _ => return,
                };
                troubles.receive(notice, runtime.monotonic());
            };
            self.calls.insert(node, self.runtime.spawn(exchange));
        }
    }

    /// Records the beginning and the end of each node's disk trouble.
    fn record_changes(&mut self, router: &Router) {
        let mut known = BTreeSet::new();
        for (node, notice) in router.troubles.all() {
            for trouble in notice.troubles {
                let event = match trouble.kind {
                    TroubleKind::DiskHangs => EventKind::DiskHanging,
                    _ if trouble.kind.disables_disk() => EventKind::DiskFailed,
                    // The component that has raised it records it.
                    _ => continue,
                };
                known.insert((node, trouble.kind));
                if !self.known.contains(&(node, trouble.kind)) {
                    record(router, node, event, &trouble.describe(node));
                }
            }
        }
        let nodes = |all: &BTreeSet<(NodeId, _)>| BTreeSet::from_iter(all.iter().map(|of| of.0));
        for node in nodes(&self.known).difference(&nodes(&known)) {
            if !router.view_cache.is_gone(*node) {
                let message = format!("the disk of {node} works again");
                record(router, *node, EventKind::DiskBack, &message);
            }
        }
        self.known = known;
    }
}

/// Records an event of `node` on the first other node that is alive, since its own would wait for its disk and end
/// with its process. It also goes to the log of `node`; the other nodes log their diagnosis.
fn record(router: &Router, node: NodeId, event: EventKind, message: &str) {
    let mut others = router.view_cache.alive().into_iter();
    let version = router.view_cache.cluster_version();
    let witness = others.find(|other| *other != node && version.supports(Feature::Troubles));
    if witness.unwrap_or(node) == router.id() {
        router.record_event(event, message);
    } else if node == router.id() {
        event.log(message, None);
    }
}
