//! Checks the files of the storage engine, fjall, before it opens them. `docs/internals/damage.md` has the argument.
//!
//! fjall checks the blocks of its tables as it reads them. It believes everything else: it cuts a journal at a record
//! that it cannot decode, ignores the checksum of a version file, and deletes a keyspace whose `current` is missing.
//!
//! * `journal`: reads a journal, fjall's write-ahead log.
//! * `tree`: reads the version file of a keyspace, which lists its tables, and checks those.
//! * `witness`: a file that records what the others held at the last sync.
//! * `recovery`: compares them all at a start.
//! * `Damage`: a file that fails a check.

mod journal;
mod recovery;
mod tree;
mod witness;

use std::io;
use std::path::{Path, PathBuf};

pub(crate) use recovery::{TableScope, check_all_tables, check_files, cut_damaged_journal};
pub(crate) use tree::TableFile;
pub(crate) use witness::{Versions, Witness};

use crate::error::Error;

/// A file that does not hold what was written to it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{} is damaged: {reason}", path.display())]
pub(crate) struct Damage {
    pub(crate) path: PathBuf,
    pub(crate) reason: String,
}

impl From<Damage> for Error {
    fn from(damage: Damage) -> Self {
        let message = damage.to_string();
        Self::Damaged { message }
    }
}

/// Why a file does not pass a check.
#[derive(Debug)]
pub(crate) enum CheckError {
    Damaged(Damage),
    /// The check could not be made, which says nothing about the file.
    Unchecked(Error),
}

impl From<CheckError> for Error {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::Damaged(damage) => damage.into(),
            CheckError::Unchecked(error) => error,
        }
    }
}

fn damaged(path: &Path, reason: impl Into<String>) -> CheckError {
    CheckError::Damaged(Damage {
        path: path.to_owned(),
        reason: reason.into(),
    })
}

/// Whether a read has failed with `EIO`, which is also how ZFS and btrfs report a wrong checksum.
pub(crate) fn is_bad_sector(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    error.raw_os_error() == Some(EIO)
}

/// Converts the errors of reading a file that must exist.
fn unreadable(path: &Path) -> impl Fn(io::Error) -> CheckError {
    move |error| match error.kind() {
        io::ErrorKind::NotFound => damaged(path, "the file is missing"),
        _ if is_bad_sector(&error) => damaged(path, format!("it cannot be read: {error}")),
        _ => CheckError::Unchecked(super::cannot("read", path, &error)),
    }
}
