//! One replica of one consensus group: propose, read barrier, leadership, membership.
//!
//! Only this module, the host and its configuration use openraft's types; other code sees [`Group`] and plain
//! values.
//!
//! ```text
//!  propose --> openraft core --append--> GroupLog (shared log) --synced--> core
//!                                   \--> network (other replicas) -------> core
//!                                                     committed --> machine --> StateMachine
//! ```
//! A replica that is the only member of its group runs without openraft ([`single`]).
//!
//! * `Core`: a replica's openraft instance. `Running`: whether the replica runs with or without one.
//! * `Committed`: a committed command. `Proposed`: a command that is also applied.
//! * `acknowledged`, `unanswered`: each follower's acknowledged position, and how long it is unresponsive.
//! * `unsynced`: appends that are not yet durable. `pacer`: paces append requests.
//! * `SystemSleeps`: detects that the operating system resumes from a suspend.
//! * `withdrawal`: silences the replicas of a host whose disk does not work.
//! * `watch`: a watch channel that wakes its receivers in FIFO order.
//! * `check`: verifies Raft's invariants. `serve`: handles the messages of other replicas.
//! * `runtime`: a deterministic async runtime for openraft. `task_set`: runs a `Core`'s tasks in one
//!   tokio task.
//! * `Leadership`: proof that this replica led a term during a call. `MachineFactory`: opens its state machine.
//! * `HostContext`: the state shared by the groups of a *host*, which runs the replicas of one data directory.
//! * `GroupInner`: the state of a replica that survives a reopen.
//! * `SnapshotFilter`: decides whether a snapshot may initialize an empty replica.

mod acknowledged;
mod applier;
mod check;
mod convert;
mod core;
mod handle;
mod leadership;
mod lifecycle;
mod log;
mod machine;
mod network;
mod pacer;
mod proposal;
mod quiesce;
mod runtime;
mod serve;
mod single;
#[cfg(test)]
mod suite_test;
mod suspension;
mod task_set;
mod types;
mod unanswered;
mod unsynced;
mod watch;
mod withdrawal;

pub use handle::{Committed, Group, GroupStatus, MemberChange, Proposed};
pub use leadership::Leadership;

pub(crate) use applier::MachineFactory;
pub(crate) use core::{Core, CoreFailure};
pub(crate) use handle::{GroupInner, HostContext, Running, SnapshotFilter};
pub(crate) use suspension::SystemSleeps;
