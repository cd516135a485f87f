//! [`Packer`]: builds the keys or values of a batch in shared buffers, which saves two allocations for each.
//!
//! Each result keeps its buffer of up to [`CHUNK_BYTES`] in memory, so pack only what is freed together.

use bytes::{Bytes, BytesMut};

/// The largest shared buffer.
const CHUNK_BYTES: usize = 32 << 10;
/// A longer result gets a buffer of its own.
const SHARED_BYTES_MAX: usize = 2 << 10;
/// Most keys fit, so they are built without growing their buffer.
const DRAFT_BYTES_MIN: usize = 32;
/// In a batch with fewer results, each gets a buffer of its own.
const BATCH_MIN: usize = if cfg!(test) { 3 } else { 32 };

/// Builds byte strings one after another.
pub struct Packer {
    /// The results still expected; 0 if none share a buffer.
    left: usize,
    /// The result being built.
    draft: Vec<u8>,
    /// The unused rest of the shared buffer.
    chunk: BytesMut,
}

impl Packer {
    /// A packer for about `count` results.
    pub fn new(count: usize) -> Self {
        Self {
            left: if count < BATCH_MIN { 0 } else { count },
            draft: Vec::new(),
            chunk: BytesMut::new(),
        }
    }

    /// An empty buffer for the next result, which [`Self::finish`] returns.
    pub fn begin(&mut self) -> &mut Vec<u8> {
        self.draft.clear();
        self.draft.reserve(DRAFT_BYTES_MIN);
        &mut self.draft
    }

    /// The bytes written since [`Self::begin`].
    pub fn finish(&mut self) -> Bytes {
        let length = self.draft.len();
        if self.left == 0 || length > SHARED_BYTES_MAX {
            return std::mem::take(&mut self.draft).into();
        }
        if self.chunk.capacity() < length {
            self.chunk = BytesMut::with_capacity(CHUNK_BYTES.min(length.saturating_mul(self.left)));
        }
        self.left -= 1;
        self.chunk.extend_from_slice(&self.draft);
        self.chunk.split().freeze()
    }

    /// The bytes that `write` appends to an empty buffer.
    pub fn pack(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        write(self.begin());
        self.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_results_share_a_buffer_and_long_or_unexpected_ones_do_not() {
        let mut packer = Packer::new(BATCH_MIN);
        let results = [(1, 5), (2, SHARED_BYTES_MAX + 1), (3, 5), (4, 0), (5, 9)];
        let packed = results.map(|(byte, length)| packer.pack(|to| to.resize(length, byte)));
        assert_eq!(packed, results.map(|(byte, length)| vec![byte; length]));
        assert_eq!(packed[0].as_ptr_range().end, packed[2].as_ptr());
        assert!(packed[1].is_unique() && packed[4].is_unique());
    }
}
