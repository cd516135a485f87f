//! The rebuild of an emptied store, and [`SpareCheck`], which must pass before a store is emptied.
//!
//! The node keeps its id, and has forgotten the votes and entries of its replicas. So it treats them all as removed:
//! the coordinator finds them lost, takes them out of their ranges, and adds new ones.
//!
//! Invariant: an emptied store opens no replica id that was drawn before it was emptied. It opens none at all until
//! it has drawn an id itself, which is above all those.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::join_all;
use pontoon_raft::{NodeId, ReplicaId};

use crate::cluster::{
    Call, CallAnswer, Overview, PeerError, Peers, RangeReport, Recipient, TroubleKind, ViewCache,
};
use crate::error::Error;
use crate::events::EventKind;
use crate::fault::Fault;
use crate::keys::{Malformed, meta};
use crate::range::{ALL_REPLICAS_REMOVED, into_error};
use crate::shell::Runtime;
use crate::storage::{Engine, Space, WriteBatch};
use crate::store::Store;

/// The highest closed id of a store that has not drawn one yet. The next value would mean a merge.
const ALL_CLOSED: ReplicaId = ReplicaId(ALL_REPLICAS_REMOVED - 1);
/// The pause between two steps of a rebuild.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for an answer of another node.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(3);

/// The value at [`meta::EMPTIED`]: the id (8 bytes), then the damage.
struct Emptied {
    closed_up_to: ReplicaId,
    /// Why the store was emptied; empty once it is rebuilt.
    damage: String,
}

impl Emptied {
    fn read(engine: &dyn Engine) -> Result<Option<Self>, Error> {
        let Some(mut stored) = engine.get(Space::Meta, meta::EMPTIED)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            closed_up_to: ReplicaId(stored.try_get_u64().map_err(|_| Malformed)?),
            damage: String::from_utf8_lossy(&stored).into_owned(),
        }))
    }

    fn stage(&self, batch: &mut WriteBatch) {
        let stored = [&self.closed_up_to.0.to_be_bytes(), self.damage.as_bytes()].concat();
        batch.put(Space::Meta, meta::EMPTIED, Bytes::from(stored));
    }
}

/// Stages the mark of a store that has lost its replicas through `damage`, which must not be empty. The mark must be
/// durable before the node starts.
pub(crate) fn stage_emptied(damage: &str, batch: &mut WriteBatch) {
    let emptied = Emptied {
        closed_up_to: ALL_CLOSED,
        damage: damage.to_owned(),
    };
    emptied.stage(batch);
}

/// The id up to which the replicas of all ranges are closed on an emptied store.
pub(super) fn closed_up_to(engine: &dyn Engine) -> Result<Option<ReplicaId>, Error> {
    Ok(Emptied::read(engine)?.map(|emptied| emptied.closed_up_to))
}

/// Reports an unfinished rebuild, and takes its steps until it ends or the node is dropped.
pub(super) async fn follow_rebuild(store: Weak<Store>) {
    while let Some(strong) = store.upgrade() {
        match strong.advance_rebuild().await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "the rebuild waits"),
        }
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(POLL_INTERVAL).await;
    }
}

impl Store {
    /// Whether the store was emptied, and is not known to be whole again.
    pub(crate) fn is_rebuilding(&self) -> bool {
        let emptied = Emptied::read(&*self.engine);
        !emptied.is_ok_and(|emptied| emptied.is_none_or(|emptied| emptied.damage.is_empty()))
    }

    /// The initialized replicas on which the cluster can rely: none if the store or its disk is in trouble.
    pub(crate) fn sound_replicas(&self) -> Vec<(u64, ReplicaId)> {
        let own = self.router.troubles.own();
        let is_sound = !own.disables_disk() && !own.is_damaged();
        let replicas = self.router.replicas().into_iter();
        let sound = replicas.filter(|replica| is_sound && replica.state().is_initialized());
        let ids = sound.map(|replica| (replica.state().range, replica.group().replica()));
        ids.collect()
    }

    /// Returns whether nothing is left to do.
    async fn advance_rebuild(&self) -> Result<bool, Error> {
        let emptied = Emptied::read(&*self.engine)?;
        let Some(mut emptied) = emptied.filter(|emptied| !emptied.damage.is_empty()) else {
            return Ok(true);
        };
        let (router, node) = (&self.router, self.router.id());
        router
            .troubles
            .set(TroubleKind::Rebuilding, Some(emptied.damage.clone()));
        if emptied.closed_up_to == ALL_CLOSED {
            emptied.closed_up_to = self.draw_replica_id().await?;
            if router.planted.has(Fault::ReopensLostReplicas) {
                emptied.closed_up_to = ReplicaId(0);
            }
            self.store_emptied(&emptied).await?;
            let message = format!(
                "the store of {node} is emptied, and rebuilt from the other nodes: {}",
                emptied.damage
            );
            router.record_event(EventKind::Damage, message);
            return Ok(false);
        }
        let answer = router.call_node(node, Call::Overview).await;
        let CallAnswer::Overview(overview) = answer.map_err(into_error)? else {
            return Ok(false);
        };
        let is_whole = |range: &RangeReport| is_whole(range, node, emptied.closed_up_to);
        if !overview.gaps().is_empty() || !overview.ranges.iter().all(is_whole) {
            return Ok(false);
        }
        emptied.damage.clear();
        self.store_emptied(&emptied).await?;
        router.troubles.set(TroubleKind::Rebuilding, None);
        let message = format!("the store of {node} is rebuilt, and all ranges have their replicas");
        router.record_event(EventKind::Repair, message);
        Ok(true)
    }

    async fn store_emptied(&self, emptied: &Emptied) -> Result<(), Error> {
        let mut batch = WriteBatch::default();
        emptied.stage(&mut batch);
        self.write_engine(batch).await?;
        self.sync_engine().await
    }
}

/// Whether a range has replaced any replica that `node` has lost. Until then it has that one, an even number of
/// voters, or a learner.
fn is_whole(range: &RangeReport, node: NodeId, closed_up_to: ReplicaId) -> bool {
    let membership = &range.membership;
    let mut members = membership.members.iter();
    range.is_membership_stable
        && membership.learners().is_empty()
        && membership.members.len() % 2 == 1
        && !members.any(|(replica, member)| member.node == node && *replica <= closed_up_to)
}

/// Asks the other nodes whether the cluster can do without the replicas of `node`.
pub(crate) struct SpareCheck<'a> {
    pub(crate) runtime: &'a Runtime,
    pub(crate) peers: &'a dyn Peers,
    pub(crate) view_cache: &'a ViewCache,
    pub(crate) node: NodeId,
}

/// The sound replicas of each node that has answered.
type SoundReplicas = BTreeMap<NodeId, BTreeSet<(u64, ReplicaId)>>;

impl SpareCheck<'_> {
    /// Why it cannot, as a clause; `None` if each range has a majority of sound replicas elsewhere.
    pub(crate) async fn why_needed(&self) -> Option<String> {
        self.check().await.err()
    }

    /// The same for a node that is down. The ranges that it has led must have new leaders: a quiescent one would not
    /// notice that the node returns without it.
    pub(crate) async fn why_needed_while_down(&self) -> Option<String> {
        let overview = match self.check().await {
            Ok(overview) => overview,
            Err(why) => return Some(why),
        };
        let mut ranges = overview.ranges.iter();
        let led = ranges.find(|range| range.leader.node_store.node == self.node);
        led.map(|_| "some ranges have no new leader yet".to_owned())
    }

    async fn check(&self) -> Result<Overview, String> {
        let overview = self.fetch_overview().await?;
        let others = overview.view.nodes.iter().filter(|status| status.alive);
        let others = others.filter(|status| status.row.node_store.node != self.node);
        let asked = others.map(async |status| {
            let node = status.row.node_store.node;
            if self.view_cache.address(node).is_none() {
                self.view_cache.set_address(node, status.row.rpc.clone());
            }
            match self.ask(node, Call::SoundReplicas).await {
                Ok(CallAnswer::Replicas(replicas)) => (node, replicas.into_iter().collect()),
                _ => (node, BTreeSet::new()),
            }
        });
        let sound: SoundReplicas = join_all(asked).await.into_iter().collect();
        if !overview.gaps().is_empty() {
            return Err("some ranges have no leader".to_owned());
        }
        let mut ranges = overview.ranges.iter();
        match ranges.find(|range| !has_sound_majority(range, &sound)) {
            Some(range) => Err(format!(
                "range {} has no majority of sound replicas on the other nodes",
                range.descriptor.range
            )),
            None => Ok(overview),
        }
    }

    async fn fetch_overview(&self) -> Result<Overview, String> {
        let mut last_error = String::new();
        for status in self.view_cache.view().nodes {
            let node = status.row.node_store.node;
            if node == self.node || self.view_cache.is_gone(node) {
                continue;
            }
            match self.ask(node, Call::Overview).await {
                Ok(CallAnswer::Overview(overview)) => return Ok(overview),
                Ok(_) | Err(PeerError::Refused(_)) => {}
                Err(error) => last_error = format!(" ({node}: {error})"),
            }
        }
        Err(format!("they have no coordinator{last_error}"))
    }

    async fn ask(&self, node: NodeId, call: Call) -> Result<CallAnswer, PeerError> {
        let called = self.peers.call(Recipient::Node(node), call);
        let answer = self.runtime.timeout(ANSWER_TIME_MAX, called).await;
        answer.unwrap_or(Err(PeerError::Lost))
    }
}

fn has_sound_majority(range: &RangeReport, sound: &SoundReplicas) -> bool {
    let is_sound = |replica: &&ReplicaId| {
        let member = range.membership.members.get(replica);
        let held = member.and_then(|member| sound.get(&member.node));
        held.is_some_and(|held| held.contains(&(range.descriptor.range, **replica)))
    };
    let mut configs = range.membership.configs.iter();
    configs.all(|voters| 2 * voters.iter().filter(is_sound).count() > voters.len())
}
