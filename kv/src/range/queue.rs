//! [`ProposalQueue`]: group commit on the leader of a range. The commands that gather while one entry is replicated
//! share the next entry, and their commits share one request to the oracle.
//!
//! ```text
//!  evaluate under latches --> queue --> take all --> timestamps --> one entry --> answer all
//! ```
//!
//! The first caller proposes its own batch, and a task serves those that follow. On a busy node each batch first waits
//! at the [gate](super::gate).
//!
//! Invariant: a commit is taken from the queue, under its latches, before its timestamp is requested.
//! Invariant: a commit whose caller is gone when the timestamp arrives has no effect, as if it had taken it itself.
//! Invariant: a batch waits only for the gate, the oracle and its group, so the queue adds no cycle of waits.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use pontoon_raft::Leadership;
use tokio::sync::oneshot;

use crate::concurrency::LatchGuard;
use crate::error::Error;
use crate::fault::{Fault, PLANTED_STALL};
use crate::mvcc::Replaced;
use crate::oracle::{OracleReading, TimestampSource};
use crate::range::command::{Body, Command, put_writes};
use crate::range::evaluate;
use crate::range::gate::{EntryTimes, GateTicket};
use crate::range::link::{ActiveLink, LinkChange, OutboxRecord};
use crate::range::proposal::{ProposalOutcome, replicate};
use crate::range::replica::{Refusal, Replica};
use crate::range::writes::Writes;
use crate::timestamp::Timestamp;

/// A larger command has an entry of its own.
pub(super) const QUEUED_BYTES_MAX: usize = 16 << 10;
/// A batch ends with the command that reaches this size.
const BATCH_BYTES: usize = 128 << 10;
/// The most commands of a batch.
const BATCH_COMMANDS_MAX: u32 = 512;

/// Writes that have no conflict, with the version that each replaces.
pub(super) struct CheckedWrites {
    pub(super) writes: Arc<Writes>,
    pub(super) replaced: Vec<Replaced>,
}

/// What a commit writes in the target of a link.
pub(super) struct LinkedWrites {
    pub(super) link: Arc<ActiveLink>,
    pub(super) guard: LatchGuard,
    pub(super) checked: CheckedWrites,
}

/// When a commit happens.
pub(crate) enum CommitTime {
    /// It has taken its timestamp.
    At(Timestamp),
    /// The batch takes it. Until then the commit holds latches on all that it validates.
    Batched {
        timestamps: Arc<dyn TimestampSource>,
        /// See [`super::CommitRequest::catalog_at`].
        catalog_at: Option<Timestamp>,
    },
}

/// A commit that has passed all checks under its latches.
pub(super) struct CheckedCommit {
    pub(super) start: Timestamp,
    pub(super) time: CommitTime,
    /// Its writes in this range; `None` if the range only [carries](super::link::Carriage) it.
    pub(super) checked: Option<CheckedWrites>,
    pub(super) linked: Vec<LinkedWrites>,
}

/// What a caller adds to the queue.
pub(super) enum QueuedWork {
    Command(Body),
    Commit(CheckedCommit),
}

/// The outcome of queued work, with the timestamp of a commit.
pub(super) type QueueAnswer = Result<(ProposalOutcome, Timestamp), Refusal>;

struct Queued {
    work: QueuedWork,
    guard: LatchGuard,
    term: u64,
    bytes: usize,
    answer: oneshot::Sender<QueueAnswer>,
    /// `None` for the end of intents, which comes in bursts that no client repeats.
    ticket: Option<GateTicket>,
}

impl Queued {
    fn needed_timestamps(&self) -> Option<&Arc<dyn TimestampSource>> {
        match &self.work {
            QueuedWork::Commit(CheckedCommit {
                time: CommitTime::Batched { timestamps, .. },
                ..
            }) => Some(timestamps),
            _ => None,
        }
    }
}

#[derive(Default)]
struct QueueState {
    waiting: VecDeque<Queued>,
    /// A caller or a task has the [`Turn`], or is about to.
    is_served: bool,
    times: EntryTimes,
}

/// The work that waits for the next entry of a range.
#[derive(Default)]
pub(crate) struct ProposalQueue(Mutex<QueueState>);

impl ProposalQueue {
    /// The next commands of one term.
    fn take_batch(&self) -> Vec<Queued> {
        let waiting = &mut self.0.lock().waiting;
        let (term, mut bytes) = (waiting.front().map(|first| first.term), 0);
        let fits = |queued: &&Queued| {
            let fits = Some(queued.term) == term && bytes < BATCH_BYTES;
            bytes += queued.bytes;
            fits
        };
        let count = waiting.iter().take(BATCH_COMMANDS_MAX as usize);
        let count = count.take_while(fits).count();
        waiting.drain(..count).collect()
    }

    fn is_empty(&self) -> bool {
        self.0.lock().waiting.is_empty()
    }
}

/// The right to serve the queue. Its drop passes it to a task if work is left, also after a panic.
struct Turn(Replica);

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queue = self.0.state().queue.0.lock();
        queue.is_served = !queue.waiting.is_empty();
        if queue.is_served {
            drop(queue);
            let replica = self.0.clone();
            self.0.runtime.spawn(async move {
                let turn = Turn(replica);
                while !turn.0.state().queue.is_empty() {
                    turn.0.serve_batch().await;
                }
            });
        }
    }
}

/// The commits of a batch in the target of one link.
struct RecordDraft {
    link: Arc<ActiveLink>,
    commits: Vec<u8>,
    guards: Vec<LatchGuard>,
}

/// The entry of a batch, and what waits for it.
struct Batch {
    term: u64,
    generation: u64,
    commands: Vec<Command>,
    guards: Vec<LatchGuard>,
    answers: Vec<(oneshot::Sender<QueueAnswer>, Timestamp)>,
    records: Vec<RecordDraft>,
    tickets: Vec<GateTicket>,
}

impl Batch {
    fn push(&mut self, latch_holder: u64, body: Body) {
        self.commands.push(Command {
            term: self.term,
            generation: self.generation,
            latch_holder,
            body,
        });
    }

    /// The versions of a commit in this range. The others go to the records of their links.
    fn versions(&mut self, commit: CheckedCommit, at: Timestamp) -> Body {
        let rows = |checked: CheckedWrites| {
            evaluate::rows(&checked.writes, checked.replaced, (commit.start, at))
        };
        for part in commit.linked {
            part.guard.set_commit(at);
            part.guard.release_reads();
            let is_own = |record: &RecordDraft| record.link.id == part.link.id;
            let position = self.records.iter().position(is_own).unwrap_or_else(|| {
                self.records.push(RecordDraft {
                    link: part.link,
                    commits: Vec::new(),
                    guards: Vec::new(),
                });
                self.records.len() - 1
            });
            if let Some(record) = self.records.get_mut(position) {
                put_writes(&mut record.commits, &rows(part.checked));
                record.guards.push(part.guard);
            }
        }
        Body::Commit(commit.checked.map(rows).unwrap_or_default())
    }

    /// Adds work, unless it is refused. `reading` is for a commit without a timestamp.
    fn add(&mut self, queued: Queued, reading: impl FnOnce() -> Result<OracleReading, Error>) {
        let Queued { guard, answer, .. } = queued;
        let (body, at) = match queued.work {
            QueuedWork::Command(body) => (body, Timestamp::ZERO),
            QueuedWork::Commit(commit) => {
                let is_open = |part: &LinkedWrites| part.link.is_open();
                let at = commit_timestamp(&commit.time, reading);
                if !commit.linked.is_empty() {
                    // Before the links are checked, so that a settlement which closes one afterwards waits for the commit.
                    guard.mark_linked();
                }
                let at = match at {
                    Ok(at) if commit.linked.iter().all(is_open) && !answer.is_closed() => at,
                    refused => {
                        let _ = answer.send(refused.map(|at| (ProposalOutcome::Refused, at)));
                        return;
                    }
                };
                guard.set_commit(at);
                if commit.checked.is_some() {
                    guard.release_reads();
                }
                (self.versions(commit, at), at)
            }
        };
        self.push(guard.id(), body);
        self.guards.push(guard);
        self.answers.push((answer, at));
        self.tickets.extend(queued.ticket);
    }

    /// Adds the records to the entry, and returns their links.
    fn add_records(&mut self) -> Vec<Arc<ActiveLink>> {
        let records = std::mem::take(&mut self.records).into_iter();
        Vec::from_iter(records.map(|draft| {
            let (link, record) = (draft.link.id, &draft.commits);
            let record = OutboxRecord::encode(&draft.link.target, record);
            let number = draft.link.add_record(draft.commits.into(), draft.guards);
            let change = LinkChange::Record {
                link,
                number,
                record,
            };
            self.push(0, Body::Link(change));
            draft.link
        }))
    }

    /// The command of the entry; `None` if all work was refused.
    fn take_command(&mut self) -> Option<Command> {
        if self.commands.len() > 1 {
            let commands = std::mem::take(&mut self.commands);
            self.push(0, Body::Batch(commands));
        }
        self.commands.pop()
    }
}

fn commit_timestamp(
    time: &CommitTime,
    reading: impl FnOnce() -> Result<OracleReading, Error>,
) -> Result<Timestamp, Refusal> {
    match time {
        CommitTime::At(at) => Ok(*at),
        CommitTime::Batched { catalog_at, .. } => {
            let reading = reading()?;
            match catalog_at.is_none_or(|at| reading.catalog_unchanged_since(at)) {
                true => Ok(reading.at),
                false => Err(Refusal::CatalogChange),
            }
        }
    }
}

impl Replica {
    /// Whether small commands of this range share entries. A sole voter gains nothing, since the log groups its syncs.
    pub(super) fn queues_commands(&self) -> bool {
        !self.group().is_sole_voter() && (self.services.supports_batches)()
    }

    /// Replicates work of about `bytes` bytes that was evaluated under `guard` in `leadership`, in the next batch.
    pub(super) async fn enqueue(
        &self,
        (guard, leadership): (LatchGuard, Leadership),
        work: QueuedWork,
        bytes: usize,
    ) -> QueueAnswer {
        let (answer, answered) = oneshot::channel();
        let ends_intents = matches!(work, QueuedWork::Command(Body::Resolve(_)));
        let queued = Queued {
            work,
            guard,
            term: leadership.term,
            bytes,
            answer,
            ticket: (!ends_intents).then(|| self.services.gate.arrive(self.runtime.monotonic())),
        };
        let is_first = {
            let mut queue = self.state().queue.0.lock();
            queue.waiting.push_back(queued);
            !std::mem::replace(&mut queue.is_served, true)
        };
        if is_first {
            let replica = self.clone();
            let serve = async move { Turn(replica).0.serve_batch().await };
            // A task takes over at the first wait, since the caller's thread may have a low priority.
            self.runtime.run_to_completion(serve).now_or_never();
        }
        // The batch was dropped, perhaps after its proposal.
        (answered.await).unwrap_or(Ok((ProposalOutcome::Unknown, Timestamp::ZERO)))
    }

    /// The next batch, and the first of the consecutive timestamps of its commits.
    async fn take_timed_batch(&self) -> (Vec<Queued>, Result<OracleReading, Error>) {
        let mut queued = self.state().queue.take_batch();
        let mut untimed = queued.iter().filter_map(Queued::needed_timestamps);
        let Some(timestamps) = untimed.next().map(Arc::clone) else {
            return (queued, Err(Error::Finished));
        };
        let admits_late = self.state().planted.has(Fault::JoinsTimedBatch);
        let count = match admits_late {
            true => 2 * BATCH_COMMANDS_MAX,
            false => u32::try_from(1 + untimed.count()).unwrap_or(BATCH_COMMANDS_MAX),
        };
        let first = match timestamps.try_block(count) {
            Some(first) => Ok(first),
            None => timestamps.block(count).await,
        };
        if admits_late {
            self.runtime.sleep(PLANTED_STALL).await;
            queued.extend(self.state().queue.take_batch());
        }
        (queued, first)
    }

    /// How long a command of this range may wait for others; zero on an idle cluster.
    pub(crate) fn patience(&self) -> Duration {
        self.state().queue.0.lock().times.patience()
    }

    /// Whether the entries of this range spend time in queues.
    pub(super) fn is_busy(&self) -> bool {
        self.state().queue.0.lock().times.is_busy()
    }

    /// Waits until the first command of the queue may go on. A sole voter queues only linked commits, and its entries
    /// are too cheap to hold their row locks for.
    async fn pass_gate(&self) {
        if self.group().is_sole_voter() {
            return;
        }
        let (first, patience) = {
            let queue = self.state().queue.0.lock();
            let first = queue
                .waiting
                .front()
                .and_then(|first| Some(first.ticket.as_ref()?.after));
            (first, queue.times.patience())
        };
        if let Some(after) = first {
            (self.services.gate.pass(&self.runtime, after, patience)).await;
        }
    }

    async fn serve_batch(&self) {
        self.pass_gate().await;
        let began = self.runtime.monotonic();
        let (queued, mut next) = self.take_timed_batch().await;
        let descriptor = self.state().descriptor();
        let mut batch = Batch {
            term: queued.first().map_or(0, |first| first.term),
            generation: descriptor.generation,
            commands: Vec::with_capacity(queued.len()),
            guards: Vec::with_capacity(queued.len()),
            answers: Vec::with_capacity(queued.len()),
            records: Vec::new(),
            tickets: Vec::with_capacity(queued.len()),
        };
        for queued in queued {
            // See `propose_latched`.
            if descriptor.frozen.is_some() {
                let _ = (queued.answer).send(Ok((ProposalOutcome::Refused, Timestamp::ZERO)));
                continue;
            }
            batch.add(queued, || {
                let reading = next.as_mut().map_err(|error| error.clone())?;
                let own = *reading;
                reading.at.0 += 1;
                Ok(own)
            });
        }
        let links = batch.add_records();
        let Some(command) = batch.take_command() else {
            return;
        };
        #[cfg(test)]
        self.delay_batch().await;
        let outcome = replicate(self.group(), &mut batch.guards, command).await;
        drop(batch.tickets);
        let elapsed = self.runtime.monotonic().saturating_sub(began);
        self.state().queue.0.lock().times.note(elapsed);
        for link in links {
            match outcome {
                Ok(ProposalOutcome::Done) => link.commit_record(),
                Ok(ProposalOutcome::Unknown) => link.close(),
                Ok(ProposalOutcome::Refused) | Err(_) => link.drop_record(),
            }
            if self.state().planted.has(Fault::ReleasesUndelivered) {
                link.release_latches();
            }
        }
        for (answer, at) in batch.answers {
            let answered = outcome.clone().map(|outcome| (outcome, at));
            // The caller may be gone.
            let _ = answer.send(answered.map_err(Refusal::from));
        }
    }
}

/// Roughly the bytes of the command that commits these writes.
pub(super) fn commit_bytes(writes: &Writes, replaced: &[Replaced]) -> usize {
    let value_bytes = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
    let new = (writes.iter()).map(|(key, write)| 32 + key.len() + value_bytes(&write.value));
    let old = replaced.iter().map(|replaced| match replaced {
        Replaced::Version(stored) => stored.len(),
        Replaced::Nothing | Replaced::Unknown => 0,
    });
    new.chain(old).sum()
}
