//! [`Backend`]: a client session as `pg_stat_activity` shows it, the signals it can receive, and its
//! prepared statements and cursors.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use serde::{Deserialize, Serialize};

use crate::oid::Oid;

/// The state of a session.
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
    /// It waits for its client within a transaction block that an error has aborted.
    IdleInFailedTransaction,
}

/// A session. Times are microseconds since 1970, by the clock of its node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backend {
    /// Its process id, unique in the cluster.
    pub pid: i32,
    /// Its database.
    pub database: Oid,
    /// The role that has logged in. Other nodes get it and `encryption` beside this struct.
    #[serde(skip)]
    pub role: Oid,
    /// `None` without TLS.
    #[serde(skip)]
    pub encryption: Option<Encryption>,
    /// The name of that role at the login.
    pub user: String,
    /// `application_name`.
    pub application: String,
    /// The address and the port of its client.
    pub client: (String, u16),
    /// When it began.
    pub started: i64,
    /// Its current activity.
    pub activity: Activity,
}

/// The two ends of a session's connection.
#[derive(Clone, Copy, Debug)]
pub struct Endpoints {
    /// The address of the client.
    pub client: std::net::SocketAddr,
    /// The address that it has connected to.
    pub server: std::net::SocketAddr,
}

/// The TLS of a session, as `pg_stat_ssl` shows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Encryption {
    /// Such as `TLSv1.3`.
    pub version: String,
    /// The cipher suite.
    pub cipher: String,
    /// The length of the cipher's key.
    pub bits: i32,
    /// The client's certificate.
    pub certificate: Option<ClientCertificate>,
}

/// What identifies a certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClientCertificate {
    /// Such as `/O=shop/CN=ann`.
    pub subject: String,
    /// Big-endian, in two's complement.
    pub serial: Vec<u8>,
    /// In the form of `subject`.
    pub issuer: String,
}

/// The per-statement state of a session.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Activity {
    /// Its state.
    pub state: BackendState,
    /// Since when it is active or idle.
    pub state_changed: i64,
    /// A prefix of the current or most recent query.
    pub query: String,
    /// When `query` began.
    pub query_started: Option<i64>,
    /// When the open transaction began.
    pub transaction_started: Option<i64>,
    /// The progress of a running COPY FROM or index build. Other nodes get it by a request of its own.
    #[serde(skip)]
    pub progress: Option<Progress>,
}

/// How far a long statement has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Progress {
    /// COPY FROM.
    Copy {
        /// Its table.
        table: Oid,
        /// Bytes received.
        bytes: u64,
        /// Rows accepted.
        rows: u64,
        /// Rows that WHERE has rejected.
        excluded: u64,
    },
    /// The build of an index.
    Index {
        /// Its table.
        table: Oid,
        /// The index.
        index: Oid,
        /// Rows scanned.
        rows: u64,
        /// CONCURRENTLY.
        is_concurrent: bool,
    },
}

/// A signal from one session to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Signal {
    /// Cancels the current statement.
    Cancel,
    /// Ends the session.
    Terminate,
}

/// A prepared statement as `pg_prepared_statements` shows it.
#[derive(Clone, Debug)]
pub struct ListedStatement {
    /// Its name.
    pub name: String,
    /// The text that has created it.
    pub text: Arc<str>,
    /// When, in microseconds since 1970.
    pub created: i64,
    /// The types of its parameters.
    pub parameters: Vec<Oid>,
    /// PREPARE has created it, and not a message of the protocol.
    pub is_from_sql: bool,
    /// How often it has run.
    pub executions: Arc<AtomicU64>,
}

/// A cursor as `pg_cursors` shows it.
#[derive(Clone, Debug)]
pub struct ListedCursor {
    /// Its name.
    pub name: String,
    /// The text that has created it.
    pub text: Arc<str>,
    /// When, in microseconds since 1970.
    pub created: i64,
    /// WITH HOLD.
    pub is_holdable: bool,
    /// BINARY.
    pub is_binary: bool,
    /// It can move backward.
    pub is_scrollable: bool,
}
