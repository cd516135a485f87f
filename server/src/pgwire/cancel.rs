//! Routes cancel requests: maps a backend PID and secret to a session's cancel handle.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use pontoon_kv::NodeId;
use pontoon_sql::session::CancelHandle;

/// Backend PIDs per node. Those of node 3 start at 3,000,001, so that no two nodes share one.
pub(crate) const PIDS_PER_NODE: u32 = 1_000_000;
/// Node ids wrap around at this value, so that PIDs fit into an `int4`.
const NODES_MAX: u64 = 2_000;

/// All sessions of the node that can be cancelled.
pub(crate) struct CancelRegistry {
    node: NodeId,
    pids_issued: AtomicU32,
    sessions: Mutex<HashMap<i32, Entry>>,
}

struct Entry {
    secret: Vec<u8>,
    handle: CancelHandle,
}

/// Takes the session out of the registry when dropped.
pub(crate) struct Registration<'a> {
    registry: &'a CancelRegistry,
    pid: i32,
}

impl CancelRegistry {
    /// The registry of a node.
    pub(crate) fn of(node: NodeId) -> Self {
        Self {
            node,
            pids_issued: AtomicU32::new(0),
            sessions: Mutex::default(),
        }
    }

    /// A backend PID that no open session of the cluster has.
    pub(crate) fn next_pid(&self) -> i32 {
        let first = self.node.0 % NODES_MAX * u64::from(PIDS_PER_NODE) + 1;
        loop {
            let number = self.pids_issued.fetch_add(1, Ordering::Relaxed) % (PIDS_PER_NODE - 1);
            let pid = i32::try_from(first + u64::from(number)).unwrap_or(i32::MAX);
            if !self.sessions.lock().contains_key(&pid) {
                return pid;
            }
        }
    }

    /// Registers a session.
    pub(crate) fn register(
        &self,
        pid: i32,
        secret: Vec<u8>,
        handle: CancelHandle,
    ) -> Registration<'_> {
        self.sessions.lock().insert(pid, Entry { secret, handle });
        Registration {
            registry: self,
            pid,
        }
    }

    /// Cancels the session's statement if the secret matches. As in PostgreSQL, the sender gets no response.
    pub(crate) fn cancel(&self, pid: i32, secret: &[u8]) {
        let sessions = self.sessions.lock();
        if let Some(entry) = sessions.get(&pid) {
            // Compare in constant time, so that timing does not reveal the secret.
            let differing = entry
                .secret
                .iter()
                .zip(secret)
                .fold(0, |acc, (a, b)| acc | (a ^ b));
            if entry.secret.len() == secret.len() && differing == 0 {
                entry.handle.cancel();
            }
        }
    }
}

impl CancelRegistry {
    /// Cancels the running statement of every session.
    pub(crate) fn cancel_all(&self) {
        for entry in self.sessions.lock().values() {
            entry.handle.cancel();
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.registry.sessions.lock().remove(&self.pid);
    }
}
