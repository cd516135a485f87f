//! [`ConsoleFolder`]: the folder `console` of a data directory, through which commands on the node's machine reach
//! its console.
//!
//! ```text
//! address      where the admin port listens
//! history      the figures of the last day
//! link-HASH    a one-time link: the SHA-256 of its secret. It holds the role's name, or nothing for the first
//!              superuser, so that it needs no free block. Its age counts from its modification time.
//! ```
//!
//! The right to write there is the proof of a link, so one works without a majority. The node needs none of the
//! files to start.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::tokens::{digest_of, new_secret};
use crate::admin::as_reached_locally;

/// How long a link can be used.
const LINK_LIFETIME: Duration = Duration::from_secs(3_600);
const LINK_PREFIX: &str = "link-";

/// The folder `console` of a data directory.
pub(crate) struct ConsoleFolder(PathBuf);

/// The role for which a link was made.
pub(super) enum LinkRole {
    FirstSuperuser,
    Named(String),
}

impl ConsoleFolder {
    pub(crate) fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("console"))
    }

    /// Creates the folder, records the address of the admin port, and removes expired links.
    pub(super) fn prepare(&self, address: SocketAddr) -> io::Result<()> {
        let address = as_reached_locally(address);
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)?;
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(LINK_PREFIX)
                && !is_fresh(&entry.path())
            {
                fs::remove_file(entry.path())?;
            }
        }
        // On a full disk, rewriting the same address would lose it.
        match self.address().is_ok_and(|recorded| recorded == address) {
            true => Ok(()),
            false => fs::write(self.0.join("address"), format!("{address}\n")),
        }
    }

    /// The address of the admin port at the node's last start, as this machine reaches it.
    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        let text = fs::read_to_string(self.0.join("address"))?;
        text.trim().parse().map_err(io::Error::other)
    }

    pub(crate) fn history_path(&self) -> PathBuf {
        self.0.join("history")
    }

    fn link_path(&self, secret: &str) -> PathBuf {
        self.0.join(format!("{LINK_PREFIX}{}", digest_of(secret)))
    }

    /// Makes a link that logs in as `role`, or else as the first superuser, and returns its URL.
    pub(crate) fn create_link(&self, role: Option<&str>) -> io::Result<String> {
        let (address, secret) = (self.address()?, new_secret());
        let path = self.link_path(&secret);
        fs::write(&path, role.unwrap_or_default())?;
        // The node must be able to read a link that root has made.
        fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        let scheme = if address.ip().is_loopback() {
            "http"
        } else {
            "https"
        };
        Ok(format!("{scheme}://{address}/console/#link={secret}"))
    }

    /// Uses up a link. Of concurrent calls, only the one that removes the file succeeds.
    pub(super) fn redeem(&self, secret: &str) -> Option<LinkRole> {
        let path = self.link_path(secret);
        let (role, is_fresh) = (fs::read_to_string(&path).ok()?, is_fresh(&path));
        fs::remove_file(&path).ok()?;
        is_fresh.then_some(match role.is_empty() {
            true => LinkRole::FirstSuperuser,
            false => LinkRole::Named(role),
        })
    }
}

fn is_fresh(link: &Path) -> bool {
    let made = fs::metadata(link).and_then(|metadata| metadata.modified());
    // A time in the future counts by its distance too.
    let age = made.map(|made| made.elapsed().unwrap_or_else(|ahead| ahead.duration()));
    age.is_ok_and(|age| age < LINK_LIFETIME)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_link_works_once_and_expires() {
        let data_dir = tempfile::tempdir().unwrap();
        let folder = ConsoleFolder::of(data_dir.path());
        folder.prepare("0.0.0.0:8080".parse().unwrap()).unwrap();
        let secret = |role| {
            let url = folder.create_link(role).unwrap();
            url.strip_prefix("http://127.0.0.1:8080/console/#link=")
                .unwrap()
                .to_owned()
        };
        let (named, old) = (secret(Some("ann")), secret(None));
        assert!(matches!(folder.redeem(&named), Some(LinkRole::Named(role)) if role == "ann"));
        assert!(folder.redeem(&named).is_none());
        let file = fs::File::open(folder.link_path(&old)).unwrap();
        file.set_modified(SystemTime::now() - LINK_LIFETIME)
            .unwrap();
        assert!(folder.redeem(&old).is_none());
        assert!(folder.redeem("../address").is_none());
    }
}
