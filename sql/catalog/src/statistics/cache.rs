//! [`StatisticsCache`]: the statistics and current sizes of the tables, as one node knows them.
//!
//! A size is the last count, by a sample or a full scan, plus the rows that this node has added since.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use pontoon_kv::RowChanges;
use pontoon_types::Oid;

use super::table::TableStatistics;

/// A table is sampled again after this many changed rows, plus [`CHANGED_SHARE`] of its rows.
pub const CHANGED_ROWS_MIN: u64 = 500;
const CHANGED_SHARE: f64 = 0.1;
/// A table without statistics is planned with at least this many rows, since it may be about to grow.
const UNSAMPLED_ROWS_MIN: f64 = 1_000.0;
/// Up to this many rows, DataFusion's set-up costs more than it saves.
const SMALL_ROWS_MAX: f64 = 500.0;
/// Each time this many tables have been added, those without stored statistics are forgotten.
const ADDED_TABLES_MAX: usize = 4_096;

/// What the planner knows about a table.
#[derive(Clone, Debug, Default)]
pub struct TableEstimate {
    /// Its rows now, if they have been counted.
    pub counted: Option<f64>,
    /// The rows that this node has added since its start.
    pub growth: f64,
    pub statistics: Option<Arc<TableStatistics>>,
}

impl TableEstimate {
    /// The rows to plan for.
    pub fn rows(&self) -> f64 {
        let least = if self.statistics.is_some() {
            1.0
        } else {
            UNSAMPLED_ROWS_MIN
        };
        self.counted.unwrap_or(self.growth).max(least)
    }

    /// Whether the table is known to be too small for batches.
    pub fn is_small(&self) -> bool {
        self.counted.is_some_and(|rows| rows <= SMALL_ROWS_MAX)
    }
}

#[derive(Default)]
struct KnownTable {
    statistics: Option<Arc<TableStatistics>>,
    /// The revision of the stored statistics; 0 if there are none.
    revision: u64,
    /// [`RowChanges::changed`] at the last stored sample.
    changed: u64,
    /// The last count, less [`RowChanges::growth`] at that time.
    base_rows: Option<f64>,
}

/// The tables of a node, by storage id.
#[derive(Default)]
pub struct StatisticsCache {
    tables: RwLock<HashMap<u32, KnownTable>>,
    /// The tables, with their databases, that were planned without statistics or with those of another size.
    doubtful: Mutex<BTreeMap<u32, Oid>>,
    is_used: AtomicBool,
    /// The last revision that is loaded.
    pub(super) revision: Mutex<u64>,
}

impl std::fmt::Debug for StatisticsCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StatisticsCache")
    }
}

fn exceeds_threshold(changed: f64, statistics: Option<&TableStatistics>) -> bool {
    changed >= CHANGED_ROWS_MIN as f64 + statistics.map_or(0.0, |known| known.rows * CHANGED_SHARE)
}

impl StatisticsCache {
    fn update(&self, storage: u32, change: impl FnOnce(&mut KnownTable)) {
        let mut tables = self.tables.write();
        if tables.len().is_multiple_of(ADDED_TABLES_MAX) && !tables.contains_key(&storage) {
            tables.retain(|_, known| known.revision > 0);
        }
        change(tables.entry(storage).or_default());
    }

    /// The statistics of a table.
    pub fn of(&self, storage: u32) -> Option<Arc<TableStatistics>> {
        self.tables.read().get(&storage)?.statistics.clone()
    }

    /// The estimate for a table of `database` that has had these changes.
    pub fn estimate(&self, database: Oid, storage: u32, changes: RowChanges) -> TableEstimate {
        self.is_used.store(true, Ordering::Relaxed);
        let known = self
            .tables
            .read()
            .get(&storage)
            .map(|known| (known.base_rows, known.statistics.clone()));
        let is_new = known.is_none();
        let (growth, (base_rows, statistics)) = (changes.growth as f64, known.unwrap_or_default());
        let counted = base_rows.map(|rows| (rows + growth).max(0.0));
        let sampled = statistics.as_ref().map_or(0.0, |known| known.rows);
        if is_new {
            self.update(storage, |_| {});
        }
        if is_new
            || counted.is_some_and(|rows| {
                exceeds_threshold((rows - sampled).abs(), statistics.as_deref())
            })
        {
            self.doubtful.lock().insert(storage, database);
        }
        TableEstimate {
            counted,
            growth,
            statistics,
        }
    }

    /// Records the number of rows that a full scan has found after these changes.
    pub fn note_count(&self, storage: u32, rows: usize, changes: RowChanges) {
        self.update(storage, |known| {
            known.base_rows = Some(rows as f64 - changes.growth as f64)
        });
    }

    /// Installs statistics that were sampled after these changes. `revision` is `None` if they are not stored.
    pub fn install(
        &self,
        storage: u32,
        statistics: TableStatistics,
        revision: Option<u64>,
        changes: RowChanges,
    ) {
        self.update(storage, |known| {
            match revision {
                Some(revision) if revision <= known.revision => return,
                Some(revision) => (known.revision, known.changed) = (revision, changes.changed),
                None => {}
            }
            known.base_rows = Some(statistics.rows - changes.growth as f64);
            known.statistics = Some(Arc::new(statistics));
        });
    }

    /// Forgets the tables whose statistics are not among those `stored` at `revision`. Returns the storage ids and
    /// revisions of those to load.
    pub(super) fn reconcile(
        &self,
        mut stored: BTreeMap<u32, u64>,
        revision: u64,
    ) -> BTreeMap<u32, u64> {
        let mut tables = self.tables.write();
        tables.retain(|storage, known| {
            !(1..=revision).contains(&known.revision) || stored.contains_key(storage)
        });
        stored.retain(|storage, revision| {
            tables
                .get(storage)
                .is_none_or(|known| known.revision < *revision)
        });
        stored
    }

    /// Forgets a table that is dropped.
    pub fn forget(&self, storage: u32) {
        self.tables.write().remove(&storage);
    }

    /// Whether a table has changed enough to be sampled again.
    pub fn is_stale(&self, storage: u32, changes: RowChanges) -> bool {
        let tables = self.tables.read();
        let Some(known) = tables.get(&storage) else {
            return exceeds_threshold(changes.changed as f64, None);
        };
        let sampled = known
            .statistics
            .as_ref()
            .map_or(0.0, |statistics| statistics.rows);
        let drift = known
            .base_rows
            .map_or(0.0, |rows| (rows + changes.growth as f64 - sampled).abs());
        let changed = changes.changed.saturating_sub(known.changed) as f64;
        exceeds_threshold(changed.max(drift), known.statistics.as_deref())
    }

    /// Takes the tables whose statistics the planner has found missing or of another size.
    pub fn take_doubtful(&self) -> BTreeMap<u32, Oid> {
        std::mem::take(&mut self.doubtful.lock())
    }

    /// Whether the planner has asked for an estimate since the last call.
    pub fn take_use(&self) -> bool {
        self.is_used.swap(false, Ordering::Relaxed)
    }
}
