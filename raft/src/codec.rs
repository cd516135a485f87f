//! Reading and writing of this crate's binary formats (log records, memberships): big-endian integers and
//! item counts.
//!
//! Decoding never panics and never trusts a length: whatever it reads came from a disk or a
//! network.

use bytes::{BufMut, Bytes, BytesMut};

/// The bytes end early or hold a value that has no meaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("malformed encoding")]
pub struct Malformed;

/// A cursor over encoded bytes.
pub(crate) struct Reader {
    bytes: Bytes,
}

impl Reader {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self { bytes }
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Malformed> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a count of items of at least `bytes_each` bytes each. Fails if the remaining input is too short
    /// for them, so that a corrupt count cannot cause a large allocation.
    pub(crate) fn count(&mut self, bytes_each: usize) -> Result<usize, Malformed> {
        let count = usize::try_from(self.u32()?).map_err(|_| Malformed)?;
        match count.checked_mul(bytes_each) {
            Some(bytes) if bytes <= self.bytes.len() => Ok(count),
            _ => Err(Malformed),
        }
    }

    /// The remaining bytes.
    pub(crate) fn rest(self) -> Bytes {
        self.bytes
    }

    /// Fails unless everything has been read.
    pub(crate) fn end(self) -> Result<(), Malformed> {
        if self.bytes.is_empty() {
            Ok(())
        } else {
            Err(Malformed)
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, _) = self.bytes.split_first_chunk::<N>().ok_or(Malformed)?;
        let head = *head;
        let _ = self.bytes.split_to(N);
        Ok(head)
    }
}

/// Writes a count as [`Reader::count`] reads it.
pub(crate) fn put_count(buffer: &mut BytesMut, count: usize) {
    debug_assert!(
        u32::try_from(count).is_ok(),
        "count {count} does not fit the format"
    );
    buffer.put_u32(u32::try_from(count).unwrap_or(u32::MAX));
}
