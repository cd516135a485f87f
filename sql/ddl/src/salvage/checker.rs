//! [`Checker`]: runs the checks of a salvaged store in order, each in a transaction of its own.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind, TableDesc};
use pontoon_catalog::names;
use pontoon_engine::Engine;
use pontoon_engine::context::{FunctionRunner, now_micros};
use pontoon_engine::run::Runner;
use pontoon_engine::session_locks::table_lock::Queueing;
use pontoon_exec::ExecContext;
use pontoon_kv::{IsolationLevel, TxnOptions};
use pontoon_types::Oid;

use crate::change::CatalogChange;

/// The result of the checks of a salvaged store.
#[derive(Clone, Debug, Default)]
pub struct SalvageChecks {
    /// The number of tables whose rows were read.
    pub tables: usize,
    /// The number of secondary indexes that were compared with their rows.
    pub indexes: usize,
    /// The number of foreign keys and CHECK constraints that were tested.
    pub constraints: usize,
    /// What was wrong.
    pub findings: Vec<Finding>,
}

/// A disagreement in a salvaged store, and what was done about it.
#[derive(Clone, Debug)]
pub struct Finding {
    /// One line that begins with the object.
    pub text: String,
    /// What the operator has to do; `None` if it is repaired.
    pub remedy: Option<String>,
}

pub(super) struct Checker {
    pub(super) engine: Arc<Engine>,
    /// Creates what runs the user-defined functions of one transaction.
    functions: fn() -> Arc<dyn FunctionRunner>,
    pub(super) result: SalvageChecks,
}

/// A transaction on one table, in the role of its owner.
pub(super) struct TableStep {
    pub(super) runner: Runner,
    pub(super) catalog: Arc<CatalogSnapshot>,
    pub(super) table: Arc<TableDesc>,
}

/// Checks the databases in `catalogs`, which are all. `catalog_may_lag` says that writes of the catalog or of
/// sequences may be lost.
pub async fn check(
    engine: &Arc<Engine>,
    catalogs: &[Arc<CatalogSnapshot>],
    catalog_may_lag: bool,
    functions: fn() -> Arc<dyn FunctionRunner>,
) -> Result<SalvageChecks, SqlError> {
    let mut checker = Checker {
        engine: Arc::clone(engine),
        functions,
        result: SalvageChecks::default(),
    };
    Box::pin(checker.reserve_used_ids(catalogs)).await?;
    Box::pin(checker.rewrite_rules(catalogs)).await?;
    for catalog in catalogs {
        let tables = catalog.tables.values().filter(|table| has_rows(table));
        let tables = Vec::from_iter(tables.map(|table| (catalog.database, table.oid)));
        for table in &tables {
            Box::pin(checker.check_rows(*table)).await?;
            Box::pin(checker.check_indexes(*table)).await?;
        }
        // Foreign keys and queries use the indexes of other tables.
        for table in &tables {
            Box::pin(checker.check_constraints(*table)).await?;
        }
        if catalog_may_lag {
            Box::pin(checker.advance_sequences(catalog)).await?;
        }
    }
    Ok(checker.result)
}

fn has_rows(table: &TableDesc) -> bool {
    table.kind == RelationKind::Table && !table.is_partitioned() && !table.is_unpopulated
}

/// Whether a failure lies in the rows or their definitions, rather than in the store or its resources.
pub fn is_violation(error: &SqlError) -> bool {
    let classes = [b"40", b"53", b"57", b"58"];
    // A user's function can raise any state, and ask for any amount of memory.
    let is_in_function = error.state == SqlState::OUT_OF_MEMORY && error.context.is_some();
    is_in_function
        || error.is_raised()
        || !classes
            .iter()
            .any(|class| error.state.0.starts_with(*class))
}

/// An error with its detail, on one line.
pub fn described(error: &SqlError) -> String {
    match &error.detail {
        Some(detail) => format!("{}: {}", error.message, detail.trim_end_matches('.')),
        None => error.message.to_string(),
    }
}

impl Checker {
    /// Begins a transaction on a table, which is given by its database and its OID.
    pub(super) async fn begin(&self, (database, table): (Oid, Oid)) -> Result<TableStep, SqlError> {
        let options = TxnOptions {
            isolation: IsolationLevel::ReadCommitted,
            ..TxnOptions::default()
        };
        let txn = self.engine.db.begin(options).await?;
        let mut runner = self.engine.internal_runner(database, txn)?;
        runner.functions = Some((self.functions)());
        (runner.transaction_time, runner.statement_time) = (now_micros(), now_micros());
        let (_, catalog) = runner.shared.refresh_catalog().await?;
        let table = catalog.tables.get(&table).map(Arc::clone);
        let table = table.ok_or_else(|| SqlError::internal("a table vanished during its check"))?;
        Ok(TableStep {
            runner: runner.as_role(table.owner, &catalog),
            catalog,
            table,
        })
    }

    /// Reports a finding about the table of `step`.
    pub(super) fn report(&mut self, step: &TableStep, what: &str, remedy: Option<String>) {
        let (database, table) = (step.catalog.database_name(), &step.table);
        let text = format!("{database}.{}.{}: {what}", table.schema_name, table.name);
        self.result.findings.push(Finding { text, remedy });
    }
}

impl TableStep {
    pub(super) fn context(&self) -> ExecContext {
        self.runner.context(&self.catalog, Arc::from([]))
    }

    /// The name of an object in the table's schema, as SQL.
    pub(super) fn quoted(&self, name: &str) -> String {
        names::quote_qualified(&self.table.schema_name, name)
    }

    /// Commits the writes with a new descriptor of the table, and has the entries of `dropped_index` deleted.
    pub(super) async fn commit(
        &self,
        new: TableDesc,
        dropped_index: Option<u32>,
    ) -> Result<(), SqlError> {
        let mut change = CatalogChange::begin(&self.runner.txn, &self.catalog);
        if let Some(index) = dropped_index {
            change.drop_index_storage(self.table.storage, index)?;
        }
        if new != *self.table {
            change.put_table(new)?;
        }
        Box::pin(change.commit(&self.runner, Queueing::Yielding)).await
    }
}

impl Drop for TableStep {
    fn drop(&mut self) {
        self.runner.txn.rollback();
        self.runner.shared.release_locks();
    }
}
