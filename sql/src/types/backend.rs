//! [`Backend`]: a client's session as `pg_stat_activity` shows it, and what can be done to one.

use serde::{Deserialize, Serialize};

use super::oid::Oid;

/// What a session does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum BackendState {
    /// It waits for its client, outside of a transaction.
    #[default]
    Idle,
    /// It runs a statement.
    Active,
    /// It runs a statement that is in `pg_sleep`.
    Sleeping,
    /// It waits for its client within a transaction block.
    IdleInTransaction,
    /// The same after an error.
    IdleInFailedTransaction,
}

/// A session. Times are microseconds since 1970, by the clock of its node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backend {
    /// Its number, which no other session of the cluster has.
    pub pid: i32,
    /// Its database.
    pub database: Oid,
    /// Its role.
    pub user: String,
    /// `application_name`.
    pub application: String,
    /// The address and the port of its client.
    pub client: (String, u16),
    /// When it began.
    pub started: i64,
    /// What it does.
    pub activity: Activity,
}

/// What changes about a session from statement to statement.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Activity {
    /// What it does.
    pub state: BackendState,
    /// Since when it is active or idle.
    pub state_changed: i64,
    /// The beginning of the text that runs, or that ran last.
    pub query: String,
    /// When that began.
    pub query_started: Option<i64>,
    /// When the open transaction began.
    pub transaction_started: Option<i64>,
}

/// What one session does to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Signal {
    /// Ends its statement.
    Cancel,
    /// Ends the session.
    Terminate,
}
