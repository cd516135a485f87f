//! [`Host`]: what the interpreter needs from the session in which it runs.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_bind::BindContext;
use pontoon_bind::tree::OutputColumn;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::settings::values::SettingValues;
use pontoon_engine::binding::EmbeddedBinding;
use pontoon_engine::cursors::later_rows::LaterRows;
use pontoon_engine::node::virtual_table;
use pontoon_engine::run::Runner;
use pontoon_exec::unlocked::RowDemand;
use pontoon_parse::Statement;
use pontoon_parse::statement::{Fetch, FetchDirection};
use pontoon_types::Datum;
use pontoon_types::registry::EvalContext;

use super::CallSite;
use crate::Routines;

/// The settings and the catalog between two statements.
pub struct Environment {
    pub(super) runner: Runner,
    pub(super) catalog: Arc<CatalogSnapshot>,
    pub(super) eval: Arc<dyn EvalContext>,
    pub(super) routines: Arc<Routines>,
}

impl Environment {
    pub fn new(runner: Runner, catalog: Arc<CatalogSnapshot>, routines: Arc<Routines>) -> Self {
        Self {
            eval: runner.eval(&catalog),
            runner,
            catalog,
            routines,
        }
    }

    /// Whether it has these settings and this catalog.
    pub fn has(
        &self,
        values: &Arc<SettingValues>,
        catalog: &Arc<CatalogSnapshot>,
        read_only: bool,
    ) -> bool {
        Arc::ptr_eq(&self.runner.values, values)
            && Arc::ptr_eq(&self.catalog, catalog)
            && self.runner.read_only == read_only
    }

    pub(super) fn bind_context(&self) -> BindContext<'_> {
        BindContext {
            catalog: &self.catalog,
            search_path: &self.runner.values.search_path,
            params: &[],
            eval: &*self.eval,
            virtual_table,
        }
    }
}

/// What a statement has returned.
#[derive(Default)]
pub struct StatementResult {
    /// `None` for a statement without rows.
    pub columns: Option<Arc<[OutputColumn]>>,
    pub rows: Vec<Vec<Datum>>,
    /// The number of rows that it has returned or written.
    pub count: usize,
    /// Under [`RowDemand::Fetched`], the rows of a query with locks or volatile calls, in place of `rows`.
    pub later: Option<LaterRows>,
}

/// Runs the statements of one call, in the transaction of the calling statement. Each method blocks.
pub trait Host {
    fn environment(&mut self) -> Result<Environment, SqlError>;

    /// Whether an environment of the current transaction is still valid.
    fn is_current(&self, environment: &Environment) -> bool;

    /// Runs a statement, and keeps as many rows as `wanted` says first. A query locks those of the demand.
    fn run(
        &mut self,
        statement: (&Statement, &EmbeddedBinding),
        site: CallSite,
        values: Arc<[Datum]>,
        wanted: (usize, RowDemand),
    ) -> Result<StatementResult, SqlError>;

    /// Computes or locks the rows that a move of a cursor reaches.
    fn prepare_move(&mut self, cursor: &str, direction: FetchDirection) -> Result<(), SqlError>;

    /// Whether COMMIT is allowed.
    fn may_end_transaction(&self) -> bool;

    /// The statement of another function that has made this call.
    fn caller(&self) -> Option<Arc<CallSite>>;

    /// COMMIT or ROLLBACK.
    fn end_transaction(&mut self, commits: bool, chain: bool) -> Result<(), SqlError>;

    /// FETCH of one row, or MOVE, in a cursor that the client has declared.
    fn fetch(&mut self, fetch: &Fetch) -> Result<StatementResult, SqlError>;

    /// Closes a cursor that the client has declared.
    fn close_cursor(&mut self, name: &str) -> Result<(), SqlError>;

    /// Sets a savepoint.
    fn begin_block(&mut self) -> Result<(), SqlError>;

    /// Releases the latest savepoint, after a rollback to it if the block `has_failed`.
    fn end_block(&mut self, has_failed: bool) -> Result<(), SqlError>;
}
