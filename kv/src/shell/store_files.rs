//! The files with which a damaged store is rebuilt: `NODE`, a small checksummed record beside the engine, and the
//! folder `damaged`, which holds the old files until the rebuild ends.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{cannot, sync_directory};
use crate::error::Error;

const NODE: &str = "NODE";
const DAMAGED: &str = "damaged";
/// The entries of a store's directory that hold its replicas.
const REPLICA_FOLDERS: [&str; 3] = ["data", "raftlog", "incoming"];

/// Those files of one store. All methods block on the disk.
#[derive(Clone, Debug)]
pub(crate) struct StoreFiles {
    directory: PathBuf,
}

impl StoreFiles {
    pub(crate) fn new(directory: &Path) -> Self {
        let directory = directory.to_owned();
        Self { directory }
    }

    /// The directory of the engine.
    pub(crate) fn engine_path(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// The content of `NODE`; `None` if the file is missing or fails its checksum.
    pub(crate) fn read_node(&self) -> Option<Vec<u8>> {
        let stored = fs::read(self.directory.join(NODE)).ok()?;
        let (sum, content) = stored.split_first_chunk()?;
        (crc32c::crc32c(content).to_le_bytes() == *sum).then(|| content.to_vec())
    }

    /// Replaces `NODE`, atomically and durably.
    pub(crate) fn write_node(&self, content: &[u8]) -> Result<(), Error> {
        let path = self.directory.join(NODE);
        let new = path.with_extension("new");
        let write = || {
            let mut file = File::create(&new)?;
            file.write_all(&[&crc32c::crc32c(content).to_le_bytes(), content].concat())?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            sync_directory(&self.directory)
        };
        write().map_err(|error| cannot("write", &path, &error))
    }

    /// Moves the replicas of a closed store to `damaged`, where those of an unfinished rebuild take precedence.
    /// Removes them instead if the disk lacks the space for their successors.
    pub(crate) fn set_replicas_aside(&self) -> Result<(), Error> {
        let aside = self.directory.join(DAMAGED);
        let mut bytes = 0;
        let mut set_aside = || {
            fs::create_dir_all(&aside)?;
            for name in REPLICA_FOLDERS {
                bytes += move_entries(&self.directory.join(name), &aside.join(name))?;
            }
            Ok(())
        };
        set_aside().map_err(|error: io::Error| cannot("move the replicas to", &aside, &error))?;
        // A snapshot is stored before it is installed, and a compaction needs space as well.
        if fs2::available_space(&self.directory).is_ok_and(|free| free / 3 < bytes) {
            self.remove_damaged()?;
        }
        Ok(())
    }

    /// Removes the folder `damaged`, if it exists.
    pub(crate) fn remove_damaged(&self) -> Result<(), Error> {
        let path = self.directory.join(DAMAGED);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(|error| cannot("remove", &path, &error)),
        }
    }
}

/// Empties the folder `from` durably, and returns the bytes that are now in `to`. The folder itself stays, since it
/// may be a link to another file system or a mount point. Its entries are then removed.
fn move_entries(from: &Path, to: &Path) -> io::Result<u64> {
    if !from.is_dir() {
        return Ok(0);
    }
    fs::create_dir_all(to)?;
    let remove = |path: &Path| match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    let entries = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
    for entry in entries
        .iter()
        .filter(|entry| entry.file_name() != "lost+found")
    {
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        match (!target.exists()).then(|| fs::rename(&path, &target)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::CrossesDevices => remove(&path)?,
            Some(moved) => moved?,
            None => remove(&path)?,
        }
    }
    sync_directory(from)?;
    allocated_bytes(to)
}

fn allocated_bytes(path: &Path) -> io::Result<u64> {
    if !path.is_dir() {
        return Ok(fs::symlink_metadata(path)?.blocks() * 512);
    }
    let entries = fs::read_dir(path)?;
    entries.map(|entry| allocated_bytes(&entry?.path())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_attempt_keeps_the_old_files_and_those_of_the_file_system() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir_all(path("data/lost+found")).unwrap();
        for content in ["old", "new"] {
            fs::write(path("data/version"), content).unwrap();
            StoreFiles::new(directory.path())
                .set_replicas_aside()
                .unwrap();
            assert!(!path("data/version").exists() && path("data/lost+found").is_dir());
            assert_eq!(fs::read(path("damaged/data/version")).unwrap(), b"old");
        }
    }
}
