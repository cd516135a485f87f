//! [`Trouble`]: what is wrong with a node that still runs, and [`Troubles`]: a node's record of its own and of
//! those of the other nodes.
//!
//! A component raises and clears a trouble of its node. The node's watchdog (`store::watchdog`) sends the others
//! a [`Notice`] for as long as it has one. Health, status and the log show it on every node, and placement makes
//! the node no leader. A new kind needs only a variant of [`TroubleKind`] and its texts.
//!
//! A notice stands until a later one replaces it. So the reason stays known when its node stops answering.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use pontoon_raft::NodeId;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// A node is made no leader for this long after its trouble has ended. The time doubles with each further trouble.
const AVOIDED_FOR: Duration = Duration::from_secs(30);
/// The most doublings of [`AVOIDED_FOR`]: 16 minutes.
const DOUBLINGS_MAX: u32 = 5;
/// After this long without trouble, earlier ones no longer count.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);

/// A kind of trouble; a node has at most one of each. Append new variants at the end: the variant index is part of
/// the encoding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum TroubleKind {
    /// A write, sync or read does not end.
    DiskHangs,
    /// The operating system has reported an error of the disk.
    DiskFails,
    /// The store cannot go on, and the process ends.
    StoreFailed,
    /// A table of the store is damaged, and the node cannot leave for a rebuild yet.
    Damaged,
    /// The store was emptied because of damage, and lacks some of its replicas.
    Rebuilding,
}

impl TroubleKind {
    /// Whether the node cannot use its disk at all, and so withdraws from its ranges.
    pub fn disables_disk(self) -> bool {
        matches!(self, Self::DiskHangs | Self::DiskFails | Self::StoreFailed)
    }

    /// The state of the node in a table of nodes.
    pub fn label(self) -> &'static str {
        match self {
            Self::DiskHangs => "disk hangs",
            Self::DiskFails => "disk fails",
            Self::StoreFailed => "store failed",
            Self::Damaged => "damaged",
            Self::Rebuilding => "rebuilding",
        }
    }

    /// What the operator can do, in whole sentences.
    pub fn advice(self, node: NodeId) -> String {
        match self {
            Self::DiskHangs | Self::DiskFails => format!(
                "Check the disk and the file system of {node}. The node serves again automatically when \
                 they work."
            ),
            Self::StoreFailed => {
                format!("Check the disk and the log of {node}, then start it again or replace it.")
            }
            Self::Damaged => format!(
                "Check the disk of {node}. The node is rebuilt as soon as all its ranges have a majority \
                 without it. If they cannot, restore a backup into a new directory with pontoon restore."
            ),
            Self::Rebuilding => format!(
                "Check the disk of {node}, and stop no other node until the rebuild ends; pontoon range ls \
                 shows its progress."
            ),
        }
    }
}

/// Something that is wrong with a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Trouble {
    /// Its kind.
    pub kind: TroubleKind,
    /// What the node has observed, as a clause.
    pub detail: String,
}

impl Trouble {
    /// The trouble of `node` as a sentence without a full stop.
    pub fn describe(&self, node: NodeId) -> String {
        let detail = &self.detail;
        match self.kind {
            TroubleKind::DiskHangs => format!("the disk of {node} hangs: {detail}"),
            TroubleKind::DiskFails => format!("the disk of {node} fails: {detail}"),
            TroubleKind::StoreFailed => format!("the store of {node} has failed: {detail}"),
            TroubleKind::Damaged => format!("the store of {node} is damaged: {detail}"),
            TroubleKind::Rebuilding => format!("the store of {node} is being rebuilt: {detail}"),
        }
    }
}

/// What a node says about itself.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Notice {
    /// The node.
    pub node: NodeId,
    /// Its troubles, by ascending kind.
    pub troubles: Vec<Trouble>,
    /// An operation on its disk is late, though it does not count as hanging yet.
    pub is_stalled: bool,
    /// It has left its ranges to other nodes, and begins no transactions.
    pub is_withdrawn: bool,
    /// The transactions that it has given up, by ascending start timestamp. They hold no locks any more.
    pub abandoned: Vec<Timestamp>,
}

impl Notice {
    /// Whether reads of the node's store may fail on damage.
    pub fn is_damaged(&self) -> bool {
        let mut troubles = self.troubles.iter();
        troubles.any(|trouble| trouble.kind == TroubleKind::Damaged)
    }

    /// Whether a trouble keeps the node from using its disk.
    pub fn disables_disk(&self) -> bool {
        let mut troubles = self.troubles.iter();
        troubles.any(|trouble| trouble.kind.disables_disk())
    }
}

/// The last notice of another node. Times are those of [`crate::shell::Runtime::monotonic`].
#[derive(Debug, Default)]
struct Received {
    notice: Notice,
    at: Duration,
    /// When its last withdrawal became known.
    withdrew_at: Duration,
    history: TroubleHistory,
}

/// How often and how recently a node has had trouble.
#[derive(Debug, Default)]
struct TroubleHistory {
    /// The periods of trouble, of which none is [`FORGOTTEN_AFTER`] from the next.
    periods: u32,
    last_seen: Duration,
}

impl TroubleHistory {
    fn note_trouble(&mut self, is_new: bool, now: Duration) {
        if is_new {
            let is_recent = now < self.last_seen + FORGOTTEN_AFTER;
            self.periods = if is_recent { self.periods + 1 } else { 1 };
        }
        self.last_seen = now;
    }

    fn is_avoided(&self, now: Duration) -> bool {
        let doublings = self.periods.checked_sub(1);
        doublings.is_some_and(|n| now < self.last_seen + AVOIDED_FOR * (1 << n.min(DOUBLINGS_MAX)))
    }
}

/// The troubles that a node knows of. No method waits for the disk or the network.
#[derive(Debug)]
pub struct Troubles {
    own: Mutex<(Notice, TroubleHistory)>,
    /// A copy of [`Notice::is_withdrawn`], for the path of transactions.
    is_withdrawn: AtomicBool,
    others: Mutex<BTreeMap<NodeId, Received>>,
}

impl Troubles {
    pub(crate) fn new(node: NodeId) -> Self {
        let notice = Notice {
            node,
            ..Notice::default()
        };
        Self {
            own: Mutex::new((notice, TroubleHistory::default())),
            is_withdrawn: AtomicBool::new(false),
            others: Mutex::default(),
        }
    }

    /// Raises a trouble of this node, changes its detail or, with `None`, clears it.
    pub fn set(&self, kind: TroubleKind, detail: Option<String>) {
        let troubles = &mut self.own.lock().0.troubles;
        troubles.retain(|trouble| trouble.kind != kind);
        troubles.extend(detail.map(|detail| Trouble { kind, detail }));
        troubles.sort_by_key(|trouble| trouble.kind);
    }

    /// What this node says about itself.
    pub fn own(&self) -> Notice {
        self.own.lock().0.clone()
    }

    /// The notices of the nodes in trouble, this one included, without their abandoned transactions.
    pub fn all(&self) -> BTreeMap<NodeId, Notice> {
        let brief = |notice: &Notice| {
            let brief = || Notice {
                troubles: notice.troubles.clone(),
                abandoned: Vec::new(),
                ..*notice
            };
            (!notice.troubles.is_empty()).then(|| (notice.node, brief()))
        };
        let own = brief(&self.own.lock().0);
        let others = self.others.lock();
        let others = others.values().filter_map(|last| brief(&last.notice));
        others.chain(own).collect()
    }

    /// Whether this node has left its ranges to others.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::Relaxed)
    }

    pub(crate) fn set_state(&self, is_stalled: bool, is_withdrawn: bool) {
        let own = &mut self.own.lock().0;
        (own.is_stalled, own.is_withdrawn) = (is_stalled, is_withdrawn);
        self.is_withdrawn.store(is_withdrawn, Ordering::Relaxed);
    }

    /// Replaces the abandoned transactions of this node.
    pub(crate) fn set_abandoned(&self, txns: BTreeSet<Timestamp>) {
        self.own.lock().0.abandoned = txns.into_iter().collect();
    }

    /// Whether `node`, which may be this one, is known to have given up its transaction `txn`.
    pub(crate) fn is_abandoned(&self, node: NodeId, txn: Timestamp) -> bool {
        let lists =
            |notice: &Notice| notice.node == node && notice.abandoned.binary_search(&txn).is_ok();
        let is_own = lists(&self.own.lock().0);
        is_own || (self.others.lock().get(&node)).is_some_and(|last| lists(&last.notice))
    }

    /// Records that this node is in trouble `now`; `is_new` if it was not before.
    pub(crate) fn note_own_trouble(&self, is_new: bool, now: Duration) {
        self.own.lock().1.note_trouble(is_new, now);
    }

    /// Records the notice of another node.
    pub(crate) fn receive(&self, notice: Notice, now: Duration) {
        let mut others = self.others.lock();
        let last = others.entry(notice.node).or_default();
        let was_well = last.notice.troubles.is_empty();
        if !was_well || !notice.troubles.is_empty() {
            last.history.note_trouble(was_well, now);
        }
        if notice.is_withdrawn && !last.notice.is_withdrawn {
            last.withdrew_at = now;
        }
        (last.notice, last.at) = (notice, now);
    }

    /// Drops the notices of the nodes that are not among `members`.
    pub(crate) fn retain(&self, members: &BTreeSet<NodeId>) {
        self.others.lock().retain(|node, _| members.contains(node));
    }

    /// The other nodes whose last notice names a trouble and has arrived before `time`.
    pub(crate) fn unconfirmed_since(&self, time: Duration) -> BTreeSet<NodeId> {
        self.others_where(|last| !last.notice.troubles.is_empty() && last.at < time)
    }

    /// The other nodes that have reported no trouble at or after `time`. A stalled one counts only if it is among
    /// `trusted`.
    pub(crate) fn well_since(
        &self,
        time: Duration,
        trusted: &BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        self.others_where(|Received { notice, at, .. }| {
            let works = !notice.is_stalled || trusted.contains(&notice.node);
            *at >= time && notice.troubles.is_empty() && works
        })
    }

    /// Whether the withdrawal of another node has become known at or after `time`.
    pub(crate) fn has_withdrawn_since(&self, node: NodeId, time: Duration) -> bool {
        let others = self.others.lock();
        let last = others.get(&node);
        last.is_some_and(|last| last.notice.is_withdrawn && last.withdrew_at >= time)
    }

    /// The nodes that are not to become leaders: those with a present or recent trouble, this one included.
    pub(crate) fn avoided(&self, now: Duration) -> BTreeSet<NodeId> {
        let is_avoided = |notice: &Notice, history: &TroubleHistory| {
            !notice.troubles.is_empty() || history.is_avoided(now)
        };
        let mut nodes = self.others_where(|last| is_avoided(&last.notice, &last.history));
        let (notice, history) = &*self.own.lock();
        nodes.extend(is_avoided(notice, history).then_some(notice.node));
        nodes
    }

    fn others_where(&self, holds: impl Fn(&Received) -> bool) -> BTreeSet<NodeId> {
        let others = self.others.lock();
        let matching = others.iter().filter(|(_, last)| holds(last));
        matching.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_avoided_for_longer_after_each_trouble() {
        let (known, sender) = (Troubles::new(NodeId(1)), Troubles::new(NodeId(2)));
        let avoids = |at| known.avoided(Duration::from_secs(at)).contains(&NodeId(2));
        let report = |at, hangs: bool| {
            sender.set(TroubleKind::DiskHangs, hangs.then(String::new));
            known.receive(sender.own(), Duration::from_secs(at));
        };
        report(1, false);
        assert!(!avoids(1));
        report(10, true);
        assert!(avoids(500), "a notice stands until the next");
        report(500, false);
        report(520, false);
        assert!(avoids(529) && !avoids(530));
        report(600, true);
        report(600, false);
        assert!(avoids(659) && !avoids(660));
        report(5_000, true);
        report(5_000, false);
        assert!(avoids(5_029) && !avoids(5_030));
    }
}
