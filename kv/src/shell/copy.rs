//! Copies the directory of a stopped store. The original is only read, so it may be on a read-only file system.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use super::cannot;
use crate::error::Error;

/// The entries of a store's directory that hold state.
const COPIED: [&str; 4] = ["VERSION", "data", "raftlog", "incoming"];

/// Copies a store into a new directory, without syncing. Blocks on the disk.
///
/// # Errors
/// Also if a process has the store open. None can open it during the copy.
pub(crate) fn copy_store(from: &Path, to: &Path) -> Result<(), Error> {
    let lock = File::open(from.join("LOCK")).ok();
    if let Some(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
        let message = "a running node uses it; stop that node first".to_owned();
        return Err(Error::Storage { message });
    }
    fs::create_dir_all(to).map_err(|error| cannot("create", to, &error))?;
    for name in COPIED {
        let path = from.join(name);
        let copied = path.try_exists().and_then(|exists| match exists {
            true => copy_tree(&path, &to.join(name)),
            false => Ok(()),
        });
        copied.map_err(|error| cannot("copy", &path, &error))?;
    }
    Ok(())
}

/// Does not copy permissions: the copy must be writable.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return io::copy(&mut File::open(from)?, &mut File::create_new(to)?).map(drop);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
