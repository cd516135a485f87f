//! [`ScanCursor`]: a running scan of the row engine. It starts with as many rows as its consumer wants and reads
//! more as it goes on, so a scan that stops early has read, and validates, little beyond its last row.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::{memory_limit, scheduling};
use pontoon_bind::analysis::walk::every_node_mut;
use pontoon_bind::tree::Expr;
use pontoon_catalog::table::{Layout, key};
use pontoon_plan::access::{Keys, resolve, resolve_search};
use pontoon_plan::eval::{NoRow, Row};
use pontoon_plan::node::{Access, Op, Plan, TableScan};
use pontoon_plan::prune::{access_exprs, children, leading_scan};
use pontoon_types::Datum;

use super::Values;
use super::env::{Env, Slots};
use super::executor::{Executor, Subqueries};
use crate::context::ExecContext;
use crate::reader::{Block, RowReader};
use crate::vector::rows_of;
use crate::vector::scan::BatchedScan;

/// The largest block.
const BLOCK_ROWS_MAX: usize = 2_048;
/// The runs of a plan whose first blocks are read together, and the most rows of such a block.
pub(super) const READ_AHEAD_RUNS: usize = 256;
const READ_AHEAD_ROWS: usize = 8;

/// The keys that a scan reads, with columns of enclosing rows and the results of subqueries from `env`.
pub fn keys_of(
    cx: &ExecContext,
    scan: &TableScan,
    env: Option<&Env<'_>>,
) -> Result<Keys, SqlError> {
    let operands = cx.operands(env.map_or(&NoRow as &dyn Row, |env| env));
    let keys = match &scan.access {
        Access::Full => Ok(Keys::Spans(vec![key::index_span(
            scan.table.storage,
            key::PRIMARY,
        )])),
        Access::Part(part) => Ok(Keys::Spans(part.spans.to_vec())),
        Access::Key(access) => resolve(&scan.table, access, operands),
        Access::Search(access) => resolve_search(&scan.table, access, operands),
    };
    keys.or_else(|error| match operands.exclude_all(&scan.filter, &error) {
        true => Ok(Keys::Spans(Vec::new())),
        false => Err(error),
    })
}

/// A scan that decodes one row at a time.
pub(super) struct RowScan {
    reader: RowReader,
    layout: Arc<Layout>,
    /// The current block, and its next row.
    block: Block,
    at: usize,
    /// The rows of all blocks so far, and those that an OFFSET has skipped.
    read: usize,
    skipped: usize,
}

pub(super) enum ScanCursor {
    Rows(Box<RowScan>),
    Batches(Box<BatchedScan>),
}

impl RowScan {
    /// Makes sure that the block has a next row; false at the end.
    async fn fill(&mut self, executor: &Executor, wanted: usize) -> Result<bool, SqlError> {
        while self.at == self.block.len() {
            self.reader.set_batch_rows(
                wanted
                    .max((self.read - self.skipped) / 2)
                    .min(BLOCK_ROWS_MAX),
            );
            let Some(block) = self.reader.next().await? else {
                return Ok(false);
            };
            if self.read > 0 {
                executor.pause().await?;
            }
            (self.read, self.at, self.block) = (self.read + block.len(), 0, block);
        }
        Ok(true)
    }

    fn next_row(&mut self, scan: &TableScan) -> Result<Values, SqlError> {
        let (key, value) = (self.block.key(self.at), self.block.value(self.at));
        self.at += 1;
        if let Some(entries) = &scan.entries {
            return entries.decode(key, value);
        }
        let (view, mut row) = (
            self.layout.view(value)?,
            Vec::with_capacity(scan.positions.len()),
        );
        for position in &scan.positions {
            row.push(self.layout.datum(&view, *position)?);
        }
        Ok(row)
    }
}

impl ScanCursor {
    /// Appends rows until `out` has `wanted` of them; false if the scan ends before.
    pub(super) async fn read(
        &mut self,
        executor: &Executor,
        (plan, scan): (&Plan, &TableScan),
        outer: Option<&Env<'_>>,
        wanted: usize,
        out: &mut Vec<Values>,
    ) -> Result<bool, SqlError> {
        let slots = if scan.filter.is_empty() {
            Slots::default()
        } else {
            Slots::new(&plan.columns)
        };
        while out.len() < wanted {
            let before = out.len();
            match self {
                Self::Batches(batches) => match Box::pin(batches.next()).await? {
                    Some(batch) => rows_of(&batch.arrays, batch.rows, &plan.columns, out)?,
                    None => return Ok(false),
                },
                Self::Rows(rows) => {
                    if !rows.fill(executor, wanted - before).await? {
                        if matches!(scan.access, Access::Full) {
                            executor.cx.note_count(scan.table.storage, rows.read);
                        }
                        return Ok(false);
                    }
                    while rows.at < rows.block.len() && out.len() < wanted {
                        executor.check_interrupt(rows.at)?;
                        let row = rows.next_row(scan)?;
                        if executor.all_true(&scan.filter, &Env::new(&slots, &row, outer))? {
                            memory_limit::track_allocation(
                                row.iter().map(Datum::estimated_memory).sum(),
                            )?;
                            memory_limit::push_row(out, row)?;
                        } else {
                            executor
                                .cx
                                .measure(plan.id, |measured| measured.removed += 1);
                        }
                    }
                }
            }
            executor.reserve_rows(out.len() - before, plan.columns.len())?;
        }
        Ok(true)
    }
}

/// The leading scan of a plan, opened for each of its next runs.
#[derive(Default)]
pub(super) struct ReadAhead {
    scan: u64,
    runs: std::vec::IntoIter<Option<Box<RowScan>>>,
}

/// Offers an opened scan to the next run of its operator, until it is dropped.
pub(super) struct OfferedScan<'a>(&'a Executor, u64);

impl Drop for OfferedScan<'_> {
    fn drop(&mut self) {
        self.0.opened.lock().remove(&self.1);
    }
}

impl ReadAhead {
    /// Offers the scan of the next run.
    pub(super) fn next_run<'a>(&mut self, executor: &'a Executor) -> Option<OfferedScan<'a>> {
        Some(executor.offer(self.scan, self.runs.next()??))
    }
}

impl Executor {
    fn offer(&self, scan: u64, opened: Box<RowScan>) -> OfferedScan<'_> {
        self.opened.lock().insert(scan, opened);
        OfferedScan(self, scan)
    }

    /// [`keys_of`], after the subqueries of the keys have run.
    pub(crate) async fn keys_of(
        &self,
        (plan, scan): (&Plan, &TableScan),
        outer: Option<&Env<'_>>,
    ) -> Result<Keys, SqlError> {
        if plan.subplans.is_empty() {
            return keys_of(&self.cx, scan, outer);
        }
        let slots = Slots::default();
        let env = Env::new(&slots, &[], outer);
        let results = Subqueries::of(access_exprs(&scan.access))
            .run(self, &env)
            .await?;
        keys_of(&self.cx, scan, Some(&env.with(&results)))
    }

    fn row_scan(
        &self,
        scan: &TableScan,
        keys: Keys,
        first_rows: usize,
    ) -> Result<Box<RowScan>, SqlError> {
        let layout = match self.layouts.lock().entry(scan.table.storage) {
            std::collections::btree_map::Entry::Occupied(known) => Arc::clone(known.get()),
            std::collections::btree_map::Entry::Vacant(place) => {
                Arc::clone(place.insert(self.cx.layout(&scan.table)?))
            }
        };
        let reader = RowReader::of_scan(&self.cx, scan, keys, None, first_rows);
        Ok(Box::new(RowScan {
            reader,
            layout,
            block: Block::Values(Vec::new()),
            at: 0,
            read: 0,
            skipped: 0,
        }))
    }

    pub(super) async fn open_scan(
        &self,
        (plan, scan): (&Plan, &TableScan),
        outer: Option<&Env<'_>>,
    ) -> Result<ScanCursor, SqlError> {
        if let Some(opened) = self.opened.lock().remove(&plan.id) {
            return Ok(ScanCursor::Rows(opened));
        }
        let keys = self.keys_of((plan, scan), outer).await?;
        if !scan.is_batched || self.cx.estimate(scan.table.storage).is_small() {
            return self.row_scan(scan, keys, 1).map(ScanCursor::Rows);
        }
        scheduling::move_to_pool().await;
        let mut scan = scan.clone();
        for condition in &mut scan.filter {
            every_node_mut(condition, &mut |node| {
                if let Expr::Column(id, ty) = *node
                    && plan.columns.iter().all(|own| own.id != id)
                    && let Some(value) = outer.and_then(|env| env.column(id))
                {
                    *node = Expr::Const(value, ty);
                }
            });
        }
        Ok(ScanCursor::Batches(Box::new(BatchedScan::new(
            &self.cx, plan, scan, keys, None,
        )?)))
    }

    pub(super) async fn scan(
        &self,
        scanned: (&Plan, &TableScan),
        outer: Option<&Env<'_>>,
        wanted: Option<u64>,
    ) -> Result<Vec<Values>, SqlError> {
        let (wanted, mut out) = (
            wanted
                .and_then(|rows| usize::try_from(rows).ok())
                .unwrap_or(usize::MAX),
            Vec::new(),
        );
        self.open_scan(scanned, outer)
            .await?
            .read(self, scanned, outer, wanted, &mut out)
            .await?;
        Ok(out)
    }

    /// Makes the next run of `plan` start after `rows` rows, which it does not decode; `None` unless it only scans.
    pub(super) async fn skip_rows(
        &self,
        mut plan: &Plan,
        outer: Option<&Env<'_>>,
        mut rows: usize,
    ) -> Result<Option<OfferedScan<'_>>, SqlError> {
        while let Op::Project { input, exprs } = &plan.op
            && exprs.iter().all(|expr| matches!(expr, Expr::Column(..)))
        {
            plan = input;
        }
        let Op::Scan(scan) = &plan.op else {
            return Ok(None);
        };
        if scan.is_batched || !(scan.filter.is_empty() && plan.subplans.is_empty()) {
            return Ok(None);
        }
        let ScanCursor::Rows(mut opened) = self.open_scan((plan, scan), outer).await? else {
            return Ok(None);
        };
        while rows > 0 && opened.fill(self, rows).await? {
            let skipped = rows.min(opened.block.len() - opened.at);
            (opened.at, rows) = (opened.at + skipped, rows - skipped);
            opened.skipped += skipped;
            self.cx
                .measure(plan.id, |measured| measured.rows += skipped);
        }
        Ok(Some(self.offer(plan.id, opened)))
    }

    /// Starts the leading scan of `plan` for each of `rows`, if that saves requests to other nodes.
    pub(super) async fn read_ahead(
        &self,
        plan: &Plan,
        (slots, rows): (&Slots, &[Values]),
        outer: Option<&Env<'_>>,
        wanted: Option<u64>,
    ) -> Result<ReadAhead, SqlError> {
        let leading = (rows.len() > 1 && self.cx.node_resources.has_peers())
            .then(|| leading_scan(plan))
            .flatten();
        let Some(Plan {
            op: Op::Scan(scan),
            id,
            rows: expected,
            ..
        }) = leading
        else {
            return Ok(ReadAhead::default());
        };
        let mut expected =
            wanted.map_or(2.0 * expected + READ_AHEAD_ROWS as f64, |rows| rows as f64);
        for above in std::iter::successors(Some(plan), |above| children(above).first().copied()) {
            match above.op {
                Op::Lookup { .. } if self.is_hashed(above) => return Ok(ReadAhead::default()),
                Op::Limit { .. } if scan.is_ordered => expected = above.rows,
                _ => {}
            }
        }
        // All blocks together have at most the rows of a full batch of runs.
        let most = READ_AHEAD_RUNS * READ_AHEAD_ROWS / rows.len();
        let (first_rows, mut runs) = (
            (1..most)
                .find(|rows| *rows as f64 >= expected)
                .unwrap_or(most),
            Vec::new(),
        );
        for row in rows {
            // An error ignored here recurs when the plan runs.
            let keys = keys_of(&self.cx, scan, Some(&Env::new(slots, row, outer))).ok();
            runs.push(
                keys.map(|keys| self.row_scan(scan, keys, first_rows))
                    .transpose()?,
            );
        }
        let readers = Vec::from_iter(runs.iter_mut().flatten().map(|run| &mut run.reader));
        Box::pin(RowReader::read_ahead(readers)).await?;
        Ok(ReadAhead {
            scan: *id,
            runs: runs.into_iter(),
        })
    }
}
