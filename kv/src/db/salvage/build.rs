//! Writes the chosen pieces to a new store: their versions with history, the writes of unresolved transactions that
//! commit, and the metadata of one range for each piece.
//!
//! Rows that describe the old nodes are left out: members, locations, counters, the certificate authority, join
//! tokens, notifications and session locks. So are prepared transactions, whose claims may be lost.
//!
//! Invariant: the new oracle begins above every timestamp in the store.

use bytes::Bytes;

use super::choice::Piece;
use super::links::deliver;
use super::transactions::Unresolved;
use crate::error::Error;
use crate::keys::{self, Span, meta};
use crate::mvcc::{self, Header, Replaced, Write, encode_version, history_bound};
use crate::range::{Descriptor, SYSTEM_RANGE};
use crate::storage::{Engine, Lookup, Space, WriteBatch};
use crate::timestamp::Timestamp;

/// Bytes of rows that are written at once.
const WRITTEN_BYTES: usize = 16 << 20;

/// What [`build`] has found.
pub(super) struct BuiltStore {
    /// The newest commit in each piece; zero if it has none.
    pub(super) last_commits: Vec<Timestamp>,
    pub(super) unresolved: Unresolved,
}

/// The spans that the new cluster keeps.
fn kept_spans() -> Vec<Span> {
    let mut kept = keys::user_span().without(&keys::session_lock_span());
    let prepared = keys::prepared::span();
    kept = Vec::from_iter(kept.iter().flat_map(|span| span.without(&prepared)));
    kept.extend([
        keys::setting_span(),
        keys::pinned_split_span(),
        keys::placement_rule_span(),
        keys::event_span(),
        Span::point(&keys::timeline_key()),
    ]);
    kept
}

/// A span's bounds in [`Space::Newest`] or [`Space::History`].
pub(super) fn bounds_in(space: Space, span: &Span) -> [Vec<u8>; 2] {
    [&span.start, &span.end].map(|key| match space {
        Space::History => history_bound(key),
        Space::Newest | Space::Meta | Space::Intents => key.to_vec(),
    })
}

fn version(commit: Timestamp, start: Timestamp, value: Option<&[u8]>) -> Bytes {
    let mut stored = Vec::new();
    encode_version(&mut stored, commit, start, value);
    stored.into()
}

/// Ingests the rows of a span for which `convert` returns a value.
fn copy_rows(
    [from, to]: [&dyn Engine; 2],
    space: Space,
    span: &Span,
    mut convert: impl FnMut(&[u8], Header, Bytes) -> Option<Bytes>,
) -> Result<(), Error> {
    let [start, end] = bounds_in(space, span);
    let mut rows = from.snapshot().scan(space, &start, &end, false);
    let (mut run, mut bytes) = (Vec::new(), 0);
    while let Some((key, stored)) = rows.next()? {
        // Also for rows that are left out, since those of the run keep their blocks in memory.
        bytes += key.len() + stored.len();
        if let Some(stored) = convert(&key, Header::decode(&stored)?, stored) {
            run.push((key, stored));
        }
        if bytes >= WRITTEN_BYTES {
            to.ingest(space, &std::mem::take(&mut run))?;
            bytes = 0;
        }
    }
    to.ingest(space, &run)
}

/// Copies the versions of a piece and notes them in `unresolved`. Returns the newest commit.
fn copy_versions(
    piece: &Piece<'_>,
    to: &dyn Engine,
    unresolved: &mut Unresolved,
) -> Result<Timestamp, Error> {
    let mut last_commit = Timestamp::ZERO;
    let Some(source) = piece.source else {
        return Ok(last_commit);
    };
    for space in [Space::Newest, Space::History] {
        let kept = Vec::from_iter(kept_spans().iter().map(|span| bounds_in(space, span)));
        let convert = |key: &[u8], header: Header, stored| {
            if header.is_pending() {
                return None;
            }
            unresolved.note(header);
            last_commit = last_commit.max(header.commit);
            let holds =
                |[start, end]: &[Vec<u8>; 2]| start.as_slice() <= key && key < end.as_slice();
            kept.iter().any(holds).then_some(stored)
        };
        copy_rows([&*source.engine, to], space, &piece.span, convert)?;
    }
    Ok(last_commit)
}

/// Writes the intents and pending rows of committed transactions as versions. Returns the newest commit.
fn resolve(
    piece: &Piece<'_>,
    to: &dyn Engine,
    unresolved: &Unresolved,
) -> Result<Timestamp, Error> {
    let (kept, mut last_commit) = (kept_spans(), Timestamp::ZERO);
    let (mut batch, mut bytes) = (WriteBatch::default(), 0);
    piece.for_each_intent(|key, intent| {
        let commit = unresolved.commit_of(intent.start);
        let Some(commit) = commit.filter(|_| kept.iter().any(|span| span.contains(&key))) else {
            return Ok(());
        };
        last_commit = last_commit.max(commit);
        let write = Write {
            key,
            stored: version(commit, intent.start, intent.value.as_deref()),
            replaces: Replaced::Unknown,
        };
        mvcc::stage(
            &mut Lookup::single(to, Space::Newest),
            &write,
            None,
            &mut batch,
        )?;
        bytes += write.key.len() + write.stored.len();
        if bytes >= WRITTEN_BYTES {
            to.write(std::mem::take(&mut batch))?;
            bytes = 0;
        }
        Ok(())
    })?;
    to.write(batch)?;
    for run in piece.runs()? {
        let (Some(source), Some(commit)) = (piece.source, unresolved.commit_of(run.start)) else {
            continue;
        };
        last_commit = last_commit.max(commit);
        let convert = |_: &[u8], header: Header, stored: Bytes| {
            let is_own = header.is_pending() && header.start == run.start;
            is_own.then(|| version(commit, run.start, Some(Header::value_of(&stored))))
        };
        copy_rows([&*source.engine, to], Space::Newest, &run.span, convert)?;
    }
    Ok(last_commit)
}

/// Writes a range for each piece, which the first start gives to its node. `highest` is the highest timestamp in
/// the rows.
fn write_ranges(
    pieces: &[Piece<'_>],
    to: &dyn Engine,
    mut highest: Timestamp,
) -> Result<(), Error> {
    let number = |n: u64| n.to_be_bytes().to_vec();
    let mut batch = WriteBatch::default();
    for (range, piece) in (SYSTEM_RANGE..).zip(pieces) {
        let descriptor = Descriptor {
            range,
            generation: 1,
            span: piece.span.clone(),
            frozen: None,
        };
        batch.put(Space::Meta, meta::descriptor(range), descriptor.encode());
        if let Some(source) = piece.source {
            let safe_point = source.safe_point()?;
            batch.put(Space::Meta, meta::safe_point(range), number(safe_point.0));
            highest = highest.max(safe_point).max(source.window()?);
        }
    }
    let [start, commit, window] = [1, 2, 3].map(|step| Timestamp(highest.0 + step));
    let next_range = number(SYSTEM_RANGE + pieces.len() as u64);
    let counter = version(commit, start, Some(&next_range));
    batch.put(Space::Newest, keys::next_range_key(), counter);
    batch.put(Space::Meta, meta::window(SYSTEM_RANGE), number(window.0));
    to.write(batch)
}

/// Fills an empty engine.
pub(super) fn build(pieces: &[Piece<'_>], to: &dyn Engine) -> Result<BuiltStore, Error> {
    let (mut unresolved, mut last_commits) = (Unresolved::find(pieces)?, Vec::new());
    for piece in pieces {
        last_commits.push(copy_versions(piece, to, &mut unresolved)?);
    }
    for (piece, last_commit) in pieces.iter().zip(&mut last_commits) {
        *last_commit = resolve(piece, to, &unresolved)?.max(*last_commit);
    }
    deliver(pieces, to, &mut last_commits)?;
    let highest = (last_commits.iter()).fold(unresolved.highest(), |one, other| one.max(*other));
    write_ranges(pieces, to, highest)?;
    Ok(BuiltStore {
        last_commits,
        unresolved,
    })
}
