//! The server's interface to the SQL layer: one [`Session`] per connection, with its transaction, variables,
//! prepared statements and portals. [`api`] defines the types they exchange.

mod activity;
pub(crate) mod advisory;
mod ahead;
pub mod api;
pub(crate) mod cancel;
mod constraints;
mod cursor;
mod databases;
pub(crate) mod engine;
pub(crate) mod eval;
mod explain;
mod extended;
pub mod known;
mod lock_log;
mod log;
mod maintenance;
mod operator;
mod parts;
mod past;
mod prepared;
mod ranges;
mod registry;
mod removal;
pub(crate) mod run;
pub(crate) mod sequences;
pub(crate) mod settings;
mod sizes;
mod state;
mod statement;
mod statistics;
mod temporary;
mod termination;
mod transaction;
pub mod variables;
pub(crate) mod zone;

pub use crate::interrupt::CancelHandle;
pub use crate::parse::Parsed;
pub use activity::STATEMENT_LOG;
pub use engine::{Engine, EngineConfig, SessionStart};
pub use state::Session;
pub(crate) use state::{Work, read_only};
pub(crate) use statement::set_text;
pub use termination::Termination;

#[cfg(test)]
mod tests;
