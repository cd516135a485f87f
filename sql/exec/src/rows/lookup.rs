//! Runs [`Op::Lookup`]: each time by its plan for one enclosing row, until these runs have cost as much as a hash
//! table of all rows. A wrong estimate thus costs at most about twice the better method.
//!
//! [`Op::Lookup`]: pontoon_plan::node::Op::Lookup

use std::borrow::Cow;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_plan::cost::HASHED_ROWS_MAX;
use pontoon_plan::node::{HashedLookup, Plan};
use pontoon_types::Datum;

use super::Values;
use super::env::{Env, Slots};
use super::executor::{Executor, columns_at};
use super::hashed_batches::{ENTRY_BYTES, HashedBatches};
use super::join::HashedRows;
use super::pipeline::Pipeline;

/// A hash table may take one of this many parts of the query memory.
const MEMORY_PARTS: usize = 4;
/// The memory of a hashed row beside its values.
const ROW_OVERHEAD_BYTES: usize = 128;
/// Runs below this cost are not replaced: the hash table adds the whole table to the read set.
const SPENT_MIN: f64 = 400.0;

/// The progress of one lookup operator.
#[derive(Default)]
pub(super) struct LookupState {
    /// The generations of the CTEs that it holds for.
    generations: Vec<Option<u64>>,
    /// The estimated cost of the runs so far; minus infinity once the hash table is begun.
    spent: f64,
    table: Option<Arc<LookupTable>>,
}

enum TableRows {
    Few(HashedRows),
    Many(HashedBatches),
}

struct LookupTable {
    rows: TableRows,
    slots: Slots,
    /// Where the rows have the operator's columns. They lack those that only the single runs need.
    positions: Vec<usize>,
}

impl Executor {
    pub(super) fn is_hashed(&self, lookup: &Plan) -> bool {
        self.lookups()
            .lock()
            .get(&lookup.id)
            .is_some_and(|state| state.table.is_some())
    }

    pub(super) async fn lookup(
        &self,
        (id, single, hashed): (u64, &Plan, &HashedLookup),
        outer: Option<&Env<'_>>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        let generations = Vec::from_iter(hashed.ctes.iter().map(|cte| self.generation_of(*cte)));
        let (builds, mut table) = {
            let mut lookups = self.lookups().lock();
            let state = lookups.entry(id).or_default();
            if state.generations != generations {
                *state = LookupState {
                    generations,
                    ..LookupState::default()
                };
            }
            let builds = state.table.is_none() && state.spent > hashed.cost().max(SPENT_MIN);
            // Other partitions go on with single runs meanwhile.
            if builds {
                state.spent = f64::NEG_INFINITY;
            }
            (builds, state.table.clone())
        };
        if builds {
            table = match Box::pin(self.lookup_table(single, hashed)).await {
                // The single runs may never reach the row that fails. A context shows an error of a function.
                Err(error)
                    if error.is_data_error()
                        || error.context.is_some()
                        || error.state == SqlState::OUT_OF_MEMORY =>
                {
                    None
                }
                built => built?.map(Arc::new),
            };
            self.lookups()
                .lock()
                .entry(id)
                .and_modify(|state| state.table = table.clone());
        }
        // A single run may not need the key that fails.
        if let (Some(table), Some(env)) = (table, outer)
            && let Ok(key) = self.join_key(&hashed.keys, true, env)
        {
            return Box::pin(self.probe(&table, key, hashed, env, wanted)).await;
        }
        let is_read_ahead = !self.opened.lock().is_empty();
        let rows = self.run(single, outer, wanted).await?;
        let stopped_at = wanted
            .filter(|wanted| rows.len() as u64 >= *wanted)
            .map(|rows| rows as f64);
        let cost = pontoon_plan::cost::of_run(single, stopped_at, rows.len() as f64, is_read_ahead);
        self.lookups()
            .lock()
            .entry(id)
            .and_modify(|state| state.spent += cost);
        Ok(rows)
    }

    /// `None` if the table is too large.
    async fn lookup_table(
        &self,
        single: &Plan,
        hashed: &HashedLookup,
    ) -> Result<Option<LookupTable>, SqlError> {
        let bytes_max = self.cx.node_resources.memory_max() / MEMORY_PARTS;
        let is_large = hashed.all.rows > HASHED_ROWS_MAX || self.cx.forces_datafusion;
        let rows = match is_large && hashed.all.is_vectorized() {
            true if hashed.all.rows > (bytes_max / ENTRY_BYTES) as f64 => None,
            true => HashedBatches::build(self, hashed, bytes_max)
                .await?
                .map(TableRows::Many),
            false => self
                .hashed_rows(hashed, bytes_max)
                .await?
                .map(TableRows::Few),
        };
        let slots = Slots::new(&hashed.all.columns);
        let positions = single
            .columns
            .iter()
            .map(|column| slots.get(column.id).unwrap_or(usize::MAX))
            .collect();
        Ok(rows.map(|rows| LookupTable {
            rows,
            slots,
            positions,
        }))
    }

    async fn hashed_rows(
        &self,
        hashed: &HashedLookup,
        bytes_max: usize,
    ) -> Result<Option<HashedRows>, SqlError> {
        if hashed.all.rows > (bytes_max / ROW_OVERHEAD_BYTES) as f64 {
            return Ok(None);
        }
        let (mut all, mut rows, mut bytes) =
            (Pipeline::new(self, &hashed.all, None), Vec::new(), 0);
        while let Some(mut more) = all.next_rows(usize::MAX).await? {
            bytes += more.len() * ROW_OVERHEAD_BYTES
                + more
                    .iter()
                    .flatten()
                    .map(Datum::estimated_memory)
                    .sum::<usize>();
            if bytes > bytes_max {
                return Ok(None);
            }
            rows.append(&mut more);
        }
        self.hash_rows(&hashed.keys, rows, &hashed.all.columns, None)
            .map(Some)
    }

    async fn probe(
        &self,
        table: &LookupTable,
        key: Option<Vec<u8>>,
        hashed: &HashedLookup,
        outer: &Env<'_>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        let mut out = Vec::new();
        // Candidates by hash have a key that remains to be compared.
        let (rows, unchecked): (Box<dyn Iterator<Item = Cow<'_, Values>> + Send>, _) =
            match &table.rows {
                _ if key.is_none() => return Ok(out),
                TableRows::Few(all) => (
                    Box::new(
                        all.positions_of(key)
                            .iter()
                            .filter_map(|at| all.rows.get(*at as usize).map(Cow::Borrowed)),
                    ),
                    None,
                ),
                TableRows::Many(all) => (
                    Box::new(all.candidates(self, hashed, outer)?.map(Cow::Owned)),
                    key,
                ),
            };
        for (n, row) in rows.enumerate() {
            if wanted == Some(out.len() as u64) {
                break;
            }
            self.check_interrupt(n)?;
            let env = Env::new(&table.slots, &row, Some(outer));
            if (unchecked.is_none() || unchecked == self.join_key(&hashed.keys, false, &env)?)
                && self.satisfies(&hashed.residual, &env).await?
            {
                memory_limit::push_row(&mut out, columns_at(&row, &table.positions))?;
            }
        }
        Ok(out)
    }
}
