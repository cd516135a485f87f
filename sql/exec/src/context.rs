//! The per-statement execution context and the resources of a node.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use datafusion::execution::TaskContext;
use datafusion::execution::disk_manager::DiskManager;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::threads::LongThreads;
use pontoon_bind::BindContext;
use pontoon_bind::queries::table_tree::TableTree;
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc, TableDesc};
use pontoon_catalog::statistics::{StatisticsCache, TableEstimate, stored};
use pontoon_catalog::table::Layout;
use pontoon_kv::{Db, Txn};
use pontoon_plan::Environment;
use pontoon_plan::access::{Operands, Pruning};
use pontoon_plan::eval::{NoRow, Row, eval};
use pontoon_plan::node::{Plan, TableScan};
use pontoon_types::defined::domain::CheckDesc;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, TypeDesc};

use crate::integrity::{Deferred, Events};
use crate::memory::QueryMemory;
use crate::peers::SqlPeers;
use crate::spill::SpillFiles;
use crate::stages::TaskRegistry;
use crate::vector::batch_size::context_with;
use crate::vector::cache::ColumnCache;
use crate::vector::optimizer::{self, Optimizer};
use crate::write::table_lock::{ContendedTables, TransactionLocks};
use crate::write::{BoundRules, Captures};

/// The context of one execution of a statement. Cheap to clone.
#[derive(Clone)]
pub struct ExecContext {
    /// The transaction.
    pub txn: Txn,
    /// The transaction without the writes of the statement and of its functions, if its queries could see those.
    pub reader: Option<Txn>,
    /// The transaction's catalog snapshot.
    pub catalog: Arc<CatalogSnapshot>,
    /// The evaluation context for SQL functions.
    pub eval: Arc<dyn EvalContext>,
    /// Values of the parameters.
    pub params: Arc<[Datum]>,
    /// The memory pool, spill files and caches of the node.
    pub node_resources: Arc<NodeResources>,
    /// Whether a statement that accesses rows by key may bypass the planner ([`crate::point`]).
    pub fast_path: bool,
    /// `enable_seqscan`.
    pub allows_full_scans: bool,
    /// The most partitions of a scan; 0 for one on each core.
    pub workers: usize,
    /// `pontoon.force_datafusion`.
    pub forces_datafusion: bool,
    /// Collects the rows and times of operators for EXPLAIN ANALYZE.
    pub measurements: Option<Arc<crate::measure::Measurements>>,
    /// A query with locks, volatile calls or recursion stops after this many rows.
    pub enough_rows: Option<u64>,
    /// Whether plan fragments may run on other nodes.
    pub distribute: bool,
    /// Maximum size of a broadcast join input, in bytes.
    pub broadcast_max_bytes: usize,
    /// Constraint checks deferred to the end of the transaction.
    pub deferred: Arc<Deferred>,
    /// The transaction's table locks.
    pub locks: Arc<TransactionLocks>,
    /// Row changes that foreign keys, deferrable unique keys and exclusion constraints check at the end of
    /// the statement; `None` if there are no such checks.
    pub changes_to_check: Option<Arc<Events>>,
    /// Set while a statement runs as several queries and writes (*steps*), as MERGE does: the state that they
    /// share, such as the rows that earlier steps have written.
    pub step: Option<crate::steps::CurrentStep>,
    /// Set if the statement may fire triggers or call volatile functions. It then writes row by row.
    pub triggers: Option<Arc<crate::write::TriggerState>>,
}

impl ExecContext {
    /// Enables `changes_to_check` for a statement that writes `table`, if it has constraints to check
    /// afterwards; `session_replication_role = replica` leaves only exclusion constraints. In an inheritance tree
    /// it is always enabled, since the rows may go to a child with such constraints. The statement must
    /// end with [`crate::integrity::run_actions_and_checks`].
    pub fn collect_events(&mut self, table: &TableDesc) {
        let is_checked = table.has_checks_after_write() && !self.eval.is_replica()
            || self.triggers.is_some()
            || table.is_in_tree()
            || table.indexes.iter().any(|index| index.is_exclusion());
        self.changes_to_check = is_checked.then(Arc::default);
    }

    /// What the statement's queries read, for a result that later statements of the transaction outlive.
    pub(crate) fn snapshot(&self) -> Txn {
        self.reader.as_ref().unwrap_or(&self.txn).with_snapshot()
    }

    /// This context with the rights of a role, for the code of a table that it owns.
    #[must_use]
    pub fn acting_as(&self, role: Oid) -> Self {
        let eval = self
            .eval
            .writes()
            .ok()
            .and_then(|writes| writes.acting_as(role));
        Self {
            eval: eval.unwrap_or_else(|| Arc::clone(&self.eval)),
            ..self.clone()
        }
    }

    /// The size and the statistics of a table.
    pub(crate) fn estimate(&self, storage: u32) -> TableEstimate {
        self.node_resources.statistics.estimate(
            self.catalog.database,
            storage,
            self.txn.row_changes(storage),
        )
    }

    /// Records the rows that a full scan has found.
    pub(crate) fn note_count(&self, storage: u32, rows: usize) {
        if self.txn.options().as_of.is_none() {
            self.node_resources
                .statistics
                .note_count(storage, rows, self.txn.row_changes(storage));
        }
    }

    /// Calls `plan` with the planner's view of this execution.
    pub(crate) fn planning<T>(&self, plan: impl FnOnce(Environment<'_>) -> T) -> T {
        plan(Environment {
            table: &|storage| self.estimate(storage),
            eval: self.eval.as_ref(),
            params: &self.params,
            has_peers: self.node_resources.has_peers(),
            allows_full_scans: self.allows_full_scans,
            forces_batches: self.forces_datafusion,
            has_steps_on_demand: self.has_steps_on_demand(),
            cache_bytes: self.node_resources.columns.budget() as f64,
            cache_disk_bytes: self.node_resources.columns.disk_budget() as f64,
        })
    }

    /// The values of a key's operands, with those of columns and subqueries from `row`.
    pub(crate) fn operands<'a>(&'a self, row: &'a dyn Row) -> Operands<'a> {
        Operands {
            row,
            cx: self.eval.as_ref(),
            params: &self.params,
        }
    }

    /// The transaction through which a scan reads.
    pub(crate) fn txn_for(&self, scan: &TableScan) -> Txn {
        if scan.is_provisional {
            self.txn.provisional()
        } else {
            self.txn.clone()
        }
    }

    /// The context for binding expressions stored in descriptors.
    pub fn for_stored_expressions(&self) -> BindContext<'_> {
        BindContext {
            catalog: &self.catalog,
            search_path: &[],
            params: &[],
            eval: self.eval.as_ref(),
            virtual_table: |_, _| None,
        }
    }

    /// This context, or a copy whose subqueries among `exprs` see none of the statement's later writes.
    pub(crate) fn for_subqueries<'e>(
        &self,
        exprs: impl IntoIterator<Item = &'e Expr>,
    ) -> Cow<'_, Self> {
        match self.reader.is_none() && exprs.into_iter().any(Expr::has_subquery) {
            true => Cow::Owned(Self {
                reader: Some(self.txn.with_current_writes()),
                ..self.clone()
            }),
            false => Cow::Borrowed(self),
        }
    }

    /// A table with its partitions or inheriting tables.
    pub(crate) fn tree(&self, root: &Arc<TableDesc>) -> Result<Arc<TableTree>, SqlError> {
        TableTree::of(&self.for_stored_expressions(), root)
    }

    /// The branches of an `Append` that this execution reads. `outer` has the columns of enclosing rows.
    pub(crate) fn selected_branches<'p>(
        &self,
        branches: &'p [Plan],
        pruning: Option<&Pruning>,
        outer: Option<&(dyn Row + Sync)>,
    ) -> Vec<&'p Plan> {
        let Some(pruning) = pruning else {
            return branches.iter().collect();
        };
        let outer = outer.unwrap_or(&NoRow);
        // An error ignored here recurs in the conditions of a branch.
        let value = |operand: &Expr| eval(operand, outer, self.eval.as_ref(), &self.params).ok();
        let flagged = branches
            .iter()
            .zip(pruning.selects(&value, self.eval.as_ref()));
        flagged
            .filter_map(|(branch, is_selected)| is_selected.then_some(branch))
            .collect()
    }

    /// The layout of a table's rows.
    pub fn layout(&self, table: &TableDesc) -> Result<Arc<Layout>, SqlError> {
        self.node_resources.layout(table, self.eval.as_ref())
    }
}

/// Cached state derived from one version of a table.
#[derive(Clone)]
struct TableCache {
    version: u32,
    columns: Arc<[ColumnDesc]>,
    layout: Arc<Layout>,
    /// The constraints that `rules` is bound from.
    constraints: Arc<[CheckDesc]>,
    rules: Option<Arc<BoundRules>>,
    /// The user-defined types that `rules` is bound with.
    types: Arc<[Arc<TypeDesc>]>,
}

impl TableCache {
    /// Whether this entry was derived from `table`. A rolled-back and a committed `ALTER TABLE` make
    /// descriptors of the same version, so the contents are compared too.
    fn is_of(&self, table: &TableDesc) -> bool {
        self.version == table.version
            && *self.columns == *table.columns
            && *self.constraints == *table.checks
    }
}

/// Whether both column lists have the same row layout.
fn same_slots(a: &[ColumnDesc], b: &[ColumnDesc]) -> bool {
    let same = |(a, b): (&ColumnDesc, &ColumnDesc)| {
        a.attnum == b.attnum && a.ty == b.ty && a.missing == b.missing
    };
    a.len() == b.len() && a.iter().zip(b).all(same)
}

/// Number of tables at which a cache is cleared.
const CACHED_MAX: usize = 4_096;
/// Total columns at which the table cache is cleared. [`CACHED_MAX`] alone bounds its memory poorly: dropped
/// tables stay cached, each with up to 1,600 columns.
const CACHED_COLUMNS_MAX: usize = 1 << 17;

/// State shared by all statements of a node: DataFusion's memory pool and spill files, and caches.
pub struct NodeResources {
    task_context: Arc<TaskContext>,
    pub(crate) optimizer: Optimizer,
    pub(crate) spill_files: SpillFiles,
    /// The processors that the process may use.
    pub(crate) cores: usize,
    threads: OnceLock<Arc<LongThreads>>,
    /// Keyed by storage id (the table id in keys), because databases copied from one template share OIDs.
    tables: Mutex<HashMap<u32, TableCache>>,
    pub(crate) captures: Captures,
    /// The statistics and sizes of the tables.
    pub statistics: Arc<StatisticsCache>,
    memory_max: usize,
    columns: ColumnCache,
    /// The tables for which a schema change makes writers take locks.
    pub contended_tables: ContendedTables,
    sql_peers: OnceLock<SqlPeers>,
    store: OnceLock<Db>,
    tasks: OnceLock<Arc<TaskRegistry>>,
}

impl NodeResources {
    /// Creates the resources of a node whose queries may use `memory_max` bytes and spill the excess to `files`.
    pub fn new(
        memory_max: usize,
        files: SpillFiles,
        columns: ColumnCache,
    ) -> Result<Self, SqlError> {
        let disk = DiskManager::builder().with_temp_file_factory(Arc::new(files.clone()));
        let environment = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(QueryMemory::new(memory_max)))
            .with_disk_manager_builder(disk)
            .build_arc()
            .map_err(crate::error::from_datafusion)?;
        Ok(Self {
            task_context: context_with(optimizer::config(1), Arc::clone(&environment)),
            optimizer: Optimizer::new(environment),
            spill_files: files,
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            threads: OnceLock::new(),
            tables: Mutex::default(),
            captures: Captures::default(),
            statistics: Arc::default(),
            memory_max,
            columns,
            contended_tables: ContendedTables::default(),
            sql_peers: OnceLock::new(),
            store: OnceLock::new(),
            tasks: OnceLock::new(),
        })
    }

    /// The context in which DataFusion's operators run.
    pub fn task_context(&self) -> Arc<TaskContext> {
        Arc::clone(&self.task_context)
    }

    /// Registers the pool for parallel plans; set once. Without it, all plans have one partition.
    pub fn set_threads(&self, threads: Arc<LongThreads>) {
        // A second call is ignored: the pool never changes.
        let _ = self.threads.set(threads);
    }

    pub(crate) fn threads(&self) -> Option<&Arc<LongThreads>> {
        self.threads.get()
    }

    /// Registers the peers; set once.
    pub fn set_peers(&self, sql_peers: SqlPeers) {
        // A second call is ignored: the transport never changes.
        let _ = self.sql_peers.set(sql_peers);
    }

    /// This node's id and the transport to the other nodes; `None` until [`Self::set_peers`].
    pub fn sql_peers(&self) -> Option<SqlPeers> {
        self.sql_peers.get().cloned()
    }

    /// Registers the store from which system views read locks and cluster state; set once.
    pub fn set_store(&self, store: Db) {
        // A second call is ignored: the store never changes.
        let _ = self.store.set(store);
    }

    /// The store of this node.
    pub fn store(&self) -> Option<&Db> {
        self.store.get()
    }

    /// The tasks of distributed queries on this node.
    pub(crate) fn task_registry(&self) -> Result<&Arc<TaskRegistry>, SqlError> {
        let (peers, threads) = self
            .sql_peers
            .get()
            .zip(self.threads())
            .ok_or_else(|| SqlError::internal("the node has no peers yet"))?;
        Ok(self.tasks.get_or_init(|| {
            TaskRegistry::new(
                peers.clone(),
                Arc::clone(threads),
                self.task_context.runtime_env(),
            )
        }))
    }

    /// How many of those tasks are registered.
    pub fn query_tasks(&self) -> usize {
        self.tasks.get().map_or(0, |registry| registry.tasks())
    }

    /// The bytes that operators hold of the query memory.
    pub fn query_memory_bytes(&self) -> usize {
        self.task_context.memory_pool().reserved()
    }

    /// The cache of scanned table rows in columnar form.
    pub fn column_cache(&self) -> &ColumnCache {
        &self.columns
    }

    /// The size of the node's query memory pool in bytes. It also limits the rows that one statement holds
    /// outside of DataFusion.
    pub fn memory_max(&self) -> usize {
        self.memory_max
    }

    /// Whether other nodes may hold rows.
    pub(crate) fn has_peers(&self) -> bool {
        self.store().is_some_and(Db::has_peers)
    }

    /// Loads the statistics that other nodes have stored.
    pub async fn refresh_statistics(&self) -> Result<(), SqlError> {
        match self.store().filter(|store| store.has_peers()) {
            Some(store) => stored::refresh(store, &self.statistics).await,
            None => Ok(()),
        }
    }

    /// The layout of a table's rows.
    pub fn layout(
        &self,
        table: &TableDesc,
        eval: &dyn EvalContext,
    ) -> Result<Arc<Layout>, SqlError> {
        Ok(self.table_cache(table, eval)?.layout)
    }

    fn table_cache(
        &self,
        table: &TableDesc,
        eval: &dyn EvalContext,
    ) -> Result<TableCache, SqlError> {
        let fits = |table_cache: &&TableCache| table_cache.is_of(table);
        if let Some(found) = self.tables.lock().get(&table.storage).filter(fits) {
            return Ok(found.clone());
        }
        // A new version with the same slots (say, after adding an index) reuses the layout, because the
        // column cache compares layouts by pointer.
        let known = self.tables.lock().get(&table.storage).cloned();
        let layout = match known.filter(|d| same_slots(&d.columns, &table.columns)) {
            Some(known) => known.layout,
            None => Arc::new(Layout::new(table, eval)?),
        };
        let table_cache = TableCache {
            version: table.version,
            columns: table.columns.clone().into(),
            layout,
            constraints: table.checks.clone().into(),
            rules: None,
            types: Arc::default(),
        };
        let mut tables = self.tables.lock();
        let columns: usize = tables.values().map(|table| table.columns.len()).sum();
        if tables.len() >= CACHED_MAX || columns >= CACHED_COLUMNS_MAX {
            tables.clear();
        }
        tables.insert(table.storage, table_cache.clone());
        Ok(table_cache)
    }

    /// The generated columns and constraints of a table, bound once for each version of it.
    pub(crate) fn rules(
        &self,
        table: &Arc<TableDesc>,
        cx: &ExecContext,
    ) -> Result<Arc<BoundRules>, SqlError> {
        let table_cache = self.table_cache(table, cx.eval.as_ref())?;
        let is_current = |ty: &Arc<TypeDesc>| {
            cx.catalog
                .types
                .get(&ty.oid)
                .is_some_and(|now| Arc::ptr_eq(now, ty) || now == ty)
        };
        if let Some(rules) = table_cache.rules
            && table_cache.types.iter().all(is_current)
        {
            return Ok(rules);
        }
        let rules = Arc::new(BoundRules::bind(table, cx)?);
        let used = cx.catalog.with_used_types(table.used_types());
        if let Some(entry) = self.tables.lock().get_mut(&table.storage)
            && entry.is_of(table)
        {
            entry.rules = Some(Arc::clone(&rules));
            entry.types = used
                .iter()
                .filter_map(|oid| cx.catalog.types.get(oid).cloned())
                .collect();
        }
        Ok(rules)
    }
}

impl std::fmt::Debug for NodeResources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeResources")
    }
}
