//! Replica placement: a pure function from the coordinator's view of the cluster to the next range
//! changes.
//!
//! ```text
//! Picture (nodes, ranges) --plan--> Steps, at most one per range     executed by the leaders
//! ```
//!
//! The planner emits one step at a time and then replans, so failures and external changes show up
//! in its next input. New members start as learners and are promoted when they have caught up.
//! Voters are swapped in one membership change, so the number of usable voters never drops.
//!
//! If a [`Rule`](crate::cluster::Rule) covers a range, it sets the replication factor, the eligible
//! nodes and the leader preference. A replica on another node is replaced as if that node were
//! being decommissioned.
//!
//! Repairs come first. Then the planner moves leaders to their request sources (`home`), equalizes
//! replica and leader counts (`balance`), spreads load (`load`), and colocates small neighbours
//! (`together`). Each of these runs only if the earlier ones have nothing to do. Beside them, one
//! colocated pair is merged per round (`merge`).
//!
//! By design, a range never reduces its voter count because nodes have died; it waits for
//! replacements. Only range 1 shrinks from five voters to three.

mod balance;
mod exchange;
mod full;
mod home;
mod load;
#[cfg(test)]
mod load_tests;
mod merge;
mod plan;
#[cfg(test)]
mod rule_tests;
mod ruled;
mod supposed;
#[cfg(test)]
mod tests;
mod together;
#[cfg(test)]
mod together_tests;
mod unmet;
mod wish;
#[cfg(test)]
mod wish_tests;

pub use full::FullNotice;
pub(crate) use full::{FullDisks, SPARED_FOR};
pub(crate) use plan::has_caught_up;
pub use plan::{Picture, Step, Wishes, plan, stuck};
pub use unmet::{lacking, unmet};
pub use wish::{is_fulfilled, objection};
