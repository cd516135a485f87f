//! Loads: the new rows of a large transaction go to their final place before it commits, and are written once.
//!
//! ```text
//!           LoadRows                        ResolveLoad, committed: stores one timestamp
//!  nothing ----------> pending rows + run -------------------------------------------------> versions
//!                              \----------- ResolveLoad, rolled back: removes the rows ----> nothing
//! ```
//!
//! A *pending row* is a newest version without a commit timestamp, on a key that had no version. It takes the
//! place of an intent in two-phase commit. A *run* records the span of an entry's pending rows and their
//! transaction. The argument is in `docs/internals/large-transactions.md`.
//!
//! Invariant: between entries, every pending row lies in a run of its transaction.
//! Invariant: runs are disjoint, and each lies within one range.
//! Invariant: an entry ingests only rows that replace nothing. They may be durable before its applied position,
//! and applying it again writes the same rows.
//!
//! * `entries`: the two log entries. `evaluate`: the leader's checks. `apply`: their effects. `runs`: the runs.

pub(super) mod apply;
mod entries;
mod evaluate;
mod runs;

pub use entries::{LoadRows, ResolveLoad};
pub use evaluate::LoadRequest;
pub(crate) use runs::{LoadedRun, LoadedRuns};
