//! Paths that read several spans or indexes. Each finds a superset of the rows, so the scan tests every condition.
//!
//! An OR is expanded into *arms* without ORs. If one b-tree serves all arms, their spans are merged and keep its
//! order. That covers row comparisons and lists of rows, which the binder writes as ORs.

use pontoon_base::interrupt;
use pontoon_bind::tree::Expr;
use pontoon_types::terms::TermQuery;

use super::inverted::{SearchableKey, search};
use super::restriction::Restriction;
use super::scan::{Path, ScanChoice};
use crate::cost;
use crate::estimate::NARROW_SHARE;
use crate::node::{Access, IndexSearch, KeyAccess, SearchAccess};
use crate::planner::Planner;

/// Limits on the arms of an OR, on its nesting, and on the ORs of a scan that are tried.
const ARMS_MAX: usize = 10_000;
const DEPTH_MAX: usize = 16;
const DISJUNCTIONS_MAX: usize = 8;
/// The guess for an inverted index is at most this many rows: its terms get more with the table.
const FOUND_ROWS_MAX: f64 = 400.0;
/// A search reads an entry and adds it to a set.
const SEARCHED_ENTRY: f64 = 3.0 * cost::NEXT_ENTRY;

/// The conjuncts of each arm. Of the ORs under an AND, only the first is expanded.
fn arms(condition: &Expr, depth: usize) -> Vec<Vec<&Expr>> {
    match condition {
        Expr::Or(parts) if depth < DEPTH_MAX => parts
            .iter()
            .flat_map(|part| arms(part, depth + 1))
            .collect(),
        Expr::And(parts) if depth < DEPTH_MAX => {
            parts.iter().fold(vec![Vec::new()], |before, part| {
                let own = if before.len() == 1 {
                    arms(part, depth + 1)
                } else {
                    vec![vec![part]]
                };
                before
                    .iter()
                    .flat_map(|start| own.iter().map(move |end| [start.as_slice(), end].concat()))
                    .collect()
            })
        }
        other => vec![vec![other]],
    }
}

/// A search, its cost, and the rows that it finds.
type PricedSearch = (TermQuery<IndexSearch>, f64, f64);

fn search_by(path: &Path) -> Option<PricedSearch> {
    let Access::Key(keys) = &path.access else {
        return None;
    };
    Some((
        TermQuery::Leaf(IndexSearch::Keys(keys.clone())),
        path.seeks + path.rows * SEARCHED_ENTRY,
        path.rows,
    ))
}

fn search_path((search, seeks, rows): PricedSearch, used: impl IntoIterator<Item = usize>) -> Path {
    let access = Access::Search(SearchAccess {
        search,
        conditions: Vec::new(),
    });
    Path::new(
        access,
        used.into_iter().map(|at| (at, false)).collect(),
        seeks,
        rows.max(1.0),
    )
}

/// The search of inverted indexes for some conditions, and the numbers of those that it serves.
fn inverted<'e>(
    choice: &ScanChoice<'_>,
    keys: &[SearchableKey<'_>],
    conditions: impl Iterator<Item = &'e Expr>,
) -> Option<(PricedSearch, Vec<usize>)> {
    keys.first()?;
    let found = conditions
        .enumerate()
        .filter_map(|(at, own)| Some((search(own, keys, &|id| choice.scanned.has(id))?, at)));
    let (searches, used): (Vec<_>, Vec<_>) = found.unzip();
    let rows = (choice.estimate.rows() * NARROW_SHARE).min(FOUND_ROWS_MAX);
    (!used.is_empty()).then(|| {
        (
            (
                TermQuery::all(searches),
                2.0 * cost::SEEK + rows * SEARCHED_ENTRY,
                rows,
            ),
            used,
        )
    })
}

/// The rows that the two narrowest paths with different conditions both find.
fn intersection(choice: &ScanChoice<'_>, paths: &[Path]) -> Option<Path> {
    let narrowest = |apart_from: &[(usize, bool)]| {
        let keyed = paths
            .iter()
            .filter(|path| matches!(&path.access, Access::Key(keys) if keys.index.is_some()));
        let others = keyed.filter(|path| {
            !path.used.is_empty() && !path.used.iter().any(|used| apart_from.contains(used))
        });
        others.min_by(|a, b| a.rows.total_cmp(&b.rows))
    };
    let first = narrowest(&[])?;
    let second = narrowest(&first.used)?;
    let ((a, a_cost, a_rows), (b, b_cost, b_rows)) = (search_by(first)?, search_by(second)?);
    // The second set only marks the rows of the first.
    let both = (
        TermQuery::all([a, b]),
        a_cost + b_cost / 2.0,
        a_rows * b_rows / choice.estimate.rows(),
    );
    Some(search_path(
        both,
        first.used.iter().chain(&second.used).map(|(at, _)| *at),
    ))
}

impl Planner<'_> {
    /// Adds to the paths through single b-trees.
    pub(super) fn add_combined_paths(&mut self, choice: &ScanChoice<'_>, paths: &mut Vec<Path>) {
        let mut keys = Vec::new();
        if choice.goal.order.is_empty() {
            keys = self.searchable_keys(choice.scanned, choice.conditions);
            paths.extend(intersection(choice, paths));
            paths.extend(
                inverted(choice, &keys, choice.conditions.iter())
                    .map(|(search, used)| search_path(search, used)),
            );
        }
        let disjunctions = choice
            .conditions
            .iter()
            .enumerate()
            .filter(|(_, own)| matches!(own, Expr::Or(_)));
        for (at, disjunction) in disjunctions.take(DISJUNCTIONS_MAX) {
            let arms = arms(disjunction, 0);
            if (1..=ARMS_MAX).contains(&arms.len()) {
                paths.extend(self.disjunction_paths(choice, &keys, at, &arms));
            }
        }
    }

    /// For each index, the path for an arm together with the scan's other conditions, if it uses the arm.
    fn arm_paths(&mut self, choice: &ScanChoice<'_>, arm: &[&Expr]) -> Vec<Option<Path>> {
        interrupt::checkpoint();
        let restrictions =
            Restriction::all(choice.conditions.iter().chain(arm.iter().copied()), &|id| {
                choice.scanned.has(id)
            });
        let shares = self.restriction_shares(&restrictions);
        let paths = choice
            .indexes
            .iter()
            .map(|(index, _)| self.key_path(choice, index, (&restrictions, &shares), false));
        paths
            .map(|path| {
                path.filter(|path| {
                    path.used
                        .iter()
                        .any(|(at, _)| *at >= choice.conditions.len())
                })
            })
            .collect()
    }

    /// The paths for the OR that is condition `at`: through each index that serves all arms, and through the best
    /// index of each arm.
    fn disjunction_paths(
        &mut self,
        choice: &ScanChoice<'_>,
        keys: &[SearchableKey<'_>],
        at: usize,
        arms: &[Vec<&Expr>],
    ) -> Vec<Path> {
        let mut merged = Vec::from_iter(choice.indexes.iter().map(|(index, reverse)| {
            let access = Access::Key(KeyAccess {
                index: index.desc.clone(),
                ..KeyAccess::default()
            });
            Some(Path {
                reverse: *reverse,
                ..Path::new(access, vec![(at, false)], 0.0, 0.0)
            })
        }));
        let (mut searches, mut seeks, mut rows) = (Vec::new(), 0.0, 0.0);
        for arm in arms {
            let paths = self.arm_paths(choice, arm);
            let by_terms = inverted(choice, keys, arm.iter().copied()).map(|(search, _)| search);
            let all = paths.iter().flatten().filter_map(search_by).chain(by_terms);
            let Some(best) = all.min_by(|a, b| a.1.total_cmp(&b.1)) else {
                return Vec::new();
            };
            searches.push(best.0);
            (seeks, rows) = (seeks + best.1, rows + best.2);
            for (merged, path) in merged.iter_mut().zip(paths) {
                *merged = merged.take().zip(path).map(|(mut merged, path)| {
                    if let (Access::Key(all), Access::Key(own)) = (&mut merged.access, path.access)
                    {
                        all.alternatives.push(own);
                    }
                    let shared = path
                        .used
                        .iter()
                        .filter(|(used, _)| *used < choice.conditions.len());
                    merged.used.extend(shared.map(|(used, _)| (*used, false)));
                    Path {
                        seeks: merged.seeks + path.seeks,
                        rows: merged.rows + path.rows,
                        ..merged
                    }
                });
            }
        }
        let mixed = choice
            .goal
            .order
            .is_empty()
            .then(|| search_path((TermQuery::any(searches), seeks, rows), [at]));
        merged.into_iter().flatten().chain(mixed).collect()
    }
}
