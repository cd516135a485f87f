//! Applies a `jsonpath` to a `jsonb`.
//!
//! * `predicate`: conditions. `method`: item methods. `conversion`: those that give an item another type.

mod conversion;
mod evaluate;
mod functions;
mod method;
mod predicate;

pub(crate) use evaluate::{Evaluated, Halt, Sink};
pub(crate) use functions::{SCALARS, SET_FUNCTIONS, with_evaluator};
