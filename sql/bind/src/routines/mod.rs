//! Binds the calls and bodies of user-defined functions.
//!
//! * `user_function`: the calls of user-defined functions. `inlining`: replaces such a call by its body.
//! * `operator`: user-defined operators. `component`: casts, and the functions behind aggregates and operators.
//! * `callee`: a built-in or user-defined function, where a call is not an expression.
//! * `variable`: the variables in the SQL of a body.

pub(crate) mod callee;
pub mod component;
pub(crate) mod inlining;
pub(crate) mod operator;
mod procedure;
pub mod user_function;
pub mod variable;
