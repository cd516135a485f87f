//! Delivers the records that the chosen replicas still hold for the targets of their [links](crate::range::link).

use super::choice::Piece;
use crate::error::Error;
use crate::mvcc::{self, Header, Replaced, Write};
use crate::range::{OutboxRecord, StoredLinks};
use crate::storage::{Engine, Lookup, Space, WriteBatch};
use crate::timestamp::Timestamp;

impl Piece<'_> {
    /// The links of the piece's replica.
    fn links(&self) -> Result<StoredLinks, Error> {
        match self.source {
            Some(source) => StoredLinks::read(&*source.engine, &source.descriptor.span.start),
            None => Ok(StoredLinks::default()),
        }
    }
}

/// Marks the pieces as incomplete whose last commits may be in the outbox of an incomplete one.
pub(super) fn mark_dependent(pieces: &mut [Piece<'_>]) -> Result<(), Error> {
    let incomplete = pieces.iter().filter(|piece| !piece.is_complete);
    let incomplete = Vec::from_iter(incomplete.map(|piece| piece.span.clone()));
    for piece in pieces {
        let links = piece.links()?.inbound.into_values();
        let mut sources = links.map(|link| link.source);
        piece.is_complete &= !sources.any(|key| incomplete.iter().any(|span| span.contains(&key)));
    }
    Ok(())
}

/// Writes the undelivered versions to `to`, which has all others. Raises the newest commit of each piece.
pub(super) fn deliver(
    pieces: &[Piece<'_>],
    to: &dyn Engine,
    last_commits: &mut [Timestamp],
) -> Result<(), Error> {
    let mut writes = Vec::new();
    for piece in pieces {
        let Some(source) = piece.source else { continue };
        for (link, numbers) in piece.links()?.outbox {
            for number in numbers {
                let first_key = &source.descriptor.span.start;
                let record = OutboxRecord::read(&*source.engine, first_key, link, number)?;
                for write in record.writes()? {
                    writes.push((Header::decode(&write.stored)?.commit, (link, number), write));
                }
            }
        }
    }
    // A target that is behind can lack several versions of a key.
    writes.sort_by_key(|(commit, ..)| *commit);
    let links = Result::<Vec<_>, _>::from_iter(pieces.iter().map(Piece::links))?;
    for (commit, (link, number), write) in writes {
        let mut targets = pieces.iter().zip(&links).zip(&mut *last_commits);
        let Some(((piece, links), last_commit)) =
            targets.find(|((piece, _), _)| piece.span.contains(&write.key))
        else {
            continue;
        };
        let Some(target) = piece.source else { continue };
        // Without the link, the target is from before it or after it. A later deletion may have left no trace.
        let is_due = match links.inbound.get(&link) {
            Some(stored) => number > stored.delivered,
            None => commit > target.safe_point()?,
        };
        if is_due && mvcc::newest(to, &write.key)?.is_none_or(|newest| newest.commit < commit) {
            let write = Write {
                replaces: Replaced::Unknown,
                ..write
            };
            let (mut versions, mut batch) =
                (Lookup::single(to, Space::Newest), WriteBatch::default());
            mvcc::stage(&mut versions, &write, None, &mut batch)?;
            to.write(batch)?;
            *last_commit = commit.max(*last_commit);
        }
    }
    Ok(())
}
