//! [`MemoryScratch`]: temporary files for a store in memory.

use std::io;

use bytes::Bytes;

use crate::shell::{Scratch, ScratchFile};

/// Files in memory, for tests and simulations.
#[derive(Debug, Default)]
pub struct MemoryScratch;

#[derive(Debug, Default)]
struct MemoryFile(Vec<u8>);

impl Scratch for MemoryScratch {
    fn create(&self) -> io::Result<Box<dyn ScratchFile>> {
        Ok(Box::new(MemoryFile::default()))
    }
}

impl ScratchFile for MemoryFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn read(&self, at: u64, length: usize) -> io::Result<Bytes> {
        let from = usize::try_from(at).map_err(io::Error::other)?;
        let found = self.0.get(from..from.saturating_add(length));
        let found = found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        Ok(Bytes::copy_from_slice(found))
    }
}
