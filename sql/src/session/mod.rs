//! The server's interface to the SQL layer: one [`Session`] per connection, with its transaction, variables,
//! prepared statements and portals. [`pontoon_plan::result`] defines the types they exchange.
//!
//! * `activity`: reports statements to `pg_stat_activity`, `pg_stat_statements` and the log.
//! * `operator`: serves the command `pontoon range`, which has no SQL connection. `salvage`: `pontoon salvage`.
//! * `past`: reads at a past timestamp.
//! * `two_phase`: prepared transactions.
//! * `replay`: runs a transaction's statements again after a conflict.
//! * `portals`: the extended protocol and cursors. `state`: `Session` itself. `attempts`: the retries of statements.
//! * `functions`: statements that call functions, and their statements. `utility`: all other statements.
//! * `login`: admits a client and opens its session; `accounts` serves the console's logins. `redact`: hides values in its errors.

mod accounts;
mod activity;
mod attempts;
mod catalog_choice;
mod early_commit;
mod early_start;
mod functions;
mod login;
mod operator;
mod past;
mod portals;
mod redact;
mod replay;
mod replication;
mod retries;
mod salvage;
mod state;
mod statement;
#[cfg(test)]
mod tests;
mod transaction;
mod two_phase;
mod utility;

pub use accounts::{Account, AccountSource, Accounts};
pub use login::{Login, LoginFlags, SessionSource};
pub use operator::OperatorCommands;
pub use pontoon_base::interrupt::CancelHandle;
pub use pontoon_parse::Parsed;
pub use salvage::SalvageCommands;
pub use state::Session;
pub(crate) use state::{StatementToRun, read_only_error};
