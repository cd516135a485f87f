//! [`Target`]: reads and writes the files at a location, with checksums and optional encryption.
//!
//! A file's path is `stem.checksum.extension`, with the first 16 digits of the SHA-256 of its bytes. So each read is
//! checked, and no file is ever overwritten with other content.
//!
//! Invariant: a file exists under its path only when it is whole and durable.

use std::error::Error;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use pontoon_base::error::{SqlError, SqlState};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::cipher::{FileKey, KeyDerivation};
use super::folder::{self, IfExists};
use super::location::Location;

/// The format of backups that this release writes. It reads all up to it.
pub(crate) const FORMAT: u32 = 1;
const MARKER: &str = "pontoon-backups.json";
const CHECKSUM_BYTES: usize = 8;

/// The file that makes a location a target.
#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    /// Random. Nodes that read the same one share the folder.
    id: String,
    encryption: Option<KeyDerivation>,
}

/// What a node needs to open a target. It holds secrets.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TargetAccess {
    pub(crate) location: Location,
    pub(crate) id: String,
    key: Option<FileKey>,
}

/// A file in a target.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredFile {
    pub(crate) path: String,
    pub(crate) bytes: u64,
}

/// An open target.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) access: TargetAccess,
    store: Arc<dyn ObjectStore>,
}

fn checksum(bytes: &[u8]) -> String {
    let digest = digest(&SHA256, bytes);
    let digits = digest.as_ref().iter().take(CHECKSUM_BYTES);
    digits.map(|byte| format!("{byte:02x}")).collect()
}

/// The stem and the checksum in a path.
pub(super) fn split_path(path: &str) -> Option<(&str, &str)> {
    let (stem, checksum) = path.rsplit_once('.')?.0.rsplit_once('.')?;
    (checksum.len() == 2 * CHECKSUM_BYTES).then_some((stem, checksum))
}

pub(crate) fn damaged(path: &str, reason: impl std::fmt::Display) -> SqlError {
    let message = format!("file \"{path}\" of the backup is damaged: {reason}");
    SqlError::new(SqlState::DATA_CORRUPTED, message)
}

pub(crate) fn missing(path: &str) -> SqlError {
    SqlError::new(
        SqlState::UNDEFINED_FILE,
        format!("file \"{path}\" of the backup is missing"),
    )
}

/// Whether the error is that of a damaged or missing file.
pub(crate) fn is_damage(error: &SqlError) -> bool {
    matches!(
        error.state,
        SqlState::DATA_CORRUPTED | SqlState::UNDEFINED_FILE
    )
}

fn parsed(path: &str) -> Result<Path, SqlError> {
    Path::parse(path).map_err(|_| damaged(path, "its name is invalid"))
}

/// The error of an `action` on a location, with its root cause.
fn failure(location: &Location, action: &str, error: &(dyn Error + 'static)) -> SqlError {
    let causes = || std::iter::successors(Some(error), |own| (*own).source());
    let is_full = causes()
        .filter_map(|own| own.downcast_ref::<io::Error>())
        .any(|own| {
            matches!(
                own.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            )
        });
    let state = if is_full {
        SqlState::DISK_FULL
    } else {
        SqlState::IO_ERROR
    };
    let cause = causes().last().unwrap_or(error).to_string();
    let message = format!(
        "could not {action} {location}: {}",
        location.without_secrets(cause)
    );
    SqlError::new(state, message)
}

impl Target {
    /// Opens a target for writing. A location that is not yet one becomes one.
    pub(crate) async fn create(
        location: Location,
        passphrase: Option<&str>,
    ) -> Result<Self, SqlError> {
        if let Location::Folder(path) = &location {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
            created.map_err(|error| failure(&location, "create", &error))?;
        }
        let store = location.store()?;
        if read_marker(&location, &*store).await?.is_none() {
            let marker = Marker {
                format: FORMAT,
                id: format!("{:032x}", rand::random::<u128>()),
                encryption: passphrase.map(KeyDerivation::new).transpose()?,
            };
            let text = serde_json::to_vec(&marker).map_err(SqlError::internal)?;
            if let Location::Folder(root) = &location {
                let written = folder::write(root, MARKER, text, IfExists::Keep).await;
                written.map_err(|error| failure(&location, "write to", &error))?;
            } else {
                let (path, mode) = (parsed(MARKER)?, PutMode::Create.into());
                match store.put_opts(&path, text.into(), mode).await {
                    Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => {}
                    Err(error) => return Err(failure(&location, "write to", &error)),
                }
            }
        }
        Self::open(location, passphrase).await
    }

    /// Opens an existing target.
    pub(crate) async fn open(
        location: Location,
        passphrase: Option<&str>,
    ) -> Result<Self, SqlError> {
        let (store, marker) = existing(&location).await?;
        let refused = |problem: &str| {
            let message = format!("the backups in {location} {problem}");
            SqlError::new(SqlState::INVALID_PASSWORD, message)
        };
        let key = match (&marker.encryption, passphrase) {
            (None, None) => None,
            (None, Some(_)) => {
                return Err(refused("are not encrypted")
                    .with_hint("Give no passphrase, or use another location."));
            }
            (Some(_), None) => return Err(refused("are encrypted, and need their passphrase")),
            (Some(derivation), Some(passphrase)) => Some(
                derivation
                    .key(passphrase)
                    .ok_or_else(|| refused("have another passphrase"))?,
            ),
        };
        let id = marker.id;
        Ok(Self {
            access: TargetAccess { location, id, key },
            store,
        })
    }

    /// Opens the target that another node, or an earlier run, has opened.
    pub(crate) async fn reopen(access: &TargetAccess) -> Result<Self, SqlError> {
        let (store, marker) = existing(&access.location).await?;
        if marker.id != access.id {
            return Err(replaced(&access.location));
        }
        let access = access.clone();
        Ok(Self { access, store })
    }

    /// Whether this node may use the target: a folder of that name may be another one here.
    pub(crate) async fn is_shared(access: &TargetAccess) -> bool {
        !matches!(access.location, Location::Folder(_)) || Self::reopen(access).await.is_ok()
    }

    /// Whether this node may run a job with this stored work. Work that it cannot read fails when the job runs.
    pub(crate) async fn is_shared_for<W: DeserializeOwned>(
        work: &str,
        access: impl FnOnce(W) -> TargetAccess,
    ) -> bool {
        let Ok(access) = serde_json::from_str(work).map(access) else {
            return true;
        };
        Self::is_shared(&access).await
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.access.key.is_some()
    }

    pub(crate) async fn put(
        &self,
        stem: &str,
        extension: &str,
        content: Vec<u8>,
    ) -> Result<StoredFile, SqlError> {
        let bytes = match &self.access.key {
            Some(key) => key.seal(stem, content)?,
            None => content,
        };
        let file = StoredFile {
            path: format!("{stem}.{}.{extension}", checksum(&bytes)),
            bytes: bytes.len() as u64,
        };
        let (location, path) = (&self.access.location, parsed(&file.path)?);
        let failed = |error| failure(location, "write to", &error);
        let Location::Folder(root) = location else {
            self.store.put(&path, bytes.into()).await.map_err(failed)?;
            return Ok(file);
        };
        let failed = |error| failure(location, "write to", &error);
        // An unmounted disk leaves an empty folder.
        File::open(root.join(MARKER)).map_err(failed)?;
        let written = folder::write(root, path.as_ref(), bytes, IfExists::Replace).await;
        written.map_err(failed).map(|()| file)
    }

    /// The content of a file.
    pub(crate) async fn get(&self, path: &str) -> Result<Bytes, SqlError> {
        let bytes = read(&*self.store, &parsed(path)?).await;
        let bytes = bytes.map_err(|error| failure(&self.access.location, "read from", &error))?;
        let bytes = bytes.ok_or_else(|| missing(path))?;
        let (stem, _) = split_path(path)
            .filter(|(_, expected)| *expected == checksum(&bytes))
            .ok_or_else(|| damaged(path, "its checksum differs"))?;
        let Some(key) = &self.access.key else {
            return Ok(bytes);
        };
        let content = key.open(stem, bytes.into()).map(Bytes::from);
        content.ok_or_else(|| damaged(path, "it cannot be decrypted"))
    }

    /// The files under a folder; all for an empty name.
    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<StoredFile>, SqlError> {
        let files = self
            .store
            .list(Some(&parsed(folder)?))
            .map_ok(|file| StoredFile {
                path: file.location.into(),
                bytes: file.size,
            });
        let listed = files.try_collect().await;
        listed.map_err(|error| failure(&self.access.location, "list", &error))
    }

    /// The files under a folder whose paths sort after `offset`, and perhaps others of it.
    pub(crate) async fn list_after(
        &self,
        folder: &str,
        offset: &str,
    ) -> Result<Vec<StoredFile>, SqlError> {
        let files = self
            .store
            .list_with_offset(Some(&parsed(folder)?), &parsed(offset)?);
        let files = files.map_ok(|file| StoredFile {
            path: file.location.into(),
            bytes: file.size,
        });
        let listed = files.try_collect().await;
        listed.map_err(|error| failure(&self.access.location, "list", &error))
    }

    /// Fails if the location is no longer this target. A file that is missing then is no loss.
    pub(crate) async fn check_present(&self) -> Result<(), SqlError> {
        let location = &self.access.location;
        if let Location::Folder(root) = location {
            File::open(root.join(MARKER)).map_err(|error| failure(location, "write to", &error))?;
        }
        match read_marker(location, &*self.store).await? {
            Some(marker) if marker.id == self.access.id => Ok(()),
            _ => Err(replaced(location)),
        }
    }

    /// The bytes of a file of [`Self::create_plain`]; `None` if there is none.
    pub(crate) async fn get_plain(&self, path: &str) -> Result<Option<Bytes>, SqlError> {
        let bytes = read(&*self.store, &parsed(path)?).await;
        bytes.map_err(|error| failure(&self.access.location, "read from", &error))
    }

    /// Creates a file without checksum and encryption, unless one of that path exists. Returns whether the file then
    /// has this text. Of concurrent callers with different texts, at most one gets `true`.
    pub(crate) async fn create_plain(&self, path: &str, text: &str) -> Result<bool, SqlError> {
        let location = &self.access.location;
        if let Location::Folder(root) = location {
            self.check_present().await?;
            let written = folder::write(root, path, text.into(), IfExists::Keep).await;
            written.map_err(|error| failure(location, "write to", &error))?;
            return Ok(self
                .get_plain(path)
                .await?
                .is_some_and(|found| found == text));
        }
        let (content, mode) = (text.to_owned().into(), PutMode::Create.into());
        match self.store.put_opts(&parsed(path)?, content, mode).await {
            Ok(_) => Ok(true),
            Err(error @ object_store::Error::AlreadyExists { .. }) => {
                // S3 also answers so while another request for the path is under way.
                let found = self.get_plain(path).await?;
                Ok(found.ok_or_else(|| failure(location, "write to", &error))? == text)
            }
            Err(error) => Err(failure(location, "write to", &error)),
        }
    }

    pub(crate) async fn delete(&self, paths: Vec<String>) -> Result<(), SqlError> {
        let parsed = paths.iter().map(|path| parsed(path));
        let parsed: Vec<Path> = parsed.collect::<Result<_, _>>()?;
        let mut deleted = self
            .store
            .delete_stream(futures::stream::iter(parsed).map(Ok).boxed());
        while let Some(outcome) = deleted.next().await {
            match outcome {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(failure(&self.access.location, "delete from", &error)),
            }
        }
        if let Location::Folder(root) = &self.access.location {
            for path in &paths {
                let path = root.join(path);
                let mut folders = path.ancestors().skip(1).take_while(|folder| folder != root);
                // It stops at the first folder that is not empty.
                drop(folders.try_for_each(std::fs::remove_dir));
            }
        }
        Ok(())
    }
}

fn replaced(location: &Location) -> SqlError {
    let message = format!("{location} holds other backups than when the job began");
    SqlError::new(SqlState::IO_ERROR, message)
}

/// The bytes of a file; `None` if there is none.
async fn read(store: &dyn ObjectStore, path: &Path) -> object_store::Result<Option<Bytes>> {
    match store.get(path).await {
        Ok(found) => found.bytes().await.map(Some),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

async fn read_marker(
    location: &Location,
    store: &dyn ObjectStore,
) -> Result<Option<Marker>, SqlError> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }
    let text = read(store, &parsed(MARKER)?).await;
    let Some(text) = text.map_err(|error| failure(location, "read from", &error))? else {
        return Ok(None);
    };
    let Versioned { format } =
        serde_json::from_slice(&text).map_err(|error| damaged(MARKER, error))?;
    check_format(format)?;
    serde_json::from_slice(&text).map_err(|error| damaged(MARKER, error))
}

pub(super) fn check_format(format: u32) -> Result<(), SqlError> {
    if format <= FORMAT {
        return Ok(());
    }
    let message =
        format!("the backup has format {format}, and this release reads formats up to {FORMAT}");
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Use a later release."))
}

async fn existing(location: &Location) -> Result<(Arc<dyn ObjectStore>, Marker), SqlError> {
    let none = || {
        SqlError::new(
            SqlState::UNDEFINED_FILE,
            format!("there are no backups in {location}"),
        )
        .with_detail(format!("The file {MARKER} is missing there."))
    };
    if matches!(location, Location::Folder(path) if !path.exists()) {
        return Err(none());
    }
    let store = location.store()?;
    let marker = read_marker(location, &*store).await?.ok_or_else(none)?;
    Ok((store, marker))
}
