//! Writes the files of a target that is a folder: whole, durable, and closed to other users of the machine.
//!
//! Backups hold rows and password hashes, so no file or subfolder has a permission for others. As with PostgreSQL's data
//! directory, the group keeps the access that it has to the root, but only if the root is closed to others: mode 750 is
//! a decision, and 755 only the default.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

const OWNER: u32 = 0o700;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
const EXECUTE: u32 = 0o111;

/// What happens to a file that has the name already.
#[derive(Clone, Copy)]
pub(super) enum IfExists {
    Replace,
    Keep,
}

/// Writes the file `name` below `root`, which must exist.
pub(super) async fn write(
    root: &Path,
    name: &str,
    bytes: Vec<u8>,
    if_exists: IfExists,
) -> io::Result<()> {
    let (root, name) = (root.to_owned(), PathBuf::from(name));
    tokio::task::spawn_blocking(move || write_now(&root, &name, &bytes, if_exists)).await?
}

fn write_now(root: &Path, name: &Path, bytes: &[u8], if_exists: IfExists) -> io::Result<()> {
    let mode = match fs::metadata(root)?.permissions().mode() {
        of_root if of_root & OTHERS == 0 => OWNER | of_root & GROUP,
        _ => OWNER,
    };
    let path = root.join(name);
    let folders = path.ancestors().skip(1);
    let folders = Vec::from_iter(folders.take_while(|own| own.starts_with(root)));
    for folder in folders.iter().rev().skip(1) {
        create_folder(folder, mode)?;
    }
    // With this suffix it is no file of a backup.
    let mut partial = path.clone().into_os_string();
    partial.push(format!(".{:x}-partial", rand::random::<u32>()));
    let mut options = File::options();
    options.write(true).create_new(true).mode(mode & !EXECUTE);
    let mut file = options.open(&partial)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let named = written.and_then(|()| match if_exists {
        IfExists::Replace => fs::rename(&partial, &path),
        IfExists::Keep => fs::hard_link(&partial, &path).or_else(unless_exists),
    });
    drop(fs::remove_file(&partial));
    named?;
    folders
        .iter()
        .try_for_each(|own| File::open(own)?.sync_all())
}

fn unless_exists(error: io::Error) -> io::Result<()> {
    match error.kind() {
        io::ErrorKind::AlreadyExists => Ok(()),
        _ => Err(error),
    }
}

/// Creates a subfolder. One that an earlier release has left open is closed, which also protects its files.
fn create_folder(path: &Path, mode: u32) -> io::Result<()> {
    let Ok(found) = fs::metadata(path) else {
        return DirBuilder::new()
            .mode(mode)
            .create(path)
            .or_else(unless_exists);
    };
    let found = found.permissions().mode();
    if found & OTHERS != 0 {
        let closed = found & !((GROUP | OTHERS) & !mode);
        // Some network file systems have fixed modes.
        drop(fs::set_permissions(path, Permissions::from_mode(closed)));
    }
    Ok(())
}
