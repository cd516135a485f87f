//! Replica placement: a pure function from the cluster state to the next range changes. The coordinator,
//! which runs on the leader of range 1 (the system range), calls it once per round.
//!
//! ```text
//! PlannerInput --plan--> Steps, at most one per range     executed by the leaders
//! ```
//!
//! The planner emits one step per range and then replans, so failures and external changes show up
//! in its next input. New members start as learners and are promoted when they have caught up.
//! Voters are swapped in one membership change, so the number of usable voters never drops.
//!
//! If a [`Rule`](crate::cluster::Rule) covers a range, it sets the replication factor, the eligible
//! nodes and the leader preference. A replica on another node is replaced as if that node were
//! being decommissioned.
//!
//! Repairs come first. Then the planner spreads replicas over regions and zones (`localities`), moves leaders to their
//! request sources (`follow_workload`), equalizes replica and leader counts (`balance`), spreads load (`load`),
//! separates the leaders of large neighbours (`interleave`), and colocates small ones (`colocate`). Each of these runs
//! only if the earlier ones have nothing to do. Beside them, one colocated pair is merged per round (`merge`).
//!
//! The module also validates admin requests (`operator`), explains violated rules (`unmet`), and decides
//! how a range reacts to full disks (`full`).
//!
//! By design, a range never reduces its voter count because nodes have died; it waits for
//! replacements. Only range 1 shrinks, down to three voters.
//!
//! * *Repairs* are the changes that a range needs regardless of balance, such as replacing a lost replica.
//! * `rules`: applies placement rules in the planner. `voters`: promotes learners and removes surplus voters.
//! * `groups`: keeps the leaders of ranges together that commit together. `tenant_groups`: the groups that tables
//!   declare.
//! * `hypothetical`: simulated range states, to check that the planner would not undo a move.
//! * `objection`: the reason to reject an admin request.
//! * `stuck`: explains an under-replicated range for which no node can take a replica.
//! * `AVOIDED_FOR`: how long the planner avoids a node that reports a full disk (`FullNotice`).
//! * `is_fulfilled`: whether a requested replica move is complete.
//! * `FullDisks`: a node's view of the cluster, with the recent `FullNotice`s.

mod balance;
mod colocate;
#[cfg(test)]
mod colocate_tests;
mod follow_workload;
mod full;
mod groups;
mod hypothetical;
mod interleave;
mod load;
#[cfg(test)]
mod load_tests;
mod localities;
mod merge;
mod movable;
mod moves;
mod operator;
#[cfg(test)]
mod operator_tests;
mod plan;
#[cfg(test)]
mod rule_tests;
mod rules;
#[cfg(test)]
mod tenant_group_tests;
mod tenant_groups;
#[cfg(test)]
mod tests;
mod unmet;
mod voters;

pub use full::FullNotice;
pub(crate) use full::{AVOIDED_FOR, FullDisks};
pub(crate) use groups::fold_groups;
pub use operator::{is_fulfilled, objection};
pub use plan::{PlacementConfig, PlannerInput, Step, plan, stuck};
#[cfg(test)]
pub(crate) use tests::node as test_node;
pub use unmet::{unmet, unsatisfiable_reason};
