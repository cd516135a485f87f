//! Routes reads, validation and single-range commits. They call the local replica directly if it leads or can
//! serve a follower read; otherwise they are sent to the leader. Also sums the storage size of a span over
//! its ranges.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either};

use crate::Feature;
use crate::error::Error;
use crate::keys::{Key, Span, Value};
use crate::range::{CommitRequest, ReadEntry, Refusal, Replica, StoredBytes, into_error};
use crate::requests::{
    CloseTimestamp, CombinedRead, CommitInRange, FollowerRead, Get, GetMany, LastWritten,
    MeasureSpan, RangeRequest, ReadExtras, ReadOrClose, Response, ScanPage, Validate,
};
use crate::routing::dispatch::is_permanent;
use crate::routing::{Deadline, Route, Router, ScannedRows, unexpected_response};
use crate::timestamp::Timestamp;

/// Bytes after which a page ends.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// How long a follower waits in the background for a closed timestamp.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a single-range commit.
pub(crate) struct Committed {
    pub(crate) timestamp: Timestamp,
    /// Whether the leader also released the transaction's row locks. It does so for a commit that is sent as
    /// `CommitInRange`, but not when the local replica is called directly.
    pub(crate) unlocked: bool,
}

/// A transaction that reads at a timestamp, and may want more of a remote leader than the result.
pub(crate) trait Reader: Sync {
    /// What it wants with a read that begins at `key`.
    fn extras_for(&self, key: &[u8], at: Timestamp) -> Option<ReadExtras>;

    /// Takes the rows of the index entries, and the reads that were found to be current.
    fn receive(&self, at: Timestamp, rows: Vec<(Key, Option<Value>)>, current: Vec<ReadEntry>);
}

/// The timestamp of a read, and its transaction if that takes [`ReadExtras`].
pub(crate) type ReadAt<'a> = (Timestamp, Option<&'a dyn Reader>);

impl Router {
    /// Prepares a follower read at `at` on the local replica, if any, by requesting a closed timestamp from
    /// the leader. If that fails, reads go to the leader.
    pub(crate) async fn prepare_follower_read(
        &self,
        route: &Route,
        at: Timestamp,
        deadline: &Deadline,
    ) {
        let Some(replica) = route.local_replica() else {
            return;
        };
        if self.is_presumed_leader(replica) || at <= replica.state().closed_timestamp() {
            return;
        }
        if let Ok((upto, entry)) = self.send(route, CloseTimestamp, deadline).await {
            replica.adopt_closed_timestamp(upto, entry).await;
        }
    }

    /// Requests a closed timestamp for a follower in the background, if its last one is too old for readers at `at`.
    pub(crate) fn renew_closed_timestamp(&self, follower: &Arc<Replica>, at: Timestamp) {
        let Some(router) = self
            .weak_self
            .upgrade()
            .filter(|_| follower.begin_closing(at))
        else {
            return;
        };
        let follower = Arc::clone(follower);
        self.runtime.spawn(async move {
            let route = Route::Local(Arc::clone(&follower));
            let closed = router.send_once(&route, CloseTimestamp, CLOSING_TIMEOUT);
            if let Some((upto, entry)) = closed.await {
                follower.adopt_closed_timestamp(upto, entry).await;
            }
            follower.state().stale_reads.end_closing();
        });
    }

    /// Sends a read at `at` to the leader. `None` if the leader instead closes `at` for the local follower, which is
    /// tried only if `at` is not closed there yet.
    pub(crate) async fn read_or_close<R: RangeRequest + Clone>(
        &self,
        route: &Route,
        (request, wrap): (R, fn(R) -> FollowerRead),
        (at, reader): ReadAt<'_>,
        deadline: &Deadline,
    ) -> Result<Option<R::Reply>, Refusal> {
        let read = wrap(request.clone());
        if let Some(reader) = reader
            && let Some(extras) = read.first_key().and_then(|key| reader.extras_for(key, at))
        {
            let combined = self.read_combined(route, (read, extras), (at, reader), deadline);
            let reply = R::reply(combined.boxed().await?);
            return reply.map(Some).ok_or_else(unexpected_response);
        }
        let may_close = !route.is_closed(at)
            && self
                .view_cache
                .cluster_version()
                .supports(Feature::BatchedReads);
        let Some(follower) = route.local_replica().filter(|_| may_close) else {
            return self.send(route, request, deadline).await.map(Some);
        };
        let state = follower.state();
        let (generation, applied) = (state.descriptor().generation, state.applied_index());
        match self
            .send(route, ReadOrClose { read, at, applied }, deadline)
            .await?
        {
            Some(response) => R::reply(*response)
                .map(Some)
                .ok_or_else(unexpected_response),
            None => {
                state.advance_closed_timestamp(at, applied, generation);
                Ok(None)
            }
        }
    }

    async fn read_combined(
        &self,
        route: &Route,
        (read, extras): (FollowerRead, ReadExtras),
        (at, reader): (Timestamp, &dyn Reader),
        deadline: &Deadline,
    ) -> Result<Response, Refusal> {
        let follower = route.local_replica().map(|follower| {
            let state = follower.state();
            (state, state.descriptor().generation, state.applied_index())
        });
        let request = CombinedRead {
            read,
            extras,
            at,
            applied: follower.map(|(_, _, applied)| applied),
        };
        let reply = self.send(route, request, deadline).await?;
        if let Some((state, generation, applied)) = follower.filter(|_| reply.is_closed) {
            state.advance_closed_timestamp(at, applied, generation);
        }
        reader.receive(at, reply.rows, reply.current);
        Ok(*reply.response)
    }

    /// Reads from the local follower if `at` is closed there, or becomes so; otherwise from the leader.
    async fn read_as_follower<R: RangeRequest + Clone, T>(
        &self,
        route: &Route,
        (request, wrap): (impl Fn() -> R, fn(R) -> FollowerRead),
        (at, reader): ReadAt<'_>,
        deadline: &Deadline,
        local: impl Fn(&Replica) -> Option<Result<T, Error>>,
    ) -> Result<Either<T, R::Reply>, Refusal> {
        if !route.is_closed(at)
            && let Some(reply) = self
                .read_or_close(route, (request(), wrap), (at, reader), deadline)
                .await?
        {
            return Ok(Either::Right(reply));
        }
        match route.local_replica().and_then(|follower| local(follower)) {
            Some(read) => Ok(Either::Left(read?)),
            None => self
                .send(route, request(), deadline)
                .await
                .map(Either::Right),
        }
    }

    /// Reads one key at the leader, or by a follower read.
    pub(crate) async fn get(
        &self,
        route: &Route,
        key: &[u8],
        (at, reader): ReadAt<'_>,
        deadline: &Deadline,
    ) -> Result<Option<Bytes>, Refusal> {
        if let Some(replica) = self.local_leader(route, deadline).await? {
            return replica.get(key, at).await;
        }
        let request = || Get {
            key: Bytes::copy_from_slice(key),
            at,
        };
        let local = |follower: &Replica| follower.get_closed(key, at);
        let read = self.read_as_follower(
            route,
            (request, FollowerRead::Get),
            (at, reader),
            deadline,
            local,
        );
        Ok(read.await?.into_inner())
    }

    /// Reads a prefix of `keys` at the leader, or by a follower read.
    pub(crate) async fn get_many(
        &self,
        route: &Route,
        keys: Vec<Bytes>,
        (at, reader): ReadAt<'_>,
        deadline: &Deadline,
    ) -> Result<Vec<Option<Bytes>>, Refusal> {
        let bytes_max = PAGE_BYTES;
        if let Some(replica) = self.local_leader(route, deadline).await? {
            return replica.get_many(&keys, at, bytes_max).await;
        }
        let request = || GetMany {
            keys: keys.clone(),
            at,
            bytes_max,
        };
        let local = |follower: &Replica| {
            let mut values = keys
                .iter()
                .map_while(|key| follower.get_closed(key, at))
                .peekable();
            values.peek().is_some().then(|| values.collect())
        };
        let read = self.read_as_follower(
            route,
            (request, FollowerRead::GetMany),
            (at, reader),
            deadline,
            local,
        );
        Ok(read.await?.into_inner())
    }

    /// Scans the first part of a span in scan order; also returns that part. The limits of `request` apply only
    /// if another node has to send the rows.
    pub(crate) async fn scan(
        &self,
        route: &Route,
        request: ScanPage,
        (reader, is_provisional): (&dyn Reader, bool),
        deadline: &Deadline,
    ) -> Result<(ScannedRows, Span), Refusal> {
        let ScanPage {
            span, reverse, at, ..
        } = request.clone();
        if let Some(replica) = self.local_leader(route, deadline).await? {
            let rows = replica.scan_as(&span, reverse, at, is_provisional).await?;
            return Ok((ScannedRows::Store(rows), span));
        }
        let local = |follower: &Replica| follower.scan_closed(&span, reverse, at);
        let read = self.read_as_follower(
            route,
            (|| request.clone(), FollowerRead::ScanPage),
            (at, Some(reader)),
            deadline,
            local,
        );
        Ok(match read.await? {
            Either::Left(rows) => (ScannedRows::Store(rows), span),
            Either::Right(page) => ScannedRows::of_page(page, span, reverse),
        })
    }

    /// Waits for the commits up to `upto`, then checks that `reads`, all in one range, were not written since
    /// they were read. Ignores the intents of the transaction that started at `own`.
    pub(crate) async fn validate_in(
        &self,
        route: &Route,
        reads: &[ReadEntry],
        own: Timestamp,
        upto: Timestamp,
        deadline: &Deadline,
    ) -> Result<(), Refusal> {
        if let Some(replica) = self.local_leader(route, deadline).await? {
            let timestamps = &*self.timestamps;
            return replica.validate(reads, own, upto, timestamps).await;
        }
        let reads = reads.to_vec();
        self.send(route, Validate { reads, own, upto }, deadline)
            .await
    }

    /// The last commit timestamps of a prefix of `keys`, after waiting for the commits up to `upto`.
    pub(crate) async fn last_written(
        &self,
        route: &Route,
        keys: Vec<Bytes>,
        upto: Timestamp,
        deadline: &Deadline,
    ) -> Result<Vec<Option<Timestamp>>, Refusal> {
        if let Some(replica) = self.local_leader(route, deadline).await? {
            return replica.last_written_many(&keys, upto).await;
        }
        self.send(route, LastWritten { keys, upto }, deadline).await
    }

    /// Commits a single-range transaction at the range's leader.
    pub(crate) fn commit<'a>(
        &'a self,
        route: &'a Route,
        request: &'a CommitRequest,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<Committed, Refusal>> {
        Box::pin(async move {
            if let Some(replica) = self.local_leader(route, deadline).await? {
                let timestamp = match replica
                    .commit(request.into(), false, &self.timestamps)
                    .await
                {
                    Err(Refusal::Error(Error::Ambiguous))
                        if self.remote_leader(replica).is_some() =>
                    {
                        self.commit_at_successor(route, request, deadline)
                            .boxed()
                            .await?
                    }
                    committed => committed?,
                };
                return Ok(Committed {
                    timestamp,
                    unlocked: false,
                });
            }
            let request = CommitInRange {
                request: request.clone(),
                is_retry: false,
            };
            Ok(Committed {
                timestamp: self.send(route, request, deadline).await?,
                unlocked: true,
            })
        })
    }

    /// Repeats at the next leader a commit that the replica on this node has proposed without learning
    /// the outcome.
    async fn commit_at_successor(
        &self,
        route: &Route,
        request: &CommitRequest,
        deadline: &Deadline,
    ) -> Result<Timestamp, Refusal> {
        let request = CommitInRange {
            request: request.clone(),
            is_retry: true,
        };
        match self.send(route, request, deadline).await {
            Ok(timestamp) => Ok(timestamp),
            Err(refusal) if is_permanent(&refusal) => Err(refusal),
            _ => Err(Error::Ambiguous.into()),
        }
    }

    /// The storage size of a span on the leaders of its ranges.
    pub fn stored_bytes(&self, mut remaining: Span) -> BoxFuture<'_, Result<StoredBytes, Error>> {
        Box::pin(async move {
            let mut sum = StoredBytes::default();
            while remaining.start < remaining.end {
                let deadline = &self.deadline();
                let measure_first_part = || async {
                    let (route, part) = self.route_part(&remaining, false)?;
                    let end = part.end.clone();
                    Ok((self.send(&route, MeasureSpan(part), deadline).await?, end))
                };
                let (bytes, end) = self
                    .while_ranges_move(deadline, measure_first_part)
                    .await
                    .map_err(into_error)?;
                sum += bytes;
                remaining.start = end;
            }
            Ok(sum)
        })
    }
}
