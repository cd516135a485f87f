//! The server's interface to the SQL layer: one [`Session`] per connection, with its transaction, variables,
//! prepared statements and portals. [`pontoon_plan::result`] defines the types they exchange.
//!
//! * `activity`: reports statements to `pg_stat_activity`, `pg_stat_statements` and the log.
//! * `operator`: serves the command `pontoon range`, which has no SQL connection. `salvage`: `pontoon salvage`.
//! * `ranges`: statements that split and merge the key ranges of the store.
//! * `past`: reads at a past timestamp. `prefetch`: reads rows ahead for pipelined statements.
//! * `replay`: runs a transaction's statements again after a conflict.
//! * `constraints`: SET CONSTRAINTS and deferred checks. `maintenance`: VACUUM and ANALYZE.
//! * `extended`: the extended protocol. `state`: `Session` itself, and the retries of statements.
//! * `temporary`: ON COMMIT of temporary tables, and DISCARD TEMP.
//! * `notify`: LISTEN and NOTIFY. `calls`: statements that call functions. `nested`: the statements of functions.
//! * `named`: the prepared statements and cursors, which a client shares with its functions.
//! * `login`: admits a client and opens its session; `accounts` serves the console's logins. `redact`: hides values in its errors.
//! * `jobs`: BACKUP, RESTORE and the control of jobs.
//! * `databases`: checks cluster-wide which sessions use one.

mod accounts;
mod activity;
mod calls;
mod catalog_choice;
mod constraints;
mod copy;
mod cursor;
mod databases;
mod explain;
mod extended;
mod fill_table;
mod jobs;
mod lock_table;
mod login;
mod maintenance;
mod named;
mod nested;
mod notify;
mod operator;
mod past;
mod prefetch;
mod prepared;
mod procedure;
mod ranges;
mod recent;
mod redact;
mod replay;
mod salvage;
mod schema_change;
mod state;
mod statement;
mod temporary;
#[cfg(test)]
mod tests;
mod transaction;

pub use accounts::{Account, AccountSource, Accounts};
pub use login::{Login, LoginFlags, SessionSource};
pub use operator::OperatorCommands;
pub use pontoon_base::interrupt::CancelHandle;
pub use pontoon_parse::Parsed;
pub use salvage::SalvageCommands;
pub use state::Session;
pub(crate) use state::{StatementToRun, read_only_error};
