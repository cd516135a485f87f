//! Opens and reads a query whose locks, volatile calls or recursion wait for the fetches of a cursor or a portal.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_bind::analysis::walk::is_volatile_rel;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_bind::tree::{BoundStatement, Rel};
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_engine::cursors::later_rows::{LaterRows, UncomputedRows};
use pontoon_engine::run::{BoundExecutable, ReadyRows, Runner};
use pontoon_exec::unlocked::{RowDemand, UnlockedRows};
use pontoon_plan::result::{Outcome, RowsTag};
use pontoon_plan::{any_operator, has_changing_call};
use pontoon_types::Datum;

use crate::session::state::Session;

/// Whether a query has a recursive CTE, which may end only because its reader stops.
fn has_recursion(rel: &Rel) -> bool {
    any_operator(rel, &|own| {
        matches!(
            own,
            Rel::With {
                recursive: Some(_),
                ..
            }
        )
    })
}

impl Session {
    /// The rows that are demanded now, of a query that leaves the others in `later`; `None` if it has to run at once.
    /// Such a query is [`Outcome::Empty`] for a portal that only takes its snapshot.
    pub(in crate::session) async fn open_cursor_query(
        &mut self,
        bound: &BoundExecutable,
        (runner, catalog): (&Runner, &Arc<CatalogSnapshot>),
        params: &Arc<[Datum]>,
    ) -> Result<Option<Outcome>, SqlError> {
        let BoundStatement::Query(query) = &bound.statement.statement else {
            return Ok(None);
        };
        let (executable, takes_snapshot) = (&*bound.statement, self.demand == RowDemand::Portal(0));
        let wanted = match self.demand {
            RowDemand::Portal(rows) => rows,
            _ => 0,
        };
        let on_demand =
            |query| UncomputedRows::open(query, runner.clone(), catalog, Arc::clone(params));
        let (mut later, mut rows) = (LaterRows::default(), Vec::new());
        if query.takes_locks {
            let cx = runner.context(catalog, Arc::clone(params));
            executable.check_runnable(catalog, &*cx.eval)?;
            let is_lazy = takes_snapshot
                || bound.calls == FunctionCalls::Volatile
                || has_changing_call(&query.rel);
            let unlocked = UnlockedRows::of(executable, &cx);
            let Some(mut unlocked) =
                unlocked.filter(|own| !is_lazy || own.lock_free_query().is_some())
            else {
                return Ok(takes_snapshot.then_some(Outcome::Empty));
            };
            match unlocked.lock_free_query().filter(|_| is_lazy) {
                Some(candidates) => later.uncomputed = Some(on_demand(candidates)?),
                None => {
                    rows = runner
                        .interrupts
                        .run(unlocked.read_candidates(wanted, cx))
                        .await?
                }
            }
            later.unlocked = Some(unlocked);
        } else if takes_snapshot || is_volatile_rel(&query.rel) || has_recursion(&query.rel) {
            later.uncomputed = Some(on_demand(executable)?);
        } else {
            return Ok(None);
        }
        let mut later = Some(later);
        if wanted > 0 {
            rows.extend(self.fetch_later("", &mut later, wanted).await?);
        }
        self.later = later.map(Box::new);
        Ok(Some(Outcome::Rows {
            columns: Arc::clone(&query.output),
            source: Box::new(ReadyRows(Some(rows))),
            tag: RowsTag::Counted("SELECT"),
        }))
    }

    /// Ends the demand of a query, and returns the rows that it has left.
    pub(in crate::session) fn take_later(&mut self) -> Option<LaterRows> {
        self.demand = RowDemand::All;
        self.later.take().map(|rows| *rows)
    }

    /// The next `wanted` rows of the cursor or portal `name`. Leaves `None` at their end.
    pub(in crate::session) async fn fetch_later(
        &mut self,
        name: &str,
        later: &mut Option<LaterRows>,
        wanted: usize,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let mut rows = Vec::new();
        while let Some(rest) = later.as_mut().filter(|_| rows.len() < wanted) {
            let missing = wanted - rows.len();
            if let Some(source) = &mut rest.uncomputed {
                // A row has its lock before the next one is computed.
                let count = if rest.unlocked.is_some() { 1 } else { missing };
                let computed = self.compute_next((name, source), count).await?;
                rest.uncomputed.take_if(|_| computed.len() < count);
                match &mut rest.unlocked {
                    Some(unlocked) => unlocked.offer(computed),
                    None => rows.extend(computed),
                }
            }
            if let Some(unlocked) = rest.unlocked.as_mut().filter(|own| !own.is_exhausted()) {
                rows.extend(self.lock_next(unlocked, missing).await?);
            }
            later.take_if(|rest| rest.is_exhausted());
        }
        Ok(rows)
    }

    async fn compute_next(
        &mut self,
        (name, rest): (&str, &mut UncomputedRows),
        wanted: usize,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        if rest.is_outdated() {
            // A retry has undone the calls for these rows, and another would meet the same.
            self.named.note_change_by_function();
            let reason = pontoon_kv::ConflictReason::ConcurrentUpdate;
            return Err(pontoon_kv::Error::Conflict { reason }.into());
        }
        let (runner, caller) = self.begin_fetch(rest.snapshot())?;
        let rows = self
            .interrupts()
            .run(rest.fetch(name, wanted, runner))
            .await?;
        self.end_calls(&caller);
        Ok(rows)
    }

    /// Locks rows as a statement of its own.
    async fn lock_next(
        &mut self,
        rest: &mut UnlockedRows,
        wanted: usize,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        self.caller.nesting.check_access("SELECT FOR UPDATE")?;
        let (_, catalog) = Box::pin(self.begin_kv_statement()).await?;
        let (runner, caller) = self.begin_fetch(rest.snapshot())?;
        let locking = rest.lock_next(wanted, runner.context(&catalog, Arc::default()));
        let rows = runner.interrupts.run(locking).await?;
        self.end_calls(&caller);
        Ok(rows)
    }
}
