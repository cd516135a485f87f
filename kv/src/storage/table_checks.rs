//! [`TableChecks`]: checks the tables of an open database, and remembers the first damaged one.
//!
//! lsm-tree checks each block that it reads, but its errors name no file, and those of a compaction reach only the
//! log. Such an error raises a *suspicion*, and the checksums of whole files then show which one is damaged.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use fjall::{AbstractTree, Keyspace, LsmError};
use lsm_tree::Table;

use crate::error::Error;
use crate::shell::disk_sensor;
use crate::shell::integrity::{CheckError, Damage, TableFile, is_bad_sector};

/// A read that fails looks through this many bytes of tables for the damaged one, so that its error can name it.
const SEARCHED_BY_READ_BYTES_MAX: u64 = 64 << 20;

/// The position of a table in a pass over all: the index of its keyspace, and its id.
pub(crate) type TablePosition = (usize, u64);

pub(crate) struct TableChecks {
    spaces: Vec<Keyspace>,
    found: OnceLock<Damage>,
    is_suspected: AtomicBool,
}

/// Whether an error means that a file has the wrong content, or is gone. An error of the device does not.
pub(super) fn is_damage(error: &fjall::Error) -> bool {
    match error {
        fjall::Error::Io(io) | fjall::Error::Storage(LsmError::Io(io)) => {
            io.raw_os_error().is_none() || io.kind() == std::io::ErrorKind::NotFound
        }
        fjall::Error::Locked | fjall::Error::Poisoned => false,
        _ => true,
    }
}

impl TableChecks {
    pub(super) fn new(spaces: Vec<Keyspace>) -> Self {
        Self {
            spaces,
            found: OnceLock::new(),
            is_suspected: AtomicBool::new(false),
        }
    }

    /// The first table that has failed its check.
    pub(crate) fn found(&self) -> Option<&Damage> {
        self.found.get()
    }

    /// Whether an error has hinted at damage since the last [`Self::search`].
    pub(crate) fn is_suspected(&self) -> bool {
        self.is_suspected.load(Ordering::Acquire)
    }

    /// Notes an error of a write. fjall answers `Poisoned` after any error of a compaction.
    pub(super) fn note_write_error(&self, error: &fjall::Error) {
        if is_damage(error) || matches!(error, fjall::Error::Poisoned) {
            self.is_suspected.store(true, Ordering::Release);
        }
    }

    /// Notes and converts an error of a read.
    #[cold]
    pub(super) fn read_error(&self, error: &fjall::Error) -> Error {
        if !is_damage(error) {
            if let fjall::Error::Io(io) | fjall::Error::Storage(LsmError::Io(io)) = error {
                disk_sensor::note_error("read the store", io);
                self.is_suspected
                    .fetch_or(is_bad_sector(io), Ordering::AcqRel);
            }
            let message = format!("could not read the data of the store: {error}");
            return Error::Storage { message };
        }
        if !self.is_suspected.swap(true, Ordering::AcqRel) {
            self.check_newest(SEARCHED_BY_READ_BYTES_MAX);
        }
        match self.found() {
            Some(damage) => damage.clone().into(),
            None => Error::Damaged {
                message: format!(
                    "a table of the store is damaged, and the node's log is about to name its file: {error}"
                ),
            },
        }
    }

    /// Checks the tables until one fails, and clears the suspicion. Blocks on the disk.
    pub(crate) fn search(&self) -> Option<&Damage> {
        self.check_newest(u64::MAX);
        self.is_suspected.store(false, Ordering::Release);
        self.found()
    }

    /// Checks the first table after `after`. Returns its position and size; `None` at the end of a pass. Blocks on
    /// the disk.
    pub(crate) fn check_next(&self, after: Option<TablePosition>) -> Option<(TablePosition, u64)> {
        let later = self
            .tables()
            .filter(|(position, _)| Some(*position) > after);
        let (position, table) = later.min_by_key(|(position, _)| *position)?;
        self.check(&table);
        Some((position, table.metadata.file_size))
    }

    /// The newest tables are those that compactions read.
    fn check_newest(&self, mut bytes_left: u64) {
        let mut tables: Vec<Table> = self.tables().map(|(_, table)| table).collect();
        tables.sort_by_key(|table| std::cmp::Reverse(table.get_highest_seqno()));
        for table in tables {
            if self.found().is_none() && table.metadata.file_size <= bytes_left {
                bytes_left -= table.metadata.file_size;
                self.check(&table);
            }
        }
    }

    /// The current tables. Each keeps its file from being deleted.
    fn tables(&self) -> impl Iterator<Item = (TablePosition, Table)> {
        self.spaces.iter().enumerate().flat_map(|(index, space)| {
            let version = space.tree.current_version();
            let tables = version.iter_tables();
            Vec::from_iter(tables.map(|table| ((index, table.id()), table.clone())))
        })
    }

    fn check(&self, table: &Table) {
        let file = TableFile {
            path: table.path.to_path_buf(),
            checksum: table.checksum().into_u128(),
        };
        match file.check() {
            Ok(_) => {}
            Err(CheckError::Damaged(damage)) => drop(self.found.set(damage)),
            Err(CheckError::Unchecked(error)) => tracing::warn!("a table is not checked: {error}"),
        }
    }
}
