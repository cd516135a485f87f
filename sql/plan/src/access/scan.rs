//! Plans the scan of one table: lists its *paths*, the ways to find its rows, and builds the cheapest for the goal.
//!
//! Invariant: a partial index is read only if the conditions imply its predicate.

use std::rc::Rc;
use std::sync::Arc;

use pontoon_base::interrupt;
use pontoon_bind::analysis::implication::implies;
use pontoon_bind::analysis::same::same;
use pontoon_bind::analysis::walk::is_volatile;
use pontoon_bind::definitions::index::{BoundIndex, normalized};
use pontoon_bind::tree::{ColId, Column, Expr};
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::statistics::{IndexStatistics, TableEstimate};
use pontoon_catalog::table::entry::EntryDecoder;

use super::index::{OrderedIndex, conditions_of};
use super::restriction::Restriction;
use crate::estimate::ColumnFacts;
use crate::guard::Guard;
use crate::node::{Access, Cost, Op, Plan, TableScan};
use crate::planner::{Goal, Planner};
use crate::{cost, free};

/// The guessed share of a table's rows that a partial index has.
const PARTIAL_INDEX_SHARE: f64 = 0.1;
/// The price of ignoring all conditions: the table may have grown, and the whole of it joins the read set.
const UNRESTRICTED_COST: f64 = 40.0;
/// The price of a full scan with `enable_seqscan` off.
const DISABLED_COST: f64 = 1e10;
/// A scan that filters until it has enough rows is priced for this many times the expected rows, since the
/// matches may lie together.
const FILTER_RISK: f64 = 4.0;
/// A scan that stops after this many rows needs no batches.
const SHORT_SCAN_ROWS_MAX: f64 = 10_000.0;

/// A table in a statement.
#[derive(Clone, Copy)]
pub(crate) struct ScannedTable<'a> {
    pub(crate) table: &'a Arc<TableDesc>,
    /// Each with its position in the descriptor.
    pub(crate) columns: &'a [(usize, Column)],
    /// Its partial, expression and inverted indexes.
    pub(crate) computed: &'a [Arc<BoundIndex>],
    pub(crate) alias: Option<&'a Arc<str>>,
}

impl ScannedTable<'_> {
    pub(super) fn has(&self, id: ColId) -> bool {
        self.columns.iter().any(|(_, own)| own.id == id)
    }
}

/// A scan whose paths are being listed.
pub(super) struct ScanChoice<'a> {
    pub(super) scanned: ScannedTable<'a>,
    pub(super) estimate: &'a TableEstimate,
    pub(super) conditions: &'a [Expr],
    /// The indexes that have all wanted rows in the wanted order, each with whether it is read backwards.
    pub(super) indexes: Vec<(&'a OrderedIndex, bool)>,
    pub(super) goal: Goal<'a>,
    /// The estimated rows that satisfy all conditions.
    rows: f64,
}

impl ScanChoice<'_> {
    /// The share of an index's entries whose row lies far from that of the previous one.
    fn scattered_share(&self, index: &IndexDesc) -> f64 {
        let first = index
            .columns
            .first()
            .filter(|first| first.expression.is_none())
            .and_then(|first| self.scanned.table.columns.get(first.column));
        let correlation = first.and_then(|column| {
            self.estimate
                .statistics
                .as_ref()?
                .column(column)?
                .correlation
        });
        1.0 - correlation.unwrap_or(0.0).powi(2)
    }
}

/// One way to find the rows.
#[derive(Clone)]
pub(super) struct Path {
    pub(super) access: Access,
    pub(super) reverse: bool,
    /// The numbers of the conditions that give the keys, each with whether the keys enforce it.
    pub(super) used: Vec<(usize, bool)>,
    /// The numbers of the conditions that the predicate of the index enforces.
    pub(super) implied: Vec<usize>,
    /// The cost of finding the first entries, and the rows that it then reads.
    pub(super) seeks: f64,
    pub(super) rows: f64,
}

impl Path {
    pub(super) fn new(access: Access, used: Vec<(usize, bool)>, seeks: f64, rows: f64) -> Self {
        Self {
            access,
            reverse: false,
            used,
            implied: Vec::new(),
            seeks,
            rows,
        }
    }

    fn enforces(&self, condition: usize) -> bool {
        self.used.contains(&(condition, true)) || self.implied.contains(&condition)
    }
}

fn index_statistics<'e>(
    estimate: &'e TableEstimate,
    index: &OrderedIndex,
) -> Option<&'e IndexStatistics> {
    estimate.statistics.as_ref()?.indexes.get(&index.id())
}

fn has_parameter(expr: &Expr) -> bool {
    let mut found = matches!(expr, Expr::Param(..));
    expr.for_each_child(&mut |child| found = found || has_parameter(child));
    found
}

impl Planner<'_> {
    /// Whether conditions imply a predicate, in this execution.
    pub(super) fn implies(&mut self, conditions: &[Expr], predicate: &Expr) -> bool {
        if implies(conditions, predicate) {
            return true;
        }
        let tested = predicate.columns();
        let related = conditions
            .iter()
            .filter(|own| !own.has_subquery() && !own.columns().is_disjoint(&tested));
        if !related.clone().any(has_parameter) {
            return false;
        }
        let related = Vec::from_iter(related.cloned());
        let is_implied = self.env.implies(&related, predicate);
        self.assume(Guard::Implication(related, predicate.clone(), is_implied));
        is_implied
    }

    /// Records what is known about a table's columns and indexed expressions, and returns its b-trees.
    pub(super) fn enter_table(
        &mut self,
        scanned: ScannedTable<'_>,
        estimate: &TableEstimate,
    ) -> Rc<[OrderedIndex]> {
        let ScannedTable {
            table,
            columns,
            computed,
            ..
        } = scanned;
        let scan = (table.storage, columns.first().map(|(_, column)| column.id));
        let is_known = self.indexes.contains_key(&scan);
        let indexes = Rc::clone(
            self.indexes
                .entry(scan)
                .or_insert_with(|| OrderedIndex::all(table, computed, columns, false).collect()),
        );
        // The tables of a tree share their column ids.
        if is_known && !table.is_in_tree() {
            return indexes;
        }
        let is_unique = |expr: &Expr| {
            indexes.iter().any(|index| {
                index.is_unique()
                    && index.predicate.is_none()
                    && index.keys().all(|key| same(key, expr))
            })
        };
        for (position, column) in columns
            .iter()
            .filter(|(_, column)| self.used.contains(&column.id))
        {
            let statistics = estimate
                .statistics
                .as_ref()
                .and_then(|known| known.column(table.columns.get(*position)?));
            let mut facts = ColumnFacts::new(
                estimate,
                statistics,
                is_unique(&Expr::Column(column.id, column.ty)),
            );
            facts.origin = Some(column.id);
            if table.storage_key.contains(position) {
                facts.key_columns = table.storage_key.len();
            }
            self.columns.insert(column.id, facts);
        }
        for group in estimate.statistics.iter().flat_map(|known| &known.groups) {
            let id_of = |attnum: &i16| {
                let is_it = |position: &usize| {
                    table
                        .columns
                        .get(*position)
                        .is_some_and(|own| own.attnum == *attnum)
                };
                Some(columns.iter().find(|(position, _)| is_it(position))?.1.id)
            };
            let ids: Option<Vec<_>> = group.columns.iter().map(id_of).collect();
            self.dependent.extend(ids.map(|ids| (ids, group.occurring)));
        }
        for index in indexes.iter().filter(|_| !is_known) {
            for (at, key) in index
                .keys()
                .enumerate()
                .filter(|(_, key)| !matches!(key, Expr::Column(..)))
            {
                let statistics =
                    index_statistics(estimate, index).and_then(|known| known.expressions.get(&at));
                self.expressions.push((
                    key.clone(),
                    ColumnFacts::new(estimate, statistics, is_unique(key)),
                ));
            }
        }
        indexes
    }

    /// Plans a scan; `None` if no index has the goal's order.
    pub(crate) fn table_scan(
        &mut self,
        scanned: ScannedTable<'_>,
        mut conditions: Vec<Expr>,
        goal: Goal<'_>,
    ) -> Option<Plan> {
        scanned
            .table
            .check_populated()
            .unwrap_or_else(interrupt::unwind);
        let estimate = self.table(scanned.table.storage);
        let all = self.enter_table(scanned, &estimate);
        let mut order = goal.order.to_vec();
        if !scanned.computed.is_empty() {
            conditions = conditions.into_iter().map(normalized).collect();
            order
                .iter_mut()
                .for_each(|key| key.expr = normalized(key.expr.clone()));
        }
        let is_own = |id| scanned.has(id);
        let restrictions = Restriction::all(&conditions, &is_own);
        let mut indexes = Vec::from_iter(
            all.iter()
                .filter_map(|index| Some((index, index.direction(&order, &restrictions)?))),
        );
        indexes.retain(|(index, _)| {
            index
                .predicate
                .as_ref()
                .is_none_or(|predicate| self.implies(&conditions, predicate))
        });
        indexes.first()?;
        let shares = self.restriction_shares(&restrictions);
        let share = shares.iter().product::<f64>()
            * self.unrestricted_share(&conditions, &restrictions, &is_own);
        let rows = (estimate.rows() * share).max(1.0);
        let mut choice = ScanChoice {
            scanned,
            estimate: &estimate,
            conditions: &conditions,
            indexes,
            goal,
            rows,
        };
        let mut paths = Vec::new();
        for (index, reverse) in &choice.indexes {
            let is_useful = index.desc.is_none() || index.predicate.is_some() || !order.is_empty();
            let path = self.key_path(&choice, index, (&restrictions, &shares), is_useful);
            paths.extend(path.map(|path| Path {
                reverse: *reverse,
                ..path
            }));
        }
        let is_ordered = order.iter().any(|key| {
            !restrictions
                .iter()
                .any(|own| own.is_single() && same(own.key, &key.expr))
        });
        drop(restrictions);
        if !conditions.is_empty()
            && paths
                .iter()
                .all(|path| path.rows > 2.0 || path.used.is_empty())
        {
            self.add_combined_paths(&choice, &mut paths);
        }
        // An index knows more than the single columns: that it is unique, or how its keys depend on each other.
        let whole = paths
            .iter()
            .find(|path| (0..conditions.len()).all(|at| path.enforces(at)));
        choice.rows = paths
            .iter()
            .map(|path| path.rows)
            .fold(whole.map_or(rows, |path| path.rows), f64::min);
        let (rows, wanted) = (
            choice.rows,
            goal.rows.map_or(1.0, |wanted| wanted / choice.rows),
        );
        let priced = paths
            .into_iter()
            .map(|path| (self.price(&choice, &path, wanted), path));
        let ((cost, is_batched), path) =
            priced.min_by(|a, b| a.0.0.of_share(wanted).total_cmp(&b.0.0.of_share(wanted)))?;
        let (mut scan, above) = scan_by(scanned, path, conditions);
        let is_forced = self.env.forces_batches && !self.is_repeated;
        (scan.is_batched, scan.is_ordered) = (is_batched || is_forced, is_ordered);
        let scanned_rows = (rows / self.share(&above, &is_own).max(1e-9)).min(estimate.rows());
        let columns = scanned
            .columns
            .iter()
            .map(|(_, column)| column.clone())
            .collect();
        let plan = Plan {
            cost,
            ..Plan::new(Op::Scan(Box::new(scan)), columns, scanned_rows)
        };
        Some(match above.is_empty() {
            true => plan,
            false => plan.below(rows, |input| Op::Filter {
                input,
                conditions: above,
            }),
        })
    }

    /// The path through one index, given the share of each restriction. `None` if it matches none of them,
    /// unless it `is_useful` anyway.
    pub(super) fn key_path(
        &mut self,
        choice: &ScanChoice<'_>,
        index: &OrderedIndex,
        (restrictions, shares): (&[Restriction<'_>], &[f64]),
        is_useful: bool,
    ) -> Option<Path> {
        let matched = index.matched(restrictions);
        if matched.is_empty()
            && index.desc.is_none()
            && let Some(path) = self.ctid_path(choice, index, restrictions)
        {
            return Some(path);
        }
        let matched = Some(matched).filter(|matched| is_useful || !matched.is_empty())?;
        let (access, used) = (
            index.access(restrictions, &matched),
            conditions_of(restrictions, &matched),
        );
        let statistics = index_statistics(choice.estimate, index);
        let mut shares = matched.iter().filter_map(|at| shares.get(*at).copied());
        let (mut share, least) = shares
            .by_ref()
            .take(access.equal.len())
            .fold((1.0, 1.0), |(all, least), one| (all * one, one.min(least)));
        if let Some(distinct) = statistics.and_then(|known| {
            known
                .prefix_distinct
                .get(access.equal.len().checked_sub(2)?)
        }) {
            share = least.min(1.0 / distinct.max(1.0)).max(share);
        }
        share *= shares.product::<f64>();
        let mut implied = Vec::new();
        if let Some(predicate) = &index.predicate {
            let numbered = choice.conditions.iter().enumerate();
            implied.extend(
                numbered
                    .filter(|(_, own)| implies(std::slice::from_ref(predicate), own))
                    .map(|(at, _)| at),
            );
            share *= statistics.map_or(PARTIAL_INDEX_SHARE, |known| known.share);
        }
        let lookups: f64 = access
            .equal
            .iter()
            .map(|term| self.term_values(term))
            .product();
        let rows = (choice.estimate.rows() * share)
            .min(if access.unique { lookups } else { f64::MAX })
            .max(1.0);
        let seeks = lookups
            * (cost::of_cache_miss(choice.estimate)
                + if access.unique { cost::GET } else { cost::SEEK });
        let access = if matched.is_empty() && index.desc.is_none() {
            Access::Full
        } else {
            Access::Key(access)
        };
        Some(Path {
            implied,
            ..Path::new(access, used, seeks, rows)
        })
    }

    /// The cost of reading one row of a path from the store, and the requests before its first row.
    fn read_cost(&self, choice: &ScanChoice<'_>, access: &Access) -> (f64, f64) {
        let scanned = choice.scanned;
        match access {
            Access::Key(keys) if let Some(index) = &keys.index => {
                let needed = scanned
                    .columns
                    .iter()
                    .filter(|(_, column)| self.used.contains(&column.id));
                match EntryDecoder::new(
                    scanned.table,
                    index,
                    &Vec::from_iter(needed.map(|(at, _)| *at)),
                ) {
                    Some(_) => (cost::NEXT_ENTRY, 1.0),
                    None => (
                        cost::NEXT_ENTRY
                            + cost::GET
                            + cost::of_cache_miss(choice.estimate) * choice.scattered_share(index),
                        2.0,
                    ),
                }
            }
            Access::Search(search) => (cost::GET, 1.0 + search.search.leaves().len() as f64),
            Access::Key(keys) if keys.unique => (0.0, 1.0),
            _ => (cost::NEXT_ROW, 1.0),
        }
    }

    /// The cost of a path of whose rows the share `wanted` is taken, and whether it runs in batches.
    fn price(&self, choice: &ScanChoice<'_>, path: &Path, wanted: f64) -> (Cost, bool) {
        let filters = choice
            .conditions
            .iter()
            .enumerate()
            .filter(|(at, _)| !path.enforces(*at))
            .map(|(_, own)| own);
        let (has_filter, filter) = (
            filters.clone().next().is_some(),
            cost::of_exprs(filters.filter(|own| !own.has_subquery())),
        );
        let (read, requests) = self.read_cost(choice, &path.access);
        let (is_full, remote) = (
            matches!(path.access, Access::Full),
            f64::from(self.env.has_peers),
        );
        let is_partial = matches!(&path.access, Access::Key(keys) if keys.index.as_ref().is_some_and(|index| index.predicate.is_some()));
        let mut first = path.seeks + remote * requests * cost::ROUND_TRIP;
        if has_filter && path.used.is_empty() && !is_partial {
            first += UNRESTRICTED_COST
                + remote * 2.0 * cost::ROUND_TRIP
                + path.rows.min(20.0) * cost::SEEK;
        }
        if is_full && choice.goal.order.is_empty() && !self.env.allows_full_scans {
            first += DISABLED_COST;
        }
        let rest = path.rows * (read + filter + remote * cost::SENT_ROW);
        let rejected = 1.0 - choice.rows / path.rows;
        let risk = (wanted * (FILTER_RISK - 1.0) * rejected).min(1.0);
        let by_rows = Cost {
            first: first + rest * if wanted < 1.0 { risk } else { 0.0 },
            total: first + rest,
        };
        let is_points = matches!(&path.access, Access::Key(keys) if keys.unique);
        if choice.estimate.is_small() || path.rows <= cost::BATCHED_ROWS_MIN || is_points {
            return (by_rows, false);
        }
        // Only full scans fill the column cache. It holds just the columns that they need.
        let bytes = choice
            .estimate
            .statistics
            .as_ref()
            .filter(|_| is_full && !path.reverse)
            .map(|known| known.row_bytes * path.rows);
        let read = match bytes {
            Some(bytes) if bytes < 2.0 * self.env.cache_bytes => cost::CACHED_ROW,
            Some(bytes) if bytes < self.env.cache_disk_bytes => cost::FILED_ROW,
            _ => read,
        };
        let first = first + cost::BATCH_SETUP + remote * cost::ROUND_TRIP;
        let batched = Cost {
            first,
            total: first + path.rows * (read + filter) + remote * choice.rows * cost::CACHED_ROW,
        };
        let is_short = wanted < 1.0 && path.rows * wanted <= SHORT_SCAN_ROWS_MAX;
        if is_short {
            (by_rows, false)
        } else {
            (batched, true)
        }
    }
}

/// The scan along a path, and the conditions that stay above it: volatile ones and those with subqueries.
fn scan_by(
    scanned: ScannedTable<'_>,
    mut path: Path,
    conditions: Vec<Expr>,
) -> (TableScan, Vec<Expr>) {
    let (mut shown, mut filter) = (Vec::new(), Vec::new());
    for (at, condition) in conditions.into_iter().enumerate() {
        match (
            path.used.iter().any(|(used, _)| *used == at),
            path.enforces(at),
        ) {
            (true, true) => shown.push(condition),
            (false, true) => {}
            (is_used, false) => {
                shown.extend(is_used.then(|| condition.clone()));
                filter.push(condition);
            }
        }
    }
    let named = Vec::from_iter(shown.iter().flat_map(Expr::columns));
    let key_columns = scanned
        .columns
        .iter()
        .map(|(_, column)| column)
        .filter(|column| named.contains(&column.id))
        .cloned()
        .collect();
    match &mut path.access {
        Access::Key(keys) => keys.conditions = shown,
        Access::Search(search) => search.conditions = shown,
        Access::Full | Access::Part(_) => {}
    }
    let above = free::extract(&mut filter, |own| own.has_subquery() || is_volatile(own));
    let scan = TableScan::new(
        Arc::clone(scanned.table),
        scanned.columns.iter().map(|(at, _)| *at).collect(),
        path.access,
    );
    (
        TableScan {
            filter,
            key_columns,
            reverse: path.reverse,
            alias: scanned.alias.cloned(),
            ..scan
        },
        above,
    )
}
