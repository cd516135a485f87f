//! Applies a `jsonpath` to a `jsonb`.
//!
//! * `predicate`: conditions. `method`: item methods.

mod evaluate;
mod functions;
mod method;
mod predicate;

pub(crate) use functions::{SCALARS, SET_FUNCTIONS};
