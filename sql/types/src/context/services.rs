//! The concerns that an [`EvalContext`] may lack, one trait each. A client's statement has all of them; an index
//! expression and a plan fragment have none. Asking for a missing one fails with `0A000`.

use std::sync::Arc;
use std::time::Duration;

use pontoon_base::error::SqlError;
use pontoon_kv_api::StoredBytes;

use crate::context::advisory::AdvisoryCall;
use crate::context::backend::{
    Backend, Endpoints, ListedCursor, ListedStatement, Progress, Signal,
};
use crate::context::eval::EvalContext;
use crate::context::job::{JobProgress, JobRecord};
use crate::context::large_object::LargeObjectCall;
use crate::context::replication::ReplicationCall;
use crate::context::statistics::{
    StatementConflicts, StatementFilter, StatementStatistics, StatementTraffic,
};
use crate::context::stored::{DroppedTable, PreparedTransaction, StoredObject};
use crate::datum::Datum;
use crate::defined::user_function::{EventRows, TriggerCall, UserCallee};
use crate::oid::Oid;

/// The optional concerns of a context.
#[derive(Clone, Copy)]
pub struct Services<'a> {
    /// Access to the session.
    pub session: Option<&'a dyn SessionAccess>,
    /// Access to the transaction.
    pub transaction: Option<&'a dyn TransactionAccess>,
    /// Access to sequences.
    pub sequences: Option<&'a dyn SequenceAccess>,
    /// Access to notifications.
    pub notifications: Option<&'a dyn NotificationAccess>,
    /// Access to the cluster.
    pub cluster: Option<&'a dyn ClusterAccess>,
    /// Access to user-defined functions and domains.
    pub user_code: Option<&'a dyn UserCode>,
    /// Access to writes.
    pub writes: Option<&'a dyn WriteSupport>,
}

impl Services<'_> {
    /// No optional concern.
    pub const NONE: Self = Self {
        session: None,
        transaction: None,
        sequences: None,
        notifications: None,
        cluster: None,
        user_code: None,
        writes: None,
    };
}

fn lacking(concern: &str) -> SqlError {
    SqlError::unsupported(format!("access to {concern} in this context"))
}

impl dyn EvalContext + '_ {
    /// Access to the session; `0A000` if this context has none.
    pub fn session(&self) -> Result<&dyn SessionAccess, SqlError> {
        self.services()
            .session
            .ok_or_else(|| lacking("the session"))
    }

    /// Access to the transaction; `0A000` if this context has none.
    pub fn transaction(&self) -> Result<&dyn TransactionAccess, SqlError> {
        self.services()
            .transaction
            .ok_or_else(|| lacking("the transaction"))
    }

    /// Access to sequences; `0A000` if this context has none.
    pub fn sequences(&self) -> Result<&dyn SequenceAccess, SqlError> {
        self.services()
            .sequences
            .ok_or_else(|| lacking("sequences"))
    }

    /// Access to notifications; `0A000` if this context has none.
    pub fn notifications(&self) -> Result<&dyn NotificationAccess, SqlError> {
        self.services()
            .notifications
            .ok_or_else(|| lacking("notifications"))
    }

    /// Access to the cluster; `0A000` if this context has none.
    pub fn cluster(&self) -> Result<&dyn ClusterAccess, SqlError> {
        self.services()
            .cluster
            .ok_or_else(|| lacking("the cluster"))
    }

    /// Access to user-defined functions and domains; `0A000` if this context has none.
    pub fn user_code(&self) -> Result<&dyn UserCode, SqlError> {
        self.services()
            .user_code
            .ok_or_else(|| lacking("user-defined functions and domains"))
    }

    /// Access to writes; `0A000` if this context has none.
    pub fn writes(&self) -> Result<&dyn WriteSupport, SqlError> {
        self.services().writes.ok_or_else(|| lacking("writes"))
    }
}

/// The session of the statement: its identity, variables, advisory locks and connection.
pub trait SessionAccess: Send + Sync {
    /// `session_user`.
    fn session_role(&self) -> Oid;
    /// Name of the database.
    fn current_database(&self) -> &str;
    /// The text that the client has sent for the running statement.
    fn current_query(&self) -> Arc<str>;
    /// The backend's process id.
    fn backend_pid(&self) -> i32;
    /// The addresses of the session's connection.
    fn endpoints(&self) -> Option<Endpoints>;
    /// Sets a session variable (`set_config`); `None` resets it.
    fn set_setting(&self, name: &str, value: Option<&str>, local: bool)
    -> Result<String, SqlError>;
    /// The session's prepared statements that have a name.
    fn prepared_statements(&self) -> Vec<ListedStatement>;
    /// The session's cursors.
    fn cursors(&self) -> Vec<ListedCursor>;
    /// Acquires or releases an advisory lock; returns whether that succeeded.
    fn advisory(&self, call: AdvisoryCall) -> Result<bool, SqlError>;
    /// Queues a notice or warning for the client.
    fn notice(&self, notice: SqlError);
    /// 64 bits from the generator that `setseed` reseeds. Not cryptographically secure.
    fn random_u64(&self) -> u64;
    /// Sleeps (`pg_sleep`), ended early by a cancel.
    fn sleep(&self, micros: i64) -> Result<(), SqlError>;
}

/// The open transaction: its id, its snapshot and the rows that it sees.
pub trait TransactionAccess: Send + Sync {
    /// The number of the transaction: unique in the cluster, and higher for a later start.
    fn transaction_id(&self) -> Result<i64, SqlError>;
    /// The id of the transaction that wrote a row, if that exists. `key` encodes the row's key columns.
    fn row_writer(&self, table: Oid, key: &[u8]) -> Result<Option<i64>, SqlError>;
    /// The key column at a position of a table's scanned row, in the row that a cursor is on.
    fn cursor_key(&self, cursor: &str, table: Oid, at: i16) -> Result<Option<Datum>, SqlError>;
    /// Exports the snapshot and returns the id by which other transactions import it.
    fn export_snapshot(&self) -> Result<String, SqlError>;
    /// The transactions whose commits the statement sees.
    fn snapshot(&self) -> Result<crate::kinds::snapshot::Snapshot, SqlError>;
    /// The rows of a function or a catalog of large objects. A scalar is one row with one value.
    fn large_objects(&self, call: LargeObjectCall<'_>) -> Result<Vec<Vec<Datum>>, SqlError>;
}

/// Sequences. Each call checks the privileges of the current role, and no rollback undoes it.
pub trait SequenceAccess: Send + Sync {
    /// The next value of a sequence.
    fn sequence_next(&self, sequence: Oid) -> Result<i64, SqlError>;
    /// The last value that this session obtained from a sequence (`None`: from any).
    fn sequence_current(&self, sequence: Option<Oid>) -> Result<i64, SqlError>;
    /// `setval`: with `called`, the next `nextval` returns the value after `value`, else `value` itself.
    fn sequence_set(&self, sequence: Oid, value: i64, called: bool) -> Result<i64, SqlError>;
    /// The `last_value` and `is_called` of a sequence.
    fn sequence_position(&self, sequence: Oid) -> Result<(i64, bool), SqlError>;
}

/// LISTEN and NOTIFY.
pub trait NotificationAccess: Send + Sync {
    /// Sends a notification when the transaction commits.
    fn notify(&self, channel: &str, payload: &str) -> Result<(), SqlError>;
    /// The channels that the session listens on.
    fn listening_channels(&self) -> Vec<Arc<str>>;
    /// The largest share of its limit that the notifications waiting for a session of this node take.
    fn notification_queue_usage(&self) -> f64;
}

/// The nodes, with their sessions and storage. A call blocks until they respond or the statement is cancelled.
pub trait ClusterAccess: Send + Sync {
    /// The rows of a function or a view of logical replication. A scalar is one row with one value.
    fn replication(
        &self,
        call: ReplicationCall,
        args: &[Datum],
    ) -> Result<Vec<Vec<Datum>>, SqlError>;
    /// Microseconds since 1970-01-01 UTC at the start of the node.
    fn node_start_time(&self) -> i64;
    /// The unfinished jobs, and the latest finished ones.
    fn jobs(&self) -> Result<Vec<(JobRecord, JobProgress)>, SqlError>;
    /// The backends that block the given one on a row lock.
    fn blocking_pids(&self, backend: i32) -> Result<Vec<i32>, SqlError>;
    /// The sessions of all nodes.
    fn backends(&self) -> Result<Vec<Backend>, SqlError>;
    /// The same with the progress of their statements.
    fn backends_with_progress(&self) -> Result<Vec<Backend>, SqlError>;
    /// The statistics of statements, summed over all nodes.
    fn statement_statistics(&self) -> Result<Vec<StatementStatistics>, SqlError>;
    /// The round trips and commits of statements, summed over all nodes.
    fn statement_traffic(&self) -> Result<Vec<StatementTraffic>, SqlError>;
    /// The conflicts of statements, summed over all nodes.
    fn statement_conflicts(&self) -> Result<Vec<StatementConflicts>, SqlError>;
    /// The dropped tables of the session's database whose drop is still recorded.
    fn dropped_tables(&self) -> Result<Vec<DroppedTable>, SqlError>;
    /// The prepared transactions of all databases.
    fn prepared_transactions(&self) -> Result<Vec<PreparedTransaction>, SqlError>;
    /// Discards statistics of statements on all nodes.
    fn reset_statistics(&self, of: StatementFilter) -> Result<(), SqlError>;
    /// The storage size of an object in one replica.
    fn stored_bytes(&self, of: StoredObject) -> Result<StoredBytes, SqlError>;
    /// Signals a session and waits up to `wait_max` for it to end; false if it does not exist or the wait
    /// times out.
    fn signal(&self, backend: i32, signal: Signal, wait_max: Duration) -> Result<bool, SqlError>;
}

/// Runs user-defined functions and the constraints of domains.
pub trait UserCode: Send + Sync {
    /// Runs a user-defined function. Returns its value, or one for each row.
    fn call_function(&self, callee: &UserCallee, args: &[Datum]) -> Result<Vec<Datum>, SqlError>;
    /// Runs a trigger function. Returns its row, or NULL.
    fn call_trigger(&self, call: &TriggerCall<'_>) -> Result<Datum, SqlError>;
    /// How many trigger functions enclose the statement.
    fn trigger_depth(&self) -> i32;
    /// Those of the innermost event trigger that encloses the statement.
    fn event_rows(&self) -> Option<Arc<EventRows>>;
    /// Tests values against the domains within their type.
    fn check_domains(&self, values: &[Datum], ty: Oid) -> Result<(), SqlError>;
}

/// What the executor needs from a statement that writes.
pub trait WriteSupport: Send + Sync {
    /// This context with another current role; `None` if it has that one.
    fn acting_as(&self, role: Oid) -> Option<Arc<dyn EvalContext>>;
    /// This context within the action of a foreign key, which PostgreSQL counts as a trigger.
    fn within_action(&self) -> Option<Arc<dyn EvalContext>> {
        None
    }

    /// Publishes the progress of the statement; `None` ends it.
    fn report_progress(&self, progress: Option<Progress>);
}
