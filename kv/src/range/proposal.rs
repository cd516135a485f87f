//! Proposes the commands of a range to its Raft group, and tells whether they take effect.
//!
//! Invariant: a proposal runs to completion even if its caller is cancelled, because a rejected one has no entry that
//! would release its latches.

use pontoon_raft::{Committed, Group, Leadership, ProposeError};

use crate::concurrency::LatchGuard;
use crate::error::Error;
use crate::keys::ENGINE_KEY_BYTES_MAX;
use crate::range::command::{Body, Command, Outcome};
use crate::range::queue::{QUEUED_BYTES_MAX, QueuedWork};
use crate::range::replica::{Refusal, Replica, into_error};

/// Entries up to this size are acknowledged before they are applied. A stream of larger ones could build an
/// unbounded apply backlog.
const EARLY_ACK_BYTES_MAX: usize = 64 << 10;

/// The result of proposing a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProposalOutcome {
    /// It takes effect.
    Done,
    /// It has no effect.
    Refused,
    /// The outcome is ambiguous.
    Unknown,
}

impl Replica {
    /// Replicates a command evaluated under `guard` in `leadership`. The latches are released on apply.
    pub(super) async fn propose_latched(
        &self,
        guard: LatchGuard,
        leadership: Leadership,
        body: Body,
    ) -> Result<ProposalOutcome, Error> {
        let generation = self.state().descriptor.read().generation;
        #[cfg(test)]
        self.delay_proposal().await;
        // Invariant: a frozen range proposes only `Unfreeze`. Freezing latches the whole range, so every later
        // latch holder sees the frozen state.
        if self.state().is_frozen() && body != Body::Unfreeze {
            return Ok(ProposalOutcome::Refused);
        }
        // Invariant: every proposed command can be applied.
        check_keys(&body)?;
        if matches!(body, Body::Commit(_) | Body::Prewrite(_) | Body::Resolve(_))
            && self.queues_commands()
            && let bytes @ ..=QUEUED_BYTES_MAX = body.bytes()
        {
            let queued = self.enqueue((guard, leadership), QueuedWork::Command(body), bytes);
            return Ok(Box::pin(queued).await.map_err(into_error)?.0);
        }
        let command = Command {
            term: leadership.term,
            generation,
            latch_holder: guard.id(),
            body,
        };
        let group = self.group().clone();
        let replicated = async move { replicate(&group, &mut [guard], command).await };
        self.runtime.run_to_completion(replicated).await
    }

    /// Delays one batch before it reaches the log, if a test asks for that.
    #[cfg(test)]
    pub(super) async fn delay_batch(&self) {
        let delay_ms = &self.state().next_batch_delay_ms;
        let delay_ms = delay_ms.swap(0, std::sync::atomic::Ordering::Relaxed);
        if delay_ms > 0 {
            let delay = std::time::Duration::from_millis(delay_ms);
            self.runtime.sleep(delay).await;
        }
    }

    /// Delays every fourth proposal before it reaches the log, if the simulator enables that.
    #[cfg(test)]
    pub(super) async fn delay_proposal(&self) {
        use std::sync::atomic::Ordering;
        let state = self.state();
        let delay_ms_max = state.proposal_delay_ms.load(Ordering::Relaxed);
        if delay_ms_max == 0 {
            return;
        }
        let turn = state.delayed_proposals.fetch_add(1, Ordering::Relaxed);
        if turn.is_multiple_of(4) {
            let wait = turn.wrapping_mul(0x9e37_79b9_7f4a_7c15) % delay_ms_max;
            (self.runtime.sleep(std::time::Duration::from_millis(wait))).await;
        }
    }

    /// Replicates a command without latches, and waits until it is applied. It skips the check for free disk space: the
    /// timestamp oracle reserves its timestamps this way, and without them reads would stop too.
    pub(crate) async fn propose(&self, body: Body) -> Result<Leadership, Refusal> {
        let leadership = self.await_leadership().await?;
        self.propose_in(leadership, body).await?;
        Ok(leadership)
    }

    /// [`Self::propose`] in a given term.
    pub(super) async fn propose_in(
        &self,
        leadership: Leadership,
        body: Body,
    ) -> Result<(), Refusal> {
        check_keys(&body)?;
        let command = Command {
            term: leadership.term,
            generation: self.state().descriptor.read().generation,
            latch_holder: 0,
            body,
        };
        let unavailable = |message: String| Refusal::from(Error::Unavailable { message });
        let done = self.group().propose(command.encode()).await;
        let done = done.map_err(|error| unavailable(error.to_string()))?;
        match Outcome::decode(&done.reply) {
            Some(Outcome::Applied) => Ok(()),
            _ => Err(unavailable(format!(
                "range {} has changed leader",
                self.state().range
            ))),
        }
    }
}

/// Rejects a command with a key that exceeds the engine's limit.
fn check_keys(body: &Body) -> Result<(), Error> {
    match body.too_long() {
        None => Ok(()),
        Some(bytes) => Err(Error::KeyTooLong {
            bytes,
            limit: ENGINE_KEY_BYTES_MAX,
        }),
    }
}

/// Proposes a command under the latches of `guards`.
pub(super) async fn replicate(
    group: &Group,
    guards: &mut [LatchGuard],
    command: Command,
) -> Result<ProposalOutcome, Error> {
    let (term, encoded) = (command.term, command.encode());
    guards.iter_mut().for_each(|guard| guard.in_flight(term));
    // A merge can be rejected on apply for reasons other than term and bounds. The latches of a load do not
    // block readers. A link opens with the apply. Lock requests see claims from the apply on, without latches.
    let waits_for_apply = matches!(
        command.body,
        Body::Merge(_) | Body::Link(_) | Body::Claims(_)
    ) || Command::is_of_load(&encoded)
        || encoded.len() > EARLY_ACK_BYTES_MAX;
    drop(command);
    let proposed = if waits_for_apply {
        group.propose(encoded).await.map(Committed::Applied)
    } else {
        group.propose_unapplied(encoded, term).await
    };
    match proposed {
        // Invariant: a command acknowledged before apply takes effect. Its entry has the term of its
        // evaluation, and its latches block any change of the bounds until it is applied. They also block
        // readers and other requests until then.
        Ok(Committed::Unapplied) => {
            guards.iter().for_each(LatchGuard::mark_acknowledged);
            Ok(ProposalOutcome::Done)
        }
        Ok(Committed::Applied(done)) => match Outcome::decode(&done.reply) {
            Some(Outcome::Applied) => Ok(ProposalOutcome::Done),
            Some(Outcome::OtherTerm | Outcome::OtherBounds | Outcome::KeyTooLong) => {
                Ok(ProposalOutcome::Refused)
            }
            None => Ok(ProposalOutcome::Unknown),
        },
        Err(ProposeError::Ambiguous { .. }) => Ok(ProposalOutcome::Unknown),
        Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => {
            guards.iter_mut().for_each(LatchGuard::not_proposed);
            Ok(ProposalOutcome::Refused)
        }
        Err(ProposeError::TooLarge { bytes, limit }) => {
            guards.iter_mut().for_each(LatchGuard::not_proposed);
            Err(Error::TooLarge { bytes, limit })
        }
    }
}
