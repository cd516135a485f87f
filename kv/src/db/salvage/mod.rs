//! Builds the store of a new cluster from the stores of nodes that have lost their majority. It runs offline, on
//! copies. `docs/internals/salvage.md` has the argument.
//!
//! ```text
//! stores --copy--> survivors --replay--> replicas --choose--> pieces --build--> one store
//! ```
//!
//! Invariant: each key has the versions of one replica, and nothing unresolved is left. Different ranges may end at
//! different moments, so the layer above must check what relates their keys.
//!
//! * `survivor`: a copied store and its replicas. `replay`: applies the ends of their logs.
//! * `choice`: picks the most advanced replica for each key. `transactions`: decides unresolved commits.
//! * `build`: writes the new store. `run`: these steps in order, and their report.

mod build;
mod choice;
mod links;
mod replay;
mod run;
mod survivor;
mod transactions;

pub use run::{SalvageReport, SalvagedNode, SalvagedSpan, SpanSource, salvage};

#[cfg(test)]
mod tests;
