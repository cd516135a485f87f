//! Snapshot installation, interrupted at each of its writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use pontoon_raft::{AppliedState, GroupId, MemorySpool, SnapshotSpool, StateMachine};

use super::install::{finish, is_interrupted};
use crate::error::Error;
use crate::range::merge_tests::{MEMBERS_AT, TestReplica, merge_right, mergeable_pair};
use crate::range::{InitialState, RangeMachine, RangeState};
use crate::storage::{Engine, EngineSnapshot, MemoryEngine, Space, WriteBatch};

/// An engine that fails after a given number of writes and syncs.
struct FailingEngine {
    engine: Arc<MemoryEngine>,
    operations_left: AtomicUsize,
}

impl FailingEngine {
    fn count_operation(&self) -> Result<(), Error> {
        let decrement = |left: usize| left.checked_sub(1);
        let left = self
            .operations_left
            .try_update(Ordering::SeqCst, Ordering::SeqCst, decrement);
        left.map(|_| ()).map_err(|_| Error::Storage {
            message: "the disk has failed".into(),
        })
    }
}

impl Engine for FailingEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.engine.get(space, key)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        self.engine.snapshot()
    }

    fn write(&self, batch: WriteBatch) -> Result<(), Error> {
        self.count_operation()
            .and_then(|()| self.engine.write(batch))
    }

    fn persist(&self) -> Result<(), Error> {
        self.count_operation().and_then(|()| self.engine.persist())
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }
}

/// The full contents of an engine.
fn content(engine: &MemoryEngine) -> Vec<(Space, Bytes, Bytes)> {
    let rows = |space| {
        let mut rows = engine.snapshot().scan(space, b"", b"\xff", false);
        let rows = std::iter::from_fn(move || rows.next().unwrap());
        rows.map(move |(key, value)| (space, key, value))
    };
    Space::ALL.into_iter().flat_map(rows).collect()
}

/// The applied state and snapshot chunks of a range after a merge.
fn merged_snapshot() -> (AppliedState, Vec<Bytes>) {
    let ahead = Arc::new(MemoryEngine::new());
    let (mut left, right) = mergeable_pair(&ahead);
    left.apply(vec![(1, merge_right(&right, MEMBERS_AT))]);
    let mut sent = Vec::new();
    let applied = left.machine.write_snapshot(&mut |piece| {
        sent.push(piece);
        Ok(())
    });
    (applied.unwrap(), sent)
}

/// Installs the snapshot on a lagging store whose disk fails after `writes` writes. Returns whether that
/// succeeded, the engine after a restart, and its contents before the installation. With `loses_power`, the
/// restart loses unsynced writes.
fn install_and_restart(
    writes: usize,
    loses_power: bool,
    spool: &MemorySpool,
) -> (bool, MemoryEngine, Vec<(Space, Bytes, Bytes)>) {
    let (applied, sent) = merged_snapshot();
    let lagging = Arc::new(MemoryEngine::with_crashes());
    drop(mergeable_pair(&lagging));
    lagging.persist().unwrap();
    let before = content(&lagging);
    let failing = Arc::new(FailingEngine {
        engine: Arc::clone(&lagging),
        operations_left: AtomicUsize::new(writes),
    });
    let mut left = TestReplica::open(&failing, 2, "a", "m");
    let rows_epoch = || left.state.rows_epoch.load(Ordering::SeqCst);
    assert_eq!(rows_epoch(), 0);
    let mut pieces = spool.begin(GroupId(2)).unwrap();
    for piece in sent {
        pieces.append(piece).unwrap();
    }
    let state = Arc::clone(&left.state);
    let done = left.machine.install_snapshot(applied, &mut *pieces).is_ok();
    if content(&lagging) != before {
        let marked = is_interrupted(&*lagging, 2).unwrap();
        let rows_epoch = state.rows_epoch.load(Ordering::SeqCst);
        assert!(
            rows_epoch == 1 || marked,
            "rows changed without a new epoch or an install marker"
        );
    }
    if !loses_power {
        // Writes survive a process kill.
        lagging.persist().unwrap();
    }
    (done, lagging.after_crash(), before)
}

#[test]
fn an_interrupted_snapshot_install_is_finished_on_restart() {
    let spool = MemorySpool::default();
    let (_, whole, _) = install_and_restart(usize::MAX, true, &spool);
    let whole = content(&whole);
    for loses_power in [false, true] {
        let (mut half_done, mut writes) = (0, 0);
        loop {
            let spool = MemorySpool::default();
            let (done, engine, before) = install_and_restart(writes, loses_power, &spool);
            let engine = Arc::new(engine);
            let interrupted = is_interrupted(&*engine, 2).unwrap();
            let (reported, _events) = tokio::sync::mpsc::channel(crate::range::REPLICA_EVENTS_MAX);
            let descriptor = crate::range::Descriptor::uninitialized(2);
            let beginning = InitialState::Empty(descriptor);
            let state = RangeState::open(Arc::<MemoryEngine>::clone(&engine), beginning, reported);
            assert_eq!(RangeMachine::new(state.unwrap()).is_err(), interrupted);
            finish(&*engine, &spool).unwrap();
            let found = content(&engine);
            assert!(found == whole || (found == before && !interrupted && !done));
            assert!(
                spool.find(GroupId(2), 1).unwrap().is_none(),
                "the spooled snapshot was not deleted"
            );
            half_done += usize::from(interrupted);
            if done {
                break;
            }
            writes += 1;
        }
        // Removals, rows and metadata are separate writes.
        assert!(half_done > 5, "{half_done}");
    }
}

#[test]
fn finishing_an_install_fails_if_the_spooled_snapshot_is_missing() {
    let spool = MemorySpool::default();
    let (done, engine, _) = install_and_restart(4, true, &spool);
    assert!(!done && is_interrupted(&engine, 2).unwrap());
    let error = finish(&engine, &MemorySpool::default()).unwrap_err();
    assert!(error.to_string().contains("range 2"), "{error}");
    assert!(error.to_string().contains("missing"), "{error}");
    finish(&engine, &spool).unwrap();
}
