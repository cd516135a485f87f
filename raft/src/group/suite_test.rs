//! openraft's own suite for storage, run on the log and state machine adapters.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use openraft::StorageError as RaftStorageError;
use openraft::storage::{RaftLogReader, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};

use super::applier::Applier;
use super::convert;
use super::leadership::LeaderCell;
use super::log::{LogAdapter, with_command};
use super::machine::Machine;
use super::types::{Types, seeded};
use crate::ids::{GroupId, LogPosition, ReplicaId, StoreId};
use crate::log_store::{LogEngine, LogOptions, RaftLog, SimDisk};
use crate::state_machine::{
    AppliedState, Entry, EntryPayload, SpooledSnapshot, StateMachine, StorageError,
};

#[derive(Default)]
struct NoopMachine {
    applied: AppliedState,
}

impl StateMachine for NoopMachine {
    fn applied(&self) -> Result<AppliedState, StorageError> {
        Ok(self.applied.clone())
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Bytes>, StorageError> {
        for entry in entries {
            self.applied.position = Some(entry.position);
            if let EntryPayload::Membership(membership) = &entry.payload {
                self.applied.membership = membership.clone();
            }
        }
        Ok(vec![Bytes::new(); entries.len()])
    }

    fn durable_applied(&self) -> Option<LogPosition> {
        self.applied.position
    }

    fn write_snapshot(
        &self,
        _sink: &mut dyn FnMut(Bytes) -> Result<(), StorageError>,
    ) -> Result<AppliedState, StorageError> {
        Ok(self.applied.clone())
    }

    fn install_snapshot(
        &mut self,
        state: AppliedState,
        _chunks: &mut dyn SpooledSnapshot,
    ) -> Result<(), StorageError> {
        self.applied = state;
        Ok(())
    }
}

struct Builder;

impl StoreBuilder<Types, LogAdapter, Machine, Arc<RaftLog>> for Builder {
    async fn build(&self) -> Result<(Arc<RaftLog>, LogAdapter, Machine), RaftStorageError<Types>> {
        let disk = SimDisk::new(1);
        let options = LogOptions::new(StoreId(1));
        let engine = RaftLog::open_simulated(&disk, options, Duration::from_micros(10)).unwrap();
        let log = engine.open_group(GroupId(1), ReplicaId(1)).unwrap();
        engine.begin_anywhere(GroupId(1));
        let cell = Arc::new(LeaderCell::new(ReplicaId(1)));
        let has_started = Arc::new(AtomicBool::new(true));
        let unsynced = Arc::default();
        let machine = Box::<NoopMachine>::default();
        let applier = Applier::new(machine, Arc::clone(&cell), Arc::default()).unwrap();
        let machine = Machine::new(
            applier,
            Arc::clone(&log),
            Arc::clone(&unsynced),
            has_started,
        );
        Ok((
            engine,
            LogAdapter {
                log,
                cell,
                unsynced,
                // Delays the appends that the quorum does not need, to batch them.
                pacer: Arc::default(),
                counters: Arc::default(),
            },
            machine,
        ))
    }
}

#[tokio::test(start_paused = true)]
async fn openraft_suite() {
    seeded(1, Suite::test_all(Builder)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_large_commands_stays_on_disk_until_it_is_applied() {
    let (_engine, mut adapter, _) = Builder.build().await.unwrap();
    let written = Vec::from_iter((1..=20_u8).map(|n| Entry {
        position: LogPosition {
            term: 1,
            index: n.into(),
        },
        payload: EntryPayload::Command(vec![n; if n % 2 == 0 { 1 << 20 } else { 100 }].into()),
    }));
    let entries = Vec::from_iter(
        written
            .iter()
            .map(|entry| convert::raft_entry(entry.clone()).unwrap()),
    );
    seeded(1, adapter.blocking_append(entries)).await.unwrap();
    let log = Arc::clone(&adapter.log);
    // Nothing is applied, so only the range from the start is next.
    for (from, held_bytes) in [(0, (1 << 20) + 1_000), (2, 900)] {
        let read: Vec<_> = adapter
            .entries_stream(from..20)
            .await
            .try_collect()
            .await
            .unwrap();
        let read = Vec::from_iter(read.into_iter().map(convert::entry));
        let commands = read.iter().map(|entry| match &entry.payload {
            EntryPayload::Command(command) => command.len(),
            _ => 0,
        });
        assert_eq!(commands.sum::<usize>(), held_bytes);
        let whole = read
            .into_iter()
            .map(|entry| with_command(&*log, entry).unwrap());
        let parts = |entry: Entry| match entry.payload {
            EntryPayload::Command(command) => (entry.position, command),
            other => panic!("{other:?}"),
        };
        let expected = written.iter().filter(|entry| entry.position.index > from);
        assert!(whole.map(parts).eq(expected.cloned().map(parts)));
    }
}
