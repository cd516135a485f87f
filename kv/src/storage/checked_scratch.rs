//! [`CheckedScratch`]: temporary files whose bytes are checked when they are read back.
//!
//! The CRC-32C of each block stays in memory, 4 bytes for 16 KiB. So a read also notices a block that is whole but
//! older, misplaced or of another file.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::shell::{Scratch, ScratchFile};

/// The bytes that one checksum covers. A read fetches whole blocks.
const BLOCK_BYTES: usize = 16 << 10;

/// Adds checksums to the files of another [`Scratch`]. A read that differs from what was appended fails with
/// [`io::ErrorKind::InvalidData`].
pub struct CheckedScratch(pub Arc<dyn Scratch>);

struct CheckedFile {
    file: Box<dyn ScratchFile>,
    length: usize,
    /// One for each block; the last covers as much as is written.
    checksums: Vec<u32>,
}

impl Scratch for CheckedScratch {
    fn create(&self) -> io::Result<Box<dyn ScratchFile>> {
        Ok(Box::new(CheckedFile {
            file: self.0.create()?,
            length: 0,
            checksums: Vec::new(),
        }))
    }
}

impl ScratchFile for CheckedFile {
    fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.file.append(bytes)?;
        while !bytes.is_empty() {
            let used = self.length % BLOCK_BYTES;
            let (part, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - used));
            let begun = self.checksums.pop_if(|_| used > 0).unwrap_or(0);
            self.checksums.push(crc32c::crc32c_append(begun, part));
            self.length += part.len();
            bytes = rest;
        }
        Ok(())
    }

    fn read(&self, at: u64, length: usize) -> io::Result<Bytes> {
        let at = usize::try_from(at).map_err(io::Error::other)?;
        let end = at.checked_add(length).filter(|end| *end <= self.length);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        let first = at / BLOCK_BYTES;
        let from = first * BLOCK_BYTES;
        let to = end.next_multiple_of(BLOCK_BYTES).min(self.length);
        let blocks = self.file.read(from as u64, to - from)?;
        for (number, block) in (first..).zip(blocks.chunks(BLOCK_BYTES)) {
            if self.checksums.get(number) != Some(&crc32c::crc32c(block)) {
                let offset = number * BLOCK_BYTES;
                let message = format!("its block at offset {offset} is damaged; check the disk");
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
        }
        Ok(blocks.slice(at - from..end - from))
    }

    fn write_back(&self) {
        self.file.write_back();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryScratch;

    fn file_of(bytes: &[u8]) -> Box<dyn ScratchFile> {
        let mut file = MemoryScratch.create().unwrap();
        file.append(bytes).unwrap();
        file
    }

    #[test]
    fn a_read_gives_the_appended_bytes_or_an_error() {
        let bytes = Vec::from_iter((0..3 * BLOCK_BYTES + 5).map(|n| (n % 251) as u8));
        let mut checked = CheckedFile {
            file: file_of(&[]),
            length: 0,
            checksums: Vec::new(),
        };
        for part in bytes.chunks(BLOCK_BYTES / 2 + 1) {
            checked.append(part).unwrap();
        }
        let edges = [
            0,
            1,
            BLOCK_BYTES,
            BLOCK_BYTES + 1,
            3 * BLOCK_BYTES,
            bytes.len(),
        ];
        for (number, from) in edges.into_iter().enumerate() {
            for to in &edges[number..] {
                assert_eq!(
                    checked.read(from as u64, to - from).unwrap(),
                    bytes[from..*to]
                );
            }
        }
        assert!(checked.read(1, bytes.len()).is_err());
        let damages: [fn(&mut Vec<u8>); 4] = [
            |file| *file.last_mut().unwrap() ^= 1,
            |file| file[BLOCK_BYTES..2 * BLOCK_BYTES].fill(0),
            |file| file[BLOCK_BYTES..3 * BLOCK_BYTES].rotate_left(BLOCK_BYTES),
            |file| file.truncate(3 * BLOCK_BYTES),
        ];
        for damage in damages {
            let mut damaged = bytes.clone();
            damage(&mut damaged);
            checked.file = file_of(&damaged);
            assert!(checked.read(7, bytes.len() - 7).is_err());
            assert_eq!(checked.read(7, 2).unwrap(), bytes[7..9]);
        }
    }
}
