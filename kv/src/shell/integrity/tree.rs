//! The files of a keyspace: `current` names a version file, which lists the tables. Each holds the checksum of
//! the next.
//!
//! ```text
//! keyspaces/K/current    version (8) ‖ XXH3-128 of the version file (16) ‖ 0           little-endian
//! keyspaces/K/vVERSION   an archive, whose section "tables" is
//!                        levels (1) ‖ { runs (1) ‖ { tables (4) ‖ { id (8) ‖ 0 ‖ XXH3-128 (16) ‖ seqno (8) } } }
//! keyspaces/K/tables/ID
//! ```

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Cursor};
use std::path::{Path, PathBuf};

use bytes::Buf;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::{CheckError, damaged, unreadable};

/// The size of the read buffer.
const READ_BUFFER_BYTES: usize = 256 << 10;

/// A table, as its version lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TableFile {
    pub(crate) path: PathBuf,
    pub(crate) checksum: u128,
}

impl TableFile {
    /// Reads the whole file and compares its checksum. Returns its length. Blocks on the disk.
    pub(crate) fn check(&self) -> Result<u64, CheckError> {
        let (checksum, bytes) = hash_file(&self.path).map_err(unreadable(&self.path))?;
        match checksum == self.checksum {
            true => Ok(bytes),
            false => Err(damaged(&self.path, "the table fails its checksum")),
        }
    }
}

fn hash_file(path: &Path) -> io::Result<(u128, u64)> {
    let mut file = BufReader::with_capacity(READ_BUFFER_BYTES, File::open(path)?);
    let (mut hasher, mut bytes) = (Xxh3Default::new(), 0);
    loop {
        let piece = file.fill_buf()?;
        if piece.is_empty() {
            return Ok((hasher.digest128(), bytes));
        }
        hasher.update(piece);
        let length = piece.len();
        file.consume(length);
        bytes += length as u64;
    }
}

/// The folder of a keyspace. Keyspace 0 is fjall's own, and names the others.
pub(super) fn folder_of(directory: &Path, keyspace: u64) -> PathBuf {
    directory.join(format!("keyspaces/{keyspace}"))
}

/// The keyspaces that have a folder, in order.
pub(super) fn keyspaces(directory: &Path) -> io::Result<Vec<u64>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory.join("keyspaces"))? {
        let name = entry?.file_name();
        found.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    found.sort_unstable();
    Ok(found)
}

/// Whether a crash may have interrupted the creation of the keyspace in `folder`.
pub(super) fn is_unfinished(folder: &Path) -> bool {
    let tables = fs::read_dir(folder.join("tables"));
    !folder.join("current").exists() && !tables.is_ok_and(|mut tables| tables.next().is_some())
}

/// The current version of a keyspace.
pub(super) struct TreeVersion {
    pub(super) id: u64,
    /// From the highest level, so the newest come first.
    pub(super) tables: Vec<TableFile>,
}

impl TreeVersion {
    /// Reads and checks the version of the keyspace in `folder`.
    pub(super) fn read(folder: &Path) -> Result<Self, CheckError> {
        let current = folder.join("current");
        let stored = fs::read(&current).map_err(unreadable(&current))?;
        let mut fields = &stored[..];
        let (Ok(id), Ok(checksum), [0]) =
            (fields.try_get_u64_le(), fields.try_get_u128_le(), fields)
        else {
            return Err(damaged(&current, "it names no version"));
        };
        let path = folder.join(format!("v{id}"));
        // The two files do not show which of them is wrong.
        let mismatch = |what| {
            damaged(
                &path,
                format!("{what}, or else {} is wrong", current.display()),
            )
        };
        let archive = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(mismatch("the file is missing"));
            }
            archive => archive.map_err(unreadable(&path))?,
        };
        if xxh3_128(&archive) != checksum {
            return Err(mismatch("the version file fails its checksum"));
        }
        let tables = decode_tables(&archive, folder);
        let tables = tables.ok_or_else(|| damaged(&path, "it lists no tables"))?;
        Ok(Self { id, tables })
    }
}

fn decode_tables(archive: &[u8], folder: &Path) -> Option<Vec<TableFile>> {
    let reader = sfa::Reader::from_reader(&mut Cursor::new(archive)).ok()?;
    let section = reader.toc().section(b"tables")?;
    let mut list = archive.get(usize::try_from(section.pos()).ok()?..)?;
    let mut tables = Vec::new();
    for _level in 0..list.try_get_u8().ok()? {
        for _run in 0..list.try_get_u8().ok()? {
            for _table in 0..list.try_get_u32_le().ok()? {
                let path = folder.join(format!("tables/{}", list.try_get_u64_le().ok()?));
                let _checksum_type = list.try_get_u8().ok()?;
                let checksum = list.try_get_u128_le().ok()?;
                let _seqno = list.try_get_u64_le().ok()?;
                tables.push(TableFile { path, checksum });
            }
        }
    }
    Some(tables)
}
