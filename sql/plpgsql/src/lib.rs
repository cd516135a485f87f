//! Runs the bodies of functions: PL/pgSQL, and the SQL that the binder does not inline.
//!
//! A body is parsed once for each session ([`Routine`]). Its SQL is bound at first use, with the variables as
//! parameters, and runs through a [`Host`] as a client's does. The interpreter is synchronous, and knows nothing
//! of snapshots and retries.
//!
//! * `frame`: one call and its variables. `control`: runs steps and loops. `command`: runs SQL.
//! * `assign`: converts and stores values. `part`: assigns to fields and elements.
//! * `result`: the forms of RETURN. `exception`: RAISE and handlers. `cursor`: OPEN, FETCH and CLOSE.
//! * `simple`: the expressions that need no statement.

#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]

mod assign;
mod call_stack;
mod command;
mod control;
mod cursor;
mod exception;
mod frame;
mod host;
mod integer;
mod part;
mod result;
mod routine;
mod simple;

pub use call_stack::CallSite;
pub use host::{Environment, Host, StatementResult};
pub use routine::{Routine, Routines};
