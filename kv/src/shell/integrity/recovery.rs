//! Checks a closed database against its checksums and its witness, and cuts the torn end of its journal.
//!
//! Blocks reach the disk in any order, so after a power failure the unsynced end of the newest journal may have a
//! hole. Its batches are not needed, since the Raft log replays them.
//!
//! Invariant: a journal is cut only after its synced prefix, and only if all files have passed their checks. A
//! database that passes holds a prefix of the batches that were written, with all that the witness records.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::path::{Path, PathBuf};

use super::journal::{Found, JournalPrefix, JournalReader};
use super::tree::{self, TableFile, TreeVersion};
use super::witness::{EARLIER_MARK, SyncedState, Versions, Witness, discard_witness, kept_path};
use super::{CheckError, Damage, damaged, unreadable};
use crate::error::Error;
use crate::shell::disk::{journal_path, journals};
use crate::shell::{cannot, sync_directory};

/// The content of fjall's file `version`.
const FJALL_FORMAT: &[u8] = b"FJL\x03";
/// A start reads whole tables up to this many bytes. The blocks of the others are checked as they are read.
const TABLE_BYTES_AT_START: u64 = 64 << 20;

/// Which tables a start reads whole.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum TableScope {
    /// The newest, up to [`TABLE_BYTES_AT_START`].
    #[default]
    Newest,
    /// These, and the one with this path within the database's directory, which has failed a check before.
    AndSuspect(PathBuf),
    /// None.
    Skipped,
}

/// A database that has passed the checks that precede its opening.
#[derive(Debug, Default)]
pub(crate) struct CheckedFiles {
    directory: PathBuf,
    prefixes: BTreeMap<u64, JournalPrefix>,
    /// No table may hold this sequence number or a higher one; `None` if that is not known.
    seqno_end: Option<u64>,
}

/// Checks the database in `directory`, if there is one. Blocks on the disk.
pub(crate) fn check_files(
    directory: &Path,
    scope: &TableScope,
) -> Result<CheckedFiles, CheckError> {
    let mut checked = CheckedFiles {
        directory: directory.to_owned(),
        ..CheckedFiles::default()
    };
    let format = directory.join("version");
    // fjall creates that file before its first keyspace.
    if !format.exists() && !tree::folder_of(directory, 0).exists() {
        return Ok(checked);
    }
    if fs::read(&format).map_err(unreadable(&format))? != FJALL_FORMAT {
        return Err(damaged(&format, "it does not name the format of the store"));
    }
    let witnessed = SyncedState::read(directory);
    let (versions, tables) = check_trees(directory, witnessed.as_ref())?;
    check_tables(directory, &tables, scope)?;
    let witnessed = match witnessed {
        Some(state) => restore_journals(directory, state, &versions)?,
        None => None,
    };
    checked.check_journals(witnessed.as_ref())?;
    let prepared = checked.prepare();
    prepared.map_err(|error| CheckError::Unchecked(cannot("recover", directory, &error)))?;
    Ok(checked)
}

/// Makes the *copy* of a database openable if a journal is damaged: it cuts each journal at its first bad batch, and
/// drops the witness. Returns that damage. The tables may still hold some of the dropped batches. Blocks on the disk.
pub(crate) fn cut_damaged_journal(directory: &Path) -> Result<Option<Damage>, Error> {
    let Err(CheckError::Damaged(damage)) = check_files(directory, &TableScope::Skipped) else {
        return Ok(None);
    };
    if damage.path.extension().is_none_or(|kind| kind != "jnl") {
        return Ok(None);
    }
    let cut = || {
        let (numbers, mut seqno_min) = (journals(directory)?, 0);
        let (first, last) = (numbers.first().unwrap_or(&0), numbers.last().unwrap_or(&0));
        for number in *first..=*last {
            let path = journal_path(directory, number);
            let file = OpenOptions::new().create(true).append(true).open(&path)?;
            let mut reader = JournalReader::open(&path, JournalPrefix::default())?;
            let mut whole = reader.prefix;
            while let Found::Batch(seqno) = reader.next(u64::MAX)?
                && seqno >= seqno_min
            {
                (whole, seqno_min) = (reader.prefix, seqno + 1);
            }
            file.set_len(whole.bytes)?;
        }
        discard_witness(directory)
    };
    cut().map_err(|error| cannot("cut the journal in", directory, &error))?;
    Ok(Some(damage))
}

/// Reads all tables of a closed database, to find the one that keeps it from opening. Blocks on the disk.
pub(crate) fn check_all_tables(directory: &Path) -> Result<(), CheckError> {
    let (_, tables) = check_trees(directory, None)?;
    tables.iter().try_for_each(|table| table.check().map(drop))
}

/// Returns the versions of the keyspaces and their tables, the newest of each first.
fn check_trees(
    directory: &Path,
    witnessed: Option<&SyncedState>,
) -> Result<(Versions, Vec<TableFile>), CheckError> {
    let mut required = witnessed.map_or_else(Versions::new, |state| state.versions.clone());
    let listed = tree::keyspaces(directory);
    let mut listed = listed.map_err(unreadable(&directory.join("keyspaces")))?;
    listed.pop_if(|last| tree::is_unfinished(&tree::folder_of(directory, *last)));
    for keyspace in listed {
        required.entry(keyspace).or_default();
    }
    let (mut versions, mut tables) = (Versions::new(), Vec::new());
    for (keyspace, version_min) in required {
        let folder = tree::folder_of(directory, keyspace);
        let version = TreeVersion::read(&folder)?;
        if version.id < version_min {
            let reason = format!(
                "it is an older copy: it names version {}, and the store had reached {version_min}",
                version.id
            );
            return Err(damaged(&folder.join("current"), reason));
        }
        // A killed process may have renamed `current` without a sync, and the witness is about to record it.
        sync_directory(&folder).map_err(unreadable(&folder))?;
        versions.insert(keyspace, version.id);
        tables.extend(version.tables.into_iter().enumerate());
    }
    tables.sort_by_key(|(rank, _)| *rank);
    Ok((
        versions,
        tables.into_iter().map(|(_, table)| table).collect(),
    ))
}

fn check_tables(
    directory: &Path,
    tables: &[TableFile],
    scope: &TableScope,
) -> Result<(), CheckError> {
    let (mut bytes_left, suspect) = match scope {
        TableScope::Newest => (TABLE_BYTES_AT_START, None),
        TableScope::AndSuspect(path) => (TABLE_BYTES_AT_START, Some(directory.join(path))),
        TableScope::Skipped => (0, None),
    };
    for table in tables {
        let metadata = fs::metadata(&table.path).map_err(unreadable(&table.path))?;
        if metadata.len() < bytes_left || suspect.as_ref() == Some(&table.path) {
            bytes_left = bytes_left.saturating_sub(table.check()?);
        }
    }
    Ok(())
}

/// Gives the recorded journals that are missing their first names back, from the newest. Returns the state without
/// those that fjall may have deleted, and `None` if the witness turns out to be an older copy.
fn restore_journals(
    directory: &Path,
    mut state: SyncedState,
    versions: &Versions,
) -> Result<Option<SyncedState>, CheckError> {
    let present = journals(directory).map_err(unreadable(directory))?;
    let mut oldest = present.first().copied().unwrap_or(u64::MAX);
    for (number, journal) in state.journals.clone().into_iter().rev() {
        if present.contains(&number) {
            continue;
        }
        let (path, kept) = (
            journal_path(directory, number),
            kept_path(directory, number),
        );
        let is_last = present.last().is_none_or(|last| *last < number);
        if kept.exists() && (is_last || oldest <= number + 1) {
            fs::hard_link(&kept, &path).map_err(unreadable(&kept))?;
            oldest = oldest.min(number);
        } else if is_last || (journal.is_kept && *versions == state.versions) {
            return Err(damaged(&path, "the file is missing"));
        } else if journal.is_kept && !kept.exists() {
            // A flush has followed this witness, and so has another witness.
            return Ok(None);
        } else {
            state.journals.remove(&number);
        }
    }
    Ok(Some(state))
}

/// The sequence number below which an earlier release has synced all batches.
fn read_earlier_mark(directory: &Path) -> Option<u64> {
    let mark = fs::read(directory.join(EARLIER_MARK)).ok()?;
    let (seqno, sum) = mark.split_first_chunk::<8>()?;
    (crc32c::crc32c(seqno).to_le_bytes() == sum).then(|| u64::from_le_bytes(*seqno))
}

impl CheckedFiles {
    fn check_journals(&mut self, witnessed: Option<&SyncedState>) -> Result<(), CheckError> {
        let directory = &self.directory;
        let numbers = journals(directory).map_err(unreadable(directory))?;
        let (Some(first), Some(last)) = (numbers.first(), numbers.last()) else {
            return Err(damaged(directory, "it has no journal"));
        };
        let floor = witnessed.map_or(0, |state| state.seqno_floor);
        let last_synced = witnessed.and_then(|state| state.journals.keys().last());
        let (mut seqno_min, mut has_batches) = (0, false);
        for number in *first..=*last {
            let path = journal_path(directory, number);
            let synced = witnessed.and_then(|state| state.journals.get(&number));
            let synced = synced.map_or_else(JournalPrefix::default, |journal| journal.prefix);
            // A journal before the recorded ones is left from an interrupted removal.
            let is_recent = last_synced.is_some_and(|last| number >= *last);
            let own_floor = if is_recent { floor } else { 0 };
            let (reader, end) = check_journal(&path, synced, own_floor, &mut seqno_min)?;
            let whole = reader.prefix;
            let is_torn_end = match end {
                _ if number < *last => reader.ends_cleanly().map_err(unreadable(&path))?,
                Found::BadBatch(seqno) => read_earlier_mark(directory) <= Some(seqno),
                Found::Batch(_) | Found::Nothing => true,
            };
            if !is_torn_end {
                return Err(bad_record(&path, whole));
            }
            has_batches |= whole.bytes > 0;
            self.prefixes.insert(number, whole);
        }
        // Without a batch, the tables may hold those of a journal that the witness never saw.
        let is_known = witnessed.is_some_and(|state| has_batches && !state.is_ingesting);
        self.seqno_end = is_known.then_some(seqno_min.max(floor));
        Ok(())
    }

    /// Cuts the newest journal after its last whole batch, and creates the lock file that fjall expects.
    fn prepare(&self) -> std::io::Result<()> {
        let lock = self.directory.join("lock");
        if !lock.exists() {
            File::create(lock)?;
        }
        if let Some((number, whole)) = self.prefixes.last_key_value() {
            let path = journal_path(&self.directory, *number);
            let file = OpenOptions::new().write(true).open(path)?;
            if file.metadata()?.len() > whole.bytes {
                file.set_len(whole.bytes)?;
                file.sync_all()?;
            }
        }
        Ok(())
    }

    /// Completes the checks once the database is open and synced, and starts its witness. `in_tables` is the
    /// highest sequence number in its tables, and `seqno` its next one.
    pub(crate) fn start_witness(
        self,
        in_tables: Option<u64>,
        seqno: u64,
        versions: impl Fn() -> Versions,
    ) -> Result<Witness, Error> {
        let directory = &self.directory;
        // fjall syncs the journal before a flush, which the witness does not record.
        if let (Some(end), Some((number, _))) = (self.seqno_end, self.prefixes.last_key_value())
            && in_tables >= Some(end)
        {
            let reason =
                "it ends before writes that the tables hold, or the next journal is missing";
            return Err(damaged(&journal_path(directory, *number), reason).into());
        }
        let own = TreeVersion::read(&tree::folder_of(directory, 0))?.id;
        let all_versions = || versions().into_iter().chain([(0, own)]).collect();
        Witness::start(directory, self.prefixes, seqno, all_versions)
            .map_err(|error| cannot("write the witness in", directory, &error))
    }
}

fn bad_record(path: &Path, whole: JournalPrefix) -> CheckError {
    let reason = format!(
        "the synced record at offset {} is missing or fails its checksum",
        whole.bytes
    );
    damaged(path, reason)
}

/// Reads the whole batches of a journal, which must begin with `synced`. Their sequence numbers must ascend from
/// `seqno_min`, and after `synced` from `floor`. Also returns what follows them.
fn check_journal(
    path: &Path,
    synced: JournalPrefix,
    floor: u64,
    seqno_min: &mut u64,
) -> Result<(JournalReader, Found), CheckError> {
    let mut reader =
        JournalReader::open(path, JournalPrefix::default()).map_err(unreadable(path))?;
    let mut is_beyond_synced = synced.bytes == 0;
    loop {
        let before = reader.prefix;
        let seqno = match reader.next(u64::MAX).map_err(unreadable(path))? {
            Found::Batch(seqno) => seqno,
            end if is_beyond_synced => return Ok((reader, end)),
            _ => return Err(bad_record(path, before)),
        };
        if seqno < *seqno_min || (is_beyond_synced && seqno < floor) {
            let reason = format!("the record at offset {} is out of order", before.bytes);
            return Err(damaged(path, reason));
        }
        *seqno_min = seqno + 1;
        if !is_beyond_synced && reader.prefix.bytes >= synced.bytes {
            if reader.prefix != synced {
                return Err(damaged(path, "its records are not those that were synced"));
            }
            is_beyond_synced = true;
        }
    }
}
