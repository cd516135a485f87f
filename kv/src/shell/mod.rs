//! The interface to the operating system and the async runtime: the only module of this crate that spawns
//! tasks and threads, draws entropy or accesses files directly (the engine does so through fjall). This file
//! has [`Runtime`], for tasks and timers, and the lock and format check of the data directory.
//!
//! * `completion`: futures that finish even if their caller is cancelled.
//! * `Volume`: the store's file system. `flush_space`: blocks writes whose flush would not fit on it.
//! * `DiskSensor`: shows the disk's pending operations and errors. `own_thread`: a task apart from the runtime.
//! * `copy`: copies the directory of a stopped store.
//! * `integrity`: checks the engine's files. `store_files`: the files with which a damaged store is rebuilt.
//! * `scratch`: temporary files for spilled data. `spool`: the files of incoming Raft snapshots.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this module makes the system calls"
)]

mod completion;
pub(crate) mod copy;
pub(crate) mod disk;
pub(crate) mod disk_sensor;
pub(crate) mod flush_space;
pub(crate) mod integrity;
mod own_thread;
pub(crate) mod scratch;
pub(crate) mod spool;
pub(crate) mod store_files;

pub use disk::Volume;
pub use disk_sensor::{DiskSample, DiskSensor, PendingIo};
pub use scratch::{Scratch, ScratchFile};

use std::fs::{self, File, OpenOptions};
use std::future::Future;
use std::io::{self, Read, Seek, Write};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fs2::FileExt;
use pontoon_raft::Clock;
use pontoon_raft::shell::SystemClock;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

use crate::error::Error;

/// The runtime on which a node runs. Its timers work for callers on any executor.
#[derive(Clone, Debug)]
pub struct Runtime {
    handle: Handle,
    began: tokio::time::Instant,
    /// Includes the time that the machine was suspended, unlike the timers. `None` on a
    /// single-threaded runtime, whose clock may be simulated.
    clock: Option<Arc<SystemClock>>,
}

impl Runtime {
    /// The runtime of the calling task.
    ///
    /// # Errors
    /// [`Error::Unavailable`] outside of a runtime.
    pub fn current() -> Result<Self, Error> {
        let handle = Handle::try_current().map_err(|error| Error::Unavailable {
            message: error.to_string(),
        })?;
        let simulated = handle.runtime_flavor() == RuntimeFlavor::CurrentThread;
        Ok(Self {
            handle,
            began: tokio::time::Instant::now(),
            clock: (!simulated).then(SystemClock::new),
        })
    }

    /// Monotonic time since an arbitrary point before [`Self::current`] was called. It keeps
    /// advancing while the machine is suspended, so that a node's lease also expires during a suspension.
    pub fn monotonic(&self) -> Duration {
        if let Some(clock) = &self.clock {
            return Duration::from_nanos(clock.boottime_ns());
        }
        let _context = self.handle.enter();
        tokio::time::Instant::now().saturating_duration_since(self.began)
    }

    /// Waits.
    pub async fn sleep(&self, duration: Duration) {
        let sleep = {
            let _context = self.handle.enter();
            tokio::time::sleep(duration)
        };
        sleep.await;
    }

    /// Lets the other ready tasks of this thread run.
    pub(crate) async fn yield_now(&self) {
        tokio::task::yield_now().await;
    }

    /// Waits for `future`, at most for `duration`; `None` when it took longer.
    pub async fn timeout<T>(
        &self,
        duration: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let timeout = {
            let _context = self.handle.enter();
            tokio::time::timeout(duration, future)
        };
        timeout.await.ok()
    }

    /// Runs `future` as a task and waits for it; `None` if the runtime is shutting down or the task panics.
    pub async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.handle.spawn(future).await.ok()
    }

    /// Starts a task.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.handle.spawn(future)
    }

    /// Runs `body` on a blocking thread, or inline on a single-threaded runtime so that the
    /// simulator stays deterministic. Returns `None` if the runtime is shutting down or the thread
    /// panics.
    pub async fn blocking<T: Send + 'static>(
        &self,
        body: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        match self.handle.runtime_flavor() {
            RuntimeFlavor::CurrentThread => Some(body()),
            _ => self.handle.spawn_blocking(body).await.ok(),
        }
    }

    /// Starts [`Self::blocking`] without waiting for it.
    pub(crate) fn spawn_blocking(&self, body: impl FnOnce() + Send + 'static) {
        match self.handle.runtime_flavor() {
            RuntimeFlavor::CurrentThread => drop(self.spawn(async { body() })),
            _ => drop(self.handle.spawn_blocking(body)),
        }
    }

    /// [`Self::blocking`] for work that the caller relies on: a cancelled or panicked task is an error.
    pub(crate) async fn try_blocking<T: Send + 'static>(
        &self,
        body: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.blocking(body).await.unwrap_or_else(|| {
            let message = "a write to the store was interrupted".to_owned();
            Err(Error::Unavailable { message })
        })
    }
}

/// A runtime on a dedicated thread, for in-memory stores whose callers may use any executor.
pub(crate) struct OwnRuntime {
    stop: Option<tokio::sync::oneshot::Sender<()>>,
}

impl OwnRuntime {
    /// Starts the thread, runs `start` on it and returns its result.
    pub(crate) fn start<T: Send + 'static, F>(
        start: impl FnOnce() -> F + Send + 'static,
    ) -> Result<(Self, T), Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let (sender, receiver) = std::sync::mpsc::channel();
        let unavailable = |message: String| Error::Unavailable { message };
        let body = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build();
            let runtime = match runtime {
                Ok(runtime) => runtime,
                Err(error) => {
                    let _ = sender.send(Err(unavailable(error.to_string())));
                    return;
                }
            };
            runtime.block_on(async {
                let _ = sender.send(start().await);
                let _ = stopped.await;
            });
        };
        std::thread::Builder::new()
            .name("pontoon-memory".into())
            .spawn(body)
            .map_err(|error| unavailable(error.to_string()))?;
        let started = receiver
            .recv()
            .map_err(|error| unavailable(error.to_string()))??;
        Ok((Self { stop: Some(stop) }, started))
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(());
        }
    }
}

/// A random odd number below 2^63, and so never zero.
pub(crate) fn random_id() -> u64 {
    rand::random::<u64>() >> 1 | 1
}

/// Blocks the thread until `condition` returns true; returns false on timeout.
pub(crate) fn wait_for(at_most: Duration, condition: impl Fn() -> bool) -> bool {
    const STEP: Duration = Duration::from_millis(1);
    let mut left = at_most;
    while !condition() {
        if left < STEP {
            return false;
        }
        std::thread::sleep(STEP);
        left -= STEP;
    }
    true
}

/// Aborts the process: the disk has failed and its contents are unknown, or they contradict what
/// this node has acknowledged.
pub(crate) fn abort(message: &str) -> ! {
    tracing::error!("exiting because the store has failed: {message}");
    disk_sensor::note_fatal(message);
    std::process::abort()
}

/// The latest format of a data directory. One of format N may hold the forms of cluster version N.
const FORMAT: u32 = 4;
/// The format to which opening the store migrates format 1.
const FORMAT_MIGRATED: u32 = 2;

/// The line of the file `VERSION` that names a format.
fn format_line(format: u32) -> String {
    format!("pontoon {format}")
}

/// The format that the content of `VERSION` names, if this release reads it.
fn known_format(found: &str) -> Option<u32> {
    (1..=FORMAT).find(|format| found.trim() == format_line(*format))
}

/// A data directory that this process has locked exclusively.
#[derive(Debug)]
pub(crate) struct DataDirectory {
    path: PathBuf,
    /// Holds the lock.
    _lock: File,
}

/// The error for a failed `action` on `path`.
fn cannot(action: &str, path: &Path, error: &io::Error) -> Error {
    if disk::is_full(error) {
        return Error::DiskFull;
    }
    Error::Storage {
        message: format!("could not {action} {}: {error}", path.display()),
    }
}

impl DataDirectory {
    /// Locks a directory and checks its format, creating it if necessary.
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        fs::create_dir_all(path).map_err(|error| cannot("create", path, &error))?;
        let lock = lock(path)?;
        let version = path.join("VERSION");
        let found = fs::read(&version).map(|found| String::from_utf8_lossy(&found).into_owned());
        let names_a_format = found.as_ref().is_ok_and(|found| {
            let number = found.trim().strip_prefix("pontoon ");
            number.is_some_and(|number| number.parse::<NonZeroU32>().is_ok())
        });
        match found {
            // The record shows that this is a store. The cluster version still keeps out an earlier release.
            _ if !names_a_format && store_files::StoreFiles::new(path).read_node().is_some() => {
                tracing::warn!(
                    "{} is damaged or missing, and is written again",
                    version.display()
                );
                write_durably(path, &version, &format_line(FORMAT))?;
            }
            Ok(found) if known_format(&found) >= Some(FORMAT_MIGRATED) => {}
            // Marked before the first change, so that an older release never opens a migrated store.
            Ok(found) if known_format(&found).is_some() => {
                write_durably(path, &version, &format_line(FORMAT_MIGRATED))?;
            }
            Ok(found) => {
                let message = format!(
                    "data directory {} was written by another version: its format is \"{}\", \
                     this program reads \"pontoon {FORMAT}\"; start the version that wrote it",
                    path.display(),
                    found.trim().chars().take(40).collect::<String>()
                );
                return Err(Error::Storage { message });
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                refuse_foreign(path)?;
                write_durably(path, &version, &format_line(FORMAT))?;
            }
            Err(error) => return Err(cannot("read", &version, &error)),
        }
        Ok(Self {
            path: path.to_path_buf(),
            _lock: lock,
        })
    }

    /// Makes the releases before `format` refuse the directory. The format never falls. Blocks on the disk.
    pub(crate) fn mark_format(&self, format: u32) -> Result<(), Error> {
        let version = self.join("VERSION");
        if !fs::read_to_string(&version).is_ok_and(|found| known_format(&found) >= Some(format)) {
            return write_durably(&self.path, &version, &format_line(format));
        }
        // An earlier attempt may have ended between its rename and its sync.
        let synced = File::open(&self.path).and_then(|directory| directory.sync_all());
        synced.map_err(|error| cannot("sync", &self.path, &error))
    }

    /// A directory within it.
    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

/// Makes the names in a directory durable.
fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn lock(path: &Path) -> Result<File, Error> {
    let file = path.join("LOCK");
    let mut lock = OpenOptions::new()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(&file)
        .map_err(|error| cannot("open", &file, &error))?;
    if lock.try_lock_exclusive().is_err() {
        let mut owner = String::new();
        let _ = lock.read_to_string(&mut owner);
        let owner = match owner.trim() {
            "" => String::new(),
            pid => format!(" (process {pid})"),
        };
        let message = format!(
            "data directory {} is in use by another process{owner}; \
             stop it first or choose another directory",
            path.display()
        );
        return Err(Error::Storage { message });
    }
    // Overwrite, then truncate: on a full disk a block that is freed first may not be available again.
    let owner = std::process::id().to_string();
    let written = lock
        .rewind()
        .and_then(|()| lock.write_all(owner.as_bytes()))
        .and_then(|()| lock.set_len(owner.len() as u64));
    written.map_err(|error| cannot("write", &file, &error))?;
    Ok(lock)
}

/// A directory without our version file must be empty, or it is not ours.
fn refuse_foreign(path: &Path) -> Result<(), Error> {
    let entries = fs::read_dir(path).map_err(|error| cannot("read", path, &error))?;
    for entry in entries {
        let name = entry
            .map_err(|error| cannot("read", path, &error))?
            .file_name();
        if name != "LOCK" && name != "VERSION.new" && name != "lost+found" {
            let message = format!(
                "directory {} is not empty and is not a data directory (it holds {}); choose an \
                 empty one",
                path.display(),
                name.display()
            );
            return Err(Error::Storage { message });
        }
    }
    Ok(())
}

fn write_durably(directory: &Path, path: &Path, content: &str) -> Result<(), Error> {
    let new = path.with_extension("new");
    let write = || -> io::Result<()> {
        let mut file = File::create(&new)?;
        writeln!(file, "{content}")?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|error| cannot("write", path, &error))
}
