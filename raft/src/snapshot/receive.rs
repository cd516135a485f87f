//! Reassembles the chunks of a snapshot at the receiver.
//!
//! One transfer at a time: chunk 0 of a new transfer discards the current one. Any other chunk must continue
//! the current transfer, or the sender is told to restart. Duplicates of its chunks are ignored. During
//! installation the sender polls by resending the last chunk.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::membership::Peer;
use crate::transport::{SnapshotChunk, Vote};

use crate::state_machine::SpooledSnapshot;

/// The spooled chunks of a transfer; empty until the first arrives.
pub(crate) type SpoolSlot = Arc<tokio::sync::Mutex<Option<Box<dyn SpooledSnapshot>>>>;

/// How to handle a received chunk.
pub(crate) enum Received {
    /// Append it to this slot.
    Append(SpoolSlot),
    /// It is a duplicate.
    Duplicate,
    /// It is the empty chunk that ends the transfer: the slot holds the whole snapshot.
    Complete(SpoolSlot),
    /// It repeats the last chunk, to poll this installation.
    Installing(Install),
    /// It is out of sequence or corrupt.
    Restart,
}

/// A snapshot that is being installed.
pub(crate) struct Install {
    from: Peer,
    /// The id of the transfer that delivered the snapshot.
    transfer: u64,
    done: BoxFuture<'static, Option<Vote>>,
}

impl Install {
    /// Tracks the installation of the snapshot that ends with `chunk`. `done` resolves to the replica's vote,
    /// or to `None` if the replica has stopped.
    pub(crate) fn new(
        from: Peer,
        chunk: &SnapshotChunk,
        done: BoxFuture<'static, Option<Vote>>,
    ) -> Self {
        Self {
            from,
            transfer: chunk.transfer,
            done,
        }
    }

    /// Waits for the installation and returns the replica's vote; `None` on timeout, `Some(None)` if the
    /// replica has stopped.
    pub(crate) async fn wait(&mut self, at_most: Duration) -> Option<Option<Vote>> {
        tokio::time::timeout(at_most, &mut self.done).await.ok()
    }
}

/// A replica's incoming snapshots: the transfer in progress and the installation in progress, if any.
#[derive(Default)]
pub(crate) struct Staging {
    current: Option<Transfer>,
    installing: Option<Install>,
}

struct Transfer {
    from: Peer,
    id: u64,
    next_sequence: u64,
    slot: SpoolSlot,
}

impl Staging {
    /// Validates and classifies a chunk.
    pub(crate) fn receive(&mut self, from: Peer, chunk: &SnapshotChunk) -> Received {
        let is_polled = |install: &mut Install| {
            (install.from, install.transfer) == (from, chunk.transfer) && chunk.last
        };
        if let Some(install) = self.installing.take_if(is_polled) {
            return Received::Installing(install);
        }
        let continues =
            |transfer: &Transfer| (transfer.from, transfer.id) == (from, chunk.transfer);
        let known = self.current.as_ref().filter(|known| continues(known));
        if known.is_some_and(|known| chunk.sequence < known.next_sequence) {
            return Received::Duplicate;
        }
        if chunk.sequence == 0 {
            self.current = Some(Transfer {
                from,
                id: chunk.transfer,
                next_sequence: 0,
                slot: SpoolSlot::default(),
            });
        }
        let Some(transfer) = &mut self.current else {
            return Received::Restart;
        };
        let is_valid = continues(transfer)
            && transfer.next_sequence == chunk.sequence
            && crc32c::crc32c(&chunk.data) == chunk.checksum
            && chunk.last == chunk.data.is_empty();
        if !is_valid {
            self.current = None;
            return Received::Restart;
        }
        transfer.next_sequence += 1;
        let slot = Arc::clone(&transfer.slot);
        if chunk.last {
            self.current = None;
            return Received::Complete(slot);
        }
        Received::Append(slot)
    }

    /// Aborts the transfer that owns `slot`.
    pub(crate) fn give_up(&mut self, slot: &SpoolSlot) {
        self.current
            .take_if(|current| Arc::ptr_eq(&current.slot, slot));
    }

    /// Stores an installation in progress, for its sender to poll.
    pub(crate) fn installing(&mut self, install: Install) {
        self.installing = Some(install);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::transport::Vote;

    fn chunk(transfer: u64, sequence: u64, last: bool) -> SnapshotChunk {
        let length = if last { 0 } else { 3 };
        let data = Bytes::from(vec![u8::try_from(sequence).unwrap(); length]);
        SnapshotChunk {
            vote: Vote::default(),
            transfer,
            sequence,
            position: None,
            membership: Bytes::new(),
            checksum: crc32c::crc32c(&data),
            data,
            last,
        }
    }

    /// Whether the chunk is accepted for spooling.
    fn keeps(staging: &mut Staging, piece: &SnapshotChunk) -> bool {
        let received = staging.receive(Peer::default(), piece);
        matches!(received, Received::Append(_))
    }

    #[test]
    fn chunks_in_order_make_a_snapshot() {
        let mut staging = Staging::default();
        let from = Peer::default();
        let Received::Append(first) = staging.receive(from, &chunk(7, 0, false)) else {
            panic!("expected Append");
        };
        assert!(keeps(&mut staging, &chunk(7, 1, false)));
        let Received::Complete(slot) = staging.receive(from, &chunk(7, 2, true)) else {
            panic!("not complete");
        };
        assert!(Arc::ptr_eq(&first, &slot));
    }

    #[test]
    fn a_duplicate_chunk_is_ignored() {
        let mut staging = Staging::default();
        let from = Peer::default();
        for (sequence, new) in [(0, true), (1, true), (1, false), (0, false), (1, false)] {
            let received = staging.receive(from, &chunk(7, sequence, false));
            match received {
                Received::Append(_) => assert!(new),
                Received::Duplicate => assert!(!new),
                _ => panic!("expected Append or Duplicate"),
            }
        }
        let last = chunk(7, 2, true);
        let received = staging.receive(from, &last);
        assert!(matches!(received, Received::Complete(_)));
        // A poll for a different transfer gets `Restart`.
        let done = Box::pin(std::future::ready(Some(Vote::default())));
        staging.installing(Install::new(from, &last, done));
        assert!(matches!(
            staging.receive(from, &chunk(8, 2, true)),
            Received::Restart
        ));
        assert!(matches!(
            staging.receive(from, &last),
            Received::Installing(_)
        ));
    }

    #[test]
    fn a_missing_foreign_or_corrupt_chunk_restarts_the_transfer() {
        let from = Peer::default();
        let begin = || {
            let mut staging = Staging::default();
            assert!(keeps(&mut staging, &chunk(7, 0, false)));
            staging
        };
        let restarts = |mut staging: Staging, piece: &SnapshotChunk| {
            let received = staging.receive(from, piece);
            assert!(matches!(received, Received::Restart));
        };
        restarts(begin(), &chunk(7, 2, false));
        restarts(begin(), &chunk(8, 1, false));
        let mut damaged = chunk(7, 1, false);
        damaged.checksum ^= 1;
        restarts(begin(), &damaged);
        restarts(Staging::default(), &chunk(7, 1, false));
        // Aborting a failed transfer does not affect a newer one.
        let mut staging = Staging::default();
        let Received::Append(slot) = staging.receive(from, &chunk(7, 0, false)) else {
            panic!("expected Append");
        };
        let mut begun_anew = begin();
        begun_anew.give_up(&slot);
        assert!(keeps(&mut begun_anew, &chunk(7, 1, false)));
        staging.give_up(&slot);
        restarts(staging, &chunk(7, 1, false));
    }
}
