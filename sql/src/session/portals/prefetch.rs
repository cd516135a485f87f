//! Prefetches rows for pipelined statements.
//!
//! JDBC batches and libpq pipelines send many statements before they read a response. When the first one
//! runs, the rows in ranges led by other nodes are requested in a batch: see [`pontoon_kv::Txn::prefetch`].
//! This affects only latency.

use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_engine::run::Runner;
use pontoon_exec::{self as exec, ExecContext, Executable};
use pontoon_plan::result::WireValue;
use pontoon_types::Datum;

use super::prepared::{Prepared, is_query_or_dml};
use crate::session::state::Session;

/// A pipelined statement and its parameters.
pub(in crate::session) type PipelinedStatement = (Arc<Prepared>, Arc<[Datum]>);

impl Session {
    /// Whether [`Self::queue_prefetch`] may be of use now.
    pub fn wants_prefetch(&self) -> bool {
        self.pipelined_statements.is_empty() && self.shared.engine.db.has_peers()
    }

    /// Registers the names and parameters of the statements pipelined after `portal` in the same transaction.
    /// Stops at the first unsupported or invalid one, which reports any error when it runs.
    pub fn queue_prefetch<'a>(
        &mut self,
        portal: &str,
        next: impl Iterator<Item = (&'a str, Vec<WireValue>)>,
    ) {
        let mut following = Vec::new();
        for (name, parameters) in next {
            let known = self.named.statement(name);
            let known = known.filter(|known| is_query_or_dml(&known.parsed.statement));
            let Some(prepared) = known else { break };
            match self.decode_parameters(&prepared, &parameters) {
                Ok(params) => following.push((prepared, params)),
                Err(_) => break,
            }
        }
        if let Some(first) = self.portals.get(portal).filter(|_| !following.is_empty()) {
            self.pipelined_statements.push_back(first.to_pipelined());
            self.pipelined_statements.extend(following);
        }
    }

    /// Advances the queue past `prepared`, or clears it on a mismatch.
    pub(in crate::session) fn advance_pipeline(&mut self, prepared: &Arc<Prepared>) {
        match self.pipelined_statements.pop_front() {
            Some((next, _)) if Arc::ptr_eq(&next, prepared) => {}
            _ => self.pipelined_statements.clear(),
        }
    }

    /// Prefetches the rows of `statement` and of the statements pipelined after it; `None` if there is
    /// nothing to prefetch.
    pub(in crate::session) fn prefetch<'a>(
        &self,
        statement: &Executable,
        cx: &ExecContext,
        runner: &'a Runner,
    ) -> Option<BoxFuture<'a, ()>> {
        let current_rows = exec::rows_to_prefetch(statement, cx)?;
        // A lone statement gains only if it locks rows: a plain read takes one round trip anyway.
        if self.pipelined_statements.is_empty() && !current_rows.iter().any(|row| row.locks()) {
            return None;
        }
        let next = self
            .pipelined_statements
            .iter()
            .map_while(|(prepared, params)| {
                let bound = prepared
                    .bound(runner, &cx.catalog)
                    .ok()
                    .filter(|bound| bound.calls == FunctionCalls::None)?;
                let cx = runner.context(&cx.catalog, Arc::clone(params));
                exec::rows_to_prefetch(&bound.statement, &cx)
            });
        runner
            .txn
            .prefetch(current_rows.into_iter().chain(next.flatten()))
    }
}
