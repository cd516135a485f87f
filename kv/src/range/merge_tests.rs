//! Range merges in the store of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use pontoon_raft::{
    Entry, EntryPayload, LogPosition, Membership, NodeAndStore, ReplicaId, StateMachine,
};
use tokio::sync::mpsc::{Receiver, channel};

use crate::keys::{Span, meta};
use crate::mvcc::{self, CommitProtocolMark, Replaced, Write, encode_version};
use crate::range::command::{Body, Command, Merge, Outcome, Prewrite};
use crate::range::descriptor::{Descriptor, Frozen};
use crate::range::tests::pieces;
use crate::range::{InitialState, RangeMachine, RangeState, ReplicaEvent, awaits_local_merge};
use crate::storage::{Engine, MemoryEngine, Space, WriteBatch};
use crate::timestamp::Timestamp;

/// The capacity of the queue of a [`TestReplica`].
const EVENTS_MAX: usize = 64;

/// A replica and the events it reports to its node.
pub(super) struct TestReplica {
    pub(super) state: Arc<RangeState>,
    pub(super) machine: RangeMachine,
    events: Receiver<ReplicaEvent>,
    /// The index of the last applied entry.
    applied: u64,
}

/// The log position of the membership entry in both ranges of [`mergeable_pair`].
pub(super) const MEMBERS_AT: LogPosition = LogPosition { term: 1, index: 1 };

impl TestReplica {
    pub(super) fn open(
        engine: &Arc<impl Engine>,
        range: u64,
        start: &'static str,
        end: &'static str,
    ) -> Self {
        let (sender, events) = channel(EVENTS_MAX);
        let descriptor = Descriptor {
            range,
            generation: 1,
            span: Span {
                start: Bytes::from_static(start.as_bytes()),
                end: Bytes::from_static(end.as_bytes()),
            },
            frozen: None,
        };
        let engine = Arc::clone(engine) as Arc<dyn Engine>;
        let state = RangeState::open(engine, InitialState::Empty(descriptor), sender).unwrap();
        let machine = RangeMachine::new(Arc::clone(&state)).unwrap();
        let applied = state.applied().position.map_or(0, |at| at.index);
        Self {
            state,
            machine,
            events,
            applied,
        }
    }

    fn apply_payloads(&mut self, payloads: Vec<EntryPayload>) -> Vec<Bytes> {
        let entries = payloads.into_iter().map(|payload| {
            self.applied += 1;
            let position = LogPosition {
                term: 1,
                index: self.applied,
            };
            Entry { position, payload }
        });
        let entries: Vec<Entry> = entries.collect();
        self.machine.apply(&entries).unwrap()
    }

    /// Applies commands in one batch, each with the given generation.
    pub(super) fn apply(&mut self, bodies: Vec<(u64, Body)>) -> Vec<Outcome> {
        let command = |(generation, body)| {
            let command = Command {
                term: 1,
                generation,
                latch_holder: 0,
                body,
            };
            EntryPayload::Command(command.encode())
        };
        let replies = self.apply_payloads(bodies.into_iter().map(command).collect());
        let outcomes = replies.iter().map(|reply| Outcome::decode(reply).unwrap());
        outcomes.collect()
    }

    fn apply_membership(&mut self) {
        let membership = Membership {
            position: Some(MEMBERS_AT),
            configs: vec![BTreeSet::from([ReplicaId(1)])],
            members: BTreeMap::from([(ReplicaId(1), NodeAndStore::default())]),
        };
        self.apply_payloads(vec![EntryPayload::Membership(membership.encode())]);
    }

    fn get(&self, key: &str) -> Option<Bytes> {
        mvcc::get(&*self.state.engine, key.as_bytes(), Timestamp(1_000)).unwrap()
    }

    fn take_events(&mut self) -> Vec<String> {
        let reported = std::iter::from_fn(|| self.events.try_recv().ok());
        reported.map(|events| format!("{events:?}")).collect()
    }
}

fn put(key: &str, value: &str, at: u64) -> Body {
    let mut stored = Vec::new();
    let (commit, start) = (Timestamp(at), Timestamp(at - 1));
    encode_version(&mut stored, commit, start, Some(value.as_bytes()));
    Body::Commit(vec![Write {
        key: Bytes::copy_from_slice(key.as_bytes()),
        stored: stored.into(),
        replaces: Replaced::Nothing,
    }])
}

/// Freezes a range for a merge into the left range of [`mergeable_pair`].
fn freeze() -> Body {
    Body::Freeze(Frozen {
        into: 2,
        start: Bytes::from_static(b"a"),
    })
}

pub(super) fn merge_right(right: &TestReplica, membership: LogPosition) -> Body {
    Body::Merge(Merge {
        right: right.state.descriptor(),
        safe_point: Timestamp(7),
        bytes: 100,
        membership,
    })
}

/// Range 2 (`a..m`) with a row, and range 3 (`m..z`) with a row and an intent, frozen at generation 2.
pub(super) fn mergeable_pair(engine: &Arc<MemoryEngine>) -> (TestReplica, TestReplica) {
    let mut left = TestReplica::open(engine, 2, "a", "m");
    let mut right = TestReplica::open(engine, 3, "m", "z");
    left.apply_membership();
    right.apply_membership();
    left.apply(vec![(1, put("b", "left", 10))]);
    let prewrite = Body::Prewrite(Prewrite {
        start: Timestamp(20),
        primary: Bytes::from_static(b"q"),
        intents: vec![(Bytes::from_static(b"q"), None)],
        mark: CommitProtocolMark::None,
    });
    right.apply(vec![
        (1, put("n", "right", 10)),
        (1, prewrite),
        (1, freeze()),
    ]);
    (left, right)
}

use Outcome::{Applied, OtherBounds};

#[test]
fn a_merge_is_not_applied_while_the_queue_of_events_is_full() {
    let engine = Arc::new(MemoryEngine::new());
    let (mut left, right) = mergeable_pair(&engine);
    let command = Command {
        term: 1,
        generation: 1,
        latch_holder: 0,
        body: merge_right(&right, MEMBERS_AT),
    };
    let entries = [Entry {
        position: LogPosition {
            term: 1,
            index: left.applied + 1,
        },
        payload: EntryPayload::Command(command.encode()),
    }];
    let taken = left.state.reserve_events(EVENTS_MAX).unwrap();
    assert!(left.machine.apply(&entries).is_err());
    assert!(!left.state.contains(b"n"));
    drop(taken);
    left.machine = RangeMachine::new(Arc::clone(&left.state)).unwrap();
    left.machine.apply(&entries).unwrap();
    assert!(left.state.contains(b"n"));
    assert_eq!(left.take_events(), ["Merged(3)"]);
}

#[test]
fn a_frozen_range_rejects_commands_until_it_is_unfrozen() {
    let engine = Arc::new(MemoryEngine::new());
    let mut replica = TestReplica::open(&engine, 3, "m", "z");
    assert!(replica.state.contains(b"n"));
    let outcomes = replica.apply(vec![
        (1, freeze()),
        (1, put("n", "late", 10)),
        (2, put("n", "frozen", 20)),
        (2, Body::SafePoint(Timestamp(5))),
        (2, freeze()),
    ]);
    let refused = [OtherBounds; 4];
    assert_eq!(outcomes, [&[Applied][..], &refused[..]].concat());
    // Also after a restart.
    for replica in [&replica, &TestReplica::open(&engine, 3, "m", "z")] {
        assert!(replica.state.is_frozen() && !replica.state.contains(b"n"));
        assert_eq!(replica.get("n"), None);
    }
    let outcomes = replica.apply(vec![(2, Body::Unfreeze), (3, put("n", "thawed", 30))]);
    assert_eq!(outcomes, [Applied, Applied]);
    assert!(replica.state.contains(b"n"));
    assert_eq!(replica.get("n").unwrap(), "thawed");
}

/// In the store, the highest replica id (all `0xff`) marks every replica of a range as removed, and the
/// outcome `"a"` means merged.
#[test]
fn a_merge_takes_over_rows_intents_and_safe_point() {
    let engine = Arc::new(MemoryEngine::new());
    let (mut left, right) = mergeable_pair(&engine);
    let other_membership = LogPosition { term: 1, index: 2 };
    let outcomes = left.apply(vec![
        // Evaluated for a different membership.
        (1, merge_right(&right, other_membership)),
        (1, merge_right(&right, MEMBERS_AT)),
        // Evaluated before the merge.
        (1, put("c", "late", 30)),
        (3, put("p", "one", 40)),
    ]);
    assert_eq!(outcomes, [OtherBounds, Applied, OtherBounds, Applied]);
    assert_eq!(left.take_events(), ["Merged(3)"]);
    for replica in [&left, &TestReplica::open(&engine, 2, "a", "m")] {
        let Descriptor {
            generation, span, ..
        } = replica.state.descriptor();
        assert_eq!((generation, &span.end[..]), (3, &b"z"[..]));
        assert_eq!(replica.get("b").unwrap(), "left");
        assert_eq!(replica.get("n").unwrap(), "right");
        assert_eq!(replica.get("p").unwrap(), "one");
        assert!(replica.state.intents.has(b"q", Timestamp(20)).unwrap());
        assert_eq!(replica.state.safe_point(), Timestamp(7));
    }
    let stored = |key: Vec<u8>| engine.get(Space::Meta, &key).unwrap();
    assert!(
        meta::of_replica(3)
            .into_iter()
            .all(|key| stored(key).is_none())
    );
    assert_eq!(stored(meta::removed_replica(3)).unwrap()[..], [0xff; 8]);
    assert_eq!(stored(meta::merge_outcome(b"a", 3, 2)).unwrap(), "a");
}

#[test]
fn a_merge_fails_if_the_local_right_replica_is_not_frozen() {
    let engine = Arc::new(MemoryEngine::new());
    let (mut left, mut right) = mergeable_pair(&engine);
    let body = merge_right(&right, MEMBERS_AT);
    right.apply(vec![(2, Body::Unfreeze)]);
    let command = Command {
        term: 1,
        generation: 1,
        latch_holder: 0,
        body,
    };
    let entry = Entry {
        position: LogPosition { term: 1, index: 3 },
        payload: EntryPayload::Command(command.encode()),
    };
    let error = left.machine.apply(&[entry]).unwrap_err();
    assert!(error.message.contains("Invariant"), "{error}");
}

/// Sends a snapshot from one replica to another.
fn send(from: &TestReplica, to: &mut TestReplica) -> Result<(), pontoon_raft::StorageError> {
    let mut chunks = Vec::new();
    let applied = from.machine.write_snapshot(&mut |chunk| {
        chunks.push(chunk);
        Ok(())
    });
    to.machine.install_snapshot(applied?, &mut *pieces(chunks))
}

#[test]
fn a_snapshot_from_after_a_merge_removes_the_right_replica() {
    let (ahead, behind) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryEngine::new()));
    let (mut left, right) = mergeable_pair(&ahead);
    let (mut left_behind, mut right_behind) = mergeable_pair(&behind);
    left.apply(vec![(1, merge_right(&right, MEMBERS_AT))]);
    // Simulates a row that was deleted and garbage collected.
    let mut batch = WriteBatch::default();
    batch.remove(Space::Newest, b"n".to_vec());
    ahead.write(batch).unwrap();
    send(&left, &mut left_behind).unwrap();
    assert_eq!(
        left_behind.take_events(),
        ["Merged(3)", "SnapshotInstalled(2)"]
    );
    assert_eq!(left_behind.get("n"), None);
    assert_eq!(left_behind.get("b").unwrap(), "left");
    assert!(left_behind.state.intents.has(b"q", Timestamp(20)).unwrap());
    let stored = |key: Vec<u8>| behind.get(Space::Meta, &key).unwrap();
    assert_eq!(stored(meta::descriptor(3)), None);
    assert_eq!(stored(meta::removed_replica(3)).unwrap()[..], [0xff; 8]);
    assert_eq!(stored(meta::merge_outcome(b"a", 3, 2)).unwrap(), "a");
    // A late snapshot does not restore the merged range or its rows.
    send(&right, &mut right_behind).unwrap();
    assert_eq!(stored(meta::descriptor(3)), None);
    assert_eq!(left_behind.get("n"), None);
}

#[test]
fn a_snapshot_never_takes_the_keys_of_another_range() {
    let (ahead, behind) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryEngine::new()));
    let (mut left, right) = mergeable_pair(&ahead);
    let (mut left_behind, mut right_behind) = mergeable_pair(&behind);
    left.apply(vec![(1, merge_right(&right, MEMBERS_AT))]);
    right_behind.apply(vec![(2, Body::Unfreeze)]);
    let error = send(&left, &mut left_behind).unwrap_err();
    assert!(error.message.contains("range 3"), "{error}");
    assert_eq!(left_behind.state.descriptor().span.end, "m");
    assert_eq!(right_behind.get("n").unwrap(), "right");
}

#[test]
fn a_frozen_replica_is_kept_until_the_local_left_replica_has_the_merge_outcome() {
    let engine = Arc::new(MemoryEngine::new());
    let _pair = mergeable_pair(&engine);
    let awaits_after = |key: Vec<u8>, value: Option<&'static str>| {
        let mut batch = WriteBatch::default();
        match value {
            Some(value) => batch.put(Space::Meta, key, Bytes::from(value)),
            None => batch.remove(Space::Meta, key),
        }
        engine.write(batch).unwrap();
        awaits_local_merge(&*engine.snapshot(), 3).unwrap()
    };
    assert!(awaits_local_merge(&*engine.snapshot(), 3).unwrap());
    assert!(!awaits_local_merge(&*engine.snapshot(), 2).unwrap());
    // Range 2 installs a snapshot taken after the merge and a new split at the same key: the installation
    // begins, writes the outcome, and ends.
    assert!(awaits_after(meta::installing(2), Some("")));
    assert!(awaits_after(meta::merge_outcome(b"a", 3, 2), Some("a")));
    assert!(!awaits_after(meta::installing(2), None));
    // The left range leaves the node: its rows first, then its descriptor.
    assert!(awaits_after(meta::merge_outcome(b"a", 3, 2), None));
    assert!(!awaits_after(meta::descriptor(2), None));
}
