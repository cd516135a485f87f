//! [`Replication`]: what one node holds of logical replication, and how it asks the others.
//!
//! A slot or an origin names its last [`Holder`]. That holds it for as long as its node knows its token, so a session
//! that ends, or a node that dies, releases it without a write. Correctness does not depend on that answer: each
//! confirmation checks that the slot still names the token.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_engine::{Engine, transaction_id};
use pontoon_kv::stream::{self, StreamPoint};
use pontoon_kv::{Feature, NodeId};
use pontoon_types::Oid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use crate::source::Connector;
use crate::state::Holder;

/// The kind of the job that trims the log. Its tasks are the questions of nodes.
pub(crate) const STREAM_JOB: &str = "change stream";

/// A row of `pg_stat_replication`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SenderStatus {
    pub(crate) pid: i32,
    pub(crate) has_caught_up: bool,
    pub(crate) sent: u64,
    /// What the consumer has written, flushed and applied.
    pub(crate) reported: [u64; 3],
    /// How long each of these took, in microseconds, while it is behind.
    pub(crate) lags: [Option<i64>; 3],
    pub(crate) reply_time: Option<i64>,
}

/// A row of `pg_stat_subscription`. Times are microseconds since 1970.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct WorkerStatus {
    /// Its database and its subscription.
    pub(crate) subscription: (Oid, Oid),
    pub(crate) pid: i32,
    /// The table that it copies.
    pub(crate) table: Option<Oid>,
    pub(crate) received: Option<u64>,
    /// When the last message was sent, and when it arrived.
    pub(crate) last_message: Option<(i64, i64)>,
    /// The last position that it has reported to the publisher, and when the publisher has sent that.
    pub(crate) latest_end: Option<(u64, i64)>,
}

/// What a token stands for.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) enum Activity {
    #[default]
    Idle,
    Sender(SenderStatus),
    Worker(WorkerStatus),
}

/// What one node asks another.
#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    /// Whether it knows a token.
    Holds(u64),
    /// [`Engine::writers_of`] a database.
    Writers(Oid),
    /// Its senders and workers.
    Activities,
    /// Has the worker of a subscription leave its slot for a while.
    Withdraw((Oid, Oid)),
}

/// Logical replication on one node.
pub(crate) struct Replication {
    engine: Weak<Engine>,
    pub(crate) connector: Arc<dyn Connector>,
    tokens: Mutex<BTreeMap<u64, Activity>>,
    /// When the last round of this node began, and its result.
    last_round: tokio::sync::Mutex<Option<(Instant, StreamPoint)>>,
    /// Carries [`Question::Withdraw`] to the workers.
    pub(crate) withdrawals: broadcast::Sender<(Oid, Oid)>,
}

/// Makes its node know a token until it is dropped.
pub(crate) struct Token {
    node: Arc<Replication>,
    pub(crate) holder: Holder,
}

impl Token {
    pub(crate) fn report(&self, activity: Activity) {
        self.node.tokens.lock().insert(self.holder.token, activity);
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        self.node.tokens.lock().remove(&self.holder.token);
    }
}

impl Replication {
    pub(crate) fn new(engine: &Arc<Engine>, connector: Arc<dyn Connector>) -> Self {
        Self {
            engine: Arc::downgrade(engine),
            connector,
            tokens: Mutex::default(),
            last_round: tokio::sync::Mutex::default(),
            withdrawals: broadcast::Sender::new(16),
        }
    }

    pub(crate) fn engine(&self) -> Result<Arc<Engine>, SqlError> {
        let stopping = || SqlError::new(SqlState::CANNOT_CONNECT_NOW, "the node is shutting down");
        self.engine.upgrade().ok_or_else(stopping)
    }

    /// A point after all commits that have ended `age_max` before this call. Concurrent callers share a round.
    pub(crate) async fn point(&self, age_max: Duration) -> Result<StreamPoint, SqlError> {
        let asked = Instant::now();
        let mut last = self.last_round.lock().await;
        if let Some((_, point)) = last.filter(|(began, _)| *began + age_max > asked) {
            return Ok(point);
        }
        let began = Instant::now();
        let point = stream::advance(&self.engine()?.db).await?;
        *last = Some((began, point));
        Ok(point)
    }

    /// `pg_current_wal_lsn`. Until all nodes have the stream, it follows the timestamps as that of a closed one does.
    pub(crate) async fn position(&self, age_max: Duration) -> Result<u64, SqlError> {
        let engine = self.engine()?;
        match engine.db.supports(Feature::ChangeStream) {
            true => Ok(self.point(age_max).await?.position),
            false => Ok(transaction_id(engine.db.now().await?)?.cast_unsigned()),
        }
    }

    /// A new token for a backend.
    pub(crate) fn token(self: &Arc<Self>, pid: i32) -> Result<Token, SqlError> {
        let (node, token) = (self.engine()?.node().0, rand::random());
        self.tokens.lock().insert(token, Activity::Idle);
        Ok(Token {
            node: Arc::clone(self),
            holder: Holder { node, pid, token },
        })
    }

    pub(crate) fn answer(&self, question: &Question) -> Result<Vec<u8>, SqlError> {
        let answer = match question {
            Question::Holds(token) => serde_json::to_vec(&self.tokens.lock().contains_key(token)),
            Question::Writers(database) => {
                serde_json::to_vec(&self.engine()?.writers_of(*database))
            }
            Question::Activities => {
                serde_json::to_vec(&Vec::from_iter(self.tokens.lock().values()))
            }
            Question::Withdraw(subscription) => {
                serde_json::to_vec(&self.withdrawals.send(*subscription).is_ok())
            }
        };
        answer.map_err(SqlError::internal)
    }

    /// `None` if the node does not answer.
    async fn ask<T: DeserializeOwned>(&self, node: NodeId, question: &Question) -> Option<T> {
        let engine = self.engine.upgrade()?;
        let answer = match node == engine.node() {
            true => self.answer(question).ok()?,
            false => {
                engine
                    .ask_node(node, STREAM_JOB, &serde_json::to_vec(question).ok()?)
                    .await?
            }
        };
        serde_json::from_slice(&answer).ok()
    }

    /// This node and the others that are alive.
    fn live_nodes(&self) -> BTreeSet<NodeId> {
        let Some(engine) = self.engine.upgrade() else {
            return BTreeSet::new();
        };
        let others = engine
            .other_nodes()
            .into_iter()
            .filter(|(_, is_alive)| *is_alive);
        others
            .map(|(node, _)| node)
            .chain([engine.node()])
            .collect()
    }

    /// The answers of the nodes that give one.
    pub(crate) async fn ask_all<T: DeserializeOwned>(&self, question: &Question) -> Vec<T> {
        let answers = self
            .live_nodes()
            .into_iter()
            .map(|node| self.ask(node, question));
        join_all(answers).await.into_iter().flatten().collect()
    }

    /// Whether a holder still exists; `None` if its node counts as alive, but does not answer.
    pub(crate) async fn is_held(&self, holder: Option<Holder>) -> Option<bool> {
        match holder.filter(|holder| self.live_nodes().contains(&NodeId(holder.node))) {
            Some(holder) => {
                self.ask(NodeId(holder.node), &Question::Holds(holder.token))
                    .await
            }
            None => Some(false),
        }
    }

    /// The backend of a holder that answers.
    pub(crate) async fn active_pid(&self, holder: Option<Holder>) -> Option<i32> {
        let is_held = self.is_held(holder).await == Some(true);
        holder.filter(|_| is_held).map(|holder| holder.pid)
    }
}
