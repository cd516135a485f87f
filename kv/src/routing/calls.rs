//! Typed wrappers for range requests. With a local leader they call the replica directly.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;

use crate::cluster::{Request, Response};
use crate::error::Error;
use crate::keys::{Span, after};
use crate::mvcc::Outcome as Ending;
use crate::range::{
    AbortMerge, AheadRequest, CommitRequest, Frozen, FrozenRange, LockRequest, Locked,
    MergeOutcome, PrewriteRequest, Prewritten, Probe, Push, ReadEntry, Refusal, Replica, RowAhead,
    Status, StoredBytes, plain,
};
use crate::routing::Router;
use crate::routing::dispatch::is_permanent;
use crate::routing::range_cache::Route;
use crate::routing::rows::ScannedRows;
use crate::timestamp::Timestamp;

/// Rows in a page that another node sends.
const PAGE_ROWS: u64 = 4_096;
/// Bytes after which a page ends.
const PAGE_BYTES: usize = 1 << 20;

pub(crate) fn mismatch() -> Refusal {
    Refusal::Error(Error::Unavailable {
        message: "a node has answered another question than it was asked".into(),
    })
}

/// The result of a single-range commit.
pub(crate) struct Committed {
    pub(crate) timestamp: Timestamp,
    /// Whether the leader also released the row locks, as it does for a commit sent as a request.
    pub(crate) unlocked: bool,
}

impl Router {
    /// Whether the leader of the range is on this node.
    pub(crate) fn leads(&self, replica: &Replica) -> bool {
        self.peers.is_none() || replica.leads()
    }

    /// The replica of the range on this node, if it leads.
    fn leading<'a>(&self, route: &'a Route) -> Option<&'a Arc<Replica>> {
        route.held().filter(|replica| self.leads(replica))
    }

    /// Prepares a follower read at `at` on the local replica, if any, by requesting a closed timestamp from
    /// the leader. If that fails, reads go to the leader.
    pub(crate) async fn prepare_follower_read(&self, route: &Route, at: Timestamp) {
        let Some(replica) = route.held() else { return };
        if self.leads(replica) || at <= replica.state().closed() {
            return;
        }
        if let Ok(Response::Closed(upto, entry)) = self.ask(route, Request::CloseUpto).await {
            replica.close(upto, entry).await;
        }
    }

    /// [`Replica::get`].
    pub(crate) async fn get(
        &self,
        route: &Route,
        key: &[u8],
        at: Timestamp,
    ) -> Result<Option<Bytes>, Refusal> {
        if let Some(replica) = self.leading(route) {
            return replica.get(key, at).await;
        }
        if let Some(value) = route.held().and_then(|held| held.get_closed(key, at)) {
            return value.map_err(Refusal::from);
        }
        let key = Bytes::copy_from_slice(key);
        match self.ask(route, Request::Get { key, at }).await? {
            Response::Value(value) => Ok(value),
            _ => Err(mismatch()),
        }
    }

    /// [`Replica::get_many`].
    pub(crate) async fn get_many(
        &self,
        route: &Route,
        keys: Vec<Bytes>,
        at: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, Refusal> {
        let bytes_max = PAGE_BYTES;
        if let Some(replica) = self.leading(route) {
            return replica.get_many(&keys, at, bytes_max).await;
        }
        if let Some(held) = route.held() {
            let here = keys.iter().map_while(|key| held.get_closed(key, at));
            let here: Vec<_> = here.collect::<Result<_, _>>()?;
            if !here.is_empty() {
                return Ok(here);
            }
        }
        let request = Request::GetMany {
            keys,
            at,
            bytes_max,
        };
        match self.ask(route, request).await? {
            Response::Values(values) => Ok(values),
            _ => Err(mismatch()),
        }
    }

    /// [`Replica::scan`] of the first part of `span` in scan order; also returns that part.
    pub(crate) async fn scan(
        &self,
        route: &Route,
        span: Span,
        reverse: bool,
        at: Timestamp,
    ) -> Result<(ScannedRows, Span), Refusal> {
        if let Some(replica) = self.leading(route) {
            let rows = replica.scan(&span, reverse, at).await?;
            return Ok((ScannedRows::Store(rows), span));
        }
        let held = route.held();
        if let Some(rows) = held.and_then(|held| held.scan_closed(&span, reverse, at)) {
            return Ok((ScannedRows::Store(rows?), span));
        }
        let request = Request::Scan {
            span: span.clone(),
            reverse,
            at,
            rows_max: PAGE_ROWS,
            bytes_max: PAGE_BYTES,
        };
        let Response::Rows {
            rows,
            met_newer,
            more,
        } = self.ask(route, request).await?
        else {
            return Err(mismatch());
        };
        let mut part = span;
        match rows.last() {
            Some((last, _)) if more && reverse => part.start = last.clone(),
            Some((last, _)) if more => part.end = after(last),
            _ => {}
        }
        let rows = rows.into_iter();
        Ok((ScannedRows::Page { rows, met_newer }, part))
    }

    /// [`Replica::validate`].
    pub(crate) async fn validate_in(
        &self,
        route: &Route,
        reads: &[ReadEntry],
        own: Timestamp,
        upto: Timestamp,
    ) -> Result<(), Refusal> {
        if let Some(replica) = self.leading(route) {
            let timestamps = &*self.timestamps;
            return replica.validate(reads, own, upto, timestamps).await;
        }
        let reads = reads.to_vec();
        let request = Request::Validate { reads, own, upto };
        self.ask(route, request).await.map(|_| ())
    }

    /// [`Replica::last_written_many`].
    pub(crate) async fn last_written(
        &self,
        route: &Route,
        keys: Vec<Bytes>,
        upto: Timestamp,
    ) -> Result<Vec<Option<Timestamp>>, Refusal> {
        if let Some(replica) = self.leading(route) {
            return replica.last_written_many(&keys, upto).await;
        }
        match self.ask(route, Request::LastWritten { keys, upto }).await? {
            Response::Timestamps(found) => Ok(found),
            _ => Err(mismatch()),
        }
    }

    /// [`Replica::lock_for_another`], of a range that is led elsewhere.
    pub(crate) async fn lock_rows(
        &self,
        route: &Route,
        request: LockRequest,
    ) -> Result<Vec<Locked>, Refusal> {
        match self.ask(route, Request::Lock(request)).await? {
            Response::Locked(locked) => Ok(locked),
            _ => Err(mismatch()),
        }
    }

    /// [`Replica::read_ahead`], of a range that is led elsewhere.
    pub(crate) async fn prefetch(
        &self,
        route: &Route,
        request: AheadRequest,
    ) -> Result<Vec<RowAhead>, Refusal> {
        match self.ask(route, Request::Ahead(request)).await? {
            Response::Ahead(rows) => Ok(rows),
            _ => Err(mismatch()),
        }
    }

    /// [`Replica::commit`].
    pub(crate) async fn commit(
        &self,
        route: &Route,
        request: &CommitRequest,
    ) -> Result<Committed, Refusal> {
        if let Some(replica) = self.leading(route) {
            let timestamp = match replica.commit(request, false, &*self.timestamps).await {
                Err(Refusal::Error(Error::Ambiguous)) if self.elsewhere(replica).is_some() => {
                    self.commit_at_successor(route, request).boxed().await?
                }
                committed => committed?,
            };
            return Ok(Committed {
                timestamp,
                unlocked: false,
            });
        }
        let request = Request::Commit {
            request: request.clone(),
            again: false,
        };
        match self.ask(route, request).await? {
            Response::Committed(timestamp) => Ok(Committed {
                timestamp,
                unlocked: true,
            }),
            _ => Err(Error::Ambiguous.into()),
        }
    }

    /// Repeats at the next leader a commit that the replica on this node has proposed without learning
    /// the outcome.
    async fn commit_at_successor(
        &self,
        route: &Route,
        request: &CommitRequest,
    ) -> Result<Timestamp, Refusal> {
        let request = Request::Commit {
            request: request.clone(),
            again: true,
        };
        match self.ask(route, request).await {
            Ok(Response::Committed(timestamp)) => Ok(timestamp),
            Err(refusal) if is_permanent(&refusal) => Err(refusal),
            _ => Err(Error::Ambiguous.into()),
        }
    }

    /// [`Replica::prewrite`].
    pub(crate) async fn prewrite(
        &self,
        route: &Route,
        request: &PrewriteRequest,
    ) -> Result<Prewritten, Refusal> {
        let request = Request::Prewrite(request.clone());
        match self.ask(route, request).await? {
            Response::Prewritten(prewritten) => Ok(prewritten),
            _ => Err(mismatch()),
        }
    }

    /// [`Replica::decide`].
    pub(crate) async fn decide(
        &self,
        route: &Route,
        primary: &Bytes,
        (start, commit): (Timestamp, Timestamp),
        keys: Arc<[Bytes]>,
        spans: Vec<Span>,
    ) -> Result<Ending, Refusal> {
        let request = Request::Decide {
            primary: primary.clone(),
            start,
            commit,
            keys,
            spans,
        };
        match self.ask(route, request).await? {
            Response::Ending(ending) => Ok(ending),
            _ => Err(Error::Ambiguous.into()),
        }
    }

    /// [`Replica::push`], at the range of the primary key. Recovers the outcome of an async commit.
    pub(crate) async fn push(
        &self,
        primary: &Bytes,
        start: Timestamp,
        push: Push,
    ) -> Result<Status, Error> {
        match self.push_primary(primary, start, push).await? {
            Status::Scattered { from, others } => {
                self.gather(primary, start, from, &others).boxed().await
            }
            status => Ok(status),
        }
    }

    pub(crate) async fn push_primary(
        &self,
        primary: &Bytes,
        start: Timestamp,
        push: Push,
    ) -> Result<Status, Error> {
        let request = Request::Push {
            primary: primary.clone(),
            start,
            push,
        };
        match self.ask_at(primary, request).await? {
            Response::Status(status) => Ok(status),
            _ => Err(plain(mismatch())),
        }
    }

    /// [`Replica::trace`], at the range of the key.
    pub(crate) async fn probe(&self, key: &Bytes, start: Timestamp) -> Result<Probe, Error> {
        let request = Request::Probe {
            key: key.clone(),
            start,
        };
        match self.ask_at(key, request).await? {
            Response::Probe(trace) => Ok(trace),
            _ => Err(plain(mismatch())),
        }
    }

    /// [`Replica::close_open`], at the range of the primary key.
    pub(crate) async fn close_open(&self, primary: &Bytes, start: Timestamp) -> Result<(), Error> {
        let request = Request::Close {
            primary: primary.clone(),
            start,
        };
        self.ask_at(primary, request).await.map(|_| ())
    }

    /// Informs the range of `key` that transaction `start` can only commit above `at`.
    pub(crate) async fn pass(
        &self,
        key: &Bytes,
        start: Timestamp,
        at: Timestamp,
    ) -> Result<(), Error> {
        let request = Request::Pass { start, at };
        self.ask_at(key, request).await.map(|_| ())
    }

    /// Sends a best-effort heartbeat ([`Replica::hear`]) to the range of the primary key.
    pub(crate) async fn heartbeat(&self, primary: &Bytes, start: Timestamp) {
        let request = Request::TxnHeartbeat {
            primary: primary.clone(),
            start,
        };
        let _ = self.ask_at(primary, request).await;
    }

    /// [`Replica::resolve`].
    pub(crate) async fn resolve(
        &self,
        route: &Route,
        (primary, start): (&Bytes, Timestamp),
        ending: Ending,
        (span, entries): (Span, usize),
    ) -> Result<Option<Bytes>, Refusal> {
        let request = Request::Resolve {
            primary: primary.clone(),
            start,
            ending,
            span,
            entries,
        };
        match self.ask(route, request).await? {
            Response::Resolved(next) => Ok(next),
            _ => Err(mismatch()),
        }
    }

    /// [`Replica::split`].
    pub(crate) async fn split(
        &self,
        route: &Route,
        key: &Bytes,
        child: u64,
    ) -> Result<(), Refusal> {
        let key = key.clone();
        let request = Request::Split { key, child };
        self.ask(route, request).await.map(|_| ())
    }

    /// [`Replica::freeze`].
    pub(crate) async fn freeze(
        &self,
        route: &Route,
        frozen: &Frozen,
    ) -> Result<FrozenRange, Refusal> {
        let request = Request::Freeze(frozen.clone());
        match self.ask(route, request).await? {
            Response::Frozen(frozen_range) => Ok(frozen_range),
            _ => Err(mismatch()),
        }
    }

    /// [`Replica::thaw`].
    pub(crate) async fn thaw(&self, route: &Route, generation: u64) -> Result<(), Refusal> {
        let request = Request::Thaw { generation };
        self.ask(route, request).await.map(|_| ())
    }

    /// [`Replica::merge_outcome`], at the range that holds the merge record.
    pub(crate) async fn merge_outcome(&self, of: &AbortMerge) -> Result<MergeOutcome, Error> {
        match self
            .ask_at(&of.start, Request::MergeOutcome(of.clone()))
            .await?
        {
            Response::MergeOutcome(merge_outcome) => Ok(merge_outcome),
            _ => Err(plain(mismatch())),
        }
    }

    /// [`Replica::forget`], at the range of the primary key.
    pub(crate) async fn forget(&self, primary: &Bytes, start: Timestamp) -> Result<(), Error> {
        let request = Request::Forget {
            primary: primary.clone(),
            start,
        };
        self.ask_at(primary, request).await.map(|_| ())
    }

    /// The storage size of a span on the leaders of its ranges.
    pub async fn stored_bytes(&self, mut left: Span) -> Result<StoredBytes, Error> {
        let mut sum = StoredBytes::default();
        while left.start < left.end {
            let first = || async {
                let (route, part) = self.route_part(&left, false)?;
                let end = part.end.clone();
                match self.ask(&route, Request::Stored(part)).await? {
                    Response::Stored(bytes) => Ok((bytes, end)),
                    _ => Err(mismatch()),
                }
            };
            let (bytes, end) = self.while_ranges_move(first).await.map_err(plain)?;
            sum += bytes;
            left.start = end;
        }
        Ok(sum)
    }

    /// Sends a request to the range that holds `key`, following splits and merges.
    async fn ask_at(&self, key: &Bytes, request: Request) -> Result<Response, Error> {
        let asked = || async {
            let route = self.route(key)?;
            self.ask(&route, request.clone()).await
        };
        self.while_ranges_move(asked).await.map_err(plain)
    }
}
