//! Commits of transactions whose writes do not fit into memory, or would block others: their intents are
//! written piece by piece, in the order of the keys, a few pieces at a time.
//!
//! That takes a while. Until all of them are there the intent at the primary key says that the
//! transaction has no commit timestamp yet and when it will have one (*open*, then *closed*): whoever
//! reads up to an earlier timestamp need not wait.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, TryStreamExt};

use crate::db::certain;
use crate::error::Error;
use crate::range::{DecidedBy, WriteEntry, Writes};
use crate::routing::plain;
use crate::txn::buffer::WriteView;
use crate::txn::several::{Commit, parts};

/// Keys of a piece, at most.
const PIECE_KEYS: usize = if cfg!(test) { 2 } else { 4_096 };
/// Bytes of keys and values after which a piece ends.
const PIECE_BYTES: usize = 1 << 20;
/// Pieces that are written at the same time.
const PIECES_AT_ONCE: usize = 4;

/// Parts writes that come in the order of their keys.
struct Pieces<I> {
    writes: I,
}

impl<I: Iterator<Item = Result<(Bytes, WriteEntry), Error>>> Iterator for Pieces<I> {
    type Item = Result<Writes, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let (mut piece, mut bytes) = (Writes::new(), 0);
        while piece.len() < PIECE_KEYS && bytes < PIECE_BYTES {
            match self.writes.next() {
                Some(Ok((key, write))) => {
                    bytes += key.len() + write.value.as_ref().map_or(0, Bytes::len);
                    piece.insert(key, write);
                }
                Some(Err(error)) => return Some(Err(error)),
                None => break,
            }
        }
        (!piece.is_empty()).then_some(Ok(piece))
    }
}

impl Commit {
    /// Writes the intents of a transaction whose writes are in files.
    pub(super) async fn prewrite_pieces(&self, writes: &WriteView) -> Result<(), Error> {
        let mut pieces = Pieces {
            writes: writes.in_order(),
        };
        // With the intent at the primary key: whoever meets one of the others asks there.
        if let Some(first) = pieces.next() {
            self.prewrite_piece(first?).await?;
        }
        let rest = stream::iter(pieces);
        let written =
            rest.try_for_each_concurrent(PIECES_AT_ONCE, |piece| self.prewrite_piece(piece));
        written.await
    }

    async fn prewrite_piece(&self, piece: Writes) -> Result<(), Error> {
        let piece = Arc::new(piece);
        let prewritten = || async {
            let parts = parts(&self.node, &piece)?;
            self.note(&parts);
            for part in &parts {
                self.prewrite(part, &DecidedBy::RecordLater).await?;
            }
            Ok(())
        };
        let prewritten = self.node.while_ranges_move(prewritten).await;
        prewritten.map_err(plain).map_err(certain)
    }
}
