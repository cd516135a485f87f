//! Tests of bound trees and binder errors over a small catalog.
//!
//! * `slow_calls`: slow functions are constant-folded on the pool for long statements, not on a session thread.
//! * `shapes`: output names and types, parameter types, and the stored text of expressions and views.
//! * `corpus`: on request, binds every statement of sqllogictest files and prints the unexpected errors.

mod corpus;
mod errors;
mod fixture;
mod shapes;
mod slow_calls;
