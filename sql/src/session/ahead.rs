//! What the next statements of a client will ask of the store, where it has sent them already.
//!
//! JDBC's batches and libpq's pipelines send many statements before they read an answer. Rows that other
//! nodes lead are then asked for together, when the first of the statements runs: see
//! [`pontoon_kv::Txn::ask_ahead`]. It changes nothing but how long they take.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::api::WireValue;
use super::prepared::{Prepared, is_bindable};
use super::run::Runner;
use super::state::Session;
use crate::exec::{self, ExecContext, Executable};
use crate::types::Datum;

/// A statement that comes next, and its parameters.
pub(super) type Next = (Arc<Prepared>, Arc<[Datum]>);

impl Session {
    /// Whether [`Self::foresee`] may be of use now.
    pub fn looks_ahead(&self) -> bool {
        self.ahead.is_empty() && self.shared.engine.db.has_others()
    }

    /// Says which statements the client has sent to be run after the one of `portal`, in the same
    /// transaction: their names and parameters. It looks no further than one that it does not understand:
    /// that one gets its error when its turn comes.
    pub fn foresee<'a>(
        &mut self,
        portal: &str,
        next: impl Iterator<Item = (&'a str, Vec<WireValue>)>,
    ) {
        let mut ahead = Vec::new();
        for (name, parameters) in next {
            let known = self.statements.get(name).cloned();
            let known = known.filter(|known| is_bindable(&known.parsed.statement));
            let Some(prepared) = known else { break };
            match self.decoded(&prepared, &parameters) {
                Ok(params) => ahead.push((prepared, params)),
                Err(_) => break,
            }
        }
        if let Some(first) = self.portals.get(portal).filter(|_| !ahead.is_empty()) {
            self.ahead.push_back(first.next());
            self.ahead.extend(ahead);
        }
    }

    /// A statement is run: the next ones come after it.
    pub(super) fn pass(&mut self, prepared: &Arc<Prepared>) {
        match self.ahead.pop_front() {
            Some((next, _)) if Arc::ptr_eq(&next, prepared) => {}
            _ => self.ahead.clear(),
        }
    }

    /// Asks for the rows of a statement that is about to run, and of those after it; `None` when there is
    /// nothing to ask.
    pub(super) fn ask_ahead<'a>(
        &self,
        statement: &Executable,
        cx: &ExecContext,
        runner: &'a Runner,
    ) -> Option<BoxFuture<'a, ()>> {
        let own = exec::rows_ahead(statement, cx)?;
        // One row that is only read needs one message anyway.
        if self.ahead.is_empty() && !own.iter().any(|row| row.locks() || row.through.is_some()) {
            return None;
        }
        let next = self.ahead.iter().map_while(|(prepared, params)| {
            let bound = prepared.bound(runner, &cx.catalog).ok()?;
            let cx = runner.context(&cx.catalog, Arc::clone(params));
            exec::rows_ahead(&bound.statement, &cx)
        });
        runner.txn.ask_ahead(own.into_iter().chain(next.flatten()))
    }
}
