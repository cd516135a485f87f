//! [`Witness`]: the file `witness`, which records what the engine's other files held at its last sync.
//!
//! Checksums do not show that a file is cut between two records, is missing, or is an older copy. The witness
//! does: it lists each journal with its synced prefix, and the version of each keyspace.
//!
//! fjall deletes a journal whenever its tables cover it, so a missing journal would prove nothing. Each journal
//! therefore has a second name, `NUMBER.kept`, until the witness no longer lists it.
//!
//! Invariant: versions at or after the recorded ones, with the recorded journals and all later ones, hold every
//! write. The file may lag behind the others and is never ahead of them, so it is rarely synced.
//!
//! ```text
//! witness = postcard of SyncedState ‖ CRC-32C of it (4) ‖ anything
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::journal::{Found, JournalPrefix, JournalReader};
use crate::shell::disk::{journal_path, journals, numbered_files, restart_journal};
use crate::shell::sync_directory;

const NAME: &str = "witness";
/// The extension of a journal's second name.
const KEPT: &str = "kept";
/// The file in which the releases of formats 1 to 3 record the synced sequence number. They leave the witness
/// alone, so it is outdated if this file exists.
pub(super) const EARLIER_MARK: &str = "synced";

/// The version of each keyspace, by its id.
pub(crate) type Versions = BTreeMap<u64, u64>;

/// A journal, as far as it is synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct SyncedJournal {
    pub(super) prefix: JournalPrefix,
    /// Its second name is durable. Some file systems allow none.
    pub(super) is_kept: bool,
}

/// The content of the witness.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct SyncedState {
    /// By their numbers.
    pub(super) journals: BTreeMap<u64, SyncedJournal>,
    pub(super) versions: Versions,
    /// The batches after the recorded ones have at least this sequence number. Tables may hold lower ones that are
    /// in no journal.
    pub(super) seqno_floor: u64,
    /// An ingestion may have added tables beyond that floor.
    pub(super) is_ingesting: bool,
}

impl SyncedState {
    /// `None` if the witness is missing, torn or outdated.
    pub(super) fn read(directory: &Path) -> Option<Self> {
        if directory.join(EARLIER_MARK).exists() {
            return None;
        }
        let stored = fs::read(directory.join(NAME)).ok()?;
        let (state, rest) = postcard::take_from_bytes(&stored).ok()?;
        let sum = crc32c::crc32c(stored.get(..stored.len() - rest.len())?);
        rest.starts_with(&sum.to_le_bytes()).then_some(state)
    }
}

/// The second name of a journal.
pub(super) fn kept_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number}.{KEPT}"))
}

/// Removes all that records how far the journals of a closed database were synced.
pub(super) fn discard_witness(directory: &Path) -> io::Result<()> {
    remove_if_present(&directory.join(NAME))?;
    remove_if_present(&directory.join(EARLIER_MARK))
}

/// The witness of an open database.
#[derive(Debug)]
pub(crate) struct Witness {
    directory: PathBuf,
    file: File,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
struct Progress {
    state: SyncedState,
    /// The sequence number after that of the last recorded batch.
    recorded_end: u64,
    /// The sequence number after a finished ingestion, until it is the floor.
    next_floor: Option<u64>,
}

impl Witness {
    /// Starts the witness of a database that has just been opened and synced. `prefixes` are its whole journals
    /// before that, and `seqno` is its next sequence number.
    pub(super) fn start(
        directory: &Path,
        prefixes: BTreeMap<u64, JournalPrefix>,
        seqno: u64,
        versions: impl Fn() -> Versions,
    ) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(false);
        let unkept = |(number, prefix)| {
            let is_kept = false;
            (number, SyncedJournal { prefix, is_kept })
        };
        let state = SyncedState {
            journals: prefixes.into_iter().map(unkept).collect(),
            versions: Versions::new(),
            seqno_floor: seqno,
            is_ingesting: false,
        };
        let witness = Self {
            directory: directory.to_owned(),
            file: options.open(directory.join(NAME))?,
            progress: Mutex::new(Progress {
                state: state.clone(),
                recorded_end: seqno,
                next_floor: None,
            }),
        };
        // In a copy of the directory the second names are files of their own, which would not grow.
        witness.write_durably(&state)?;
        for number in numbered_files(directory, KEPT)? {
            fs::remove_file(kept_path(directory, number))?;
        }
        remove_if_present(&directory.join(EARLIER_MARK))?;
        sync_directory(directory)?;
        // fjall flushes the recovered memtables meanwhile, and may delete each journal after it is listed.
        let mut retries = state.journals.len();
        while let Err(error) = witness.try_advance(seqno, &versions) {
            if error.kind() != io::ErrorKind::NotFound || retries == 0 {
                return Err(error);
            }
            retries -= 1;
        }
        witness.file.sync_data()?;
        Ok(witness)
    }

    /// Records that the batches below `seqno_end` are synced. After an error, such as a lack of file descriptors,
    /// the witness lags until the next call.
    pub(crate) fn advance(&self, seqno_end: u64, versions: impl FnOnce() -> Versions) {
        if let Err(error) = self.try_advance(seqno_end, versions) {
            tracing::debug!(%error, "could not record the synced state of the store");
        }
    }

    fn try_advance(&self, seqno_end: u64, versions: impl FnOnce() -> Versions) -> io::Result<()> {
        let mut progress = self.progress.lock();
        let (mut state, mut recorded_end) = (progress.state.clone(), progress.recorded_end);
        let present = journals(&self.directory)?;
        // After the listing: these versions cover the journals that are gone.
        state.versions.extend(versions());
        let gone = state
            .journals
            .extract_if(.., |number, _| !present.contains(number));
        let gone: Vec<u64> = gone.map(|(number, _)| number).collect();
        for number in present {
            let path = journal_path(&self.directory, number);
            let journal = state.journals.entry(number).or_default();
            journal.is_kept = journal.is_kept || self.keep(number);
            let mut reader = JournalReader::open(&path, journal.prefix)?;
            while let Found::Batch(seqno) = reader.next(seqno_end)? {
                recorded_end = recorded_end.max(seqno + 1);
            }
            journal.prefix = reader.prefix;
        }
        if let Some(floor) = progress.next_floor.filter(|floor| *floor <= seqno_end) {
            (state.seqno_floor, state.is_ingesting) = (floor, false);
        }
        if !gone.is_empty() {
            self.write_durably(&state)?;
            self.release(&gone)?;
        } else if state != progress.state {
            self.write(&state)?;
        }
        progress.next_floor.take_if(|_| !state.is_ingesting);
        (progress.state, progress.recorded_end) = (state, recorded_end);
        Ok(())
    }

    /// The number of journals whose space is not free, though fjall may have deleted them.
    pub(crate) fn journal_count(&self) -> usize {
        self.progress.lock().state.journals.len()
    }

    /// Must precede the tables of an ingestion. No batch may be written until [`Self::end_ingestion`].
    pub(crate) fn begin_ingestion(&self) -> io::Result<()> {
        let mut progress = self.progress.lock();
        (progress.state.is_ingesting, progress.next_floor) = (true, None);
        self.write_durably(&progress.state)
    }

    /// Records the tables of an ingestion, after which the next sequence number is `seqno`.
    pub(crate) fn end_ingestion(&self, seqno: u64, versions: impl FnOnce() -> Versions) {
        self.progress.lock().next_floor = Some(seqno);
        self.advance(seqno, versions);
    }

    /// Replaces the journals of a closed, fully flushed database with an empty one.
    pub(crate) fn clear_journals(&self) -> io::Result<()> {
        let mut progress = self.progress.lock();
        let Progress {
            state,
            recorded_end,
            ..
        } = &mut *progress;
        state.seqno_floor = state.seqno_floor.max(*recorded_end);
        let cleared = std::mem::take(&mut state.journals);
        self.write_durably(state)?;
        self.release(&Vec::from_iter(cleared.into_keys()))?;
        restart_journal(&self.directory)?;
        drop(progress);
        self.try_advance(0, Versions::new)
    }

    /// Gives a journal its second name; false if that fails.
    fn keep(&self, number: u64) -> bool {
        let path = journal_path(&self.directory, number);
        let linked = fs::hard_link(path, kept_path(&self.directory, number));
        let exists = linked.map_or_else(
            |error| error.kind() == io::ErrorKind::AlreadyExists,
            |()| true,
        );
        exists && sync_directory(&self.directory).is_ok()
    }

    /// Removes the second names of journals that the durable witness does not list.
    fn release(&self, numbers: &[u64]) -> io::Result<()> {
        for number in numbers {
            remove_if_present(&kept_path(&self.directory, *number))?;
        }
        sync_directory(&self.directory)
    }

    /// Overwrites the file in place, which needs no free space.
    fn write(&self, state: &SyncedState) -> io::Result<()> {
        let mut encoded = postcard::to_vec(state).map_err(io::Error::other)?;
        encoded.extend(crc32c::crc32c(&encoded).to_le_bytes());
        self.file.write_all_at(&encoded, 0)
    }

    fn write_durably(&self, state: &SyncedState) -> io::Result<()> {
        self.write(state)?;
        self.file.sync_data()
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
