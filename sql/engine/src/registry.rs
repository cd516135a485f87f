//! A node's session registry, and the cluster-wide requests that count, list, cancel or terminate sessions,
//! read or reset statement statistics, drop reserved values of sequences, and mark tables as contended.
//!
//! Requests go directly to all live nodes that run queries, in parallel; a request for the pid of a local
//! session is not sent. A node that does not respond is omitted from the result and, except in a count, named
//! in a warning.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join, join_all};
use parking_lot::Mutex;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::desc::SequenceDesc;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_exec::peers::{
    BackendsRequest, DatabaseSessionsRequest, ForgetSequenceRequest, JobRequest, LocalSessions,
    ReturnSequenceRequest, SchemaNotice, StatisticsRequest, ask_conflicts, ask_progress,
    ask_traffic,
};
use pontoon_kv::Feature;
use pontoon_kv::NodeId;
use pontoon_kv::cluster::NodeState;
use pontoon_types::Oid;
use pontoon_types::context::backend::{Backend, Endpoints, Signal};
use pontoon_types::context::statistics::{
    StatementConflicts, StatementStatistics, StatementTraffic,
};
use tokio::time::{sleep, timeout};

use super::statistics::{summed, summed_conflicts, summed_traffic};
use super::termination::Cause;
use crate::context::SharedSession;
use crate::node::Engine;

/// Timeout for a peer's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Polling interval while waiting for a terminated session to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The sessions of a node, by database and serial number.
#[derive(Default)]
pub(crate) struct OpenSessions {
    next: AtomicU64,
    by_database: Mutex<BTreeMap<(Oid, u64), Weak<SharedSession>>>,
}

impl OpenSessions {
    /// The sessions that use a database.
    pub(super) fn of_database(&self, database: Oid) -> Vec<Arc<SharedSession>> {
        let sessions = self.by_database.lock();
        let sessions = sessions.range((database, 0)..=(database, u64::MAX));
        sessions
            .filter_map(|(_, shared)| shared.upgrade())
            .collect()
    }
}

/// Keeps a session registered until dropped.
pub struct Registration {
    engine: Arc<Engine>,
    key: (Oid, u64),
}

impl Registration {
    /// Registers the session with its node.
    pub fn of(shared: &Arc<SharedSession>) -> Self {
        let engine = Arc::clone(&shared.engine);
        let number = engine.sessions.next.fetch_add(1, Ordering::Relaxed);
        let key = (shared.catalog.database, number);
        engine
            .sessions
            .by_database
            .lock()
            .insert(key, Arc::downgrade(shared));
        Self { engine, key }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.engine.sessions.by_database.lock().remove(&self.key);
    }
}

impl LocalSessions for Engine {
    /// Counts a database's sessions that are not terminated. Terminates them first if the request says so.
    fn count(&self, request: DatabaseSessionsRequest) -> usize {
        let mut count = 0;
        for shared in self.sessions.of_database(request.database) {
            if request.terminates {
                shared.terminate(Cause::DatabaseDropped);
            }
            count += usize::from(!shared.termination.is_requested());
        }
        count
    }

    fn backends(&self, request: BackendsRequest) -> Vec<Backend> {
        let all: Vec<_> = self.sessions.by_database.lock().values().cloned().collect();
        let all = all.iter().filter_map(Weak::upgrade);
        let wanted = all.filter(|shared| request.pid.is_none_or(|pid| pid == shared.pid));
        let backend = |shared: Arc<SharedSession>| {
            let backend = shared.backend()?;
            match request.signal {
                Some(Signal::Cancel) => shared.cancel.cancel(),
                Some(Signal::Terminate) => shared.terminate(Cause::Command),
                None => {}
            }
            Some(backend)
        };
        wanted.filter_map(backend).collect()
    }

    fn traffic(&self) -> Vec<StatementTraffic> {
        self.statement_stats.traffic()
    }

    fn conflicts(&self) -> Vec<StatementConflicts> {
        self.statement_stats.conflicts()
    }

    fn statistics(&self, request: StatisticsRequest) -> Vec<StatementStatistics> {
        match request.reset {
            Some(filter) => self.statement_stats.reset(filter),
            None => return self.statement_stats.all(),
        }
        Vec::new()
    }

    fn forget_sequence(&self, request: ForgetSequenceRequest) {
        self.sequences.forget(request.storage);
    }

    fn return_sequence(
        &self,
        request: ReturnSequenceRequest,
    ) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(
            self.sequences
                .give_back(&self.db, request.storage, request.increment),
        )
    }

    fn receive(&self, notice: SchemaNotice) -> BoxFuture<'_, ()> {
        Box::pin(self.apply_notice(notice))
    }

    fn answer_job(&self, request: JobRequest) -> BoxFuture<'_, Result<Vec<u8>, SqlError>> {
        Box::pin(self.jobs.answer(request))
    }
}

impl Engine {
    /// The other nodes that are configured to run queries, each with whether it is alive.
    pub fn other_nodes(&self) -> Vec<(NodeId, bool)> {
        let (me, nodes) = (self.db.node().id(), self.db.node().router.view().nodes);
        let nodes = nodes
            .iter()
            .filter(|status| status.row.state != NodeState::Gone && status.row.roles.query);
        let nodes = nodes.map(|status| (status.row.node_store.node, status.alive));
        nodes.filter(|(node, _)| *node != me).collect()
    }

    /// Counts a database's sessions that are not terminated, on all nodes that answer. Terminates them first
    /// if the request says so.
    pub async fn count_or_terminate_everywhere(&self, request: DatabaseSessionsRequest) -> usize {
        let local_count = self.count(request);
        let Some(sql_peers) = self.node_resources.sql_peers() else {
            return local_count;
        };
        let others = self
            .other_nodes()
            .into_iter()
            .filter(|(_, is_alive)| *is_alive);
        let requests =
            others.map(|(node, _)| timeout(RESPONSE_TIMEOUT, request.ask(&sql_peers, node)));
        let counts = join_all(requests).await.into_iter().flatten().flatten();
        local_count + counts.sum::<usize>()
    }

    /// Applies a notice on all nodes that answer.
    pub(super) async fn announce(&self, notice: SchemaNotice) {
        let is_understood = self.db.supports(Feature::ObjectLocks);
        let sql_peers = self.node_resources.sql_peers();
        let others = self.other_nodes().into_iter();
        let requests = others.filter_map(|(node, is_alive)| {
            let sql_peers = sql_peers.as_ref().filter(|_| is_alive)?;
            Some(timeout(
                RESPONSE_TIMEOUT,
                notice.clone().send(sql_peers, node, is_understood),
            ))
        });
        let requests = join_all(requests);
        join(self.apply_notice(notice.clone()), requests).await;
    }
}

impl SharedSession {
    /// The session's `pg_stat_activity` entry; `None` for an internal session.
    pub(crate) fn backend(&self) -> Option<Backend> {
        let (Endpoints { client, .. }, started) = self.connection?;
        Some(Backend {
            pid: self.pid,
            database: self.catalog.database,
            role: self.login_role,
            encryption: self.encryption.clone(),
            user: self.user.clone(),
            application: self.values().show("application_name").unwrap_or_default(),
            client: (client.ip().to_canonical().to_string(), client.port()),
            started,
            activity: self.activity.lock().clone(),
        })
    }

    /// Ends the session, and with it its statement.
    fn terminate(&self, cause: Cause) {
        self.termination.request(cause);
        self.cancel.cancel();
    }

    fn warn(&self, message: String) {
        self.notice(SqlError::notice(
            Severity::Warning,
            SqlState::WARNING,
            message,
        ));
    }

    pub(super) fn warn_of_unknown_pid(&self, pid: i32) {
        self.warn(format!("PID {pid} is not a PostgreSQL backend process"));
    }

    /// Collects the responses of all peers. Warns about each unresponsive one, naming the `effect`.
    async fn ask_others<T, F>(&self, effect: &str, ask: impl Fn(NodeId) -> F) -> Vec<T>
    where
        F: Future<Output = Option<T>>,
    {
        let others = self.engine.other_nodes();
        let requests = others.iter().map(|(node, is_alive)| {
            let request = is_alive.then(|| timeout(RESPONSE_TIMEOUT, ask(*node)));
            async { request?.await.ok()? }
        });
        let requests: Vec<_> = requests.collect();
        let mut found = Vec::new();
        for ((node, _), answer) in others.iter().zip(join_all(requests).await) {
            match answer {
                Some(answer) => found.push(answer),
                None => self.warn(format!("node {node} does not answer: {effect}")),
            }
        }
        found
    }

    /// Lists the matching client sessions of all nodes that respond, sorted by pid, and signals them if the
    /// request says so.
    pub async fn backends(&self, request: BackendsRequest) -> Vec<Backend> {
        let mut found = self.engine.backends(request);
        let is_found = request.pid.is_some() && !found.is_empty();
        if let Some(sql_peers) = self.engine.node_resources.sql_peers().filter(|_| !is_found) {
            let ask = |node| request.ask(&sql_peers, node);
            found.extend(
                self.ask_others("its sessions are left out", ask)
                    .await
                    .into_iter()
                    .flatten(),
            );
        }
        found.sort_by_key(|backend| backend.pid);
        found
    }

    /// The client sessions of all nodes that respond, with the progress of their statements.
    pub(crate) async fn backends_with_progress(&self) -> Vec<Backend> {
        let mut found = self.backends(BackendsRequest::default()).await;
        if let Some(sql_peers) = self.engine.node_resources.sql_peers() {
            let answers = self.ask_others("its progress is left out", |node| {
                ask_progress(&sql_peers, node)
            });
            for (pid, progress) in answers.await.into_iter().flatten() {
                if let Some(backend) = found.iter_mut().find(|backend| backend.pid == pid) {
                    backend.activity.progress = Some(progress);
                }
            }
        }
        found
    }

    /// The statement statistics, summed over all nodes that answer; empty if the request resets them.
    pub(crate) async fn statistics(&self, request: StatisticsRequest) -> Vec<StatementStatistics> {
        let mut found = self.engine.statistics(request);
        if let Some(sql_peers) = self.engine.node_resources.sql_peers() {
            let ask = |node| request.ask(&sql_peers, node);
            found.extend(
                self.ask_others("its statements are left out", ask)
                    .await
                    .into_iter()
                    .flatten(),
            );
        }
        summed(found.into_iter())
    }

    /// The conflicts of statements, summed over all nodes that answer.
    pub(crate) async fn conflicts(&self) -> Vec<StatementConflicts> {
        let mut found = self.engine.conflicts();
        if let Some(sql_peers) = self.engine.node_resources.sql_peers() {
            let ask = |node| ask_conflicts(&sql_peers, node);
            let answers = self.ask_others("its conflicts are left out", ask).await;
            found.extend(answers.into_iter().flatten());
        }
        summed_conflicts(found.into_iter())
    }

    /// The round trips and commits of statements, summed over all nodes that answer.
    pub(crate) async fn traffic(&self) -> Vec<StatementTraffic> {
        let mut found = self.engine.traffic();
        if let Some(sql_peers) = self.engine.node_resources.sql_peers()
            && self.engine.db.supports(Feature::StatementTraffic)
        {
            let ask = |node| ask_traffic(&sql_peers, node);
            let answers = self.ask_others("its round trips are left out", ask).await;
            found.extend(answers.into_iter().flatten());
        }
        summed_traffic(found.into_iter())
    }

    /// Makes the other nodes continue a sequence from its stored position.
    pub(crate) async fn forget_sequence_on_peers(&self, request: ForgetSequenceRequest) {
        if let Some(sql_peers) = self.engine.node_resources.sql_peers() {
            let ask = |node| request.ask(&sql_peers, node);
            self.ask_others("it may still issue the values that it has reserved", ask)
                .await;
        }
    }

    /// Has the other nodes give back their reserved values, so that the stored position is that of the last one issued.
    pub async fn collect_sequence(&self, sequence: &SequenceDesc) {
        if sequence.schema != TEMPORARY
            && self.engine.db.supports(Feature::ReturnedSequenceValues)
            && let Some(sql_peers) = self.engine.node_resources.sql_peers()
        {
            let request = ReturnSequenceRequest {
                storage: sequence.storage,
                increment: sequence.increment,
            };
            let ask = |node| request.ask(&sql_peers, node);
            self.ask_others("the values that it has reserved are skipped", ask)
                .await;
        }
    }

    /// Signals a session on any node and, unless `wait_max` is zero, waits up to that long for it to exit.
    /// Returns false, with PostgreSQL's warning, if the session does not exist or the wait times out.
    pub(crate) async fn signal(&self, pid: i32, signal: Signal, wait_max: Duration) -> bool {
        let request = |signal| BackendsRequest {
            pid: Some(pid),
            signal,
        };
        if self.backends(request(Some(signal))).await.is_empty() {
            self.warn_of_unknown_pid(pid);
            return false;
        }
        let began = Instant::now();
        while !wait_max.is_zero() && !self.backends(request(None)).await.is_empty() {
            if began.elapsed() >= wait_max {
                let ms = wait_max.as_millis();
                self.warn(format!(
                    "backend with PID {pid} did not terminate within {ms} milliseconds"
                ));
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }
}
