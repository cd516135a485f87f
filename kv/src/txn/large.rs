//! Commits of transactions that exceed the memory limit or would delay other commits if applied as one Raft
//! command. Their intents are written in key order, in batches (*pieces*), a few at a time.
//!
//! Until all intents are written, the primary intent, to which all others point, is marked *open*: the
//! transaction has no commit timestamp yet. It will commit above all current readers, so they need not
//! wait.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, TryStreamExt};

use crate::error::Error;
use crate::range::{DecidedBy, WriteEntry, Writes, into_error};
use crate::routing::unambiguous;
use crate::txn::buffer::WriteView;
use crate::txn::multi_range::{Commit, group_by_range};

/// Maximum keys per batch.
const PIECE_KEYS: usize = if cfg!(test) { 2 } else { 4_096 };
/// Bytes of keys and values at which a batch is full.
const PIECE_BYTES: usize = 1 << 20;
/// Batches written concurrently.
const CONCURRENT_PIECES_MAX: usize = 4;

/// Groups sorted writes into batches.
struct WriteBatches<I> {
    writes: I,
}

impl<I: Iterator<Item = Result<(Bytes, Cow<'static, WriteEntry>), Error>>> Iterator
    for WriteBatches<I>
{
    type Item = Result<Writes, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let (mut piece, mut bytes) = (Vec::new(), 0);
        while piece.len() < PIECE_KEYS && bytes < PIECE_BYTES {
            match self.writes.next() {
                Some(Ok((key, write))) => {
                    bytes += key.len() + write.value.as_ref().map_or(0, Bytes::len);
                    piece.push((key, write.into_owned()));
                }
                Some(Err(error)) => return Some(Err(error)),
                None => break,
            }
        }
        (!piece.is_empty()).then(|| Ok(Writes::from_sorted(piece)))
    }
}

impl Commit {
    /// Writes the intents of a large transaction, piece by piece.
    pub(super) async fn prewrite_batches(&self, writes: &WriteView) -> Result<(), Error> {
        let mut pieces = WriteBatches {
            writes: writes.in_order(),
        };
        // The primary intent goes first: requests that find any other intent check it.
        if let Some(first) = pieces.next() {
            self.prewrite_piece(first?).await?;
        }
        let rest = stream::iter(pieces);
        let written =
            rest.try_for_each_concurrent(CONCURRENT_PIECES_MAX, |piece| self.prewrite_piece(piece));
        written.await
    }

    async fn prewrite_piece(&self, piece: Writes) -> Result<(), Error> {
        let piece = Arc::new(piece);
        let deadline = &self.txn_context.router.deadline();
        let prewritten = || async {
            let parts = group_by_range(&self.txn_context, &piece)?;
            self.record_spans(&parts);
            for part in &parts {
                self.prewrite(part, &DecidedBy::RecordLater, deadline)
                    .await?;
            }
            Ok(())
        };
        let prewritten = self
            .txn_context
            .router
            .while_ranges_move(deadline, prewritten)
            .await;
        prewritten.map_err(into_error).map_err(unambiguous)
    }
}
