//! Tests of bound trees and binder errors over a small catalog.
//!
//! * `places`: how constant folding depends on the thread that binds.
//! * `shapes`: output names and types, parameter types, and the stored text of expressions and views.

mod corpus;
mod errors;
mod fixture;
mod places;
mod shapes;
