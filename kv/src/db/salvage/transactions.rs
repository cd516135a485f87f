//! [`Unresolved`]: the transactions that have intents or pending rows in the chosen replicas, and their outcomes.
//!
//! One commits if there is proof: its record, a version that it wrote anywhere, or all intents of an async commit.
//! The record alone would not do, since its range may be lost or behind. Any other is rolled back.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::choice::Piece;
use crate::error::Error;
use crate::keys::meta;
use crate::mvcc::{CommitProtocolMark, Header, Intent, Outcome, Record};
use crate::range::{LoadedRun, LoadedRuns};
use crate::storage::Space;
use crate::timestamp::Timestamp;

/// By start timestamp, the commit timestamp of each unresolved transaction, once it is proven.
pub(super) struct Unresolved(BTreeMap<Timestamp, Option<Timestamp>>);

impl Piece<'_> {
    /// Passes each intent in the piece to `visit`, with its key.
    pub(super) fn for_each_intent(
        &self,
        mut visit: impl FnMut(Bytes, Intent) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(source) = self.source else {
            return Ok(());
        };
        let (from, to) = (meta::intent(&self.span.start), meta::intent(&self.span.end));
        let snapshot = source.engine.snapshot();
        let mut rows = snapshot.scan(Space::Intents, &from, &to, false);
        while let Some((key, stored)) = rows.next()? {
            visit(meta::user_key_of_intent(&key), Intent::decode(stored)?)?;
        }
        Ok(())
    }

    /// The runs of pending rows in the piece.
    pub(super) fn runs(&self) -> Result<Vec<LoadedRun>, Error> {
        let Some(source) = self.source else {
            return Ok(Vec::new());
        };
        // A run is stored at its first key, which may precede the piece.
        let runs = LoadedRuns::read(&*source.engine, &source.descriptor.span)?;
        Ok(Vec::from_iter(
            runs.iter().filter_map(|run| run.within(&self.span)),
        ))
    }
}

/// Reads `stored_key` on the source of the piece that has `key`.
fn read_beside(
    pieces: &[Piece<'_>],
    key: &[u8],
    space: Space,
    stored_key: &[u8],
) -> Result<Option<Bytes>, Error> {
    let piece = pieces.iter().find(|piece| piece.span.contains(key));
    let source = piece.and_then(|piece| piece.source);
    source.map_or(Ok(None), |source| source.engine.get(space, stored_key))
}

/// The mark of a transaction's intent on a key, if it has one there.
fn mark_at(
    pieces: &[Piece<'_>],
    key: &[u8],
    start: Timestamp,
) -> Result<Option<CommitProtocolMark>, Error> {
    let stored = read_beside(pieces, key, Space::Intents, &meta::intent(key))?;
    let intent = stored.map(Intent::decode).transpose()?;
    let own = intent.filter(|intent| intent.start == start);
    Ok(own.map(|intent| intent.mark))
}

/// The commit timestamp by the transaction's record or, without one, by the intents of an async commit.
fn decided_commit(
    pieces: &[Piece<'_>],
    primary: &[u8],
    start: Timestamp,
) -> Result<Option<Timestamp>, Error> {
    if let Some(stored) = read_beside(pieces, primary, Space::Meta, &meta::record(primary, start))?
    {
        return Ok(match Record::decode(stored)?.outcome {
            Outcome::Committed(commit) => Some(commit),
            Outcome::RolledBack => None,
        });
    }
    let Some(CommitProtocolMark::Async { from, others }) = mark_at(pieces, primary, start)? else {
        return Ok(None);
    };
    let mut commit = from;
    for key in others.iter() {
        match mark_at(pieces, key, start)? {
            Some(CommitProtocolMark::Async { from, .. }) => commit = commit.max(from),
            _ => return Ok(None),
        }
    }
    Ok(Some(commit))
}

impl Unresolved {
    /// Finds the transactions, with the outcomes that need no scan of the versions.
    pub(super) fn find(pieces: &[Piece<'_>]) -> Result<Self, Error> {
        let mut primaries = BTreeMap::new();
        for piece in pieces {
            piece.for_each_intent(|_, intent| {
                primaries.entry(intent.start).or_insert(intent.primary);
                Ok(())
            })?;
            primaries.extend(
                piece
                    .runs()?
                    .into_iter()
                    .map(|run| (run.start, run.primary)),
            );
        }
        let decided = primaries.into_iter().map(|(start, primary)| {
            decided_commit(pieces, &primary, start).map(|commit| (start, commit))
        });
        decided.collect::<Result<_, _>>().map(Self)
    }

    /// Notes a version, which proves that its writer has committed.
    pub(super) fn note(&mut self, version: Header) {
        if let Some(commit) = self.0.get_mut(&version.start) {
            *commit = Some(version.commit);
        }
    }

    /// The commit timestamp of a transaction; `None` if it is rolled back. Final once all versions are noted.
    pub(super) fn commit_of(&self, start: Timestamp) -> Option<Timestamp> {
        self.0.get(&start).copied().flatten()
    }

    /// The numbers of the committed transactions and of those that are rolled back.
    pub(super) fn counts(&self) -> (usize, usize) {
        let committed = self.0.values().flatten().count();
        (committed, self.0.len() - committed)
    }

    /// The highest of their start and commit timestamps.
    pub(super) fn highest(&self) -> Timestamp {
        let each = self
            .0
            .iter()
            .map(|(start, commit)| commit.unwrap_or(*start));
        each.max().unwrap_or_default()
    }
}
