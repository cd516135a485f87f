//! What Pontoon adds to sqlparser's syntax tree, whose structs cannot be extended.
//!
//! * `node`: the ids of nodes. `clauses`: the clauses that have no field, by the id of their node.
//! * `forms`: the expressions that have no variant.

pub(crate) mod clauses;
pub mod forms;
pub(crate) mod node;
#[cfg(test)]
mod tests;
