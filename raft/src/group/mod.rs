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
//! * `Suspensions`: detects that the operating system resumes from a suspend.
//! * `watch`: a watch channel that wakes its receivers in FIFO order.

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

pub use handle::{Committed, Group, GroupStatus, MemberChange, Proposed};
pub use leadership::Leadership;

pub(crate) use applier::MachineFactory;
pub(crate) use core::{Core, CoreFailure};
pub(crate) use handle::{GroupInner, HostContext, Running, SnapshotFilter};
pub(crate) use suspension::Suspensions;
