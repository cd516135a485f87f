//! The reads of a transaction, their tracking for validation, and their request statistics. Also finds the
//! nodes to read a span from, and the keys written since a span was cached ([`Txn::watch`]).

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_raft::NodeId;

use crate::error::Error;
use crate::keys::{Key, Span, Value};
use crate::range::Replica;
use crate::range::{ReadEntry, Refusal, Watch};
use crate::requests::{GetWriter, ScanPage};
use crate::routing::Deadline;
use crate::routing::{Route, ScannedRows};
use crate::timestamp::Timestamp;
use crate::txn::api::{LeaderSpan, ScanOptions};
use crate::txn::reading::reads::start_key;
use crate::txn::reading::request_stats::RequestStats;
use crate::txn::reading::scan::Scan;
use crate::txn::state::KnownValue;
use crate::txn::transaction::Txn;
use crate::txn::writing::private::private_index;

/// Maximum buffered writes in a span that [`Txn::changes`] lists; with more it returns `None`.
const OWN_CHANGES_MAX: usize = 8_192;

impl Txn {
    /// Reads one key.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Value>, Error> {
        let (read, known) = {
            let state = self.inner.state.lock();
            if state.finished {
                return Err(Error::Finished);
            }
            if let Some(own) = self.own_write(&state, key)? {
                return Ok(own.value);
            }
            let read = self.read_at(&state);
            (read, state.known(key, read))
        };
        let value = match known {
            Some(value) => value,
            None => match self.try_get_local(key, read, &mut None) {
                Some(value) => value?,
                None => self.get_routed(key, read).await?,
            },
        };
        if self.records_reads()
            && let Some(reads) = self.read_set(&mut self.inner.state.lock(), key)
        {
            reads.add_point(key, read);
        }
        Ok(value)
    }

    /// The value that this transaction has written to a key, if any. Reads no range.
    pub fn written_value(&self, key: &[u8]) -> Result<Option<Value>, Error> {
        self.buffered_write(key).map(Option::flatten)
    }

    /// The write of a key that this handle sees in the transaction: `Some(None)` for a deletion. Reads no range.
    pub fn buffered_write(&self, key: &[u8]) -> Result<Option<Option<Value>>, Error> {
        let write = self.own_write(&self.inner.state.lock(), key)?;
        Ok(write.map(|write| write.value))
    }

    /// The start timestamp of the transaction that wrote what [`Self::get`] finds. For a key that this one has
    /// deleted, it is the writer of the stored value. The key does not count as read.
    pub async fn writer_of(&self, key: &Key) -> Result<Option<Timestamp>, Error> {
        let at = {
            let state = self.inner.state.lock();
            let own = self.own_write(&state, key)?;
            if own.is_some_and(|write| write.value.is_some()) {
                return Ok(Some(self.inner.start));
            }
            self.read_at(&state)
        };
        let router = &self.inner.txn_context.router;
        let deadline = &router.deadline();
        let found = || async {
            let key = key.clone();
            let route = router.route(&key)?;
            router.send(&route, GetWriter { key, at }, deadline).await
        };
        router.retry_past_intents(at, deadline, found).boxed().await
    }

    /// The slow path of [`Self::get`], which may wait or ask another node.
    fn get_routed<'a>(
        &'a self,
        key: &'a [u8],
        read: Timestamp,
    ) -> BoxFuture<'a, Result<Option<Value>, Error>> {
        Box::pin(async move {
            let txn_context = &self.inner.txn_context;
            let deadline = &txn_context.router.deadline();
            let found = || async {
                let route = txn_context.router.route(key)?;
                self.prepare_follower_read(&route, read, deadline).await;
                txn_context
                    .router
                    .get(&route, key, (read, Some(self)), deadline)
                    .await
            };
            let value = txn_context
                .router
                .retry_past_intents(read, deadline, found)
                .await;
            if self.inner.request_stats.is_enabled() {
                let found = value.as_ref().ok().and_then(Option::as_ref);
                self.note_request(key, |remote| {
                    let value = found.filter(|_| remote);
                    value.map(|value| (key, value)).into_iter().collect()
                });
            }
            value
        })
    }

    /// Prepares a follower read if this transaction reads at a fixed timestamp that is old enough for one.
    pub(in crate::txn) async fn prepare_follower_read(
        &self,
        route: &Route,
        at: Timestamp,
        deadline: &Deadline,
    ) {
        if self.inner.allows_follower_reads {
            self.inner
                .txn_context
                .router
                .prepare_follower_read(route, at, deadline)
                .await;
        }
    }

    /// The stored value of a key, if that needs neither waiting nor a remote request. `last` remembers the replica
    /// for the next key.
    pub(in crate::txn) fn try_get_local(
        &self,
        key: &[u8],
        read: Timestamp,
        last: &mut Option<Arc<Replica>>,
    ) -> Option<Result<Option<Value>, Error>> {
        let value = match last.as_ref().and_then(|replica| replica.try_get(key, read)) {
            Some(value) => value,
            None => last
                .insert(self.inner.txn_context.router.ranges.at(key)?)
                .try_get(key, read)
                .or_else(|| Some(Ok(self.stale_row(key)?.value)))?,
        };
        if self.inner.request_stats.is_enabled() {
            self.note_request(key, |_| Vec::new());
        }
        Some(value)
    }

    /// Collects per-range request statistics until [`Self::take_request_stats`].
    pub fn count_requests(&self) {
        self.inner.request_stats.begin();
    }

    /// The request statistics since [`Self::count_requests`].
    pub fn take_request_stats(&self) -> Vec<RequestStats> {
        self.inner.request_stats.take()
    }

    /// Adds a request to the statistics of the range of `key`; the read set is not affected. `received` takes
    /// whether another node served the request, and returns the rows that came over the network.
    pub(in crate::txn) fn note_request<'a>(
        &self,
        key: &[u8],
        received: impl FnOnce(bool) -> Vec<(&'a [u8], &'a Bytes)>,
    ) {
        if let Ok(route) = self.inner.txn_context.router.route(key) {
            let here = Some(self.inner.txn_context.router.id());
            let leader = if route.is_closed(self.read_timestamp()) {
                here
            } else {
                self.preferred_node(&route)
            };
            let remote = leader != here;
            self.inner
                .request_stats
                .note(route.range(), leader, received(remote));
        }
    }

    /// The node to read a range from: its leader or, for follower reads, this node if it has a replica.
    pub(in crate::txn) fn preferred_node(&self, route: &Route) -> Option<NodeId> {
        let txn_context = &self.inner.txn_context;
        match self.inner.allows_follower_reads && route.local_replica().is_some() {
            true => Some(txn_context.router.id()),
            false => txn_context.router.led_by(route),
        }
    }

    /// A handle whose reads are validated only if [`Self::settle_provisional_reads`] keeps them.
    #[must_use]
    pub fn provisional(&self) -> Self {
        Self {
            is_provisional: true,
            ..self.clone()
        }
    }

    /// Adds the reads of [`Self::provisional`] handles to the read set, or only the reads of `instead`.
    pub fn settle_provisional_reads(&self, instead: Option<&[Key]>) -> Result<(), Error> {
        let provisional = self.inner.state.lock().provisional_reads.take();
        match (instead, provisional) {
            (Some(keys), _) => {
                self.note_gets(keys, &vec![false; keys.len()], self.read_timestamp())
            }
            (None, Some(mut reads)) => self.note_reads(reads.take())?,
            (None, None) => {}
        }
        Ok(())
    }

    /// Takes the read set of a plan fragment's transaction, to pass it to the client transaction's
    /// [`Self::note_reads`]. A large set is coalesced into spans.
    pub fn take_reads(&self) -> Vec<ReadEntry> {
        self.inner.state.lock().reads.take()
    }

    /// Adds the reads that this transaction's plan fragments made on other nodes.
    pub fn note_reads(&self, entries: Vec<ReadEntry>) -> Result<(), Error> {
        if !self.records_reads() {
            return Ok(());
        }
        let mut state = self.inner.state.lock();
        if state.finished {
            return Err(Error::Finished);
        }
        for entry in entries {
            if let Some(reads) = self.read_set(&mut state, start_key(&entry)) {
                reads.add(entry);
            }
        }
        Ok(())
    }

    /// The read timestamp and, per key, whether it has a buffered write and its value if known without a
    /// read.
    pub(in crate::txn) fn known_values(
        &self,
        keys: &[Key],
    ) -> Result<(Timestamp, Vec<bool>, Vec<KnownValue>), Error> {
        let state = self.inner.state.lock();
        if state.finished {
            return Err(Error::Finished);
        }
        let read = self.read_at(&state);
        let (mut own, mut known) = (
            Vec::with_capacity(keys.len()),
            Vec::with_capacity(keys.len()),
        );
        for key in keys {
            let written = self.own_write(&state, key)?;
            own.push(written.is_some());
            known.push(match written {
                Some(own) => Some(own.value),
                None => state.known(key, read),
            });
        }
        Ok((read, own, known))
    }

    /// Adds keys to the read set, except those flagged in `own`: they have a buffered write, so the write
    /// conflict check covers them.
    pub(in crate::txn) fn note_gets(&self, keys: &[Key], own: &[bool], read: Timestamp) {
        if !self.records_reads() {
            return;
        }
        let mut state = self.inner.state.lock();
        for (key, _) in keys.iter().zip(own).filter(|(_, own)| !**own) {
            if let Some(reads) = self.read_set(&mut state, key) {
                reads.add_point(key, read);
            }
        }
    }

    /// Counts a multi-key request and its values in the statistics.
    pub(in crate::txn) fn note_values(&self, keys: &[Key], values: &[Option<Value>]) {
        let Some(first) = keys
            .first()
            .filter(|_| self.inner.request_stats.is_enabled())
        else {
            return;
        };
        self.note_request(first, |remote| {
            let rows = keys.iter().zip(values).filter(|_| remote);
            let rows = rows.filter_map(|(key, value)| Some((key.as_ref(), value.as_ref()?)));
            rows.collect()
        });
    }

    /// Starts a scan over what the transaction sees at this moment, its own writes included.
    /// Writes that follow are not seen by it.
    pub fn scan(&self, span: Span, options: ScanOptions) -> Scan {
        let (read, view) = {
            let mut state = self.inner.state.lock();
            (self.read_at(&state), self.own_writes(&mut state, &span))
        };
        Scan::new(self.clone(), read, view, span, &options)
    }

    /// The end of the range that holds `key`, as currently known on this node.
    pub fn range_end(&self, key: &[u8]) -> Option<Key> {
        let route = self.inner.txn_context.router.route(key).ok()?;
        Some(route.span().end)
    }

    /// Divides `span` by range, in order, each part with the best node to read it from: its leader or, for a
    /// follower read, this node. Only a hint: that node may have to read remotely.
    pub fn leaders(&self, span: &Span) -> Vec<LeaderSpan> {
        let txn_context = &self.inner.txn_context;
        let mut parts = Vec::new();
        let mut left = span.clone();
        while left.start < left.end {
            let part = match txn_context.router.route_part(&left, false) {
                Ok((route, span)) => LeaderSpan {
                    span,
                    range: Some(route.range()),
                    leader: self.preferred_node(&route),
                },
                Err(_) => LeaderSpan {
                    span: left.clone(),
                    range: None,
                    leader: None,
                },
            };
            left.start = part.span.end.clone();
            parts.push(part);
        }
        parts
    }

    /// Starts tracking writes to `span`, for a cache filled by a subsequent [`Self::scan`]. `None` if the
    /// scan is provisional or would see own writes, the span is of a temporary table, or no single local leader
    /// holds it.
    pub fn watch(&self, span: &Span) -> Option<Watch> {
        let mut state = self.inner.state.lock();
        let is_temporary_table = private_index(&span.start).is_some();
        if state.finished
            || self.is_provisional
            || is_temporary_table
            || self.own_writes(&mut state, span).touches(span)
        {
            return None;
        }
        let replica = self.inner.txn_context.router.local_replica_of(span)?;
        let leads = self.inner.txn_context.router.is_presumed_leader(&replica);
        leads.then(|| replica.watch(span.clone(), self.read_at(&state)))
    }

    /// The sorted keys of `within` that this or another transaction has written since the initial scan of
    /// `watch`. The span counts as read. `None` if they are unknown or more than a few thousand.
    pub async fn changes(&self, watch: &Watch, within: &Span) -> Result<Option<Vec<Key>>, Error> {
        let (read, own) = {
            let mut state = self.inner.state.lock();
            if state.finished {
                return Err(Error::Finished);
            }
            (self.read_at(&state), self.own_writes(&mut state, within))
        };
        let txn_context = &self.inner.txn_context;
        let replica = txn_context.router.local_replica_of(within);
        let Some(replica) =
            replica.filter(|replica| txn_context.router.is_presumed_leader(replica))
        else {
            return Ok(None);
        };
        let written = || async {
            match replica.written_since(watch, within, read).await {
                // The watch belongs to this replica: no other can answer.
                Err(Refusal::NotServed | Refusal::NotLeader(_)) => Ok(None),
                other => other,
            }
        };
        let router = &self.inner.txn_context.router;
        let deadline = &router.deadline();
        let Some(mut keys) = router
            .retry_past_intents(read, deadline, written)
            .boxed()
            .await?
        else {
            return Ok(None);
        };
        if own.touches(within) {
            let Some(own) = own.keys_in(within, OWN_CHANGES_MAX) else {
                return Ok(None);
            };
            keys.extend(own);
            keys.sort_unstable();
            keys.dedup();
        }
        self.note_scan(within.clone(), read)?;
        Ok(Some(keys))
    }

    /// Opens a scan of the part of a span that comes first (in reverse: last) and lies in one
    /// range; returns that part too.
    pub(crate) async fn open_scan(&self, request: ScanPage) -> Result<(ScannedRows, Span), Error> {
        let at = request.at;
        if self.inner.state.lock().finished {
            return Err(Error::Finished);
        }
        if let Some(stale) = self.stale_page(&request) {
            return Ok(stale);
        }
        let txn_context = &self.inner.txn_context;
        let deadline = &txn_context.router.deadline();
        let opened = || async {
            let (route, span) = txn_context
                .router
                .route_part(&request.span, request.reverse)?;
            self.prepare_follower_read(&route, at, deadline).await;
            txn_context
                .router
                .scan(
                    &route,
                    ScanPage { span, ..request },
                    (self, self.is_provisional),
                    deadline,
                )
                .await
        };
        let opened = txn_context
            .router
            .retry_past_intents(at, deadline, opened)
            .await?;
        if self.inner.request_stats.is_enabled() {
            let (rows, part) = &opened;
            self.note_request(&part.start, |_| rows.received());
        }
        Ok(opened)
    }

    /// Adds `span`, scanned at `at` on any node, to the read set.
    pub fn note_scan(&self, span: Span, at: Timestamp) -> Result<(), Error> {
        if self.records_reads() {
            let mut state = self.inner.state.lock();
            if state.finished {
                return Err(Error::Finished);
            }
            if let Some(reads) = self.read_set(&mut state, &span.start) {
                reads.add_range(span, at);
            }
        }
        Ok(())
    }
}
