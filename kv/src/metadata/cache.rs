//! [`MetadataCache`]: a node's copy of the cluster metadata, updated by a watch.
//!
//! The coordinator (the leader of range 1) plans replica placement from this copy, and garbage collection
//! takes its retention from it. Every node learns range locations (bounds and members) from the watch. A
//! stale location is harmless: a misrouted request is rejected, and the sender looks the range up.
//!
//! Invariant: the copy equals the metadata at its revision; a response is applied only if it starts
//! at that revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::{
    Metadata, NodeRow, RangeLocation, Rule, Rules, Topic, WatchEvent, WatchRequest, WatchResponse,
    WatchedKind,
};
use crate::error::Error;
use crate::keys::{self, Span};
use crate::metadata::MetadataService;
use crate::range::{Replica, into_error};
use crate::timestamp::Timestamp;

/// The topics that every node watches.
const TOPICS: [Topic; 4] = [Topic::Nodes, Topic::Ranges, Topic::Splits, Topic::Rules];
/// How long a watch request may wait for a change.
const WAIT_MS: u32 = 10_000;
/// The pause between watch requests, which batches changes and delays retries. On the coordinator, which
/// reads the metadata locally, [`follow`] sends no requests.
const PAUSE: Duration = Duration::from_millis(500);

/// A node's copy of the cluster metadata.
#[derive(Debug, Default)]
pub(crate) struct MetadataCache {
    /// The copy includes all commits up to this timestamp, its *revision*.
    revision: Timestamp,
    /// The term and the metadata write count of range 1 at which this node, as the coordinator, read the copy.
    /// The copy is current while both are unchanged. `None` if it is incomplete or comes from another node.
    metadata_writes: Option<(u64, u64)>,
    nodes: BTreeMap<Bytes, NodeRow>,
    /// The requested split keys.
    splits: BTreeSet<Bytes>,
    /// The placement rules, by table id.
    rules: BTreeMap<u32, Rule>,
}

impl MetadataCache {
    /// Applies the changes after `since` and returns the updated range locations. Does nothing if a
    /// concurrent request has moved the copy to another revision. `metadata_writes` is the term and write
    /// count, sampled before a local read.
    fn apply_response(
        &mut self,
        since: Timestamp,
        response: WatchResponse,
        metadata_writes: Option<(u64, u64)>,
    ) -> Result<Vec<RangeLocation>, Error> {
        if since != self.revision {
            return Ok(Vec::new());
        }
        // If a row fails to decode, the whole copy is discarded.
        let mut copy = std::mem::take(self);
        if response.kind != WatchedKind::Changes {
            copy = Self::default();
        }
        // Another page of changes may follow.
        let is_complete = response.kind != WatchedKind::Changes || response.events.is_empty();
        copy.metadata_writes = metadata_writes.filter(|_| is_complete);
        let mut locations = Vec::new();
        for event in response.events {
            locations.extend(copy.apply(event)?);
        }
        copy.revision = response.revision;
        *self = copy;
        Ok(locations)
    }

    fn apply(&mut self, event: WatchEvent) -> Result<Option<RangeLocation>, Error> {
        match event.row()? {
            Some(Metadata::Node(row)) => {
                self.nodes.insert(event.key, row);
            }
            Some(Metadata::Split(key)) => {
                self.splits.insert(key);
            }
            Some(Metadata::Rule(rule)) => {
                self.rules.insert(event.table()?, rule);
            }
            Some(Metadata::Range(location)) => return Ok(Some(location)),
            Some(Metadata::Setting(_)) => {}
            None if event.topic == Topic::Nodes => {
                self.nodes.remove(&event.key);
            }
            None if event.topic == Topic::Splits => {
                self.splits.remove(&event.key);
            }
            None if event.topic == Topic::Rules => {
                self.rules.remove(&event.table()?);
            }
            None => {}
        }
        Ok(None)
    }
}

/// Watches the cluster metadata until the node is dropped.
pub(crate) async fn follow(metadata: Weak<MetadataService>) {
    loop {
        let Some(strong) = metadata.upgrade() else {
            return;
        };
        if strong.router.peers.is_none() {
            // A standalone node leads every range and reads the metadata locally.
            return;
        }
        let runtime = strong.runtime.clone();
        if strong.router.coordinating().is_err()
            && let Err(error) = strong.learn_changes().await
        {
            tracing::debug!(%error, "the metadata of the cluster cannot be watched");
        }
        drop(strong);
        runtime.sleep(PAUSE).await;
    }
}

#[cfg(test)]
impl MetadataService {
    /// The node keys and split keys in the local copy.
    pub(crate) fn known_keys(&self) -> (Vec<Bytes>, Vec<Bytes>) {
        let copy = self.cache.lock();
        let splits = copy.splits.iter().cloned();
        (copy.nodes.keys().cloned().collect(), splits.collect())
    }
}

impl MetadataService {
    /// How long old row versions in a span are kept, in milliseconds; for ever until the rules are known.
    pub(crate) fn retention_ms(&self, span: &Span) -> u64 {
        let copy = self.cache.lock();
        if copy.revision == Timestamp::ZERO {
            return u64::MAX;
        }
        let rules = copy.rules.iter();
        let rules = rules.filter(|(_, rule)| rule.retention_ms.is_some());
        let rules: Rules = rules.map(|(table, rule)| (*table, rule.clone())).collect();
        rules.retention_ms(span, self.router.config.retention_ms)
    }

    /// Whether the rules are known, and let any node hold the rows of a span.
    pub(crate) fn is_unconstrained(&self, span: &Span) -> bool {
        let copy = self.cache.lock();
        let constrains = |(table, rule): (&u32, &Rule)| {
            rule.constraint.is_some() && keys::table_span(*table).intersection(span).is_some()
        };
        copy.revision > Timestamp::ZERO && !copy.rules.iter().any(constrains)
    }

    /// Waits for changes and applies them.
    async fn learn_changes(&self) -> Result<(), Error> {
        let request = self.next_request(WAIT_MS);
        let since = request.since;
        let response = self.watch(request).await.map_err(into_error)?;
        self.apply_response(since, response, None)
    }

    fn next_request(&self, wait_ms: u32) -> WatchRequest {
        WatchRequest {
            topics: TOPICS.to_vec(),
            since: self.cache.lock().revision,
            wait_ms,
        }
    }

    fn apply_response(
        &self,
        since: Timestamp,
        response: WatchResponse,
        metadata_writes: Option<(u64, u64)>,
    ) -> Result<(), Error> {
        let locations = self
            .cache
            .lock()
            .apply_response(since, response, metadata_writes);
        for location in locations? {
            self.router.learn_location(location);
        }
        Ok(())
    }

    /// Returns the node rows, requested split keys and placement rules, on the leader of range 1 in
    /// `term`. Reads the store only if metadata was written since the last read.
    pub(crate) async fn metadata(
        &self,
        system: &Arc<Replica>,
        term: u64,
    ) -> Result<(Vec<NodeRow>, BTreeSet<Bytes>, Rules), Error> {
        loop {
            // Sample the counter before the read, so that a write during the read causes another one.
            let metadata_writes = Some((term, system.state().metadata_writes.count()));
            {
                let copy = self.cache.lock();
                if copy.metadata_writes == metadata_writes {
                    let rows = copy.nodes.values().cloned().collect();
                    return Ok((
                        rows,
                        copy.splits.clone(),
                        copy.rules.clone().into_iter().collect(),
                    ));
                }
            }
            let request = self.next_request(0);
            let response = self.watch_local(&request).await.map_err(into_error)?;
            self.apply_response(request.since, response, metadata_writes)?;
        }
    }

    /// The placement rules as last read. Unlike [`Self::metadata`], this needs no quorum.
    pub(crate) fn cached_rules(&self) -> Rules {
        self.cache.lock().rules.clone().into_iter().collect()
    }
}
