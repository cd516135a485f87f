//! Tests of bound trees and binder errors over a small catalog.
//!
//! * `slow_calls`: slow functions are constant-folded on the thread pool that runs long-running statements, so
//!   that they do not block a session thread.
//! * `shapes`: output names and types, parameter types, and the stored text of expressions and views.

mod errors;
mod fixture;
mod shapes;
mod slow_calls;
