//! `log_lock_waits`: a line when a wait for a lock has lasted `deadlock_timeout`, and one when it is granted.

use std::sync::{Arc, Weak};
use std::time::Duration;

use pontoon_catalog::advisory::decode_key;
use pontoon_kv::{LongWait, WaitObserver, keys};
use pontoon_pg_catalog::lock_mode;

use crate::context::SharedSession;

/// Logs one session's lock waits. The reference is weak to avoid a cycle: the session owns its advisory
/// locks, and each of them owns a `LockLog`.
pub struct LockLog(Weak<SharedSession>);

impl LockLog {
    pub fn of(shared: &Arc<SharedSession>) -> Arc<dyn WaitObserver> {
        Arc::new(Self(Arc::downgrade(shared)))
    }
}

impl WaitObserver for LockLog {
    fn threshold(&self) -> Option<Duration> {
        let values = self.0.upgrade()?.values();
        let timeout = Duration::from_millis(values.deadlock_timeout_ms);
        values.logs_lock_waits.then_some(timeout)
    }

    fn report(&self, wait: LongWait<'_>) {
        let Some(shared) = self.0.upgrade() else {
            return;
        };
        let (pid, ms) = (shared.pid, wait.waited.as_secs_f64() * 1e3);
        let (mode, object) = (
            lock_mode(wait.key, wait.strength),
            object(&shared, wait.key),
        );
        let Some(blockers) = wait.blockers else {
            tracing::info!(target: STATEMENT_LOG, "process {pid} acquired {mode} on {object} after {ms:.3} ms");
            return;
        };
        let pids: Vec<String> = blockers
            .iter()
            .map(|blocker| blocker.session.to_string())
            .collect();
        let blocked = match pids.is_empty() {
            true => String::new(),
            false => format!(", blocked by process {}", pids.join(", ")),
        };
        let text = shared.activity.lock().query.clone();
        tracing::info!(
            target: STATEMENT_LOG,
            "process {pid} still waiting for {mode} on {object} after {ms:.3} ms{blocked}  statement: {text:?}"
        );
    }
}

/// Describes the object that a lock key refers to.
fn object(shared: &SharedSession, key: &[u8]) -> String {
    if let Some((lock, database)) = decode_key(key) {
        if let Some(table) = lock.table() {
            return format!("relation {} of database {}", table.0, database.0);
        }
        let (class, object, key_count) = (lock.class, lock.object, lock.key_count);
        return format!(
            "advisory lock [{},{class},{object},{key_count}]",
            database.0
        );
    }
    let catalog = shared.catalog.latest();
    let mut tables = catalog.tables.values();
    match tables.find(|table| keys::table_span(table.storage).contains(key)) {
        Some(table) => format!("a row of relation {:?}", table.name),
        None if key.first() == Some(&keys::TABLE) => "a row".to_owned(),
        None => "the catalog".to_owned(),
    }
}

/// Tracing target of the log lines that users enable through settings.
pub const STATEMENT_LOG: &str = "pontoon_sql::statements";
