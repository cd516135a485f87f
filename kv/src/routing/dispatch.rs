//! Sends requests to range leaders, with retries, and serves the requests of other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_raft::NodeId;

use crate::cluster::{Address, Answer, Call, PeerError, Recipient, Request, Response, decode_row};
use crate::error::Error;
use crate::keys::{self, Span, after};
use crate::oracle::TimestampSource;
use crate::range::{Descriptor, Refusal, Replica, SYSTEM_RANGE, plain};
use crate::routing::Router;
use crate::routing::calls::mismatch;
use crate::routing::range_cache::{RemoteRange, Route};

/// Time without a known leader after which a range's address is looked up again.
const LOOK_UP_AFTER: Duration = Duration::from_millis(300);
/// Timeout of a range lookup.
const LOOK_UP_MAX: Duration = Duration::from_millis(1_000);
/// Range addresses per response.
const ADDRESSES_AT_ONCE: u64 = 1_024;

/// How often a pending request checks that its target still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Additional timeout per written byte, in nanoseconds: a slow machine replicates and syncs a million rows of
/// 100 bytes in a minute.
const WRITTEN_NS: u64 = 1_000;
/// Timeout of a best-effort request.
const BEST_EFFORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay between retries.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Whether every later attempt would be rejected too.
pub(super) fn is_permanent(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Error(Error::Conflict { .. }))
}

/// Whether the range cache was found to be newer than this replica.
fn is_outdated(replica: &Replica) -> bool {
    replica.state().outdated.load(Ordering::Relaxed)
}

impl Router {
    /// The range that holds `key`.
    pub(crate) fn route(&self, key: &[u8]) -> Result<Route, Refusal> {
        let held = self.ranges.at(key);
        let trusted = |held: &&Arc<Replica>| !self.is_left_behind(held) && !is_outdated(held);
        if let Some(replica) = held.as_ref().filter(trusted) {
            return Ok(Route::Local(Arc::clone(replica)));
        }
        let system = keys::system_span();
        let away = match system.contains(key) {
            true => self.system_address(),
            false => self.range_cache.at(key),
        };
        match (away, held) {
            (Some(away), Some(held)) if !away.is_newer_than(&held) => {
                held.state().outdated.store(false, Ordering::Relaxed);
                Ok(Route::Local(held))
            }
            (Some(away), _) => Ok(Route::Remote(away)),
            (None, Some(held)) => Ok(Route::Local(held)),
            (None, None) => Err(Refusal::Moved),
        }
    }

    /// Caches a range address. A local replica with older information is no longer used for routing: a
    /// lagging follower may have bounds from before a split.
    pub(crate) fn learn_address(&self, address: Address) {
        let held = self.ranges.at(&address.descriptor.span.start);
        let held = held.filter(|held| RemoteRange::new(address.clone()).is_newer_than(held));
        self.range_cache.learn(address);
        if let Some(held) = held {
            held.state().outdated.store(true, Ordering::Relaxed);
        }
    }

    /// Whether a replica knows no leader, as when it has missed its own removal from the range.
    fn is_left_behind(&self, replica: &Replica) -> bool {
        self.peers.is_some()
            && replica.leadership().is_none()
            && replica.group().leader_hint().is_none()
    }

    /// The range that holds the first keys of `span`, or, in reverse, the last ones; with the part
    /// of the span that it holds.
    pub(crate) fn route_part(&self, span: &Span, reverse: bool) -> Result<(Route, Span), Refusal> {
        let found = if reverse {
            let held = self.ranges.before(&span.end);
            let away = || self.range_cache.before(&span.end);
            match held {
                Some(held) if self.is_left_behind(&held) || is_outdated(&held) => match away() {
                    Some(away) if away.is_newer_than(&held) => Some(Route::Remote(away)),
                    _ => Some(Route::Local(held)),
                },
                Some(held) => Some(Route::Local(held)),
                None => away().map(Route::Remote),
            }
        } else {
            self.route(&span.start).ok()
        };
        let part = found.and_then(|route| {
            let part = route.span().common(span)?;
            Some((route, part))
        });
        part.ok_or(Refusal::Moved)
    }

    /// The replica on this node that holds all of `span`, if there is one.
    pub(crate) fn held_whole(&self, span: &Span) -> Option<Arc<Replica>> {
        let replica = self.ranges.at(&span.start)?;
        (span.end <= replica.state().descriptor().span.end).then_some(replica)
    }

    /// The address of range 1, as reported by the coordinator.
    fn system_address(&self) -> Option<Arc<RemoteRange>> {
        let members = self.view_cache.system();
        if members.is_empty() {
            return None;
        }
        let address = Address {
            descriptor: Descriptor {
                range: SYSTEM_RANGE,
                generation: 1,
                span: keys::system_span(),
                frozen: None,
            },
            members,
            position: self.view_cache.system_position(),
        };
        let away = RemoteRange::new(address);
        away.ask_another(self.view_cache.coordinator());
        Some(Arc::new(away))
    }

    /// The presumed leader of a replica's range, if that is another node.
    pub(super) fn elsewhere(&self, replica: &Replica) -> Option<NodeId> {
        self.peers.as_ref()?;
        if replica.leadership().is_some() {
            return None;
        }
        let leader = replica.group().leader_hint()?.place.node;
        (leader != self.me.place.node).then_some(leader)
    }

    /// The node that leads a range, as far as is known here.
    pub(crate) fn led_by(&self, route: &Route) -> Option<NodeId> {
        match route {
            Route::Local(replica) if replica.leadership().is_some() => Some(self.me.place.node),
            Route::Local(replica) => replica.group().leader_hint().map(|peer| peer.place.node),
            Route::Remote(away) => away.leader(),
        }
    }

    /// The timeout of a request to a live node. It grows with the bytes written, because a large commit that
    /// times out has an ambiguous outcome.
    fn time_limit_for(&self, request: &Request) -> Duration {
        let written = Duration::from_nanos(request.written_bytes().saturating_mul(WRITTEN_NS));
        Duration::from_millis(self.config.request_timeout_ms.max(1)) + written
    }

    /// Sends a request to the leader of a range, retrying until the timeout.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no attempt succeeded; [`Error::Ambiguous`] if a commit or decision was sent
    /// and its outcome is unknown.
    ///
    /// Boxed, so that the futures of callers with a local leader stay small.
    pub(super) fn ask<'a>(
        &'a self,
        route: &'a Route,
        request: Request,
    ) -> BoxFuture<'a, Result<Response, Refusal>> {
        self.ask_until_answered(route, request).boxed()
    }

    async fn ask_until_answered(
        &self,
        route: &Route,
        mut request: Request,
    ) -> Result<Response, Refusal> {
        let time_limit = self.time_limit_for(&request);
        let until = self.runtime.monotonic() + time_limit;
        let mut open = false;
        let mut look_up_at = self.runtime.monotonic() + LOOK_UP_AFTER;
        loop {
            let message = match self.ask_once(route, &request, time_limit).await {
                Ok(response) => return Ok(response),
                Err(PeerError::Refused(Refusal::Error(Error::Unavailable { message }))) => message,
                Err(PeerError::Refused(Refusal::Error(Error::Ambiguous)) | PeerError::Lost) => {
                    open = true;
                    request.repeat();
                    format!("the leader of range {} does not answer", route.range())
                }
                Err(PeerError::Refused(Refusal::Elsewhere(_))) => {
                    if self.has_moved_away(route, &mut look_up_at).await
                        && !(open && request.decides())
                    {
                        return Err(Refusal::Moved);
                    }
                    format!("range {} has no leader", route.range())
                }
                // The rejection is not final: an earlier attempt may still arrive and succeed. Only a
                // conflict would reject that attempt too.
                Err(PeerError::Refused(refusal))
                    if open && request.decides() && !is_permanent(&refusal) =>
                {
                    return Err(Error::Ambiguous.into());
                }
                Err(PeerError::Refused(refusal)) => return Err(refusal),
                Err(PeerError::Unreachable { reason }) => reason,
            };
            if self.peers.is_none() || self.runtime.monotonic() >= until {
                return Err(Refusal::Error(if open && request.decides() {
                    Error::Ambiguous
                } else {
                    Error::Unavailable { message }
                }));
            }
            self.runtime.sleep(RETRY_DELAY).await;
        }
    }

    /// Checks, at most once per interval, whether the range of a leaderless local replica has moved.
    async fn has_moved_away(&self, route: &Route, look_up_at: &mut Duration) -> bool {
        let Route::Local(replica) = route else {
            return false;
        };
        let now = self.runtime.monotonic();
        if now < *look_up_at {
            return false;
        }
        *look_up_at = now + LOOK_UP_AFTER;
        if route.range() != SYSTEM_RANGE {
            let looked = self.look_up_ranges().boxed();
            let _ = self.runtime.timeout(LOOK_UP_AFTER, looked).await;
        }
        let first = replica.state().descriptor().span.start;
        matches!(self.route(&first), Ok(Route::Remote(_)))
    }

    /// Retries `what` until the timeout while it fails because a range or its leader has moved.
    pub(crate) async fn while_ranges_move<T, F>(
        &self,
        mut what: impl FnMut() -> F,
    ) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let mut until = None;
        loop {
            match what().await {
                Err(Refusal::Moved | Refusal::Elsewhere(_)) => {
                    self.wait_for_ranges(&mut until).await?;
                }
                other => return other,
            }
        }
    }

    /// Backs off and refreshes the range cache. Fails after the deadline `until`, which the first call sets.
    pub(crate) async fn wait_for_ranges(&self, until: &mut Option<Duration>) -> Result<(), Error> {
        let now = self.runtime.monotonic();
        let time_limit = Duration::from_millis(self.config.request_timeout_ms.max(1));
        if now >= *until.get_or_insert(now + time_limit) {
            return Err(Error::Unavailable {
                message: "no range holds the key".into(),
            });
        }
        self.runtime.sleep(RETRY_DELAY).await;
        // Boxed: the lookup is itself a range request and would enlarge every caller's future.
        let looked = self.look_up_ranges().boxed();
        if let Some(Err(refusal)) = self.runtime.timeout(LOOK_UP_MAX, looked).await {
            tracing::debug!(error = %plain(refusal), "could not look up where ranges are");
        }
        Ok(())
    }

    /// Sends a best-effort request to the leader of a range, in the background.
    pub(crate) fn tell(&self, route: &Route, request: Request) {
        let Some(router) = self.myself.upgrade() else {
            return;
        };
        let route = route.clone();
        self.runtime.spawn(async move {
            let until = router.runtime.monotonic() + BEST_EFFORT_TIMEOUT;
            while let Err(PeerError::Refused(Refusal::Elsewhere(_))) =
                router.ask_once(&route, &request, BEST_EFFORT_TIMEOUT).await
                && router.runtime.monotonic() < until
            {
                router.runtime.sleep(RETRY_DELAY).await;
            }
        });
    }

    /// Makes one local or remote attempt; `time_limit` is the timeout of a remote one.
    pub(crate) async fn ask_once(
        &self,
        route: &Route,
        request: &Request,
        time_limit: Duration,
    ) -> Result<Response, PeerError> {
        let (recipient, peers) = match (route, &self.peers) {
            (Route::Local(replica), peers) => match (self.elsewhere(replica), peers) {
                (Some(leader), Some(peers)) => {
                    // Wake the quiescent group, so that it detects a failed leader.
                    replica.group().wake();
                    (leader, peers)
                }
                _ if self.is_left_behind(replica) => {
                    return Err(PeerError::Refused(Refusal::Elsewhere(None)));
                }
                _ => {
                    let timestamps = &*self.timestamps;
                    let served = serve(replica, request.clone(), timestamps).await;
                    return served.map_err(PeerError::Refused);
                }
            },
            (Route::Remote(away), Some(peers)) => match away.recipient() {
                Some(node) => (node, peers),
                None => return Err(PeerError::Refused(Refusal::Moved)),
            },
            (Route::Remote(_), None) => return Err(PeerError::Refused(Refusal::Moved)),
        };
        let call = Call::Range {
            range: route.range(),
            from: self.me.place.node,
            request: request.clone(),
        };
        let called = peers.call(Recipient::Node(recipient), call);
        let answer = match route {
            Route::Local(replica) => {
                let until = self.runtime.monotonic() + time_limit;
                self.while_led_by(recipient, replica, until, called).await
            }
            Route::Remote(_) => self.runtime.timeout(time_limit, called).await,
        };
        let answer = answer.unwrap_or(Err(PeerError::Lost));
        if let Route::Remote(away) = route {
            match &answer {
                Ok(_) | Err(PeerError::Refused(Refusal::Intent(_) | Refusal::Announced)) => {
                    away.answered(recipient);
                }
                Err(PeerError::Refused(Refusal::Elsewhere(leader))) => {
                    away.ask_another(leader.map(|peer| peer.place.node));
                }
                Err(_) => away.ask_another(None),
            }
        }
        match answer? {
            Answer::Range(response) => Ok(response),
            _ => Err(PeerError::Refused(mismatch())),
        }
    }

    /// Waits for a response only until the local replica learns of a new leader: an election is faster than
    /// the timeout for an unresponsive node.
    async fn while_led_by<T>(
        &self,
        node: NodeId,
        replica: &Replica,
        until: Duration,
        called: impl Future<Output = T>,
    ) -> Option<T> {
        let mut called = std::pin::pin!(called);
        loop {
            let answered = self
                .runtime
                .timeout(LEADER_CHECK_INTERVAL, called.as_mut())
                .await;
            let hint = replica.group().leader_hint();
            let deposed = hint.is_some_and(|leader| leader.place.node != node);
            if answered.is_some() || deposed || self.runtime.monotonic() >= until {
                return answered;
            }
        }
    }

    /// Reloads all range addresses into the range cache.
    async fn look_up_ranges(&self) -> Result<(), Refusal> {
        if self.peers.is_none() {
            return Ok(());
        }
        let mut left = keys::address_span();
        let at = self.timestamps.now().await?;
        while left.start < left.end {
            let route = self.route(&left.start)?;
            let request = Request::Scan {
                span: left.clone(),
                reverse: false,
                at,
                rows_max: ADDRESSES_AT_ONCE,
                bytes_max: usize::MAX,
            };
            let Response::Rows { rows, more, .. } = self.ask(&route, request).await? else {
                return Err(mismatch());
            };
            for (_, stored) in &rows {
                self.learn_address(decode_row::<Address>(stored)?);
            }
            match rows.last() {
                Some((last, _)) if more => left.start = after(last),
                _ => break,
            }
        }
        Ok(())
    }

    /// Answers a request of another node to the replica of `range` here.
    pub(crate) async fn serve(
        &self,
        range: u64,
        from: NodeId,
        request: Request,
    ) -> Result<Response, Refusal> {
        let Some(replica) = self.ranges.of(range) else {
            return Err(Refusal::Moved);
        };
        if replica.leadership().is_none() {
            let leader = replica.group().leader_hint();
            if leader.is_some_and(|leader| leader.place.node != self.me.place.node) {
                // The sender may have failed to reach the leader.
                replica.group().wake();
                return Err(Refusal::Elsewhere(leader));
            }
        }
        replica.state().load.note_other(from, request.uses());
        serve(&replica, request, &*self.timestamps).await
    }
}

/// Answers a request at a replica.
async fn serve(
    replica: &Replica,
    request: Request,
    timestamps: &dyn TimestampSource,
) -> Result<Response, Refusal> {
    Ok(match request {
        Request::Get { key, at } => Response::Value(replica.get(&key, at).await?),
        Request::Scan {
            span,
            reverse,
            at,
            rows_max,
            bytes_max,
        } => {
            let mut scan = replica.scan(&span, reverse, at).await?;
            let (mut rows, mut bytes) = (Vec::new(), 0);
            let mut more = false;
            while let Some((key, value)) = scan.next()? {
                bytes += key.len() + value.len();
                rows.push((key, value));
                more = rows.len() as u64 >= rows_max || bytes >= bytes_max;
                if more {
                    break;
                }
            }
            Response::Rows {
                rows,
                met_newer: scan.met_newer(),
                more,
            }
        }
        Request::Validate { reads, own, upto } => {
            replica.validate(&reads, own, upto, timestamps).await?;
            Response::Done
        }
        Request::GetMany {
            keys,
            at,
            bytes_max,
        } => Response::Values(replica.get_many(&keys, at, bytes_max).await?),
        Request::LastWritten { keys, upto } => {
            Response::Timestamps(replica.last_written_many(&keys, upto).await?)
        }
        Request::Commit { request, again } => {
            let commit = replica.commit(&request, again, timestamps).await?;
            // Release the locks now, which saves an unlock request.
            if let Some(locks) = replica.row_locks() {
                locks.dismiss(request.start);
            }
            Response::Committed(commit)
        }
        Request::Prewrite(request) => {
            Response::Prewritten(replica.prewrite(&request, timestamps).await?)
        }
        Request::Decide {
            primary,
            start,
            commit,
            keys,
            spans,
        } => {
            let decided = replica.decide(&primary, start, commit, &keys, &spans);
            Response::Ending(decided.await?)
        }
        Request::Push {
            primary,
            start,
            push,
        } => Response::Status(replica.push(&primary, start, push).await?),
        Request::Probe { key, start } => Response::Probe(replica.probe(&key, start).await?),
        Request::Close { primary, start } => {
            replica.close_open(&primary, start).await?;
            Response::Done
        }
        Request::CloseUpto => {
            let (upto, at) = replica.close_upto(timestamps).await?;
            Response::Closed(upto, at)
        }
        Request::Pass { start, at } => {
            replica.state().intents.pass(start, at);
            Response::Done
        }
        Request::TxnHeartbeat { primary, start } => {
            replica.heartbeat(&primary, start);
            Response::Done
        }
        Request::Resolve {
            primary,
            start,
            ending,
            span,
            entries,
        } => {
            let resolved = replica.resolve(&primary, start, ending, &span, entries);
            Response::Resolved(resolved.await?)
        }
        Request::Forget { primary, start } => {
            replica.forget(&primary, start).await?;
            Response::Done
        }
        Request::Split { key, child } => {
            // The split may already have happened.
            if replica.state().descriptor().span.start != key {
                replica.lead().await?;
                replica.split(&key, child).await?;
            }
            Response::Done
        }
        Request::Freeze(frozen) => Response::Frozen(replica.freeze(&frozen).await?),
        Request::MergeOutcome(renounce) => {
            Response::MergeOutcome(replica.merge_outcome(&renounce).await?)
        }
        Request::Thaw { generation } => {
            replica.lead().await?;
            replica.thaw(generation).await?;
            Response::Done
        }
        Request::Ahead(asked) => Response::Ahead(replica.read_ahead(&asked).await?),
        Request::Lock(asked) => Response::Locked(replica.lock_for_another(&asked).await?),
        Request::Unlock { txn, what } => {
            replica.unlock_for_another(txn, &what)?;
            Response::Done
        }
        Request::Blockers { txn, key } => {
            Response::Blockers(replica.state().locks.blockers(txn, &key))
        }
        Request::Stored(span) => Response::Stored(replica.stored_bytes(span).await?),
    })
}
