//! The state that a node's sessions share, and the context of one statement.
//!
//! [`Engine`] holds a node's catalog cache, sequences and query runtime. `run` binds a statement and builds its
//! execution context, and `context` answers the SQL functions that depend on the session. Transactions, portals
//! and cursors belong to `pontoon_sql`.
//!
//! * `services`: the optional concerns of that context. `listener`: the variables that the node's options decide.
//! * `registry`: the node's sessions. `Termination`: a request to end one.
//! * `fragments`: serves other nodes' requests, such as for plan fragments.
//! * `jobs`: long work that any node can continue. `scale`: the sizes of its steps.
//! * `removal`: deletes the data of dropped objects in the background.
//! * `replication`: the interface to logical replication.
//! * `statistics`: the data of `pg_stat_statements`.
//! * `session_locks`, `temporary`, `cursors`, `notifications`: what a session holds beyond its variables.
//! * `identity`: the roles that a session assumes. `binding`: caches the bound form of a statement.
//! * `state`: what a retry rewinds. `sequence_calls`: the results of sequences that it reuses.
//! * `set_config`: variables that change within a statement.
//! * `dependencies`: the descriptors and locks that a statement needs.
//! * `catalog_view`: the catalog of a transaction's snapshot, and the newest one.
//! * `sizes`: measures tables, indexes and databases. `SessionStart`: a session's startup parameters.
//! * `STATEMENT_LOG`: the tracing target of the log lines that users enable through settings.

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]
#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]

pub mod analyze;
pub mod binding;
pub mod cancel;
pub mod catalog_view;
pub mod context;
pub mod cursors;
pub mod dependencies;
mod fragments;
pub mod identity;
pub mod jobs;
pub mod large_objects;
mod listener;
pub mod node;
pub mod notifications;
pub mod registry;
pub mod removal;
pub mod replication;
pub mod retries;
pub mod run;
pub mod scale;
mod sequence_blocks;
mod sequence_calls;
pub mod sequences;
mod services;
pub mod session_locks;
pub mod set_config;
mod sizes;
pub mod state;
pub mod statistics;
pub mod temporary;
pub mod termination;

pub use jobs::{BackupStatus, ScheduleStatus};
pub use listener::ListenerSettings;
pub use node::{Engine, EngineConfig, SessionStart};
pub use services::transaction_id;
pub use session_locks::lock_log::STATEMENT_LOG;
pub use termination::Termination;
