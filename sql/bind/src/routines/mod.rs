//! Binds the calls and bodies of user-defined functions.
//!
//! * `user_function`: the calls of user-defined functions. `inlining`: replaces such a call by its body.
//! * `variable`: the variables in the SQL of a body.

pub(crate) mod inlining;
mod procedure;
pub mod user_function;
pub mod variable;
