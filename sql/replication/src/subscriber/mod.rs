//! Subscriptions: a job copies the tables of another server's publications, and then applies their changes.
//!
//! * `statement`, `parameters`: CREATE, ALTER and DROP SUBSCRIPTION. `publisher`: what they ask the other server.
//! * `job`: supervises one subscription. `worker`: its session and its commits. `copy`: the first rows of tables.
//! * `follow`: the stream. `message`: its messages. `target`, `writer`: turn changes into statements, and run those.
//!
//! Invariant: each transaction of the publisher takes effect once. A local transaction holds whole ones, and commits only
//! if the origin's progress is still the one at which it began.

mod copy;
mod follow;
mod job;
mod message;
mod parameters;
mod publisher;
mod queue;
mod statement;
mod target;
mod worker;
mod writer;

pub(crate) use job::Applying;
pub(crate) use publisher::in_quotes;
pub(crate) use statement::{change_slot, change_subscription};
