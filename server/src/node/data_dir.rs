//! The data directory of a node: made, locked and checked before anything in it is opened.
//!
//! `LOCK` is held by the process that uses the directory; `FORMAT` names the format of everything
//! else in it. A directory that is not empty and has no `FORMAT` is not ours and is left alone. `ADDRESS`
//! tells the commands on this machine where the node listens.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use super::Failure;
use crate::admin::as_reached_locally;

/// The contents of `FORMAT`. The store has a format of its own, which follows the cluster version.
const FORMAT: &str = "pontoon data format 2\n";
/// The format before it, which the store migrates when it opens.
const FORMAT_1: &str = "pontoon data format 1\n";

/// The folder in which `pontoon salvage` works. It exists before anything else of that command's.
pub(super) const SALVAGE_WORK: &str = "salvage.unfinished";

/// A data directory, locked until this is dropped.
pub(crate) struct DataDir {
    _lock: File,
}

impl DataDir {
    /// Creates the directory if necessary, locks it and checks its format.
    pub(crate) fn lock(path: &Path) -> Result<Self, Failure> {
        let fail = |reason: String, advice| Failure::DataDir {
            path: PathBuf::from(path),
            reason,
            advice,
        };
        let io_fail = |e: io::Error| match e.kind() {
            io::ErrorKind::PermissionDenied => fail(
                "permission denied".to_owned(),
                "Run as the user that owns it, or choose another with --data-dir DIR.",
            ),
            io::ErrorKind::StorageFull => fail(
                "the disk is full".to_owned(),
                "Free disk space and start again.",
            ),
            io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => fail(
                "it is not a directory".to_owned(),
                "Choose another with --data-dir DIR.",
            ),
            _ => fail(
                e.to_string(),
                "Check the path, or choose another with --data-dir DIR.",
            ),
        };
        make_private(path).map_err(io_fail)?;
        if !path.join("FORMAT").exists() && path.join(SALVAGE_WORK).exists() {
            return Err(fail(
                "a salvage into it has not finished".to_owned(),
                "Run pontoon salvage again, with the same arguments.",
            ));
        }
        // Only a store that has run has this file, and the store checks its own format.
        let has_run = path.join("store/NODE").exists();
        if !path.join("FORMAT").exists() && !has_run && !is_fresh(path).map_err(io_fail)? {
            return Err(fail(
                "it holds files that are not Pontoon's".to_owned(),
                "Choose an empty or a new directory with --data-dir DIR.",
            ));
        }
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join("LOCK"))
            .map_err(io_fail)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(fail(
                    "another pontoon process uses it".to_owned(),
                    "Stop that process, or choose another directory with --data-dir DIR.",
                ));
            }
            Err(TryLockError::Error(e)) => return Err(io_fail(e)),
        }
        match fs::read(path.join("FORMAT"))
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        {
            Ok(text) if text == FORMAT => {}
            Ok(text) if has_run && !names_a_format(&text) => {
                tracing::warn!(
                    "the file FORMAT of the data directory is damaged, and is written again"
                );
                write_format(path).map_err(io_fail)?;
            }
            Ok(text) if text == FORMAT_1 => write_format(path).map_err(io_fail)?,
            Ok(text) => {
                return Err(fail(
                    format!(
                        "it was written by another version of Pontoon ({}; this one reads {})",
                        text.trim(),
                        FORMAT.trim()
                    ),
                    "Use the version that wrote it. Nothing in it was changed.",
                ));
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => write_format(path).map_err(io_fail)?,
            Err(e) => return Err(io_fail(e)),
        }
        Ok(Self { _lock: lock })
    }
}

/// Whether a text has the form of [`FORMAT`], as that of any release has.
fn names_a_format(text: &str) -> bool {
    let number = text
        .strip_prefix("pontoon data format ")
        .and_then(|rest| rest.strip_suffix('\n'));
    number.is_some_and(|number| number.parse::<NonZeroU32>().is_ok())
}

/// Checks, without changing it, that a directory is a node's and of a format that this release reads.
pub(super) fn check_format(path: &Path) -> Result<(), String> {
    match fs::read_to_string(path.join("FORMAT")) {
        Ok(text) if [FORMAT, FORMAT_1].contains(&text.as_str()) => Ok(()),
        Ok(text) => Err(format!(
            "another version of Pontoon wrote it ({})",
            text.trim()
        )),
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            Err("it is not the data directory of a node".to_owned())
        }
        Err(e) => Err(e.to_string()),
    }
}

/// Records the RPC address of the directory's node, as this machine reaches it.
pub(super) fn record_address(path: &Path, address: SocketAddr) {
    let address = as_reached_locally(address);
    // A node must start on a full disk.
    if let Err(error) = fs::write(path.join("ADDRESS"), format!("{address}\n")) {
        tracing::warn!("could not record the node's address, so commands need --host: {error}");
    }
}

/// The RPC address that the directory's node had at its last start.
pub(crate) fn recorded_address(path: &Path) -> Option<SocketAddr> {
    let text = fs::read_to_string(path.join("ADDRESS")).ok()?;
    text.trim().parse().ok()
}

/// Creates the directory, accessible only to its owner. An existing one keeps its permissions, unless it is empty
/// and open to all users.
pub(super) fn make_private(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
    if path.is_dir() {
        let is_open_to_all = fs::metadata(path)?.permissions().mode() & 0o007 != 0;
        if is_open_to_all && is_fresh(path)? {
            // As initdb does. A mounted volume may belong to another user, who then decides.
            drop(fs::set_permissions(path, fs::Permissions::from_mode(0o700)));
        }
        return Ok(());
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
}

/// Whether the directory is empty, apart from leftovers of an interrupted first start.
pub(super) fn is_fresh(path: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        if name != "LOCK" && name != "FORMAT.new" && name != "lost+found" {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Writes `FORMAT` atomically and durably.
pub(super) fn write_format(path: &Path) -> io::Result<()> {
    let new = path.join("FORMAT.new");
    let mut file = File::create(&new)?;
    file.write_all(FORMAT.as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, path.join("FORMAT"))?;
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(path: &Path) -> String {
        DataDir::lock(path)
            .err()
            .map(|e| e.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn a_locked_directory_is_refused_until_it_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let held = DataDir::lock(&path).ok().unwrap();
        assert!(refusal(&path).contains("another pontoon process uses it"));
        drop(held);
        assert_eq!(refusal(&path), "");
    }

    #[test]
    fn a_directory_of_format_1_is_marked_so_that_older_releases_refuse_it() {
        let dir = tempfile::tempdir().unwrap();
        let format = dir.path().join("FORMAT");
        fs::write(&format, FORMAT_1).unwrap();
        assert_eq!(refusal(dir.path()), "");
        assert_eq!(fs::read_to_string(format).unwrap(), FORMAT);
    }

    #[test]
    fn another_format_or_foreign_files_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        drop(DataDir::lock(dir.path()).ok().unwrap());
        fs::write(dir.path().join("FORMAT"), "pontoon data format 9\n").unwrap();
        assert!(refusal(dir.path()).contains("format 9"));
        let other = tempfile::tempdir().unwrap();
        fs::write(other.path().join("thesis.tex"), "").unwrap();
        assert!(refusal(other.path()).contains("not Pontoon's"));
        assert!(!other.path().join("LOCK").exists());
        let file = other.path().join("thesis.tex");
        assert!(refusal(&file).contains("not a directory"));
    }
}
