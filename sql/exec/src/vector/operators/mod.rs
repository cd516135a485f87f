//! The operators and aggregates that Pontoon adds to DataFusion's.
//!
//! * `table`: the provider and the operator of a scan. `source`: a planned operator as the table of another plan.
//! * `received`: the rows of another stage. `halves`: an aggregate across stages.
//! * `boundary`: ends the part of a logical plan that stands for one operator of the planner.
//! * `join`: a hash or nested loop join that spills. `key_set`: its dynamic filter.
//! * `sort`: limits the batches of DataFusion's sort by bytes. `compact`: copies slices out of large buffers.
//! * `bridge`: runs an operator on the row engine. `window`: window functions over sorted batches.
//! * `runs`: operators over equal rows, for DISTINCT ON, INTERSECT, EXCEPT and large aggregates.
//! * `sums`, `states`, `first`: aggregates. `custom`: the generic operator behind the others.

pub(crate) mod boundary;
pub(crate) mod bridge;
pub(crate) mod compact;
pub(crate) mod custom;
pub(crate) mod first;
pub(crate) mod halves;
pub(crate) mod join;
pub(crate) mod key_set;
pub(crate) mod received;
pub(crate) mod runs;
pub(crate) mod sort;
pub(crate) mod source;
pub(crate) mod states;
pub(crate) mod sums;
pub(crate) mod table;
pub(crate) mod window;

pub(crate) use custom::{Batches, CustomExec, Operator};
