//! A replica of a range: a span of keys with one Raft group.
//!
//! ```text
//!  commit ---> latches ---> evaluate ---> propose ---> (Raft: majority has it on disk)
//!              (leader)     against        one entry            |
//!                           applied state                       v
//!                                                     apply: rows + applied position
//!                                                     in one batch, on every replica
//! ```
//!
//! The leader evaluates requests and replicates the resulting writes ([`Command`]). Every replica applies
//! them deterministically ([`RangeMachine`]) and rejects an entry if the term or the range bounds have
//! changed since its evaluation.
//!
//! Invariant: rows and applied position reach the engine in one batch, except for ingested rows ([`bulk`]).
//! Invariant: latches on written keys are held until the entry is applied or can never be.
//! Under latches a commit waits only for the latches of higher keys, and for commits with lower timestamps.
//!
//! A multi-range transaction writes intents in each range and records its outcome at one key ([`two_phase`]).
//!
//! * `admission`: admission control by free disk space.
//! * `Capture`: a view by whose digest replicas compare a span. `first_piece`: chooses that span.
//! * `closed`: follower reads at closed timestamps. `many`: multi-key reads.
//! * `stale`: reads of a follower that the leader confirms later.
//! * `current`: checks that nothing has been committed since a read.
//! * `push`: determines another transaction's `Status`. `ForeignIntent`: another transaction's intent.
//! * `DecidedBy`: what makes a multi-range transaction committed: its record, or the presence of all its
//!   intents (*async commit*). `Probe`: the result of checking one key for such an intent.
//! * `Body`, `Outcome`: a command's operation and result. `Refusal`: why a range rejects a request.
//! * `Frozen`: the pending merge for which a range stops serving.
//! * `commit_reading`: takes a commit timestamp from the oracle.
//! * `event_counter`: a counter on which tasks wait for the next event.
//! * `joint`: a range's part of a prewrite that one node makes in several ranges.
//! * `commit`: commits within the range. `proposal`: proposes a command. `queue`: batches small ones.
//! * `gate`: makes the batches of a busy node wait for further commands.
//! * `claims`: what prepared transactions have read, written and locked.
//! * `link`: commits in several ranges with one entry.
//! * `heartbeats`: transaction heartbeats, which detect abandoned transactions.
//! * `load`: a range's requests and their cost. `RequestSource`: the node that sends it the most requests.
//! * `Prefetch...`: reads, and optionally locks, the rows of a transaction's next statements in one request.
//! * `Locked`: the result of locking one row. `Prewritten`: the result of a *prewrite*, which writes intents.
//! * `holds_bytes`: whether the stored versions of a span reach a given size.
//! * `remove_rows`: deletes a span from the local engine. `remove_with_files` also drops its SST files at once.
//! * `ALL_REPLICAS_REMOVED`: stored as the highest removed replica id of a range that is merged into another,
//!   so that the store never opens a replica of it again.
//! * `awaits_local_merge`: whether a frozen range's local left neighbour has yet to apply the merge's outcome.
//! * `finish_installing`: completes interrupted snapshot installations. `into_error`: converts a `Refusal`.

mod admission;
mod bulk;
mod claims;
mod closed;
mod command;
mod commit;
mod contents;
mod current;
mod descriptor;
mod evaluate;
mod event_counter;
mod gate;
mod heartbeats;
mod history;
mod intents;
mod joint;
mod link;
mod load;
mod local_replicas;
mod locking;
mod machine;
mod many;
mod proposal;
mod push;
mod queue;
mod replica;
mod split_merge;
mod stale;
mod state;
mod two_phase;
mod writes;

pub use bulk::{LoadRequest, LoadRows, ResolveLoad};
pub(crate) use bulk::{LoadedRun, LoadedRuns};
pub use claims::{ClaimRequest, ClaimRows, ReleaseClaims};
pub(crate) use claims::{ClaimSet, ClaimedKey};
pub use command::{AbortMerge, Body, COMMAND_BYTES_MAX, Command, Outcome, VALUE_BYTES_MAX};
#[cfg(test)]
pub(crate) use command::{Merge, Split};
pub(crate) use commit::RangeCommit;
#[cfg(test)]
pub(crate) use contents::digest::Capture;
pub(crate) use contents::digest::first_piece;
pub(crate) use contents::erase::{erase, holds_bytes, remove_with_files};
pub(crate) use contents::install::{
    ALL_REPLICAS_REMOVED, awaits_local_merge, descriptors as stored_descriptors,
    finish as finish_installing, remove_rows,
};
pub use contents::sample::SamplePage;
pub(crate) use contents::snapshot::bounds as snapshot_bounds;
pub(crate) use current::not_current;
pub(crate) use descriptor::SYSTEM_RANGE;
pub use descriptor::{Descriptor, Frozen};
pub(crate) use evaluate::commit_reading;
pub use evaluate::{CommitRequest, ReadEntry};
pub(crate) use event_counter::EventCounter;
pub(crate) use heartbeats::HEARTBEAT_INTERVAL;
pub(crate) use history::change_log::limit_change_logs;
pub(crate) use history::changes::ChangePage;
pub use history::watch::Watch;
pub use intents::ForeignIntent;
pub(crate) use joint::{LINKED_BYTES_MAX, LatchedPrewrite, LinkCheck};
pub(crate) use link::{ActiveLink, LinkTask, LinkWork, OutboxRecord, StoredLinks};
pub use link::{LinkChange, OutboxPage};
pub use load::RequestSource;
pub(crate) use load::on_behalf_of;
pub use local_replicas::LocalReplicas;
pub use locking::{
    DeferredLocks, LockRequest, Locked, PrefetchLock, PrefetchRequest, PrefetchRow, PrefetchedRow,
    Unlock,
};
pub use machine::RangeMachine;
pub use pontoon_kv_api::StoredBytes;
pub use push::{Probe, Push, Status};
pub(crate) use queue::CommitTime;
pub(crate) use replica::into_error;
pub use replica::{Refusal, ReplacedLimit, Replica, ReplicaServices};
pub use split_merge::{FrozenRange, MergeOutcome};
pub(crate) use stale::{CLOSED_AGE_MAX_MS, StaleRow};
pub use state::{InitialState, RangeState, ReplicaEvent};
pub(crate) use state::{REPLICA_EVENTS_MAX, read_applied};
pub use two_phase::{DecidedBy, PrewriteRequest, Prewritten};
pub(crate) use writes::reserve_generously;
pub use writes::{WriteEntry, Writes};

#[cfg(test)]
mod encoding_tests;
#[cfg(test)]
mod merge_tests;
#[cfg(test)]
mod tests;
