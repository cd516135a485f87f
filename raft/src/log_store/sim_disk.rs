//! An in-memory disk that loses unsynced writes in a crash. It also simulates process kills, a full disk,
//! write errors and corruption.
//!
//! Writes stay pending until a sync. In a crash each sector of each pending write survives with
//! probability 1/2, drawn from a seeded generator. As in a real power failure, unsynced writes may be lost,
//! torn and reordered; synced data is safe.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::disk::{Disk, DiskFile};

/// The unit of atomic writes.
const SECTOR: usize = 512;

/// A bug that a test injects to verify that it is detected.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub enum PlantedBug {
    /// None.
    #[default]
    None,
    /// This fraction of syncs is acknowledged but skipped.
    SkipSync(f64),
}

/// A disk in memory. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

struct State {
    rng: SmallRng,
    bug: PlantedBug,
    /// Counts crashes and kills: handles from an earlier epoch are invalid.
    epoch: u64,
    files: BTreeMap<String, FileState>,
    syncs: u64,
    /// Bytes that may yet be allocated.
    space: u64,
    /// Failed retries on a full disk before the space limit is lifted; `None`: it is never lifted.
    retries_until_space: Option<u32>,
    fail_writes: bool,
    hangs: bool,
    /// The value of `syncs` at which the process is killed; `u64::MAX`: never.
    kill_at_sync: u64,
}

#[derive(Default)]
struct FileState {
    /// The contents visible to reads.
    visible: Vec<u8>,
    /// The synced contents.
    durable: Vec<u8>,
    /// The unsynced writes, oldest first: file offset and bytes.
    pending: Vec<(usize, Vec<u8>)>,
}

impl SimDisk {
    /// An empty disk.
    pub fn new(seed: u64) -> Self {
        let state = State {
            rng: SmallRng::seed_from_u64(seed),
            bug: PlantedBug::None,
            epoch: 0,
            files: BTreeMap::new(),
            syncs: 0,
            space: u64::MAX,
            retries_until_space: None,
            fail_writes: false,
            hangs: false,
            kill_at_sync: u64::MAX,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Injects a bug.
    pub fn plant(&self, bug: PlantedBug) {
        self.state.lock().bug = bug;
    }

    /// Simulates a power failure: each unsynced sector survives at random. Open handles become invalid.
    pub fn crash(&self) {
        let mut state = self.state.lock();
        let State { rng, files, .. } = &mut *state;
        for file in files.values_mut() {
            for (offset, bytes) in std::mem::take(&mut file.pending) {
                persist_random_sectors(rng, &mut file.durable, offset, &bytes);
            }
            file.visible = file.durable.clone();
        }
        state.epoch += 1;
    }

    /// Simulates a process kill: unsynced writes stay readable and pending; open handles become invalid.
    pub fn kill(&self) {
        self.state.lock().epoch += 1;
    }

    /// Kills the process during a later sync, after `syncs` others. A crash then tears that write.
    pub fn kill_after_syncs(&self, syncs: u64) {
        let mut state = self.state.lock();
        state.kill_at_sync = state.syncs + syncs + 1;
    }

    /// Syncs asked for so far.
    pub fn syncs(&self) -> u64 {
        self.state.lock().syncs
    }

    /// Lets no more than `bytes` be allocated.
    pub fn limit_space(&self, bytes: u64) {
        self.state.lock().space = bytes;
    }

    /// Lifts the space limit after `retries` failed retries on a full disk.
    pub fn space_returns_after(&self, retries: u32) {
        self.state.lock().retries_until_space = Some(retries);
    }

    /// Holds back the writes of a simulated log, or lets them go on.
    pub fn set_hanging(&self, hangs: bool) {
        self.state.lock().hangs = hangs;
    }

    /// Whether writes are held back.
    pub fn hangs(&self) -> bool {
        self.state.lock().hangs
    }

    pub(super) async fn wait_while_hanging(&self) {
        while self.hangs() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }

    /// Makes every write fail.
    pub fn fail_writes(&self, fail: bool) {
        self.state.lock().fail_writes = fail;
    }

    /// The contents of a file, including unsynced writes, for tests that corrupt them.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        self.state
            .lock()
            .files
            .get(name)
            .map(|file| file.visible.clone())
    }

    /// Replaces a file, to simulate corruption.
    pub fn overwrite(&self, name: &str, bytes: Vec<u8>) {
        let file = FileState {
            visible: bytes.clone(),
            durable: bytes,
            pending: Vec::new(),
        };
        self.state.lock().files.insert(name.to_owned(), file);
    }

    /// The names of all files, in order.
    pub fn names(&self) -> Vec<String> {
        self.state.lock().files.keys().cloned().collect()
    }

    /// Removes a file, to simulate its loss.
    pub fn remove(&self, name: &str) {
        self.state.lock().files.remove(name);
    }

    /// A disk with the same files, for a test that damages one of many copies.
    pub fn duplicate(&self, seed: u64) -> Self {
        let copy = Self::new(seed);
        let state = self.state.lock();
        for (name, file) in &state.files {
            copy.overwrite(name, file.visible.clone());
        }
        copy
    }

    /// A handle to the disk that is valid until the next crash or kill.
    pub(super) fn attach(&self) -> Arc<Attached> {
        let epoch = self.state.lock().epoch;
        Arc::new(Attached {
            state: Arc::clone(&self.state),
            epoch,
        })
    }
}

/// One process's handle to the disk; invalid after a crash or kill.
pub(super) struct Attached {
    state: Arc<Mutex<State>>,
    epoch: u64,
}

impl Attached {
    fn with<T>(&self, body: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        with(&self.state, self.epoch, body)
    }

    fn file(&self, name: &str) -> Arc<dyn DiskFile> {
        let (state, epoch) = (Arc::clone(&self.state), self.epoch);
        Arc::new(SimFile {
            state,
            name: name.to_owned(),
            epoch,
        })
    }
}

/// Runs `body` on the state, or fails if there has been a crash or kill since `epoch`.
fn with<T>(
    state: &Mutex<State>,
    epoch: u64,
    body: impl FnOnce(&mut State) -> io::Result<T>,
) -> io::Result<T> {
    let mut state = state.lock();
    if state.epoch != epoch {
        return Err(io::Error::other("the simulated machine has crashed"));
    }
    body(&mut state)
}

fn persist_random_sectors(rng: &mut SmallRng, durable: &mut [u8], offset: usize, bytes: &[u8]) {
    let mut at = 0;
    while at < bytes.len() {
        let sector_end = (offset + at) / SECTOR * SECTOR + SECTOR;
        let end = (sector_end - offset).min(bytes.len());
        let piece = bytes.get(at..end).unwrap_or_default();
        let target = durable.get_mut(offset + at..offset + end);
        if let Some(target) = target.filter(|_| rng.random_bool(0.5)) {
            target.copy_from_slice(piece);
        }
        at = end;
    }
}

/// Copies the part of `bytes` (at file offset `from`) that overlaps `target` (at file offset `start`).
fn copy_overlap(target: &mut [u8], start: usize, bytes: &[u8], from: usize) {
    let begin = from.max(start);
    let end = (from + bytes.len()).min(start + target.len());
    if begin < end
        && let Some(target) = target.get_mut(begin - start..end - start)
        && let Some(bytes) = bytes.get(begin - from..end - from)
    {
        target.copy_from_slice(bytes);
    }
}

impl Disk for Attached {
    fn open(&self, name: &str) -> io::Result<Option<Arc<dyn DiskFile>>> {
        let exists = self.with(|state| Ok(state.files.contains_key(name)))?;
        Ok(exists.then(|| self.file(name)))
    }

    fn create(&self, name: &str, length: u64) -> io::Result<Arc<dyn DiskFile>> {
        let bytes = usize::try_from(length).map_err(io::Error::other)?;
        self.with(|state| {
            state.space = state
                .space
                .checked_sub(length)
                .ok_or_else(|| io::Error::from(io::ErrorKind::StorageFull))?;
            let file = FileState {
                visible: vec![0; bytes],
                durable: vec![0; bytes],
                pending: Vec::new(),
            };
            state.files.insert(name.to_owned(), file);
            Ok(())
        })?;
        Ok(self.file(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.with(|state| Ok(state.files.keys().cloned().collect()))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.with(|state| {
            state.files.remove(name);
            Ok(())
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from("sim").join(name)
    }

    fn wait_for_space(&self) -> bool {
        let mut state = self.state.lock();
        match state.retries_until_space {
            None => return false,
            Some(0) => state.space = u64::MAX,
            Some(retries) => state.retries_until_space = Some(retries - 1),
        }
        true
    }
}

struct SimFile {
    state: Arc<Mutex<State>>,
    name: String,
    epoch: u64,
}

impl SimFile {
    fn with<T>(&self, body: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        with(&self.state, self.epoch, body)
    }

    /// Runs `body` as a sync, unless an injected bug skips it.
    fn synced(&self, body: impl FnOnce(&mut FileState)) -> io::Result<()> {
        self.with(|state| {
            state.syncs += 1;
            if state.syncs == state.kill_at_sync {
                state.epoch += 1;
                return Err(io::Error::other("simulated kill"));
            }
            if let PlantedBug::SkipSync(share) = state.bug
                && state.rng.random_bool(share)
            {
                return Ok(());
            }
            let file = state.files.get_mut(&self.name);
            body(file.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?);
            Ok(())
        })
    }

    fn with_file<T>(&self, body: impl FnOnce(&mut FileState) -> io::Result<T>) -> io::Result<T> {
        self.with(|state| {
            let file = state.files.get_mut(&self.name);
            body(file.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?)
        })
    }
}

impl DiskFile for SimFile {
    fn length(&self) -> io::Result<u64> {
        self.with_file(|file| Ok(file.visible.len() as u64))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.with_file(|file| {
            let from = usize::try_from(offset).map_err(io::Error::other)?;
            let source = file.visible.get(from..from + buffer.len());
            buffer.copy_from_slice(source.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with(|state| {
            if state.fail_writes {
                return Err(io::Error::other("simulated write error"));
            }
            Ok(())
        })?;
        self.with_file(|file| {
            let from = usize::try_from(offset).map_err(io::Error::other)?;
            let target = file.visible.get_mut(from..from + bytes.len());
            target
                .ok_or(io::ErrorKind::UnexpectedEof)?
                .copy_from_slice(bytes);
            file.pending.push((from, bytes.to_vec()));
            Ok(())
        })
    }

    fn write_durably_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(offset, bytes)?;
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        self.synced(|file| {
            file.pending.pop();
            // Earlier pending writes must not overwrite these bytes in a crash; the rest of them can still be
            // lost.
            for (earlier, pending) in &mut file.pending {
                copy_overlap(pending, *earlier, bytes, from);
            }
            copy_overlap(&mut file.durable, 0, bytes, from);
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.synced(|file| {
            for (offset, bytes) in std::mem::take(&mut file.pending) {
                copy_overlap(&mut file.durable, 0, &bytes, offset);
            }
        })
    }
}
