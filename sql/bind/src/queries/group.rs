//! GROUP BY: keys, grouping sets, and the check for ungrouped columns.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Oid;
use sqlparser::ast::Expr as Ast;

use super::query::output_position;
use super::select::TargetEntry;
use crate::analysis::same::same;
use crate::analysis::walk::{children_mut, every_expr_mut, window_mut};
use crate::context::Binder;
use crate::position_of;
use crate::scope::names::{Clause, CollectedCalls, Level};
use crate::scope::system_column::is_system;
use crate::syntax::position::strip_parens;
use crate::tree::{ColId, Column, Expr, Rel, SortKey};

/// Maximum number of grouping sets.
const SETS_MAX: usize = 4_096;

/// The keys of a grouped query.
#[derive(Default)]
pub(crate) struct Grouping {
    /// Each grouped expression, and the column in which the aggregation outputs it.
    keys: Vec<(Expr, Column)>,
    /// The grouping sets, as indexes into `keys`; `None` for a plain GROUP BY.
    sets: Option<Vec<Vec<usize>>>,
    /// With grouping sets: maps a position in the select list to an index into `keys`. That item is NULL in
    /// the rows of a set without the key. Matching by expression would not do: the item may be a constant, or
    /// equal another item that is in the set.
    key_by_output: BTreeMap<usize, usize>,
}

impl Grouping {
    /// Whether there is no GROUP BY.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.sets.is_none()
    }

    fn key(&self, e: &Expr) -> Option<&Column> {
        self.keys.iter().find(|(k, _)| same(k, e)).map(|(_, c)| c)
    }

    /// Whether `e` is a key of every grouping set.
    fn always_has(&self, e: &Expr) -> bool {
        let mut keys = self.keys.iter().enumerate();
        keys.any(|(n, (key, _))| {
            same(key, e) && self.sets.iter().flatten().all(|set| set.contains(&n))
        })
    }

    /// The grouping key column for this output position.
    fn key_of_output(&self, item: usize) -> Option<Expr> {
        let (_, column) = self.keys.get(*self.key_by_output.get(&item)?)?;
        Some(Expr::Column(column.id, column.ty))
    }
}

/// The cross product of two lists of grouping sets: the union of each pair.
fn product(left: Vec<Vec<usize>>, right: &[Vec<usize>]) -> Result<Vec<Vec<usize>>, SqlError> {
    if left.len().saturating_mul(right.len()) > SETS_MAX {
        return Err(SqlError::new(
            SqlState::STATEMENT_TOO_COMPLEX,
            format!("too many grouping sets present (maximum {SETS_MAX})"),
        ));
    }
    let mut out = Vec::new();
    for l in &left {
        for r in right {
            let mut set = l.clone();
            for k in r {
                if !set.contains(k) {
                    set.push(*k);
                }
            }
            out.push(set);
        }
    }
    Ok(out)
}

impl Binder<'_> {
    /// Binds the GROUP BY list `exprs`. `items` is the select list, which it may refer to by name or number.
    /// `is_distinct` removes repeated grouping sets.
    pub(crate) fn group_by(
        &mut self,
        exprs: &[Ast],
        is_distinct: bool,
        items: &mut [TargetEntry],
        level: &Level<'_>,
    ) -> Result<Grouping, SqlError> {
        let mut out = Grouping::default();
        if exprs.is_empty() {
            return Ok(out);
        }
        let mut sets = vec![Vec::new()];
        let has_sets = |e: &Ast| matches!(e, Ast::GroupingSets(_) | Ast::Rollup(_) | Ast::Cube(_));
        out.sets = exprs.iter().any(has_sets).then(Vec::new);
        for e in exprs {
            let item_sets = self.group_item(e, items, level, &mut out)?;
            sets = product(sets, &item_sets)?;
        }
        if is_distinct {
            let mut seen = std::collections::BTreeSet::new();
            sets.retain(|set| seen.insert(std::collections::BTreeSet::from_iter(set.clone())));
        }
        out.sets = out.sets.and(Some(sets));
        Ok(out)
    }

    /// Expands one GROUP BY item to grouping sets.
    fn group_item(
        &mut self,
        e: &Ast,
        items: &mut [TargetEntry],
        level: &Level<'_>,
        out: &mut Grouping,
    ) -> Result<Vec<Vec<usize>>, SqlError> {
        let mut lists =
            |binder: &mut Self, lists: &[Vec<Ast>]| -> Result<Vec<Vec<usize>>, SqlError> {
                lists
                    .iter()
                    .map(|l| {
                        let mut set = Vec::new();
                        for e in l {
                            for k in binder.group_keys(e, items, level, out)? {
                                if !set.contains(&k) {
                                    set.push(k);
                                }
                            }
                        }
                        Ok(set)
                    })
                    .collect()
            };
        match strip_parens(e) {
            Ast::Rollup(parts) => {
                let parts = lists(self, parts)?;
                let mut sets = Vec::new();
                for n in (0..=parts.len()).rev() {
                    sets.push(parts.iter().take(n).flatten().copied().collect());
                }
                Ok(sets)
            }
            Ast::Cube(parts) => {
                let parts = lists(self, parts)?;
                if parts.len() > 12 {
                    return Err(SqlError::new(
                        SqlState::TOO_MANY_COLUMNS,
                        "CUBE is limited to 12 elements",
                    ));
                }
                let mut sets = Vec::new();
                for mask in (0..1usize << parts.len()).rev() {
                    let set = parts
                        .iter()
                        .enumerate()
                        .filter(|(i, _)| mask & (1 << (parts.len() - 1 - i)) != 0)
                        .flat_map(|(_, p)| p.iter().copied())
                        .collect();
                    sets.push(set);
                }
                Ok(sets)
            }
            Ast::GroupingSets(parts) => {
                let mut sets = Vec::new();
                for p in parts {
                    match p.as_slice() {
                        [nested @ (Ast::Rollup(_) | Ast::Cube(_) | Ast::GroupingSets(_))] => {
                            sets.extend(self.group_item(nested, items, level, out)?);
                        }
                        list => {
                            let mut set = Vec::new();
                            for e in list {
                                set.extend(self.group_keys(e, items, level, out)?);
                            }
                            sets.push(set);
                        }
                    }
                }
                Ok(sets)
            }
            Ast::Tuple(list) => {
                let mut set = Vec::new();
                for e in list {
                    set.extend(self.group_keys(e, items, level, out)?);
                }
                Ok(vec![set])
            }
            e => Ok(vec![self.group_keys(e, items, level, out)?]),
        }
    }

    /// Binds a GROUP BY expression and returns the indexes of its keys.
    fn group_keys(
        &mut self,
        e: &Ast,
        items: &mut [TargetEntry],
        level: &Level<'_>,
        out: &mut Grouping,
    ) -> Result<Vec<usize>, SqlError> {
        if let Ast::Tuple(list) = strip_parens(e) {
            let mut keys = Vec::new();
            for e in list {
                keys.extend(self.group_keys(e, items, level, out)?);
            }
            return Ok(keys);
        }
        let at = position_of(e);
        let (bound, item) = self.group_expr(e, items, level)?;
        let bound = self.resolve_listed_key(bound, items)?;
        self.require_equality(bound.ty(), at)?;
        self.steps.steps(out.keys.len())?;
        let item = out
            .sets
            .as_ref()
            .and_then(|_| item.or_else(|| items.iter().position(|item| same(&item.expr, &bound))));
        let known = match item {
            Some(item) => out.key_by_output.get(&item).copied(),
            None => out.keys.iter().position(|(k, _)| same(k, &bound)),
        };
        if let Some(key) = known {
            return Ok(vec![key]);
        }
        out.key_by_output
            .extend(item.map(|item| (item, out.keys.len())));
        let column = self.new_column("key", bound.ty());
        out.keys.push((bound, column));
        Ok(vec![out.keys.len() - 1])
    }

    /// An expression of GROUP BY, and the position of the output column that it names by number or name.
    fn group_expr(
        &mut self,
        e: &Ast,
        items: &[TargetEntry],
        level: &Level<'_>,
    ) -> Result<(Expr, Option<usize>), SqlError> {
        let at = position_of(e);
        let mut use_output = |(position, item): (usize, &TargetEntry)| {
            let collected = level.collected.borrow();
            let columns = item.expr.columns();
            let refuse = |what: &str| {
                Err(SqlError::new(
                    SqlState::GROUPING_ERROR,
                    format!("{what} are not allowed in GROUP BY"),
                )
                .at(item.position))
            };
            if collected
                .aggregates
                .iter()
                .any(|(_, c)| columns.contains(&c.id))
            {
                return refuse("aggregate functions");
            }
            if collected
                .windows
                .iter()
                .any(|(_, c)| columns.contains(&c.id))
            {
                return Err(SqlError::new(
                    SqlState::WINDOWING_ERROR,
                    "window functions are not allowed in GROUP BY",
                )
                .at(item.position));
            }
            Ok((self.clone_within_limit(&item.expr)?, Some(position)))
        };
        if let Some(i) = output_position(e, items.len(), "GROUP BY")?
            && let Some(item) = items.get(i)
        {
            return use_output((i, item));
        }
        if let Ast::Identifier(name) = strip_parens(e) {
            // An input column takes precedence over an output name.
            let is_input_column = level.ns.columns.iter().any(|c| *c.name == name.value);
            if !is_input_column {
                let mut found: Option<(usize, &TargetEntry)> = None;
                for (i, item) in items
                    .iter()
                    .enumerate()
                    .filter(|(_, i)| *i.name == name.value)
                {
                    match found {
                        Some((_, f)) if !same(&f.expr, &item.expr) => {
                            return Err(SqlError::new(
                                SqlState::AMBIGUOUS_COLUMN,
                                format!("GROUP BY \"{}\" is ambiguous", name.value),
                            )
                            .at(at));
                        }
                        _ => found = found.or(Some((i, item))),
                    }
                }
                if let Some(item) = found {
                    let key = use_output(item)?;
                    if let Some(edits) = self.recording.edits() {
                        // An input column of that name may be added later.
                        edits.text.replace_name(name, (item.0 + 1).to_string());
                    }
                    return Ok(key);
                }
            }
        }
        let bound = level.within(Clause::Plain("GROUP BY"), || self.expr(e, level))?;
        Ok((bound, None))
    }

    /// Replaces grouped expressions with their key columns everywhere above the aggregation. `items` is the
    /// select list, `order` the sort keys with their positions in the statement, `on` the DISTINCT ON list.
    #[expect(clippy::too_many_arguments, reason = "all clauses above the grouping")]
    pub(crate) fn substitute_group_keys(
        &mut self,
        level: &Level<'_>,
        grouping: &mut Grouping,
        collected: &mut CollectedCalls,
        items: &mut [TargetEntry],
        order: &mut [(SortKey, usize)],
        on: &mut [Expr],
        having: Option<&mut Expr>,
    ) -> Result<(), SqlError> {
        let sorted = order
            .iter_mut()
            .map(|(key, _)| &mut key.expr)
            .chain(&mut *on);
        for e in sorted.filter(|e| matches!(e, Expr::Const(..) | Expr::Param(..))) {
            let item = items.iter().position(|item| same(&item.expr, e));
            if let Some(column) = item.and_then(|item| grouping.key_of_output(item)) {
                *e = column;
            }
        }
        for (position, item) in items.iter_mut().enumerate() {
            if let Some(column) = grouping.key_of_output(position) {
                item.expr = column;
            }
        }
        let mut error = None;
        let mut f = |binder: &mut Self, e: &mut Expr| {
            if error.is_none()
                && let Err(e) = binder.replace(e, level, grouping, false)
            {
                error = Some(e);
            }
        };
        for i in items.iter_mut() {
            f(self, &mut i.expr);
        }
        if let Some(h) = having {
            f(self, h);
        }
        for (k, _) in order.iter_mut() {
            f(self, &mut k.expr);
        }
        for e in on.iter_mut() {
            f(self, e);
        }
        for (call, _) in &mut collected.windows {
            window_mut(call, &mut |e| f(self, e));
        }
        for (_, args, _) in &mut collected.set_calls {
            args.iter_mut().for_each(|e| f(self, e));
        }
        match error {
            Some(e) => Err(e),
            None => Ok(()),
        }
    }

    /// Replaces grouped subexpressions with their key columns. A column that depends on a grouped primary key
    /// becomes a key itself; any other column of this level is an error.
    fn replace(
        &mut self,
        e: &mut Expr,
        level: &Level<'_>,
        grouping: &mut Grouping,
        within_subquery: bool,
    ) -> Result<(), SqlError> {
        self.steps.steps(grouping.keys.len())?;
        if !matches!(e, Expr::Const(..) | Expr::Param(..))
            && let Some(c) = grouping.key(e)
        {
            *e = Expr::Column(c.id, c.ty);
            return Ok(());
        }
        if let Expr::Column(id, ty) = e {
            if !level.owns(*id) {
                return Ok(());
            }
            if let Some(index) = Self::grouped_primary_key(*id, level, grouping) {
                if self.text.depth() == 0 {
                    self.uses.add_grouped_key(index);
                }
                let column = self.new_column("dependent", *ty);
                let key = Expr::Column(*id, *ty);
                *e = Expr::Column(column.id, column.ty);
                for set in grouping.sets.iter_mut().flatten() {
                    set.push(grouping.keys.len());
                }
                grouping.keys.push((key, column));
                return Ok(());
            }
            return Err(ungrouped(*id, level, within_subquery));
        }
        let mut error = None;
        if let Expr::Subquery(s) = e {
            // The arguments of a function are within its body, but belong to this level.
            let is_written = !matches!(s.kind, crate::tree::SubqueryKind::PerRow);
            every_expr_mut(&mut s.rel, &mut |inner| {
                let own = matches!(inner, Expr::Column(id, _) if level.owns(*id))
                    || !is_written && grouping.key(inner).is_some() && !inner.columns().is_empty();
                if own
                    && error.is_none()
                    && let Err(e) = self.replace(inner, level, grouping, is_written)
                {
                    error = Some(e);
                }
            });
        }
        children_mut(e, &mut |c| {
            if error.is_none()
                && let Err(e) = self.replace(c, level, grouping, within_subquery)
            {
                error = Some(e);
            }
        });
        error.map_or(Ok(()), Err)
    }

    /// The primary key index of the column's table, if every grouping set includes that key.
    fn grouped_primary_key(id: ColId, level: &Level<'_>, grouping: &Grouping) -> Option<Oid> {
        level.ns.tables.iter().find_map(|t| {
            let table = t.table.as_ref()?;
            let has_column = t
                .row()
                .iter()
                .any(|c| matches!(&c.expr, Expr::Column(i, _) if *i == id))
                || t.match_marker.as_ref().is_some_and(|p| p.id() == id);
            let primary = table
                .primary_key()
                .filter(|key| has_column && key.is_unique_not_deferrable())?;
            let is_grouped = primary.columns.iter().all(|k| {
                let attnum = table.columns.get(k.column).map(|c| c.attnum);
                t.columns.iter().any(|c| {
                    c.origin.map(|(_, n)| n) == attnum
                        && c.origin.map(|(o, _)| o) == Some(table.oid)
                        && grouping.always_has(&c.expr)
                })
            });
            is_grouped.then_some(primary.oid)
        })
    }

    /// Builds the aggregation over `input`, taking the aggregate and GROUPING calls out of `collected`.
    pub(crate) fn aggregate(
        &mut self,
        input: Rel,
        grouping: Grouping,
        collected: &mut CollectedCalls,
    ) -> Result<Rel, SqlError> {
        let Grouping { mut keys, sets, .. } = grouping;
        let mut groupings = Vec::with_capacity(collected.groupings.len());
        for (args, column, position) in std::mem::take(&mut collected.groupings) {
            let key = |arg| keys.iter().position(|(key, _)| same(key, arg));
            let Some(positions) = args.iter().map(key).collect() else {
                let message = "arguments to GROUPING must be grouping expressions of the associated query level";
                return Err(SqlError::new(SqlState::GROUPING_ERROR, message).at(position));
            };
            groupings.push((positions, column));
        }
        let mut equated = Vec::new();
        for key in &mut keys {
            let locale = self.equating_locale_of([&key.0])?;
            equated.extend(self.equate_key(key, locale)?);
        }
        let rel = Rel::Aggregate {
            input: Box::new(input),
            keys,
            sets,
            grouping: groupings,
            calls: std::mem::take(&mut collected.aggregates),
        };
        self.with_texts(rel, &equated)
    }
}

/// The error for an ungrouped column. A table's *match marker*, the hidden column that is NULL in the unmatched
/// rows of an outer join, is read by whole-row references, so it is reported as `t.*`.
fn ungrouped(id: ColId, level: &Level<'_>, within_subquery: bool) -> SqlError {
    let references = level.column_references.borrow();
    let reference = references.iter().find(|(c, _, p)| *c == id && *p > 0);
    let name = level
        .ns
        .tables
        .iter()
        .find_map(|t| {
            if t.match_marker.as_ref().is_some_and(|p| p.id() == id) {
                return Some(format!("{}.*", t.alias));
            }
            // A system column reads the row's key.
            let mut key = t.lockable_keys.iter().flat_map(|key| &key.columns);
            if let Some((_, name, _)) = reference
                && is_system(name)
                && key.any(|column| column.id == id)
            {
                return Some(format!("{}.{name}", t.alias));
            }
            t.columns
                .iter()
                .find(|c| matches!(&c.expr, Expr::Column(i, _) if *i == id))
                .map(|c| format!("{}.{}", t.alias, c.name))
        })
        .unwrap_or_else(|| "?".to_owned());
    let position = reference.map_or(0, |(_, _, p)| *p);
    let message = if within_subquery {
        format!("subquery uses ungrouped column \"{name}\" from outer query")
    } else {
        format!(
            "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
        )
    };
    SqlError::new(SqlState::GROUPING_ERROR, message).at(position)
}
