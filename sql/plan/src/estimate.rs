//! Estimates the *share* of rows that satisfy conditions, and the number of distinct values. Conditions on
//! different columns count as independent, unless a statistics object covers them.
//! Without statistics the shares are fixed guesses.

use std::sync::Arc;

use pontoon_base::stack::with_stack;
use pontoon_bind::analysis::comparable::strip_binary_casts;
use pontoon_bind::analysis::same::same;
use pontoon_bind::tree::{Callee, ColId, Column, Expr};
use pontoon_catalog::statistics::{ColumnStatistics, SampledValue, TableEstimate};
use pontoon_types::Datum;
use pontoon_types::registry::{Comparison, Meaning};

use crate::access::{Constraint, IsOwn, KeyColumn, Operands, Restriction};
use crate::environment::{Environment, is_known_early};
use crate::eval::NoRow;
use crate::guard::Guard;
use crate::node::KeyTerm;
use crate::planner::Planner;

/// The guesses for an equality, a range with both ends or a search, and for any other condition.
pub(crate) const NARROW_SHARE: f64 = 0.005;
const WIDE_SHARE: f64 = 1.0 / 3.0;
/// Without statistics, an equality is taken to match at most this many rows.
const EQUAL_ROWS_MAX: f64 = 50.0;
/// A shorter histogram counts as if it had this many bounds.
const SAMPLED_TEXTS_MIN: usize = 50;
/// The guessed length of a list, and the guessed rows of a function.
const LIST_ITEMS: f64 = 10.0;
const FUNCTION_ROWS: f64 = 100.0;

/// What is known about a column of a table.
#[derive(Clone, Debug)]
pub(crate) struct ColumnFacts {
    /// The rows of the table.
    pub(crate) rows: f64,
    /// The share of them that was added after the sample.
    new_share: f64,
    is_unique: bool,
    /// The number of columns in the table's key, if it is one of them.
    pub(crate) key_columns: usize,
    /// The column of a scan whose values it has.
    pub(crate) origin: Option<ColId>,
    statistics: Option<Arc<ColumnStatistics>>,
}

impl ColumnFacts {
    pub(crate) fn new(
        table: &TableEstimate,
        statistics: Option<&Arc<ColumnStatistics>>,
        is_unique: bool,
    ) -> Self {
        let (rows, sampled) = (
            table.rows(),
            table.statistics.as_ref().map_or(0.0, |known| known.rows),
        );
        let new_share = (1.0 - sampled / rows).max(0.0);
        // A sample says little about a table that has grown tenfold.
        Self {
            rows,
            new_share,
            is_unique,
            key_columns: 0,
            origin: None,
            statistics: statistics.filter(|_| new_share < 0.9).cloned(),
        }
    }

    pub(crate) fn distinct(&self) -> f64 {
        match &self.statistics {
            _ if self.is_unique => self.rows,
            Some(statistics) if statistics.distinct != 0.0 => statistics.distinct_among(self.rows),
            _ => (self.rows / EQUAL_ROWS_MAX)
                .max(1.0 / NARROW_SHARE)
                .min(self.rows),
        }
    }

    pub(crate) fn present_share(&self) -> f64 {
        1.0 - self
            .statistics
            .as_ref()
            .map_or(NARROW_SHARE, |statistics| statistics.null_share)
    }

    /// The share of the sampled texts for which `test` holds. A histogram has no bucket for those that lie close together.
    fn share_of_texts(&self, test: impl Fn(&str) -> bool) -> f64 {
        let holds =
            |sampled: &SampledValue| matches!(&sampled.value, Datum::Text(text) if test(text));
        self.statistics.as_ref().map_or(0.0, |known| {
            let common = |only_matches: bool| {
                known
                    .common
                    .iter()
                    .filter(|(value, _)| !only_matches || holds(value))
                    .map(|(_, share)| share)
                    .sum::<f64>()
            };
            let others = (self.present_share() - common(false)).max(0.0);
            // The first and the last bound are no random sample.
            let inner = known
                .bounds
                .get(1..known.bounds.len().saturating_sub(1))
                .unwrap_or_default();
            common(true)
                + others * inner.iter().filter(|bound| holds(bound)).count() as f64
                    / inner.len().max(SAMPLED_TEXTS_MIN) as f64
        })
    }

    /// The share that satisfies a constraint, if it depends on the values of its operands and these are known.
    pub(crate) fn share_by_values(
        &self,
        constraint: &Constraint,
        env: &Environment<'_>,
    ) -> Option<f64> {
        let statistics = self.statistics.as_ref()?;
        if !constraint
            .operands()
            .all(|operand| is_known_early(operand, true))
        {
            return None;
        }
        let (column, operands) = (
            KeyColumn::plain(statistics.ty),
            Operands {
                row: &NoRow,
                cx: env.eval,
                params: env.params,
            },
        );
        match constraint {
            Constraint::Term(KeyTerm::IsNull) => None,
            Constraint::Term(_) if statistics.common.is_empty() => None,
            Constraint::Term(term) => {
                Some(statistics.share_of_keys(&column.suffixes(term, operands).ok()?, self.rows))
            }
            Constraint::Range(range) => {
                let Some([start, end]) = column.bounds(range, operands).ok()? else {
                    return Some(0.0);
                };
                // New rows often have the greatest values.
                let new = if end.is_none() {
                    self.new_share * WIDE_SHARE
                } else {
                    0.0
                };
                let below = |bound: Option<Vec<u8>>, otherwise| {
                    bound.map_or(otherwise, |key| statistics.share_below(&key))
                };
                let by_prefix = match range.prefixes.as_slice() {
                    [(pattern, is_like)] if range.low.is_empty() && range.high.is_empty() => {
                        match env.value(pattern) {
                            Some(Datum::Text(pattern)) => {
                                let prefix = if *is_like {
                                    literals(&pattern).next().unwrap_or_default()
                                } else {
                                    &pattern
                                };
                                self.share_of_texts(|text| text.starts_with(prefix))
                            }
                            _ => 0.0,
                        }
                    }
                    _ => 0.0,
                };
                Some(
                    (below(end, self.present_share()) - below(start, 0.0))
                        .max(new)
                        .max(by_prefix),
                )
            }
        }
    }
}

/// The parts of a LIKE pattern between its wildcards and escapes.
fn literals(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split(['%', '_', '\\'])
}

/// Raises the shares of `members`, whose values occur only in some combinations. Their product stays within the least.
fn raise_together(shares: &mut [f64], members: &[usize], occurring: f64) {
    let mut own = Vec::from_iter(
        shares
            .iter_mut()
            .enumerate()
            .filter(|(at, _)| members.contains(at))
            .map(|(_, share)| share),
    );
    own.sort_by(|a, b| a.total_cmp(b));
    let mut factor = 1.0 / occurring;
    for share in own.into_iter().skip(1).filter(|share| **share > 0.0) {
        let raised = (*share * factor).min(1.0);
        factor *= *share / raised;
        *share = raised;
    }
}

impl Planner<'_> {
    pub(crate) fn facts(&self, expr: &Expr) -> Option<&ColumnFacts> {
        match strip_binary_casts(expr) {
            Expr::Column(id, _) => self.columns.get(id),
            expr => self
                .expressions
                .iter()
                .rev()
                .find(|(known, _)| same(known, expr))
                .map(|(_, facts)| facts),
        }
    }

    /// Records that `column` has the values of `expr`.
    pub(crate) fn inherit_facts(&mut self, expr: &Expr, column: &Column) {
        if let Some(facts) = self.facts(expr).cloned() {
            self.columns.insert(column.id, facts);
        }
    }

    /// The number of values that a term allows.
    pub(crate) fn term_values(&mut self, term: &KeyTerm) -> f64 {
        match term {
            KeyTerm::Equal(_) | KeyTerm::IsNull => 1.0,
            KeyTerm::AnyOf(items) => items.len() as f64,
            KeyTerm::AnyElement(array) => self.count(array).unwrap_or(LIST_ITEMS),
            KeyTerm::AnyRow(Expr::Subquery(query)) => self.subplan(query).plan.rows,
            KeyTerm::AnyRow(_) => LIST_ITEMS,
        }
    }

    /// The share of the rows whose `key` satisfies a constraint.
    pub(crate) fn constraint_share(&mut self, key: &Expr, constraint: &Constraint) -> f64 {
        let facts = self.facts(key).cloned();
        if let Some(facts) = &facts
            && let Some(share) = facts.share_by_values(constraint, &self.env)
        {
            if !constraint
                .operands()
                .all(|operand| matches!(operand, Expr::Const(..)))
            {
                self.assume(Guard::Share(facts.clone(), constraint.clone(), share));
            }
            return share;
        }
        let present = facts
            .as_ref()
            .map_or(1.0 - NARROW_SHARE, ColumnFacts::present_share);
        match constraint {
            Constraint::Term(KeyTerm::IsNull) => 1.0 - present,
            Constraint::Term(KeyTerm::Equal(value))
                if value.ty().oid == pontoon_types::Oid::BOOL =>
            {
                0.5
            }
            Constraint::Term(term) => (self.term_values(term)
                * facts.map_or(NARROW_SHARE, |facts| present / facts.distinct()))
            .min(1.0),
            Constraint::Range(range) => match (
                range.low.is_empty(),
                range.high.is_empty(),
                range.prefixes.is_empty(),
            ) {
                (true, true, true) => present,
                (false, false, _) | (.., false) => NARROW_SHARE,
                _ => WIDE_SHARE,
            },
        }
    }

    /// The share of the rows that satisfy all conditions. Columns that are not `is_own` are fixed for these rows.
    pub(crate) fn share(&mut self, conditions: &[Expr], is_own: &IsOwn<'_>) -> f64 {
        let restrictions = Restriction::all(conditions, is_own);
        let shares = self.restriction_shares(&restrictions);
        shares.iter().product::<f64>() * self.unrestricted_share(conditions, &restrictions, is_own)
    }

    pub(crate) fn restriction_shares(&mut self, restrictions: &[Restriction<'_>]) -> Vec<f64> {
        let share = |own: &Restriction<'_>| self.constraint_share(own.key, &own.constraint);
        let mut shares = Vec::from_iter(restrictions.iter().map(share));
        let terms = restrictions
            .iter()
            .map(|own| matches!(own.constraint, Constraint::Term(_)).then_some(own.key));
        for (members, occurring) in self.dependent_among(terms) {
            raise_together(&mut shares, &members, occurring);
        }
        shares
    }

    /// Disjoint groups of dependent columns, each with the numbers of its members among `keys`.
    fn dependent_among<'e>(
        &self,
        keys: impl Iterator<Item = Option<&'e Expr>>,
    ) -> Vec<(Vec<usize>, f64)> {
        if self.dependent.is_empty() {
            return Vec::new();
        }
        let mut free = Vec::from_iter(keys.map(|key| self.facts(key?)?.origin));
        let groups = self.dependent.iter().filter_map(|(ids, occurring)| {
            let members = ids
                .iter()
                .map(|id| free.iter().position(|own| *own == Some(*id)));
            let members: Vec<_> = members.collect::<Option<_>>()?;
            for own in &mut free {
                own.take_if(|id| ids.contains(id));
            }
            Some((members, *occurring))
        });
        groups.collect()
    }

    /// The share that satisfies those conditions that are not among `restrictions`.
    pub(crate) fn unrestricted_share(
        &mut self,
        conditions: &[Expr],
        restrictions: &[Restriction<'_>],
        is_own: &IsOwn<'_>,
    ) -> f64 {
        let mut others = Vec::from_iter(conditions.iter().map(Some));
        // A pattern that starts with a wildcard restricts no key, but still matches few rows.
        let is_search = |own: &Expr| match own {
            Expr::Call { function, args, .. } if function.meaning() == Meaning::Like => {
                matches!(args.last().and_then(|pattern| self.env.value(pattern)), Some(Datum::Text(text)) if text.len() > 2 && text.starts_with(['%', '_']))
            }
            _ => false,
        };
        for (at, _) in restrictions.iter().flat_map(|own| &own.conditions) {
            if let Some(other) = others.get_mut(*at) {
                other.take_if(|own| !is_search(own));
            }
        }
        others
            .into_iter()
            .flatten()
            .map(|other| with_stack(|| self.other_share(other, is_own)))
            .product()
    }

    fn other_share(&mut self, condition: &Expr, is_own: &IsOwn<'_>) -> f64 {
        let mut complement =
            |condition: &Expr| 1.0 - self.share(std::slice::from_ref(condition), is_own);
        match condition {
            Expr::Const(value, _) => f64::from(matches!(value, Datum::Bool(true))),
            Expr::Or(arms) => 1.0 - arms.iter().map(complement).product::<f64>(),
            Expr::Not(arg) => complement(arg).max(NARROW_SHARE),
            Expr::Call {
                function,
                args,
                ty,
                comparison: Some(Comparison::Ne),
            } => complement(&Expr::Call {
                function,
                args: args.clone(),
                ty: *ty,
                comparison: Some(Comparison::Eq),
            })
            .max(NARROW_SHARE),
            Expr::And(parts) => self.share(parts, is_own),
            Expr::Subquery(_) => 0.5,
            _ if !condition.columns().into_iter().any(is_own) && !condition.has_subquery() => 1.0,
            Expr::Call {
                comparison: Some(Comparison::Eq),
                ..
            }
            | Expr::IsDistinct { negated: true, .. } => NARROW_SHARE,
            Expr::ArrayCompare { all: true, .. }
            | Expr::IsDistinct { .. }
            | Expr::IsBool { negated: true, .. } => 0.9,
            Expr::ArrayCompare { .. } => LIST_ITEMS * NARROW_SHARE,
            Expr::Call {
                function,
                comparison: None,
                ..
            } if function.meaning() == Meaning::NegatedMatch => 0.9,
            Expr::Call { function, args, .. } if function.meaning() == Meaning::Like => match args
                .as_slice()
            {
                [text, Expr::Const(Datum::Text(pattern), _)] => {
                    let has_all = |text: &str| literals(pattern).all(|part| text.contains(part));
                    self.facts(text)
                        .map_or(0.0, |facts| facts.share_of_texts(has_all))
                        .max(NARROW_SHARE)
                }
                _ => NARROW_SHARE,
            },
            // The other boolean operators match patterns or test containment.
            Expr::Call {
                function,
                args,
                comparison: None,
                ..
            } if args.len() == 2 && function.strict => NARROW_SHARE,
            _ => WIDE_SHARE,
        }
    }

    /// The number of distinct combinations of `keys` among `rows` rows.
    pub(crate) fn groups<'e>(&self, keys: impl IntoIterator<Item = &'e Expr>, rows: f64) -> f64 {
        let distinct = |key: &Expr| match self.facts(key) {
            Some(facts) if facts.statistics.is_some() || facts.is_unique => facts.distinct(),
            _ => (rows * WIDE_SHARE).max(1.0),
        };
        let keys = Vec::from_iter(keys);
        let dependent = self.dependent_among(keys.iter().copied().map(Some));
        let occurring: f64 = dependent.iter().map(|(_, occurring)| occurring).product();
        (keys.into_iter().map(distinct).product::<f64>() * occurring)
            .min(rows)
            .max(1.0)
    }

    /// The rows of a function in FROM.
    pub(crate) fn function_rows(&mut self, function: &Callee, args: &[Expr]) -> f64 {
        let number = |expr: &Expr| match self.env.value(expr)? {
            Datum::Timestamp(micros) | Datum::Timestamptz(micros) => Some(micros as f64),
            Datum::Interval(interval) => Some(interval.total_micros() as f64),
            integer => Some(integer.as_i64()? as f64),
        };
        let series = |from, to, step: &[Expr]| {
            Some((number(to)? - number(from)?) / step.first().map_or(Some(1.0), number)? + 1.0)
        };
        let rows = match (function.meaning(), args) {
            (Meaning::Series, [from, to, step @ ..]) => {
                series(from, to, step).filter(|rows| rows.is_finite())
            }
            (Meaning::Unnest, [array]) => self.count(array).or(Some(LIST_ITEMS)),
            _ => None,
        };
        rows.unwrap_or(FUNCTION_ROWS).max(1.0)
    }
}
