//! Sends requests to range leaders, with retries, and serves the requests of other nodes.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_raft::NodeId;

use crate::cluster::{Call, CallAnswer, PeerError, Recipient};
use crate::error::{ConflictReason, Error};
use crate::range::{Refusal, Replica, SYSTEM_RANGE, into_error, on_behalf_of};
use crate::requests::{Leader, RangeRequest, Request, Response};
use crate::routing::range_cache::RemoteRange;
use crate::routing::{Deadline, Route, Router};
use crate::traffic::RoundTrip;

/// Time without a known leader after which a range's bounds and members are looked up again; also the timeout
/// of that lookup.
const LOOK_UP_AFTER: Duration = Duration::from_millis(300);
/// Timeout of the range lookup in [`Router::wait_for_ranges`].
const LOOK_UP_TIMEOUT: Duration = Duration::from_millis(1_000);

/// How often a pending request checks that its target still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Additional timeout per written byte, in nanoseconds: a slow machine replicates and syncs a million rows of
/// 100 bytes in a minute.
const TIMEOUT_PER_BYTE_NS: u64 = 1_000;
/// Timeout of a best-effort request.
const BEST_EFFORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay between retries.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The error for a response of the wrong type.
pub(crate) fn unexpected_response() -> Refusal {
    let message = "unexpected response type from a node".into();
    Error::Unavailable { message }.into()
}

/// Whether every later attempt would be rejected too. A claim ends, so its refusal is not.
pub(super) fn is_permanent(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Error(Error::Conflict { reason }) if !matches!(reason, ConflictReason::Prepared(_)))
}

/// Updates the presumed leader of a range from the response of `recipient`.
fn note_response(remote: &RemoteRange, recipient: NodeId, answer: &Result<CallAnswer, PeerError>) {
    match answer {
        Ok(_)
        | Err(PeerError::Refused(
            Refusal::Intent(_)
            | Refusal::CatalogChange
            | Refusal::NeedsTwoPhases
            | Refusal::Error(Error::Conflict { .. } | Error::LockNotAvailable),
        )) => {
            remote.answered(recipient);
        }
        Err(PeerError::Refused(Refusal::NotLeader(leader))) => {
            remote.try_other_node(leader.map(|peer| peer.node_store.node));
        }
        Err(_) => remote.try_other_node(None),
    }
}

impl Router {
    /// The deadline for a new request.
    pub(crate) fn deadline(&self) -> Deadline {
        Deadline::new(Duration::from_millis(self.config.request_timeout_ms.max(1)))
    }

    /// The local replica of a range if it is presumed to lead, after waiting until its leadership is
    /// confirmed. `None` if there is no such replica.
    pub(super) async fn local_leader<'a>(
        &self,
        route: &'a Route,
        deadline: &Deadline,
    ) -> Result<Option<&'a Replica>, Refusal> {
        let Some(replica) = route
            .local_replica()
            .filter(|replica| self.is_presumed_leader(replica))
        else {
            return Ok(None);
        };
        if replica.leadership().is_none() {
            let began = self.runtime.monotonic();
            let elected = replica
                .await_leadership_within(deadline.attempt_timeout(began))
                .boxed();
            elected.await.inspect_err(|_| {
                deadline.after_failure(began);
            })?;
        }
        Ok(Some(replica))
    }

    /// Whether the local replica is presumed to lead; always true on a standalone node.
    pub(crate) fn is_presumed_leader(&self, replica: &Replica) -> bool {
        self.peers.is_none() || replica.is_presumed_leader()
    }

    /// Sends a request to the leader of a range, retrying until the deadline.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no attempt succeeded; [`Error::Ambiguous`] if a request that commits a
    /// transaction (a single-range commit, a joint prewrite, or the last step of a two-phase commit) has an unknown outcome.
    pub(crate) async fn send<R: RangeRequest>(
        &self,
        route: &Route,
        request: R,
        deadline: &Deadline,
    ) -> Result<R::Reply, Refusal> {
        let request: Request = request.into();
        let decides = request.decides();
        let response = self.send_boxed(route, request, deadline).await?;
        R::reply(response).ok_or_else(|| match decides {
            true => Error::Ambiguous.into(),
            false => unexpected_response(),
        })
    }

    /// Sends a request to the range that holds `key`, following splits and merges.
    pub(crate) async fn send_to_key<R: RangeRequest + Clone>(
        &self,
        key: &[u8],
        request: R,
    ) -> Result<R::Reply, Error> {
        let deadline = &self.deadline();
        let send = || async {
            self.send(&self.route(key)?, request.clone(), deadline)
                .await
        };
        self.while_ranges_move(deadline, send)
            .await
            .map_err(into_error)
    }

    /// Makes one attempt; `None` if it fails.
    pub(crate) async fn send_once<R: RangeRequest>(
        &self,
        route: &Route,
        request: R,
        timeout: Duration,
    ) -> Option<R::Reply> {
        let request = request.into();
        R::reply(self.attempt(route, &request, timeout).await.ok()?)
    }

    /// Boxed, because a range lookup within is itself a request, and so that callers' futures stay small.
    fn send_boxed<'a>(
        &'a self,
        route: &'a Route,
        request: Request,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<Response, Refusal>> {
        self.send_with_retries(route, request, deadline).boxed()
    }

    async fn send_with_retries(
        &self,
        route: &Route,
        mut request: Request,
        deadline: &Deadline,
    ) -> Result<Response, Refusal> {
        // A large commit gets more time, because a timeout leaves its outcome ambiguous.
        let extra =
            Duration::from_nanos(request.written_bytes().saturating_mul(TIMEOUT_PER_BYTE_NS));
        let mut maybe_executed = false;
        let mut look_up_at = self.runtime.monotonic() + LOOK_UP_AFTER;
        loop {
            let began = self.runtime.monotonic();
            let timeout = deadline.attempt_timeout(began) + extra;
            let message = match self.attempt(route, &request, timeout).await {
                Ok(response) => return Ok(response),
                Err(PeerError::Refused(Refusal::Error(Error::Unavailable { message }))) => message,
                Err(PeerError::Refused(Refusal::Error(Error::Ambiguous)) | PeerError::Lost) => {
                    maybe_executed = true;
                    request.mark_retry();
                    format!("the leader of range {} does not answer", route.range())
                }
                Err(PeerError::Refused(Refusal::NotLeader(_))) => {
                    if self.has_moved_away(route, &mut look_up_at).await
                        && !(maybe_executed && request.decides())
                    {
                        return Err(Refusal::NotServed);
                    }
                    format!("range {} has no leader", route.range())
                }
                // The rejection is not final: an earlier attempt may still arrive and succeed. Only a
                // conflict would reject that attempt too, but not the intents that it has written.
                Err(PeerError::Refused(refusal))
                    if maybe_executed
                        && request.decides()
                        && (!is_permanent(&refusal)
                            || matches!(request, Request::JointPrewrite(_))) =>
                {
                    return Err(Error::Ambiguous.into());
                }
                Err(PeerError::Refused(refusal)) => return Err(refusal),
                Err(PeerError::Unreachable { reason }) => reason,
            };
            let until = deadline.after_failure(began) + extra;
            if self.peers.is_none() || self.runtime.monotonic() >= until {
                return Err(Refusal::Error(if maybe_executed && request.decides() {
                    Error::Ambiguous
                } else {
                    Error::Unavailable { message }
                }));
            }
            self.runtime.sleep(RETRY_DELAY).await;
        }
    }

    /// Whether the keys of a leaderless local replica are now routed to other nodes. Before the time
    /// `look_up_at` it returns false without checking; each check advances `look_up_at`.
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
            let lookup = self.look_up_ranges();
            let _ = self.runtime.timeout(LOOK_UP_AFTER, lookup).await;
        }
        let first = replica.state().descriptor().span.start;
        matches!(self.route(&first), Ok(Route::Remote(_)))
    }

    /// Retries `operation` until the deadline while it fails because a range or its leader has moved.
    pub(crate) async fn while_ranges_move<T, F>(
        &self,
        deadline: &Deadline,
        mut operation: impl FnMut() -> F,
    ) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        loop {
            match operation().await {
                Err(Refusal::NotServed | Refusal::NotLeader(_)) => {
                    self.wait_for_ranges(deadline).await?;
                }
                other => return other,
            }
        }
    }

    /// Backs off and refreshes the range cache. Fails after the deadline.
    pub(crate) async fn wait_for_ranges(&self, deadline: &Deadline) -> Result<(), Error> {
        let now = self.runtime.monotonic();
        if now >= deadline.after_failure(now) {
            return Err(Error::Unavailable {
                message: "no range holds the key".into(),
            });
        }
        self.runtime.sleep(RETRY_DELAY).await;
        let lookup = self.look_up_ranges();
        if let Some(Err(refusal)) = self.runtime.timeout(LOOK_UP_TIMEOUT, lookup).await {
            tracing::debug!(error = %into_error(refusal), "could not look up range locations");
        }
        Ok(())
    }

    /// Sends a best-effort request to the leader of a range, in the background.
    pub(crate) fn send_in_background(&self, route: &Route, request: Request) {
        let Some(router) = self.weak_self.upgrade() else {
            return;
        };
        let route = route.clone();
        self.runtime
            .spawn(async move { router.send_best_effort(&route, &request).await });
    }

    /// Sends a request whose failure does no lasting harm, and waits for a short time at most.
    pub(crate) async fn send_best_effort(&self, route: &Route, request: &Request) {
        let until = self.runtime.monotonic() + BEST_EFFORT_TIMEOUT;
        while let Err(PeerError::Refused(Refusal::NotLeader(_))) =
            self.attempt(route, request, BEST_EFFORT_TIMEOUT).await
            && self.runtime.monotonic() < until
        {
            self.runtime.sleep(RETRY_DELAY).await;
        }
    }

    /// Makes one local or remote attempt; `time_limit` bounds the wait for an election or a remote response.
    fn attempt<'a>(
        &'a self,
        route: &'a Route,
        request: &'a Request,
        time_limit: Duration,
    ) -> BoxFuture<'a, Result<Response, PeerError>> {
        Box::pin(async move {
            let (recipient, peers) = match (route, &self.peers) {
                (Route::Local(replica), peers) => match (self.remote_leader(replica), peers) {
                    (Some(leader), Some(peers)) => {
                        // Wake the quiescent group, so that it detects a failed leader.
                        replica.group().wake();
                        (leader, peers)
                    }
                    _ if self.is_leaderless(replica) => {
                        return Err(PeerError::Refused(Refusal::NotLeader(None)));
                    }
                    _ => {
                        replica
                            .await_leadership_within(time_limit)
                            .await
                            .map_err(PeerError::Refused)?;
                        let served = request.clone().evaluate(self.leader(replica)).await;
                        return served.map_err(PeerError::Refused);
                    }
                },
                (Route::Remote(remote), Some(peers)) => match remote.recipient() {
                    Some(node) => (node, peers),
                    None => return Err(PeerError::Refused(Refusal::NotServed)),
                },
                (Route::Remote(_), None) => return Err(PeerError::Refused(Refusal::NotServed)),
            };
            let call = Call::Range {
                range: route.range(),
                from: self.me.node_store.node,
                request: request.clone(),
            };
            let trip = RoundTrip::begin();
            let called = peers.call(Recipient::Node(recipient), call);
            let answer = match route {
                Route::Local(replica) => {
                    let until = self.runtime.monotonic() + time_limit;
                    self.while_led_by(recipient, replica, until, called).await
                }
                Route::Remote(_) => self.unless_withdrawn(recipient, time_limit, called).await,
            };
            trip.end();
            let answer = answer.unwrap_or(Err(PeerError::Lost));
            if let Route::Remote(remote) = route {
                note_response(remote, recipient, &answer);
            }
            match answer? {
                CallAnswer::Range(response) => Ok(response),
                _ => Err(PeerError::Refused(unexpected_response())),
            }
        })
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
            let deposed = hint.is_some_and(|leader| leader.node_store.node != node);
            if answered.is_some() || deposed || self.runtime.monotonic() >= until {
                return answered;
            }
        }
    }

    /// Waits for a response until `node` withdraws, after which the request may be blocked on its disk.
    async fn unless_withdrawn<T>(
        &self,
        node: NodeId,
        time_limit: Duration,
        called: impl Future<Output = T>,
    ) -> Option<T> {
        let (mut called, began) = (std::pin::pin!(called), self.runtime.monotonic());
        let mut left = time_limit;
        loop {
            let wait = left.min(LEADER_CHECK_INTERVAL);
            if let Some(answer) = self.runtime.timeout(wait, called.as_mut()).await {
                return Some(answer);
            }
            left = (began + time_limit).saturating_sub(self.runtime.monotonic());
            if left.is_zero() || self.troubles.has_withdrawn_since(node, began) {
                return None;
            }
        }
    }

    /// Answers a request of another node to the replica of `range` here.
    pub(crate) async fn serve(
        &self,
        range: u64,
        from: NodeId,
        request: Request,
    ) -> Result<Response, Refusal> {
        let Some(replica) = self.ranges.of(range) else {
            return Err(Refusal::NotServed);
        };
        if replica.group().is_withdrawn() {
            return Err(Refusal::NotLeader(None));
        }
        if replica.leadership().is_none() {
            let leader = replica.group().leader_hint();
            if leader.is_some_and(|leader| leader.node_store.node != self.me.node_store.node) {
                // The sender may have failed to reach the leader.
                replica.group().wake();
                return Err(Refusal::NotLeader(leader));
            }
        }
        on_behalf_of(from, request.evaluate(self.leader(&replica))).await
    }

    fn leader<'a>(&'a self, replica: &'a Replica) -> Leader<'a> {
        Leader {
            replica,
            timestamps: &self.timestamps,
            others: self,
        }
    }
}
