//! Checks watches of the cluster metadata: one client changes settings and split keys, and another keeps a
//! copy through a watch. After every response, from any node, the copy must equal a scan at the response's
//! *revision*, the timestamp up to which it reports changes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::cluster::{Topic, WatchResponse, WatchedKind};
use crate::db::Db;
use crate::error::Error;
use crate::keys;
use crate::sim::cluster::Cluster;
use crate::timestamp::Timestamp;
use crate::txn::{ScanOptions, TxnOptions};

/// Timeout for a request.
const TIMEOUT: Duration = Duration::from_millis(4_000);
/// The number of distinct settings, and of split keys, that the writer changes.
const DISTINCT_KEYS: u32 = 4;
/// A user table that some metadata transactions also write, so that they span several ranges.
const TABLE: u32 = 5;
/// One in this many requests resumes from an earlier revision.
const REWIND_EVERY: u32 = 8;

/// Values of metadata, by topic and by key without the topic's one-byte prefix.
type Rows = BTreeMap<(Topic, Bytes), Bytes>;

/// A client that maintains a copy of the metadata through a watch.
pub(super) struct Watcher {
    cluster: Cluster,
    rng: SmallRng,
    node: usize,
    /// The revision that `rows` reflects.
    since: Timestamp,
    rows: Rows,
    /// An earlier revision and its rows.
    earlier: (Timestamp, Rows),
    /// The number of changes received.
    received: usize,
}

impl Watcher {
    pub(super) fn new(cluster: &Cluster, seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x3a7c4);
        let node = rng.random_range(0..cluster.nodes());
        Self {
            cluster: cluster.clone(),
            rng,
            node,
            since: Timestamp::ZERO,
            rows: Rows::new(),
            earlier: (Timestamp::ZERO, Rows::new()),
            received: 0,
        }
    }

    /// Watches until the deadline.
    pub(super) async fn work(mut self, until: Instant) -> Self {
        while Instant::now() < until {
            let wait = Duration::from_millis(self.rng.random_range(0..400));
            if !self.poll(wait).await {
                self.node = (self.node + 1) % self.cluster.nodes();
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
            if self.rng.random_range(0..REWIND_EVERY) == 0 {
                let now = (self.since, self.rows.clone());
                (self.since, self.rows) = std::mem::replace(&mut self.earlier, now);
            }
        }
        self
    }

    /// Polls the healed cluster until every node's metadata matches the watcher's. Returns the
    /// total number of changes received.
    pub(super) async fn final_check(mut self, deadline: Instant) -> Result<usize, String> {
        while !(self.poll(Duration::ZERO).await && self.all_nodes_agree()) {
            if Instant::now() > deadline {
                return Err("the healed cluster cannot be watched, or its nodes disagree".into());
            }
            self.node = (self.node + 1) % self.cluster.nodes();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(self.received)
    }

    /// Whether every node has the same node keys and split keys as the watcher.
    fn all_nodes_agree(&self) -> bool {
        let rows = |topic| {
            let rows = self
                .rows
                .keys()
                .filter(move |(row_topic, _)| *row_topic == topic);
            rows.map(|(_, key)| key.clone()).collect::<Vec<_>>()
        };
        let received = (rows(Topic::Nodes), rows(Topic::Splits));
        let nodes = (0..self.cluster.nodes()).filter_map(|node| self.cluster.db(node));
        let mut known = nodes.map(|db| db.node().metadata.known_keys());
        known.all(|known| known == received)
    }

    /// Sends one watch request and compares the updated copy with a scan; returns whether it got a
    /// response.
    async fn poll(&mut self, wait: Duration) -> bool {
        let Some(db) = self.cluster.db(self.node) else {
            return false;
        };
        let request = db.watch(&Topic::ALL, self.since, wait);
        let Ok(Ok(watched)) = tokio::time::timeout(TIMEOUT, request).await else {
            return false;
        };
        let revision = watched.revision;
        if let Err(wrong) = self.take(watched) {
            let since = self.since;
            self.cluster.fail(format!("a watch since {since}: {wrong}"));
            return false;
        }
        self.since = revision;
        let scanned = tokio::time::timeout(TIMEOUT, rows_at(&db, revision)).await;
        if let Ok(Ok(found)) = scanned
            && found != self.rows
        {
            let received = &self.rows;
            self.cluster.fail(format!(
                "a watch has returned {received:?}, at {revision} a scan finds {found:?}"
            ));
        }
        true
    }

    /// Applies a response to the copy; fails if its changes are out of order or contradict the copy.
    fn take(&mut self, watched: WatchResponse) -> Result<(), String> {
        if watched.kind != WatchedKind::Changes {
            self.rows.clear();
        } else if watched.revision < self.since {
            return Err(format!("goes back to {}", watched.revision));
        }
        let mut last = self.since;
        for event in watched.events {
            let key = (event.topic, event.key.clone());
            let before = match &event.value {
                Some(value) => self.rows.insert(key, value.clone()),
                None => self.rows.remove(&key),
            };
            if watched.kind != WatchedKind::Changes {
                continue;
            }
            self.received += 1;
            let is_in_order = last.max(Timestamp(self.since.0 + 1)) <= event.revision;
            if !is_in_order || event.revision > watched.revision || before != event.old {
                return Err(format!("{event:?} in place of {before:?} after {last}"));
            }
            last = event.revision;
        }
        Ok(())
    }
}

/// All rows of metadata as of a timestamp.
async fn rows_at(db: &Db, at: Timestamp) -> Result<Rows, Error> {
    let txn = db.fragment_reader(at, false);
    let mut rows = Rows::new();
    for topic in Topic::ALL {
        let mut scan = txn.scan(topic.span(), ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            for (key, value) in batch.iter() {
                let key = (topic, Bytes::copy_from_slice(&key[1..]));
                rows.insert(key, Bytes::copy_from_slice(value));
            }
        }
    }
    txn.rollback();
    Ok(rows)
}

/// Changes settings and pinned split keys until the deadline, sometimes in multi-range transactions.
pub(super) async fn change_metadata(cluster: Cluster, seed: u64, until: Instant) {
    let mut rng = SmallRng::seed_from_u64(seed ^ 0x71c4);
    while Instant::now() < until {
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..150))).await;
        let Some(db) = cluster.db(rng.random_range(0..cluster.nodes())) else {
            continue;
        };
        // Whatever the outcome, the watch must agree with a scan.
        let _ = tokio::time::timeout(TIMEOUT, write(&db, &mut rng)).await;
    }
}

async fn write(db: &Db, rng: &mut SmallRng) -> Result<(), Error> {
    let txn = db.begin(TxnOptions::default()).await?;
    for _ in 0..rng.random_range(1..3) {
        let number = rng.random_range(0..DISTINCT_KEYS);
        let key = match rng.random_bool(0.7) {
            true => keys::setting_key(&number.to_string()),
            // This row causes no split; it only prevents a merge at the key.
            false => keys::pinned_split_key(&keys::table_prefix(TABLE, number)),
        };
        let value = rng.random::<u64>().to_be_bytes();
        match rng.random_range(0..4) {
            0 => txn.delete(key.into())?,
            _ => txn.put(key.into(), Bytes::copy_from_slice(&value))?,
        }
    }
    if rng.random_bool(0.3) {
        txn.put(keys::table_prefix(TABLE, 1).into(), Bytes::new())?;
    }
    txn.commit().await.map(|_| ())
}
