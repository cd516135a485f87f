//! [`SalvageDir`]: the data directory that `pontoon salvage` creates.
//!
//! Invariant: `FORMAT` is written last, so no node starts on an unfinished directory. The work folder is created
//! first, so a later run recognizes such a directory and begins again.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::Failure;
use super::data_dir::{SALVAGE_WORK, check_format, is_fresh, make_private, write_format};

const STORE: &str = "store";
const REPORT: &str = "SALVAGE.txt";

/// A locked, unfinished data directory. Dropping it removes what the salvage has written.
pub(crate) struct SalvageDir {
    path: PathBuf,
    /// This run has created the directory itself.
    is_new: bool,
    is_finished: bool,
    _lock: File,
}

fn ignore_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The absolute path without links, of a directory that may not exist yet.
fn resolved(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    match (path.canonicalize(), path.parent(), path.file_name()) {
        (Err(_), Some(parent), Some(name)) => Ok(resolved(parent)?.join(name)),
        (found, ..) => found,
    }
}

fn cannot_use(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::Message(format!("cannot use {}: {why}", path.display()))
}

impl SalvageDir {
    /// Creates or empties the directory, and returns it with the stores of the data directories `survivors`.
    pub(crate) fn begin(
        path: &Path,
        survivors: &[PathBuf],
    ) -> Result<(Self, Vec<PathBuf>), Failure> {
        let failed = |e: io::Error| cannot_use(path, e);
        let target = resolved(path).map_err(failed)?;
        for survivor in survivors {
            check_format(survivor).map_err(|why| cannot_use(survivor, why))?;
            let source = resolved(survivor).map_err(|e| cannot_use(survivor, e))?;
            if target.starts_with(&source) || source.starts_with(&target) {
                let why = format!(
                    "it overlaps {}, which must stay as it is",
                    survivor.display()
                );
                return Err(cannot_use(path, why));
            }
        }
        let is_new = !path.exists();
        make_private(path).map_err(failed)?;
        let is_unfinished = path.join(SALVAGE_WORK).exists() && !path.join("FORMAT").exists();
        if !is_unfinished && !is_fresh(path).map_err(failed)? {
            return Err(cannot_use(
                path,
                "it is not empty; give --into a new directory",
            ));
        }
        let lock = File::create(path.join("LOCK")).map_err(failed)?;
        let is_locked = lock.try_lock();
        is_locked.map_err(|_| cannot_use(path, "another pontoon process uses it"))?;
        let directory = Self {
            path: path.to_path_buf(),
            is_new,
            is_finished: false,
            _lock: lock,
        };
        directory.clear().map_err(failed)?;
        fs::create_dir(directory.work()).map_err(failed)?;
        File::open(path)
            .and_then(|folder| folder.sync_all())
            .map_err(failed)?;
        let stores = survivors.iter().map(|survivor| survivor.join(STORE));
        Ok((directory, stores.collect()))
    }

    fn work(&self) -> PathBuf {
        self.path.join(SALVAGE_WORK)
    }

    /// The folder for the copies of the survivors' stores.
    pub(crate) fn copies(&self) -> PathBuf {
        self.work().join("copies")
    }

    /// The folder of the new store.
    pub(crate) fn store(&self) -> PathBuf {
        self.path.join(STORE)
    }

    /// The file that keeps the report.
    pub(crate) fn report(&self) -> PathBuf {
        self.path.join(REPORT)
    }

    /// Frees the space of [`Self::copies`].
    pub(crate) fn remove_copies(&self) -> Result<(), Failure> {
        fs::remove_dir_all(self.copies()).map_err(|e| cannot_use(&self.path, e))
    }

    fn clear(&self) -> io::Result<()> {
        ignore_missing(fs::remove_dir_all(self.store()))?;
        ignore_missing(fs::remove_file(self.report()))?;
        ignore_missing(fs::remove_dir_all(self.work()))
    }

    /// Saves the report and makes the directory one on which a node starts. The store must be durable.
    pub(crate) fn finish(mut self, report: &str) -> Result<(), Failure> {
        let mut finish = || {
            let mut file = File::create(self.report())?;
            file.write_all(report.as_bytes())?;
            file.sync_all()?;
            File::open(&self.path)?.sync_all()?;
            self.is_finished = true;
            write_format(&self.path)?;
            fs::remove_dir_all(self.work())
        };
        finish().map_err(|e| cannot_use(&self.path, e))
    }
}

impl Drop for SalvageDir {
    fn drop(&mut self) {
        // What cannot be removed now, the next run removes.
        if !self.is_finished && self.clear().is_ok() {
            let _ = fs::remove_file(self.path.join("LOCK"));
            if self.is_new {
                let _ = fs::remove_dir(&self.path);
            }
        }
    }
}
