//! Runs a query across nodes, as the stages of datafusion-distributed.
//!
//! ```text
//! gateway <--gather-- stage 3: join, aggregate <--shuffle---- stage 1: scan of orders
//!                                              <--shuffle---- stage 2: scan of items, join <--broadcast-- stage 0
//! ```
//!
//! The *gateway* is the node of the session. A *stage* runs one plan *fragment* on several nodes, as one *task* on
//! each. A task reads at the gateway's timestamp through ordinary routing, so its place affects only speed. A task
//! that does not finish is *lost*: the gateway then computes the rows alone, unless it has already returned some.
//!
//! * `cut`: divides a plan into stages. `leaders`: assigns spans to nodes. `portable`: what other nodes can evaluate.
//! * `fragment`: the serializable operators of a stage. `operator`: the stages as the library's plan, and its codec.
//! * `gateway`: runs that plan, and ends its tasks. `report`: what EXPLAIN (DIST) shows of them.
//! * `channel`: the library's transport, over [`crate::peers`]. `message`: its requests.
//! * `registry`: the tasks of this node. `task`: runs one. `pages`: divides its rows. `input`: reads another stage.

mod channel;
mod cut;
mod fragment;
mod gateway;
mod input;
mod leaders;
mod message;
mod operator;
mod pages;
mod portable;
mod registry;
mod report;
mod task;

pub(crate) use cut::{Delivery, cut, local_reason};
pub(crate) use fragment::{Output, Top};
pub(crate) use gateway::gather;
pub(crate) use input::StageInput;
pub use message::TaskSnapshot;
#[cfg(test)]
pub(crate) use message::TaskStats;
pub(crate) use message::{StageReply, StageRequest, is_lost};
pub(crate) use pages::in_full_batches;
pub(crate) use registry::TaskRegistry;
pub(crate) use report::{StageReport, StageReports, TaskReport};
