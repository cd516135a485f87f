//! Randomized test of single-replica mode on a simulated disk: power failures, stops, and handovers to a new
//! instance on the same log, as when a group gains a second replica and openraft takes over its log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::config::HostConfig;
use crate::ids::{GroupId, NodeId, StoreId};
use crate::log_store::{LogEngine, LogOptions, RaftLog, SimDisk};
use crate::membership::NodeAndStore;
use crate::state_machine::{AppliedState, SpooledSnapshot, StateMachine};

const GROUP: GroupId = GroupId(1);
const ME: ReplicaId = ReplicaId(1);

/// An injected bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Fault {
    #[default]
    None,
    /// Entries are reported committed as soon as they are appended.
    CommitsEarly,
    /// The log is purged up to the applied position, durable or not.
    PurgesAll,
}

#[derive(Clone, Default)]
struct Contents {
    state: AppliedState,
    commands: Vec<Bytes>,
}

/// The contents of a state machine, as (visible, durable). A power failure resets the first to the second.
#[derive(Clone, Default)]
pub(super) struct Data(Arc<Mutex<(Contents, Contents)>>);

impl Data {
    pub(super) fn commands(&self) -> Vec<Bytes> {
        self.0.lock().0.commands.clone()
    }
}

/// A state machine that records the commands that it applies.
pub(super) struct Recorder(pub(super) Data);

/// The membership of a group with one member.
pub(super) fn sole_membership(me: ReplicaId) -> Membership {
    let node_store = NodeAndStore {
        node: NodeId(1),
        store: StoreId(1),
    };
    Membership {
        position: None,
        configs: vec![BTreeSet::from([me])],
        members: BTreeMap::from([(me, node_store)]),
    }
}

impl StateMachine for Recorder {
    fn applied(&self) -> Result<AppliedState, StorageError> {
        Ok(self.0.0.lock().0.state.clone())
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<Vec<Bytes>, StorageError> {
        let mut data = self.0.0.lock();
        for entry in entries {
            let next = data.0.state.position.map_or(1, |applied| applied.index + 1);
            assert_eq!(entry.position.index, next, "in order, once");
            data.0.state.position = Some(entry.position);
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(bytes) => data.0.state.membership = bytes.clone(),
                EntryPayload::Command(bytes) => data.0.commands.push(bytes.clone()),
            }
        }
        Ok(vec![Bytes::new(); entries.len()])
    }

    fn durable_applied(&self) -> Option<LogPosition> {
        self.0.0.lock().1.state.position
    }

    fn write_snapshot(
        &self,
        _sink: &mut dyn FnMut(Bytes) -> Result<(), StorageError>,
    ) -> Result<AppliedState, StorageError> {
        self.applied()
    }

    fn install_snapshot(
        &mut self,
        _state: AppliedState,
        _chunks: &mut dyn SpooledSnapshot,
    ) -> Result<(), StorageError> {
        Err(StorageError::new("this test sends no snapshot"))
    }
}

/// A replica from one start to the next stop, with its log and its leadership state (`cell`).
struct Instance {
    engine: Arc<RaftLog>,
    cell: Arc<LeaderCell>,
    single: Arc<SingleReplica>,
}

/// Opens the log on `disk` and starts the replica, as at the start of a process.
async fn begin(disk: &SimDisk, data: &Data, fault: Fault) -> Result<Instance, String> {
    let options = LogOptions {
        segment_bytes: 64 << 10,
        ..LogOptions::new(StoreId(1))
    };
    let engine = RaftLog::open_simulated(disk, options, Duration::from_micros(100))
        .map_err(|error| error.to_string())?;
    let log = engine.open_group(GROUP, ME).map_err(|e| e.to_string())?;
    let cell = Arc::new(LeaderCell::new(ME));
    let machine = Box::new(Recorder(data.clone()));
    let applier = Applier::new(machine, Arc::clone(&cell), Arc::default());
    let applier = applier.map_err(|error| error.to_string())?;
    let purged = log.state().purged.map_or(0, |position| position.index);
    if applier.applied().map_or(0, |applied| applied.index) < purged {
        return Err("the log was purged above the data".to_owned());
    }
    let is_new = applier.is_empty() && log.state().last.is_none();
    let initial_membership = is_new.then(|| sole_membership(ME));
    if initial_membership.is_none() && !is_sole_member(ME, &*log, &applier).unwrap() {
        return Err("it has forgotten that it is alone".to_owned());
    }
    start(engine, log, applier, cell, initial_membership, fault).await
}

async fn start(
    engine: Arc<RaftLog>,
    log: Arc<dyn GroupLog>,
    applier: Applier,
    cell: Arc<LeaderCell>,
    initial_membership: Option<Membership>,
    fault: Fault,
) -> Result<Instance, String> {
    let single = SingleReplica::start(ME, log, applier, &cell, initial_membership);
    let single = Arc::new(single.await.map_err(|error| error.to_string())?);
    *single.shared.fault.lock() = fault;
    let ready =
        single.wait(|| cell.view() == crate::group::leadership::CellView::Sole(single.term()));
    if !ready.await {
        return Err(format!("it failed: {:?}", single.failure()));
    }
    Ok(Instance {
        engine,
        cell,
        single,
    })
}

/// The acknowledged commands.
type Acked = Arc<Mutex<BTreeSet<Bytes>>>;

fn propose(single: &Arc<SingleReplica>, acked: &Acked, name: u64, waits_for_apply: bool) {
    let (single, acked) = (Arc::clone(single), Arc::clone(acked));
    tokio::spawn(async move {
        let name = Bytes::from(name.to_string());
        // In this term the command is acknowledged at its commit, before it is applied. 0 matches no term.
        let early_ack_term = if waits_for_apply { 0 } else { single.term() };
        if single.submit(name.clone(), early_ack_term).await.is_ok() {
            acked.lock().insert(name);
        }
    });
}

async fn run(seed: u64, fault: Fault) -> Result<(), String> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let disk = SimDisk::new(seed);
    let mut data = Data::default();
    let mut acked = Acked::default();
    let config = HostConfig {
        log_entries_kept: 8,
        ..HostConfig::new(NodeAndStore::default())
    };
    let mut node = begin(&disk, &data, fault).await?;
    let mut term = node.single.term();
    for step in 0..300_u64 {
        match rng.random_range(0..100) {
            0..70 => propose(&node.single, &acked, step, rng.random()),
            70..80 => {
                let mut data = data.0.lock();
                data.1 = data.0.clone();
            }
            80..90 => {
                node.single
                    .compact(config.log_entries_kept, config.log_bytes_kept)
                    .await
            }
            90..94 => {
                // Power failure. Detach the old instance, so that it has no further effect.
                disk.crash();
                let survived = data.0.lock().1.clone();
                let before = acked.lock().clone();
                acked = Arc::new(Mutex::new(before));
                data = Data(Arc::new(Mutex::new((survived.clone(), survived))));
                node.single.stop().await;
                node.engine.shutdown();
                node = begin(&disk, &data, fault).await?;
            }
            94..97 => {
                node.single.stop().await;
                node.engine.shutdown();
                node = begin(&disk, &data, fault).await?;
            }
            _ => {
                node.single.drain().await?;
                let (log, applier) = (Arc::clone(node.single.log()), node.single.applier().clone());
                if log.state().last != applier.applied() {
                    return Err("it ended before all was applied".to_owned());
                }
                node.cell.reset();
                applier.publish_applied();
                node = start(node.engine, log, applier, node.cell, None, fault).await?;
            }
        }
        if node.single.term() > term {
            term = node.single.term();
            let data = data.0.lock();
            let seen: BTreeSet<_> = data.0.commands.iter().cloned().collect();
            let lost: Vec<_> = acked.lock().difference(&seen).cloned().collect();
            if !lost.is_empty() {
                return Err(format!("step {step}: lost {lost:?}"));
            }
        }
        if rng.random() {
            tokio::time::sleep(Duration::from_micros(rng.random_range(0..300))).await;
        }
    }
    node.single.drain().await?;
    let commands = data.0.lock().0.commands.clone();
    let distinct: BTreeSet<_> = commands.iter().cloned().collect();
    if distinct.len() != commands.len() || !distinct.is_superset(&acked.lock()) {
        return Err("commands are lost or there twice".to_owned());
    }
    node.engine.shutdown();
    Ok(())
}

fn simulate(seed: u64, fault: Fault) -> Result<(), String> {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(run(seed, fault))
}

#[test]
fn nothing_acknowledged_is_lost() {
    for seed in 0..100 {
        simulate(seed, Fault::None).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

#[test]
fn planted_faults_are_found() {
    for fault in [Fault::CommitsEarly, Fault::PurgesAll] {
        let found = (0..100).find(|seed| simulate(*seed, fault).is_err());
        assert!(found.is_some(), "{fault:?}");
        println!("{fault:?}: found by seed {found:?}");
    }
}
