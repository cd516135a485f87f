//! What a statement runs with, and what all statements of a node share.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use datafusion::execution::TaskContext;
use datafusion::execution::disk_manager::DiskManager;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::prelude::SessionConfig;
use parking_lot::{Mutex, RwLock};
use pontoon_kv::{Db, Txn};

use crate::bind::BindContext;
use crate::bind::tree::Expr;
use crate::catalog::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use crate::error::SqlError;
use crate::table::Layout;
use crate::types::Datum;
use crate::types::registry::EvalContext;

use super::integrity::{Deferred, Events};
use super::memory::QueryMemory;
use super::remote::{Account, Fellows, Number};
use super::spill::SpillFiles;
use super::vector::batch_size::BATCH_ROWS;
use super::vector::cache::ColumnCache;

/// What one execution of a statement runs with. Cheap to clone.
#[derive(Clone)]
pub struct ExecContext {
    /// The transaction.
    pub txn: Txn,
    /// What it sees of the catalog.
    pub catalog: Arc<CatalogSnapshot>,
    /// What functions may know.
    pub eval: Arc<dyn EvalContext>,
    /// Values of the parameters.
    pub params: Arc<[Datum]>,
    /// What all statements share.
    pub runtime: Arc<Runtime>,
    /// Whether compiled key access may be used.
    pub fast_path: bool,
    /// Whether other nodes do parts of a query.
    pub distribute: bool,
    /// Bytes of a side of a join that are sent to every node that does a part of it, at most.
    pub broadcast_max: usize,
    /// Keeps account of those parts, where somebody wants to see what becomes of them.
    pub account: Option<Arc<Account>>,
    /// The checks that wait for the end of the transaction.
    pub deferred: Arc<Deferred>,
    /// What is checked at the end of the statement; `None` where nothing is.
    pub events: Option<Arc<Events>>,
}

impl ExecContext {
    /// Prepares for a statement that writes this table and ends with [`super::integrity::finish`].
    pub(crate) fn collect_events(&mut self, table: &TableDesc) {
        let is_checked = table.has_late_checks() && !self.eval.is_replica();
        self.events = is_checked.then(Arc::default);
    }

    /// What the expressions of descriptors are bound with.
    pub(crate) fn for_stored_expressions(&self) -> BindContext<'_> {
        BindContext {
            catalog: &self.catalog,
            search_path: &[],
            params: &[],
            eval: self.eval.as_ref(),
            virtual_table: |_, _| None,
        }
    }

    /// The layout of a table's rows.
    pub fn layout(&self, table: &TableDesc) -> Result<Arc<Layout>, SqlError> {
        self.runtime.layout(table, self.eval.as_ref())
    }
}

/// A CHECK constraint with its condition bound to the table's columns, which have their position
/// as number.
#[derive(Debug)]
pub struct BoundCheck {
    /// Its name.
    pub name: String,
    /// The condition.
    pub condition: Expr,
}

/// What is derived from one version of a table.
#[derive(Clone)]
struct Derived {
    version: u32,
    columns: Arc<[ColumnDesc]>,
    layout: Arc<Layout>,
    checks: Option<Arc<[BoundCheck]>>,
}

/// Whether rows are stored alike.
fn same_slots(a: &[ColumnDesc], b: &[ColumnDesc]) -> bool {
    let same = |(a, b): (&ColumnDesc, &ColumnDesc)| {
        a.attnum == b.attnum && a.ty == b.ty && a.missing == b.missing
    };
    a.len() == b.len() && a.iter().zip(b).all(same)
}

/// Entries kept of tables before all are thrown out.
const CACHED_MAX: usize = 4_096;
/// Columns of derived tables kept: a table may have 1,600, and be long gone.
const CACHED_COLUMNS_MAX: usize = 1 << 17;

/// What all statements of a node share: DataFusion's memory and disk, caches.
pub struct Runtime {
    environment: Arc<RuntimeEnv>,
    config: SessionConfig,
    /// By storage: the copies of a template have the same numbers in pg_class.
    tables: Mutex<HashMap<u32, Derived>>,
    /// Rows of each table, by storage, when it was last read whole, and what was inserted since.
    sizes: RwLock<HashMap<u32, AtomicU64>>,
    memory_max: usize,
    columns: ColumnCache,
    fellows: OnceLock<Fellows>,
    store: OnceLock<Db>,
    /// Drawn by chance at the start: names parts of queries together with their count.
    life: u64,
    parts: AtomicU64,
}

impl Runtime {
    /// A runtime for a node whose queries may hold so many bytes and put what exceeds them into
    /// files.
    pub fn new(
        memory_max: usize,
        files: SpillFiles,
        columns: ColumnCache,
    ) -> Result<Self, SqlError> {
        let disk = DiskManager::builder().with_temp_file_factory(Arc::new(files));
        let environment = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(QueryMemory::new(memory_max)))
            .with_disk_manager_builder(disk)
            .build_arc()
            .map_err(super::error::from_datafusion)?;
        let config = SessionConfig::new()
            .with_target_partitions(1)
            .with_batch_size(BATCH_ROWS)
            .with_collect_statistics(false)
            // What a sort needs to merge its files is kept for it by `QueryMemory`.
            .with_sort_spill_reservation_bytes(0);
        Ok(Self {
            environment,
            config,
            tables: Mutex::default(),
            sizes: RwLock::default(),
            memory_max,
            columns,
            fellows: OnceLock::new(),
            store: OnceLock::new(),
            life: rand::random(),
            parts: AtomicU64::new(0),
        })
    }

    /// A context for one execution by DataFusion.
    pub fn task_context(&self) -> Arc<TaskContext> {
        self.task_context_for(BATCH_ROWS)
    }

    /// The same, with so many rows in a batch.
    pub fn task_context_for(&self, batch_rows: usize) -> Arc<TaskContext> {
        let mut config = self.config.clone();
        // A change copies all options.
        if batch_rows != config.batch_size() {
            config = config.with_batch_size(batch_rows);
        }
        Arc::new(
            TaskContext::default()
                .with_session_config(config)
                .with_runtime(Arc::clone(&self.environment)),
        )
    }

    /// Makes the other nodes known, once.
    pub fn meet(&self, fellows: Fellows) {
        // They do not change.
        let _ = self.fellows.set(fellows);
    }

    /// The other nodes, where there are any.
    pub fn fellows(&self) -> Option<Fellows> {
        self.fellows.get().cloned()
    }

    /// Makes the store known whose cluster is shown, once.
    pub fn belong_to(&self, store: Db) {
        // It does not change.
        let _ = self.store.set(store);
    }

    /// The store of this node.
    pub fn store(&self) -> Option<&Db> {
        self.store.get()
    }

    /// A name for a part of a query that another node runs.
    pub fn next_part(&self) -> Number {
        (self.life, self.parts.fetch_add(1, Ordering::Relaxed))
    }

    /// Rows of tables, kept by columns.
    pub fn columns(&self) -> &ColumnCache {
        &self.columns
    }

    /// Bytes that one statement may hold in rows.
    pub fn memory_max(&self) -> usize {
        self.memory_max
    }

    /// About how many rows a table has, if it was read whole before.
    pub fn rows_of(&self, storage: u32) -> Option<f64> {
        self.sizes
            .read()
            .get(&storage)
            .map(|n| n.load(Ordering::Relaxed) as f64)
    }

    /// A table was read whole.
    pub fn set_rows_of(&self, storage: u32, rows: usize) {
        let rows = rows as u64;
        if let Some(known) = self.sizes.read().get(&storage) {
            known.store(rows, Ordering::Relaxed);
            return;
        }
        let mut sizes = self.sizes.write();
        if sizes.len() >= CACHED_MAX {
            sizes.clear();
        }
        sizes.insert(storage, AtomicU64::new(rows));
    }

    /// Rows were inserted.
    pub fn add_rows_of(&self, storage: u32, rows: usize) {
        if let Some(known) = self.sizes.read().get(&storage) {
            known.fetch_add(rows as u64, Ordering::Relaxed);
        }
    }

    /// The layout of a table's rows.
    pub fn layout(
        &self,
        table: &TableDesc,
        eval: &dyn EvalContext,
    ) -> Result<Arc<Layout>, SqlError> {
        Ok(self.derived(table, eval)?.layout)
    }

    fn derived(&self, table: &TableDesc, eval: &dyn EvalContext) -> Result<Derived, SqlError> {
        // Of two transactions that both alter the table each makes a descriptor of the same
        // version, and one is rolled back: the number alone does not tell them apart.
        let fits = |d: &Derived| d.version == table.version && *d.columns == *table.columns;
        if let Some(found) = self.tables.lock().get(&table.storage).filter(|d| fits(d)) {
            return Ok(found.clone());
        }
        // The layout of a new version with the same slots (an index was added) stays the same
        // allocation, by which the column cache knows it.
        let known = self.tables.lock().get(&table.storage).cloned();
        let layout = match known.filter(|d| same_slots(&d.columns, &table.columns)) {
            Some(known) => known.layout,
            None => Arc::new(Layout::new(table, eval)?),
        };
        let derived = Derived {
            version: table.version,
            columns: table.columns.clone().into(),
            layout,
            checks: None,
        };
        let mut tables = self.tables.lock();
        let columns: usize = tables.values().map(|table| table.columns.len()).sum();
        if tables.len() >= CACHED_MAX || columns >= CACHED_COLUMNS_MAX {
            tables.clear();
        }
        tables.insert(table.storage, derived.clone());
        Ok(derived)
    }

    /// The CHECK constraints of a table, bound once for each version of it.
    pub fn checks(
        &self,
        table: &Arc<TableDesc>,
        cx: &ExecContext,
    ) -> Result<Arc<[BoundCheck]>, SqlError> {
        if table.checks.is_empty() {
            return Ok(Arc::new([]));
        }
        let derived = self.derived(table, cx.eval.as_ref())?;
        if let Some(checks) = derived.checks {
            return Ok(checks);
        }
        let checks: Arc<[BoundCheck]> = super::write::bind_checks(table, cx)?.into();
        if let Some(entry) = self.tables.lock().get_mut(&table.storage)
            && entry.version == table.version
        {
            entry.checks = Some(Arc::clone(&checks));
        }
        Ok(checks)
    }
}

impl std::fmt::Debug for Runtime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Runtime")
    }
}
