//! [`Proposal`]: the state of an in-flight command, shared by its proposer and the replication task.
//!
//! There are two events: the commit, and the result of applying. A proposer that needs only durability does
//! not wait for the second.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use openraft::raft::responder::Responder;
use parking_lot::Mutex;

use super::types::{LogId, Types};

/// An in-flight command with the result type `T`.
pub(crate) struct Proposal<T> {
    /// If the command commits in this term, the proposer is woken at the commit instead of after the apply.
    /// With 0 it always waits for the apply.
    early_ack_term: u64,
    stage: Mutex<Stage<T>>,
    proposer: AtomicWaker,
}

enum Stage<T> {
    InFlight,
    /// Committed in `early_ack_term`. The proposal stays so if replication stops before the apply.
    Committed,
    Answered(T),
    /// The [`ProposalResponder`] was dropped in flight, or the proposer has taken the answer.
    Dropped,
}

/// An event delivered to the proposer.
pub(crate) enum ProposalEvent<T> {
    /// The command is committed in `early_ack_term`, and may not be applied yet.
    Committed,
    Answered(T),
    /// No result will come: replication stopped with the command in flight, or the result was delivered.
    Dropped,
}

impl<T> Proposal<T> {
    /// Creates a proposal that completes at commit, before apply, if it commits in the term `early_ack_term`.
    pub(super) fn new(early_ack_term: u64) -> Arc<Self> {
        Arc::new(Self {
            early_ack_term,
            stage: Mutex::new(Stage::InFlight),
            proposer: AtomicWaker::new(),
        })
    }

    /// Whether a commit in `term` completes the proposer's wait.
    fn awaits_commit_in(&self, term: u64) -> bool {
        self.early_ack_term == term
    }

    fn is_committed(&self) -> bool {
        matches!(*self.stage.lock(), Stage::Committed)
    }

    /// Wakes the proposer on the first event only: it may no longer be waiting afterwards.
    fn advance(&self, next: Stage<T>) {
        let before = std::mem::replace(&mut *self.stage.lock(), next);
        if matches!(before, Stage::InFlight) {
            self.proposer.wake();
        }
    }

    fn poll(&self, cx: &Context<'_>) -> Poll<ProposalEvent<T>> {
        self.proposer.register(cx.waker());
        let mut stage = self.stage.lock();
        match std::mem::replace(&mut *stage, Stage::Dropped) {
            Stage::InFlight => {
                *stage = Stage::InFlight;
                Poll::Pending
            }
            Stage::Committed => {
                *stage = Stage::Committed;
                Poll::Ready(ProposalEvent::Committed)
            }
            Stage::Answered(answer) => Poll::Ready(ProposalEvent::Answered(answer)),
            Stage::Dropped => Poll::Ready(ProposalEvent::Dropped),
        }
    }
}

/// The proposer's end of a proposal.
pub(crate) struct Proposer<T>(Arc<Proposal<T>>);

impl<T> Proposer<T> {
    pub(super) fn new(proposal: &Arc<Proposal<T>>) -> Self {
        Self(Arc::clone(proposal))
    }

    /// Waits for the first event. Later calls do not wait: they repeat `Committed`, or deliver the result once.
    pub(super) async fn next_event(&self) -> ProposalEvent<T> {
        std::future::poll_fn(|cx| self.0.poll(cx)).await
    }
}

/// The replication task's end of a proposal.
pub(crate) struct ProposalResponder<T>(Arc<Proposal<T>>);

impl<T> ProposalResponder<T> {
    pub(super) fn new(proposal: &Arc<Proposal<T>>) -> Self {
        Self(Arc::clone(proposal))
    }

    /// Reports that the command is committed in `term`.
    pub(super) fn committed_in(&self, term: u64) {
        let proposal = &*self.0;
        if proposal.awaits_commit_in(term) && !proposal.is_committed() {
            proposal.advance(Stage::Committed);
        }
    }

    /// Delivers the result.
    pub(super) fn answer(self, answer: T) {
        self.0.advance(Stage::Answered(answer));
    }
}

impl<T: Send + 'static> Responder<Types, T> for ProposalResponder<T> {
    fn on_commit(&mut self, log_id: LogId) {
        self.committed_in(log_id.committed_leader_id().term);
    }

    fn on_complete(self, answer: T) {
        self.answer(answer);
    }
}

impl<T> Drop for ProposalResponder<T> {
    fn drop(&mut self) {
        if matches!(*self.0.stage.lock(), Stage::InFlight) {
            self.0.advance(Stage::Dropped);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use openraft::vote::leader_id_std::CommittedLeaderId;

    use super::*;

    fn at(term: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(term), 7)
    }

    fn next_event(proposal: &Proposal<u8>) -> &'static str {
        match proposal.poll(&Context::from_waker(Waker::noop())) {
            Poll::Pending => "none",
            Poll::Ready(ProposalEvent::Committed) => "committed",
            Poll::Ready(ProposalEvent::Answered(_)) => "answered",
            Poll::Ready(ProposalEvent::Dropped) => "dropped",
        }
    }

    #[test]
    fn a_commit_is_reported_only_in_the_early_ack_term() {
        let proposal = Proposal::new(3);
        let mut responder = ProposalResponder::new(&proposal);
        responder.on_commit(at(4));
        assert_eq!(next_event(&proposal), "none");
        responder.on_commit(at(3));
        assert_eq!(next_event(&proposal), "committed");
        responder.on_complete(1);
        assert_eq!(next_event(&proposal), "answered");
    }

    #[test]
    fn dropping_the_responder_notifies_the_proposer() {
        let proposal = Proposal::<u8>::new(0);
        let responder = ProposalResponder::new(&proposal);
        assert_eq!(next_event(&proposal), "none");
        drop(responder);
        assert_eq!(next_event(&proposal), "dropped");
    }
}
