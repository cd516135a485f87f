//! Evaluation of a commit on the leader: checks against applied state, under latches.
//!
//! A write conflicts if its key has a version newer than the one that the transaction based it on. A read
//! fails validation if its span has a version newer than the read. The module also defines the commit
//! request, takes the commit timestamp, and encodes the versions to replicate.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::concurrency::ReadSpan;
use crate::error::{ConflictReason, Error};
use crate::fault::Fault;
use crate::keys::Packer;
use crate::mvcc::{self, Replaced, Write, encode_version};
use crate::oracle::{OracleReading, TimestampSource};
use crate::range::replica::Replica;
use crate::range::state::RangeState;
use crate::range::writes::{WriteEntry, Writes};
use crate::storage::{Lookup, Space};
use crate::timestamp::Timestamp;

/// A span that a transaction has read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadEntry {
    /// The span.
    pub span: ReadSpan,
    /// The read timestamp.
    pub at: Timestamp,
}

/// A transaction to be committed in one range.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CommitRequest {
    /// Its start timestamp, which is its identity.
    pub start: Timestamp,
    /// The write set.
    pub writes: Arc<Writes>,
    /// The read set to validate.
    pub reads: Vec<ReadEntry>,
    /// The timestamp at which the transaction read the SQL catalog. If the oracle reports a possible later
    /// change, the commit fails with [`super::Refusal::CatalogChange`].
    pub catalog_at: Option<Timestamp>,
}

/// Takes a commit timestamp from the oracle, whose reading also reports the last catalog change.
///
/// Invariant: if the commit changes the catalog, every later timestamp reports that.
pub(crate) async fn commit_reading(
    changes_catalog: bool,
    timestamps: &dyn TimestampSource,
) -> Result<OracleReading, Error> {
    if changes_catalog {
        return timestamps
            .for_catalog_change()
            .await
            .map(OracleReading::with_unknown_catalog);
    }
    timestamps.next_reading().await
}

impl CommitRequest {
    /// Bytes of storage that it needs.
    pub(crate) fn bytes(&self) -> u64 {
        let length = |(key, write): (&Bytes, &WriteEntry)| {
            let value = write.value.as_ref().map_or(0, Bytes::len);
            (mvcc::HEADER_LEN + key.len() + value) as u64
        };
        self.writes.iter().map(length).sum()
    }
}

/// The result of the write conflict check.
pub(super) enum Checked {
    /// No conflict. Holds the replaced version of each key, in order.
    Free(Vec<Replaced>),
    /// The transaction has committed already, at this timestamp.
    Committed(Timestamp),
}

/// Checks for write conflicts. The caller holds latches on the written keys.
///
/// A key that the transaction saw without a version needs no lookup if the range has had no write since: its
/// latch excludes writes in flight. An earlier commit of this same transaction would count as such a write.
///
/// # Errors
/// Also [`Error::TooLarge`], if the replaced versions need several entries.
pub(super) fn check_writes(
    replica: &Replica,
    request: &CommitRequest,
    timestamps: &dyn TimestampSource,
) -> Result<Checked, Error> {
    let mut replaced = Vec::with_capacity(request.writes.len());
    let (state, mut conflict, mut bytes) = (replica.state(), false, 0);
    let commit_ceiling = commit_ceiling(state, request, timestamps);
    let skips_check = state.planted.has(Fault::SkipsInsertCheck);
    let last = request.writes.last_key().map_or(&[][..], |key| key);
    let mut versions = Lookup::new(&*state.engine, Space::Newest, request.writes.len(), last);
    for (key, write) in request.writes.iter() {
        let quiet = skips_check || commit_ceiling.is_some_and(|from| write.base >= from);
        if write.is_new_key && quiet {
            debug_assert!(
                skips_check || mvcc::newest(&*state.engine, key)?.is_none(),
                "Invariant: a key that had no version has none while nothing is written"
            );
            replaced.push(Replaced::Nothing);
            continue;
        }
        let newest = mvcc::newest_stored(&mut versions, key)?;
        let checks_replay = !state.planted.has(Fault::CommitsAgain);
        match &newest {
            Some((newest, _)) if checks_replay && newest.start == request.start => {
                return Ok(Checked::Committed(newest.commit));
            }
            Some((newest, _)) if newest.commit > write.base => conflict = true,
            _ => {}
        }
        bytes += newest.as_ref().map_or(0, |(_, stored)| stored.len());
        replaced.push(Replaced::new(newest, request.writes.len()));
    }
    // Below the safe point, a conflicting tombstone may have been collected.
    let safe_point = state.safe_point();
    if conflict || request.writes.values().any(|write| write.base < safe_point) {
        return Err(Error::Conflict {
            reason: ConflictReason::ConcurrentUpdate,
        });
    }
    let limit = replica.services.replaced_limit.bytes;
    if bytes > limit
        && request.writes.len() > 1
        && (replica.services.replaced_limit.is_understood)()
    {
        return Err(Error::TooLarge { bytes, limit });
    }
    Ok(Checked::Free(replaced))
}

/// A timestamp after which the range has had no write, if known and useful to `request`.
fn commit_ceiling(
    state: &RangeState,
    request: &CommitRequest,
    timestamps: &dyn TimestampSource,
) -> Option<Timestamp> {
    if !request.writes.values().any(|write| write.is_new_key) {
        return None;
    }
    let mut recent = state.recent_writes.lock();
    // Under the lock, so that every commit applied so far is below this timestamp.
    if recent.commit_ceiling().is_none()
        && let Some(now) = timestamps.try_now()
    {
        recent.set_ceiling(now);
    }
    recent.commit_ceiling()
}

/// Validates reads: fails if a span has a version newer than its read timestamp.
///
/// The caller holds latches on the spans, or has waited for the commits that touch them.
pub(super) fn validate(
    state: &RangeState,
    reads: &[ReadEntry],
    timestamps: &dyn TimestampSource,
) -> Result<(), Error> {
    let conflict = || Error::Conflict {
        reason: ConflictReason::ReadWrite,
    };
    let mut uncached = Vec::new();
    {
        let mut recent = state.recent_writes.lock();
        for read in reads {
            match recent.written_after(&read.span, read.at) {
                Some(true) => return Err(conflict()),
                Some(false) => {}
                None => uncached.push(read),
            }
        }
        // Enable the cache of recent writes for later validations. Taken under its lock, this timestamp is
        // above every applied commit that the cache lacks.
        if !uncached.is_empty()
            && let Some(now) = timestamps.try_now()
        {
            recent.begin(now);
        }
    }
    for read in uncached {
        if written_after(state, read)? || read.at < state.safe_point() {
            return Err(conflict());
        }
    }
    Ok(())
}

fn written_after(state: &RangeState, read: &ReadEntry) -> Result<bool, Error> {
    match &read.span {
        ReadSpan::Point(key) => {
            let newest = mvcc::newest(&*state.engine, key)?;
            Ok(newest.is_some_and(|newest| newest.commit > read.at))
        }
        ReadSpan::Range(span) => {
            let mut found = false;
            mvcc::newest_in_span(&*state.engine, &span.start, &span.end, |_, newest| {
                found = newest.commit > read.at;
                if found {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })?;
            Ok(found)
        }
    }
}

/// The rows to replicate.
pub(super) fn rows(
    writes: &Writes,
    replaced: Vec<Replaced>,
    (start, commit): (Timestamp, Timestamp),
) -> Vec<Write> {
    debug_assert!(
        writes.values().all(|write| write.base < commit),
        "Invariant: a commit timestamp is above the versions that it replaces"
    );
    let mut packer = Packer::new(writes.len());
    let rows = writes.iter().zip(replaced);
    rows.map(|((key, write), replaces)| Write {
        key: key.clone(),
        stored: packer.pack(|to| encode_version(to, commit, start, write.value.as_deref())),
        replaces,
    })
    .collect()
}
