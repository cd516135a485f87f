//! A node's cluster duties: it sends heartbeats, publishes range addresses, admits new nodes,
//! executes range changes on request, and acts as the coordinator while it leads range 1.

mod change;
mod coordinate;
mod drain;
mod follow;
mod full;
mod join;
mod roll;
mod silence;
mod token;
mod touch;
mod used;
mod vacate;
mod watch;
#[cfg(test)]
mod watch_tests;
mod wish;

pub(super) use coordinate::coordinate;
pub(super) use follow::{Known, follow};
pub(super) use full::FullNodes;
pub(super) use roll::Roll;
pub(super) use silence::Touch;
pub(super) use touch::keep_in_touch;
pub(super) use vacate::tell_what_is_left;

use std::time::Duration;

use crate::cluster::{Answer, Call};
use crate::db::node::Node;
use crate::error::Error;
use crate::oracle::Moment;
use crate::range::Refusal;

/// The interval of periodic cluster tasks on a standalone node.
const EVERY_ALONE: Duration = Duration::from_secs(2);

/// Timeout for draining a node's leaderships.
const DRAIN_PATIENCE: Duration = Duration::from_secs(10);

impl Node {
    /// Handles a request from another node.
    pub async fn answer(&self, call: Call) -> Result<Answer, Refusal> {
        match call {
            Call::Range {
                range,
                from,
                request,
            } => self.serve(range, from, request).await.map(Answer::Range),
            Call::Now { count } => {
                self.coordinates()?;
                Ok(Answer::Now(self.oracle.next_block(count).await?))
            }
            Call::Announce => {
                self.coordinates()?;
                let announced = self.oracle.announced().await?;
                Ok(Answer::Now(Moment::alone(announced)))
            }
            Call::Join(candidate) => self.admit(candidate, None).await,
            // The layer that signs certificates intercepts this request and calls `admit_by_token`.
            Call::JoinByToken { .. } => Err(Refusal::Error(Error::Unavailable {
                message: "the nodes of this cluster have no certificates".into(),
            })),
            Call::KeepToken { hash, ttl_ms } => {
                self.keep_token(&hash, ttl_ms).await?;
                Ok(Answer::Done)
            }
            Call::Heartbeat(report) => self.hear_or_pass_on(report).await,
            Call::PassedOn(report) => self.hear_report(report).map(Answer::View),
            Call::Open(opening) => {
                let opened = self.open_member(&opening).await?;
                Ok(opened.map_or(Answer::Closed, Answer::Opened))
            }
            Call::Close {
                range,
                replica,
                membership,
            } => {
                self.close_member(range, replica, membership).await?;
                Ok(Answer::Done)
            }
            Call::Change(change) => self.change(change).await.map(|()| Answer::Done),
            Call::Settle(frozen) => {
                self.settle_frozen(&frozen.descriptor()).await?;
                Ok(Answer::Done)
            }
            Call::IsAbsorbed { range } => Ok(Answer::Absorbed(self.is_absorbed(range)?)),
            Call::Look => self.overview().await.map(Answer::Overview),
            Call::Watch(asked) => self.watch_here(&asked).await.map(Answer::Watched),
            Call::Want { node, state } => {
                self.want(node, state).await?;
                Ok(Answer::Done)
            }
            Call::WantRange(wish) => {
                self.want_range(wish).await?;
                Ok(Answer::Done)
            }
            Call::OpenTxns(txns) => {
                let open = txns.into_iter().filter(|txn| self.is_open(*txn));
                Ok(Answer::OpenTxns(open.collect()))
            }
            Call::OldestRead => Ok(Answer::OldestRead(self.active.oldest())),
            Call::BlockersOf(owner) => Ok(Answer::Blocked(self.blockers_of_own(&owner).await)),
            Call::SilenceOf(node) => {
                let silence = self.silence_heard(node)?;
                Ok(Answer::Silence(silence::ms(silence)))
            }
            Call::SettledBefore(at) => Ok(Answer::Settled(self.settled_before(at).await)),
            Call::Discard { span, at } => Ok(Answer::Discarded(self.discard_here(span, at).await?)),
            Call::Full(node) | Call::Exhausted(node) => {
                self.note_full(node, matches!(call, Call::Exhausted(_)));
                Ok(Answer::Done)
            }
            Call::Locks => Ok(Answer::Locks(self.locks_here())),
            Call::Inherit { range, locks } => {
                let replica = self.ranges.of(range).ok_or(Refusal::Moved)?;
                replica.state().inherit(locks);
                Ok(Answer::Done)
            }
            Call::Drain => {
                let left = self.drain(DRAIN_PATIENCE).await;
                Ok(Answer::Drained(left as u64))
            }
        }
    }

    /// The interval of a periodic task: `usual`, or a longer one on a standalone node.
    fn every(&self, usual: Duration) -> Duration {
        match self.peers {
            Some(_) => usual,
            None => EVERY_ALONE,
        }
    }

    /// Rejects a coordinator-only request, with a leader hint, if range 1 is led elsewhere.
    fn coordinates(&self) -> Result<(), Refusal> {
        let Some(system) = self.system() else {
            return Err(Refusal::Elsewhere(None));
        };
        if system.leadership().is_some() {
            return Ok(());
        }
        let leader = system.group().leader_hint();
        match leader.filter(|leader| leader.place.node != self.me.place.node) {
            Some(leader) => Err(Refusal::Elsewhere(Some(leader))),
            // An election is pending; the request handler waits for its outcome.
            None => Ok(()),
        }
    }
}
