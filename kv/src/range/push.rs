//! Transaction pushes: a request that finds an intent, or needs a transaction's outcome, queries the range of
//! the transaction's primary key (the written key that holds its record) and may roll the transaction back.
//!
//! Also here: probing the keys of an async commit (which is committed once all its intents are written),
//! ending the [`Status::Open`] phase, heartbeats, and listing and removing transaction records. A transaction
//! is identified by its `start` timestamp.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::keys::meta;
use crate::mvcc::{self, CommitProtocolMark, Intent, Outcome, Record};
use crate::range::command::{Body, ClearOpenMark, RecordChange, Resolve};
use crate::range::intents::ForeignIntent;
use crate::range::replica::{Refusal, Replica};
use crate::range::two_phase::Evaluated;
use crate::storage::Space;
use crate::timestamp::Timestamp;

/// Maximum time that a push waits for a pending transaction to be decided.
const PUSH_WAIT_MAX: Duration = Duration::from_millis(50);

/// The status of a transaction at its primary key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Status {
    /// Not decided.
    Pending,
    /// Still writing intents; its commit timestamp will be above every timestamp issued so far.
    Open,
    /// An async commit that needs recovery, because its heartbeat expired or a rollback was requested. It is
    /// committed if all other keys have its intents too.
    AsyncUndecided {
        /// The minimum commit timestamp stored in its primary intent.
        from: Timestamp,
        /// The keys that the transaction writes besides its primary key.
        others: Arc<[Bytes]>,
    },
    /// Committed or rolled back.
    Ended(Outcome),
    /// No trace is left, and the transaction started before the safe point (the GC threshold): it was rolled
    /// back, or its versions have been replaced and garbage collected.
    Forgotten,
}

impl Status {
    /// The status for a caller that found an intent of the transaction. A commit is forgotten only after all
    /// its intents are resolved, so a forgotten transaction that still has one was rolled back.
    pub fn for_found_intent(self) -> Self {
        match self {
            Self::Forgotten => Self::Ended(Outcome::RolledBack),
            known => known,
        }
    }
}

/// The mode of a [`Replica::push`]. Only [`Self::EndFenced`] rolls back an async commit that has its primary
/// intent; the others return [`Status::AsyncUndecided`] instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Push {
    /// Queries the status; rolls the transaction back only if its heartbeat has expired.
    Query,
    /// Rolls it back unless it has committed or is [`Status::Open`].
    EndUnlessOpen,
    /// Rolls it back unless it has committed.
    End,
    /// Like `End`, and also rolls back an async commit. The caller has fenced it: a probe of one of its keys
    /// returned [`Probe::Never`].
    EndFenced,
}

/// The result of probing one key of an async commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Probe {
    /// The key has the intent, with this minimum commit timestamp.
    Intent(Timestamp),
    /// The intent is already resolved: the transaction committed at this timestamp.
    Committed(Timestamp),
    /// No intent of an async commit exists, and none can be written any more.
    Never,
}

/// A command that writes a rollback record at `key` and, if `has_intent` is set, removes the intent there.
fn rollback(key: &Bytes, start: Timestamp, has_intent: bool) -> Resolve {
    let record = Record {
        outcome: Outcome::RolledBack,
        spans: Vec::new(),
    };
    Resolve {
        start,
        primary: key.clone(),
        record: RecordChange::Put(record.encode()),
        writes: Vec::new(),
        removed: has_intent.then(|| key.clone()).into_iter().collect(),
    }
}

impl Replica {
    /// Pushes a transaction whose primary key is in this range and returns its status.
    pub async fn push(
        &self,
        primary: &Bytes,
        start: Timestamp,
        push: Push,
    ) -> Result<Status, Refusal> {
        let status = self.push_once(primary, start, push).await?;
        if status != Status::Pending || !self.state().intents.has(primary, start)? {
            return Ok(status);
        }
        let intent = ForeignIntent {
            key: primary.clone(),
            start,
            primary: primary.clone(),
        };
        let decided = self.state().intents.wait_for_removal(&intent);
        match self.runtime.timeout(PUSH_WAIT_MAX, decided).await {
            Some(()) => self.push_once(primary, start, push).await,
            None => Ok(status),
        }
    }

    async fn push_once(
        &self,
        primary: &Bytes,
        start: Timestamp,
        push: Push,
    ) -> Result<Status, Refusal> {
        let now = self.runtime.monotonic();
        let may_roll_back =
            self.state().heartbeats.is_expired(primary, start, now) || push != Push::Query;
        let evaluate = || self.evaluate_push(primary, start, push, may_roll_back);
        let keys = Arc::from([primary.clone()]);
        let status = self.under_latches(&keys, evaluate).await?;
        if matches!(status, Status::Ended(_)) {
            self.state().heartbeats.forget(primary, start);
        }
        Ok(status)
    }

    fn evaluate_push(
        &self,
        primary: &Bytes,
        start: Timestamp,
        push: Push,
        may_roll_back: bool,
    ) -> Result<Evaluated<Status>, Refusal> {
        self.check_serves_first_and_last(Some(primary), None)?;
        if let Some(outcome) = self.txn_outcome(primary, start)? {
            return Ok(Evaluated::Done(Status::Ended(outcome)));
        }
        let intent = self.state().intents.get(primary, start)?;
        // A transaction that started below the safe point cannot write its primary intent any more, so it
        // needs no rollback record. Its outcome is unknown, since an earlier record may have been removed.
        if intent.is_none() && start < self.state().safe_point() {
            return Ok(Evaluated::Done(Status::Forgotten));
        }
        let has_intent = intent.is_some();
        let mark = intent.map(|intent| intent.mark);
        let spares_open = !may_roll_back || push == Push::EndUnlessOpen;
        match mark {
            Some(CommitProtocolMark::Open) if spares_open => {
                return Ok(Evaluated::Done(Status::Open));
            }
            _ if !may_roll_back => return Ok(Evaluated::Done(Status::Pending)),
            Some(CommitProtocolMark::Async { from, others }) if push != Push::EndFenced => {
                return Ok(Evaluated::Done(Status::AsyncUndecided { from, others }));
            }
            _ => {}
        }
        if self.state().planted.has(Fault::UnreplicatedRollback) {
            return Ok(Evaluated::Done(Status::Ended(Outcome::RolledBack)));
        }
        let resolve = rollback(primary, start, has_intent);
        let resolve = match self.state().planted.has(Fault::ForgetsRollbacks) {
            true => Resolve {
                record: RecordChange::Stays,
                ..resolve
            },
            false => resolve,
        };
        let status = Status::Ended(Outcome::RolledBack);
        // Visible data does not change, so readers need not wait.
        let body = Body::Resolve(resolve);
        Ok(Evaluated::Replicate(body, Timestamp::MAX, status))
    }

    /// Probes a secondary key for the intent of an async commit. If the intent is missing, prevents it from
    /// being written later.
    pub async fn probe(&self, key: &Bytes, start: Timestamp) -> Result<Probe, Refusal> {
        let evaluate = || {
            self.check_serves_first_and_last(Some(key), None)?;
            if let Some(intent) = self.state().intents.get(key, start)? {
                return Ok(Evaluated::Done(match intent.mark {
                    CommitProtocolMark::Async { from, .. } => Probe::Intent(from),
                    _ if self.state().planted.has(Fault::CountsPlainIntents) => {
                        Probe::Intent(Timestamp::ZERO)
                    }
                    // The commit has gone on in two phases, and no prewrite replaces an intent.
                    CommitProtocolMark::None | CommitProtocolMark::Open => Probe::Never,
                }));
            }
            if let Some(at) = mvcc::committed_by(&*self.state().engine, key, start)? {
                return Ok(Evaluated::Done(Probe::Committed(at)));
            }
            // Below the safe point no intent is admitted.
            if self.record(key, start)?.is_some() || start < self.state().safe_point() {
                return Ok(Evaluated::Done(Probe::Never));
            }
            let body = Body::Resolve(rollback(key, start, false));
            Ok(Evaluated::Replicate(body, Timestamp::MAX, Probe::Never))
        };
        let keys = Arc::from([key.clone()]);
        self.under_latches(&keys, evaluate).await
    }

    /// Clears [`CommitProtocolMark::Open`] from a primary intent, after which the transaction takes its
    /// commit timestamp.
    ///
    /// # Errors
    /// [`Error::Conflict`] when it was rolled back.
    pub async fn finish_prewrites(&self, primary: &Bytes, start: Timestamp) -> Result<(), Refusal> {
        let evaluate = || {
            self.check_serves_first_and_last(Some(primary), None)?;
            let Some(intent) = self.state().intents.get(primary, start)? else {
                let reason = ConflictReason::ConcurrentUpdate;
                return Err(Error::Conflict { reason }.into());
            };
            if intent.mark == CommitProtocolMark::None {
                return Ok(Evaluated::Done(()));
            }
            let value = intent.value.as_deref();
            let clear = ClearOpenMark {
                primary: primary.clone(),
                intent: Intent::encode(start, primary, value, &CommitProtocolMark::None),
            };
            Ok(Evaluated::Replicate(Body::ClearOpenMark(clear), start, ()))
        };
        let keys = Arc::from([primary.clone()]);
        self.under_latches(&keys, evaluate).await
    }

    /// Records a heartbeat of a transaction whose primary key is in this range.
    pub fn heartbeat(&self, primary: &Bytes, start: Timestamp) {
        let now = self.runtime.monotonic();
        self.state().heartbeats.note(primary, start, now);
    }

    /// Removes the record of a transaction that has no intents any more.
    pub async fn remove_record(&self, primary: &Bytes, start: Timestamp) -> Result<(), Refusal> {
        let evaluate = || {
            self.check_serves_first_and_last(Some(primary), None)?;
            if self.record(primary, start)?.is_none() {
                return Ok(Evaluated::Done(()));
            }
            let resolve = Resolve {
                start,
                primary: primary.clone(),
                record: RecordChange::Removed,
                writes: Vec::new(),
                removed: Vec::new(),
            };
            let body = Body::Resolve(resolve);
            Ok(Evaluated::Replicate(body, Timestamp::MAX, ()))
        };
        let keys = Arc::from([primary.clone()]);
        self.under_latches(&keys, evaluate).await
    }

    /// Up to `limit` transaction records of this range, each with its key and start timestamp.
    pub fn records(&self, limit: usize) -> Result<Vec<(Bytes, Timestamp, Record)>, Error> {
        let span = self.state().descriptor().span;
        let (from, to) = (
            meta::record_bound(&span.start),
            meta::record_bound(&span.end),
        );
        let snapshot = self.state().engine.snapshot();
        let mut rows = snapshot.scan(Space::Meta, &from, &to, false);
        let mut found = Vec::new();
        while found.len() < limit
            && let Some((key, stored)) = rows.next()?
        {
            let (primary, start) = meta::decode_record(&key)?;
            found.push((primary, start, Record::decode(stored)?));
        }
        Ok(found)
    }
}
