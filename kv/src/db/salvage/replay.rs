//! Applies the entries that survivors have logged but not applied. Their clients may have been answered.
//!
//! Of a range's logs, the one that would win an election is applied to its end. Each other log is applied as far as
//! it agrees with that one: a later leader has overwritten the rest.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_raft::log_store::GroupLog;
use pontoon_raft::{Entry, EntryPayload, LogPosition, StateMachine};

use super::survivor::{SurvivingReplica, Survivor, storage_error};
use crate::error::Error;
use crate::range::{Body, Command, InitialState, RangeMachine, RangeState};

/// Bytes of entries that are read at once.
const READ_BYTES: usize = 16 << 20;

/// Replays the logs of all survivors.
pub(super) fn replay(survivors: &[Survivor]) -> Result<(), Error> {
    let mut replicas = Vec::new();
    for survivor in survivors {
        replicas.extend(survivor.replicas()?);
    }
    // From right to left: a stale merge must find that its right range has thawed since.
    replicas.sort_by(|one, other| other.descriptor.span.start.cmp(&one.descriptor.span.start));
    let mut winners: BTreeMap<u64, &SurvivingReplica> = BTreeMap::new();
    for replica in &replicas {
        let winner = winners.entry(replica.descriptor.range).or_insert(replica);
        if replica.last() > winner.last() {
            *winner = replica;
        }
    }
    for replica in &replicas {
        let (Some((_, log)), Some(winner)) = (&replica.log, winners.get(&replica.descriptor.range))
        else {
            continue;
        };
        let first = replica.applied.position.map_or(0, |at| at.index + 1);
        let end = replica.last().map_or(0, |last| last.index + 1);
        let mut positions = (first..end).rev().filter_map(|index| log.position(index));
        if let Some(last) = positions.find(|position| has_entry(winner, *position)) {
            apply(replica, &**log, first, last.index + 1)?;
        }
    }
    Ok(())
}

/// Whether a replica provably has, or has applied, the entry at `position`. It then has all earlier ones too.
fn has_entry(replica: &SurvivingReplica, position: LogPosition) -> bool {
    let log = replica.log.as_ref().map(|(_, log)| log);
    let logged = log.and_then(|log| log.position(position.index));
    let purged = log.and_then(|log| log.state().purged);
    // One leader has written all entries of a term, so a later one implies the earlier.
    let mut known = [logged, purged, replica.last()].into_iter().flatten();
    known.any(|known| known.term == position.term && known.index >= position.index)
}

/// Applies the entries from `next` to `end` (exclusive).
fn apply(
    replica: &SurvivingReplica,
    log: &dyn GroupLog,
    mut next: u64,
    end: u64,
) -> Result<(), Error> {
    // No node opens the ranges that split off, so the events have no receiver.
    let (events, _) = tokio::sync::mpsc::channel(1);
    let initial_state = InitialState::Empty(replica.descriptor.clone());
    let state = RangeState::open(Arc::clone(&replica.engine), initial_state, events)?;
    let mut machine = RangeMachine::new(state).map_err(storage_error)?;
    loop {
        let entries = log.entries(next, end, READ_BYTES).map_err(storage_error)?;
        if entries.is_empty() {
            return Ok(());
        }
        for entry in entries {
            match machine.apply(std::slice::from_ref(&entry)) {
                Ok(_) => next = entry.position.index + 1,
                // A merge fails only if it was aborted, so this entry and the later ones were never committed.
                Err(_) if is_merge(&entry) => return Ok(()),
                Err(error) => return Err(storage_error(error)),
            }
        }
    }
}

fn is_merge(entry: &Entry) -> bool {
    let EntryPayload::Command(bytes) = &entry.payload else {
        return false;
    };
    Command::decode(bytes.clone()).is_ok_and(|command| matches!(command.body, Body::Merge(_)))
}
