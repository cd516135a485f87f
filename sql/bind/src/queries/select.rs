//! One SELECT: FROM, WHERE, grouping, window functions, select list, DISTINCT, ORDER BY, LIMIT,
//! row locks, put together in the order in which they take effect.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::lexer::char_position;
use pontoon_types::{Oid, RowNames};
use sqlparser::ast::{
    Distinct, Expr as Ast, GroupByExpr, OrderByExpr, Select, SelectFlavor, SelectItem,
    SelectItemQualifiedWildcardKind,
};
use sqlparser::tokenizer::TokenWithSpan;

use super::lock::{LockedItems, not_lockable};
use super::query::{BoundSubquery, LimitAndOffset, QueryTail, limit, output_position};
use crate::analysis::same::same;
use crate::analysis::walk::is_volatile;
use crate::context::Binder;
use crate::position_of;
use crate::scope::names::{Clause, Level, NamedColumn};
use crate::syntax::output_name;
use crate::syntax::position::strip_parens;
use crate::tree::{Callee, ColId, Column, Derivation, Expr, Rel, SortKey};

/// A set-returning function of the select list, its arguments and its column.
type SetCall = (Callee, Vec<Expr>, Column);

/// An output column.
pub(crate) struct TargetEntry {
    pub(crate) expr: Expr,
    pub(crate) name: Arc<str>,
    /// The source table column: table OID and attnum.
    pub(crate) origin: Option<(Oid, i16)>,
    pub(crate) domain: Option<Oid>,
    /// Its position in the statement's text, for errors; 0 if unknown.
    pub(crate) position: usize,
}

impl TargetEntry {
    /// Coerces an unknown-typed literal to text.
    fn resolve_output_type(&mut self, binder: &mut Binder<'_>) -> Result<(), SqlError> {
        let expr = std::mem::replace(&mut self.expr, Expr::Row(Vec::new(), None));
        self.expr = binder.resolve_unknown(expr)?;
        Ok(())
    }
}

/// The name of a field of a row; `f1`, `f2` where it has none.
fn field_name(names: Option<&RowNames>, index: usize) -> Arc<str> {
    let name = names.and_then(|names| names.get(index)).cloned();
    name.unwrap_or_else(|| format!("f{}", index + 1).into())
}

/// Checks that ORDER BY is compatible with DISTINCT or DISTINCT ON (`on`). Each key of `order` comes with its
/// position in the statement's text.
fn check_order(
    items: &[TargetEntry],
    order: &[(SortKey, usize)],
    is_distinct: bool,
    on: &[Expr],
) -> Result<(), SqlError> {
    let refuse =
        |message, at: usize| Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(at));
    // The first keys must be those of DISTINCT ON, in any order.
    let mut seen = 0;
    for (key, at) in order {
        if is_distinct && !items.iter().any(|item| same(&item.expr, &key.expr)) {
            let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
            return refuse(message, *at);
        }
        if on.iter().any(|e| same(e, &key.expr)) {
            seen += 1;
        } else if seen < on.len() {
            let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
            return refuse(message, *at);
        }
    }
    Ok(())
}

/// Whether the select list is evaluated after ORDER BY and LIMIT, as PostgreSQL does where it is observable:
/// `nextval` follows the sort order and is not called beyond LIMIT, and the rows of a set-returning function
/// keep their order.
fn is_computed_late(items: &[TargetEntry], order: &[(SortKey, usize)], sets: &[SetCall]) -> bool {
    let is_late = |e: &Expr| {
        let columns = e.columns();
        is_volatile(e) || sets.iter().any(|(_, _, set)| columns.contains(&set.id))
    };
    items.iter().any(|item| is_late(&item.expr)) && !order.iter().any(|(key, _)| is_late(&key.expr))
}

/// How the error for a locking clause names set-returning functions.
const SET_FUNCTIONS: &str = "set-returning functions in the target list";

/// Checks a query with a locking clause. `features` pairs whether the query has a feature that forbids locking
/// with the feature's name; the error names the first that it has.
fn check_lockable(features: &[(bool, &'static str)]) -> Result<(), SqlError> {
    let found = features.iter().find(|(is_used, _)| *is_used);
    found.map_or(Ok(()), |(_, what)| Err(not_lockable(what)))
}

/// Refuses the clauses of other dialects, and INTO.
fn check_clauses(s: &Select) -> Result<(), SqlError> {
    let Select {
        select_token: _,
        optimizer_hints: _,
        distinct: _,
        select_modifiers,
        top,
        top_before_distinct: _,
        projection: _,
        exclude,
        into,
        from: _,
        lateral_views,
        prewhere,
        selection: _,
        connect_by,
        group_by: _,
        cluster_by,
        distribute_by,
        sort_by,
        having: _,
        named_window: _,
        qualify,
        window_before_qualify: _,
        value_table_mode,
        flavor,
    } = s;
    let is_other_dialect = select_modifiers.is_some()
        || top.is_some()
        || exclude.is_some()
        || !lateral_views.is_empty()
        || prewhere.is_some()
        || !connect_by.is_empty()
        || !cluster_by.is_empty()
        || !distribute_by.is_empty()
        || !sort_by.is_empty()
        || qualify.is_some()
        || value_table_mode.is_some()
        || *flavor != SelectFlavor::Standard;
    if is_other_dialect {
        return Err(SqlError::unsupported("this clause of SELECT"));
    }
    if into.is_some() {
        return Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            "SELECT ... INTO is not allowed here",
        ));
    }
    Ok(())
}

impl Binder<'_> {
    /// Binds a SELECT with the ORDER BY, LIMIT and locking clauses in `tail`. `parent` is the scope of the
    /// enclosing query. With `resolves_unknown`, untyped literals in the select list become text; otherwise
    /// the caller assigns their type.
    pub(crate) fn select(
        &mut self,
        s: &Select,
        tail: &QueryTail<'_>,
        parent: Option<&Level<'_>>,
        resolves_unknown: bool,
    ) -> Result<BoundSubquery, SqlError> {
        check_clauses(s)?;
        self.in_select(s, |binder| {
            binder.clauses(s, tail, parent, resolves_unknown)
        })
    }

    fn clauses(
        &mut self,
        s: &Select,
        tail: &QueryTail<'_>,
        parent: Option<&Level<'_>>,
        resolves_unknown: bool,
    ) -> Result<BoundSubquery, SqlError> {
        let before = self.locks.replace_items(LockedItems::of(tail));
        let from = self.bind_from(&s.from, parent);
        self.locks.replace_items(before);
        let (mut rel, ns) = self.with_rule_rows(s, from?)?;
        let mut level = Level::new(ns, parent);
        level.windows = &s.named_window;
        let level = level;
        // The clauses are bound in the order in which PostgreSQL reports errors.
        let mut items = self.targets(&s.projection, &level, resolves_unknown)?;
        items.extend(self.carried.items(s, &rel)?);
        if let Some(condition) = &s.selection {
            rel = self.where_clause(rel, condition, &level)?;
        }
        let mut having_bound = match &s.having {
            Some(h) => {
                let bound = level.within(Clause::Grouped("HAVING"), || self.expr(h, &level))?;
                Some(self.coerce_to_bool(bound, "HAVING", position_of(h))?)
            }
            None => None,
        };
        let mut order = self.order_by(tail.order, &mut items, &level)?;
        let mut grouping = match &s.group_by {
            GroupByExpr::Expressions(exprs, _) => {
                let is_distinct = self.clauses.has_distinct_grouping(s);
                self.group_by(exprs, is_distinct, &mut items, &level)?
            }
            GroupByExpr::All(_) => return Err(SqlError::unsupported("this form of GROUP BY")),
        };
        let on = match &s.distinct {
            Some(Distinct::On(exprs)) => self.distinct_on(exprs, &mut items, &level)?,
            Some(Distinct::Distinct | Distinct::All) | None => Vec::new(),
        };
        let is_distinct = matches!(s.distinct, Some(Distinct::Distinct));
        if is_distinct {
            for item in &mut items {
                item.resolve_output_type(self)?;
            }
        }
        check_order(&items, &order, is_distinct, &on)?;
        // Grouping replaces expressions by columns, which have no collations.
        self.collate_sort_keys(order.iter_mut().map(|(key, _)| key))?;
        let mut on =
            (on.into_iter().map(|key| self.equated(key))).collect::<Result<Vec<_>, _>>()?;
        let collations: Vec<_> = items
            .iter()
            .map(|item| self.derivation(&item.expr))
            .collect();
        let mut counts = self.limit_and_offset(tail, Some(&level), parent)?;
        if let Some(error) = level.window_error.take() {
            return Err(error);
        }
        let mut collected = level.collected.take();
        let grouped = !grouping.is_empty()
            || !collected.aggregates.is_empty()
            || having_bound.is_some()
            || !collected.groupings.is_empty();
        if tail.has_locks() {
            check_lockable(&[
                (!grouping.is_empty(), "GROUP BY clause"),
                (grouped, "aggregate functions"),
                (is_distinct || !on.is_empty(), "DISTINCT clause"),
                (!collected.windows.is_empty(), "window functions"),
                (!collected.set_calls.is_empty(), SET_FUNCTIONS),
            ])?;
        }
        if grouped {
            self.substitute_group_keys(
                &level,
                &mut grouping,
                &mut collected,
                &mut items,
                &mut order,
                &mut on,
                having_bound.as_mut(),
            )?;
            rel = self.aggregate(rel, grouping, &mut collected)?;
            if let Some(predicate) = having_bound {
                let input = Box::new(rel);
                rel = Rel::Filter { input, predicate };
            }
        }
        if !collected.windows.is_empty() {
            rel = Rel::Window {
                input: Box::new(rel),
                calls: std::mem::take(&mut collected.windows),
            };
        }
        let sets = std::mem::take(&mut collected.set_calls);
        let is_plain = !is_distinct && on.is_empty() && !tail.ties && !tail.has_locks();
        if is_plain && is_computed_late(&items, &order, &sets) {
            if !order.is_empty() {
                let keys = order.drain(..).map(|(key, _)| key).collect();
                let input = Box::new(rel);
                rel = Rel::Sort { input, keys };
            }
            if sets.is_empty() && tail.offset.is_none() {
                rel = limit(rel, tail, Vec::new(), std::mem::take(&mut counts))?;
            }
        }
        rel = project_sets(rel, sets);
        let items = items.into_iter().zip(collations).collect();
        self.project(rel, items, order, on, is_distinct, tail, &level, counts)
    }

    fn where_clause(
        &mut self,
        rel: Rel,
        condition: &Ast,
        level: &Level<'_>,
    ) -> Result<Rel, SqlError> {
        let bound = level.within(Clause::Plain("WHERE"), || self.expr(condition, level))?;
        let predicate = self.coerce_to_bool(bound, "WHERE", position_of(condition))?;
        let input = Box::new(rel);
        Ok(Rel::Filter { input, predicate })
    }

    /// The select list with its stars expanded.
    pub(crate) fn targets(
        &mut self,
        projection: &[SelectItem],
        level: &Level<'_>,
        resolves_unknown: bool,
    ) -> Result<Vec<TargetEntry>, SqlError> {
        let mut out = Vec::with_capacity(projection.len());
        for p in projection {
            match p {
                SelectItem::UnnamedExpr(e) => {
                    let name = output_name::of(e);
                    self.note_unnamed_item(e, &name);
                    out.push(self.target(e, &name, level, resolves_unknown)?);
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    out.push(self.target(expr, &alias.value, level, resolves_unknown)?);
                }
                SelectItem::Wildcard(options) => {
                    self.note_star(&options.wildcard_token.0, &level.ns.columns, level);
                    if level.ns.tables.is_empty() {
                        return Err(SqlError::new(
                            SqlState::SYNTAX_ERROR,
                            "SELECT * with no tables specified is not valid",
                        ));
                    }
                    level.used.set(true);
                    for c in &level.ns.columns {
                        c.note_read();
                        for id in c.expr.columns() {
                            level
                                .column_references
                                .borrow_mut()
                                .push((id, c.name.to_string(), 0));
                        }
                        out.push(TargetEntry {
                            domain: self.domain_of_reference(&c.expr),
                            expr: c.expr.clone(),
                            name: Arc::clone(&c.name),
                            origin: c.origin,
                            position: 0,
                        });
                    }
                }
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(name),
                    options,
                ) => {
                    let columns = self.star_columns(name, level)?;
                    self.note_star(&options.wildcard_token.0, &columns, level);
                    for c in columns {
                        out.push(TargetEntry {
                            domain: self.domain_of_reference(&c.expr),
                            expr: c.expr,
                            name: c.name,
                            origin: c.origin,
                            position: 0,
                        });
                    }
                }
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::Expr(e),
                    options,
                ) => {
                    self.expand_row(e, &options.wildcard_token.0, level, &mut out)?;
                }
                SelectItem::ExprWithAliases { .. } => {
                    return Err(SqlError::unsupported("several aliases of one expression"));
                }
            }
        }
        Ok(out)
    }

    /// In the query of a new view, replaces `*` by its columns, so that columns added later do not change the view.
    fn note_star(&mut self, star: &TokenWithSpan, columns: &[NamedColumn], level: &Level<'_>) {
        if let Some(edits) = self.recording.edits() {
            edits.expand_star(star, columns, level);
            columns
                .iter()
                .for_each(|column| self.note_implied(&column.expr));
        }
    }

    /// Propagates the field names and types of a record expression to its output column.
    pub(crate) fn name_fields(&mut self, record: &Expr, column: ColId) {
        let fields = match record {
            Expr::Row(items, Some(names)) => Some(self.whole_row_fields(items, names)),
            Expr::Row(items, None) => {
                let fields = items.iter().enumerate();
                Some(fields.map(|(i, e)| (field_name(None, i), e.ty())).collect())
            }
            _ if record.ty().oid == Oid::RECORD => self.record_fields(record),
            _ => None,
        };
        self.columns.declare_fields(column, fields);
    }

    /// `(row).*`
    fn expand_row(
        &mut self,
        e: &Ast,
        star: &TokenWithSpan,
        level: &Level<'_>,
        out: &mut Vec<TargetEntry>,
    ) -> Result<(), SqlError> {
        let position = position_of(e);
        // A record column takes precedence over a table of its name.
        if let Ast::Identifier(i) = strip_parens(e)
            && !level
                .ns
                .columns
                .iter()
                .any(|c| *c.name == i.value && c.expr.ty().oid.is_record())
            && let Ok(columns) = level.star(None, i)
        {
            self.note_star(star, &columns, level);
            for c in columns {
                out.push(TargetEntry {
                    domain: self.domain_of_reference(&c.expr),
                    expr: c.expr,
                    name: c.name,
                    origin: c.origin,
                    position,
                });
            }
            return Ok(());
        }
        let value = self.expr(e, level)?;
        if let Expr::Row(items, names) = value {
            for (i, expr) in items.into_iter().enumerate() {
                let name = field_name(names.as_ref(), i);
                out.push(TargetEntry {
                    domain: self.domain_of_reference(&expr),
                    expr,
                    name,
                    origin: None,
                    position,
                });
            }
            return Ok(());
        }
        let fields = self.record_fields(&value).unwrap_or_default();
        if !value.ty().oid.is_record() {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!(
                    "type {} is not composite",
                    pontoon_types::format_type(value.ty(), self)
                ),
            )
            .at(position));
        }
        if fields.is_empty() && value.ty().oid == Oid::RECORD {
            return Err(SqlError::unsupported("the expansion of this row").at(position));
        }
        if let Some(edits) = self.recording.edits() {
            edits.note_row_star(star, &fields);
        }
        for (index, (name, ty)) in fields.iter().cloned().enumerate() {
            let expr = Expr::Field {
                record: Box::new(self.clone_within_limit(&value)?),
                index,
                ty,
            };
            out.push(TargetEntry {
                domain: self.domain_of_reference(&expr),
                expr,
                name,
                origin: None,
                position,
            });
        }
        Ok(())
    }

    fn target(
        &mut self,
        e: &Ast,
        name: &str,
        level: &Level<'_>,
        resolves_unknown: bool,
    ) -> Result<TargetEntry, SqlError> {
        let expr = self.expr(e, level)?;
        let mut expr = self.with_row_type(e, expr, level)?;
        if resolves_unknown {
            expr = self.resolve_unknown(expr)?;
            self.record_target(e, &expr);
        }
        let origin = match &expr {
            Expr::Column(id, _) => level
                .ns
                .columns
                .iter()
                .chain(level.ns.tables.iter().flat_map(|t| &t.columns))
                .find(|c| matches!(&c.expr, Expr::Column(i, _) if i == id))
                .and_then(|c| c.origin),
            _ => None,
        };
        Ok(TargetEntry {
            domain: self.domain_of(e),
            name: output_name::after_binding(name, &expr),
            expr,
            origin,
            position: position_of(e),
        })
    }

    /// An expression of ORDER BY or DISTINCT ON: an output column by number or name, or any
    /// expression.
    fn output_expr(
        &mut self,
        e: &Ast,
        items: &[TargetEntry],
        level: &Level<'_>,
        clause: &str,
    ) -> Result<Expr, SqlError> {
        if let Some(i) = output_position(e, items.len(), clause)?
            && let Some(item) = items.get(i)
        {
            return self.clone_within_limit(&item.expr);
        }
        if let Ast::Identifier(name) = strip_parens(e) {
            let mut found: Option<&TargetEntry> = None;
            for item in items.iter().filter(|i| *i.name == name.value) {
                match found {
                    Some(f) if !same(&f.expr, &item.expr) => {
                        return Err(SqlError::new(
                            SqlState::AMBIGUOUS_COLUMN,
                            format!("{clause} \"{}\" is ambiguous", name.value),
                        )
                        .at(char_position(name.span.start)));
                    }
                    _ => found = Some(item),
                }
            }
            if let Some(item) = found {
                return self.clone_within_limit(&item.expr);
            }
        }
        let bound = self.expr(e, level)?;
        self.resolve_unknown(bound)
    }

    /// Coerces an unknown-typed key that ORDER BY, GROUP BY or DISTINCT ON lists to text,
    /// along with the select-list items equal to it.
    pub(crate) fn resolve_listed_key(
        &mut self,
        key: Expr,
        items: &mut [TargetEntry],
    ) -> Result<Expr, SqlError> {
        if key.ty().oid == Oid::UNKNOWN {
            for item in items.iter_mut().filter(|item| same(&item.expr, &key)) {
                item.resolve_output_type(self)?;
            }
        }
        self.resolve_unknown(key)
    }

    /// Binds ORDER BY: the keys without duplicates, each with its position in the statement's text.
    fn order_by(
        &mut self,
        keys: &[OrderByExpr],
        items: &mut [TargetEntry],
        level: &Level<'_>,
    ) -> Result<Vec<(SortKey, usize)>, SqlError> {
        let mut out: Vec<(SortKey, usize)> = Vec::with_capacity(keys.len());
        for OrderByExpr {
            expr,
            options,
            with_fill: _,
        } in keys
        {
            let at = position_of(expr);
            let mut bound = self.output_expr(expr, items, level, "ORDER BY")?;
            bound = self.resolve_listed_key(bound, items)?;
            let key = self.sort_key(bound, options, at)?;
            if !out.iter().any(|(k, _)| same(&k.expr, &key.expr)) {
                out.push((key, at));
            }
        }
        Ok(out)
    }

    fn distinct_on(
        &mut self,
        exprs: &[Ast],
        items: &mut [TargetEntry],
        level: &Level<'_>,
    ) -> Result<Vec<Expr>, SqlError> {
        let mut keys: Vec<Expr> = Vec::with_capacity(exprs.len());
        for e in exprs {
            self.steps.steps(keys.len())?;
            let key = self.output_expr(e, items, level, "DISTINCT ON")?;
            let key = self.resolve_listed_key(key, items)?;
            // Earlier releases accept `json` here, and compare its text.
            if key.ty().oid != Oid::JSON {
                self.require_equality(key.ty(), position_of(e))?;
            }
            if !keys.iter().any(|earlier| same(earlier, &key)) {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    /// Applies the select list, DISTINCT, ORDER BY, LIMIT and row locks to `rel`.
    #[expect(clippy::too_many_arguments, reason = "the clauses of one SELECT")]
    fn project(
        &mut self,
        rel: Rel,
        items: Vec<(TargetEntry, Derivation)>,
        order: Vec<(SortKey, usize)>,
        on: Vec<Expr>,
        is_distinct: bool,
        tail: &QueryTail<'_>,
        level: &Level<'_>,
        counts: LimitAndOffset,
    ) -> Result<BoundSubquery, SqlError> {
        let mut exprs: Vec<(Expr, Column)> = Vec::with_capacity(items.len());
        let mut columns = Vec::with_capacity(items.len());
        let mut origins = Vec::with_capacity(items.len());
        for (item, collation) in items {
            if is_distinct {
                self.require_equality(item.expr.ty(), item.position)?;
            }
            let column = self.output_column(item.name, item.expr.ty(), collation);
            self.columns.declare_domain(column.id, item.domain);
            self.name_fields(&item.expr, column.id);
            columns.push(column.clone());
            origins.push(item.origin);
            exprs.push((item.expr, column));
        }
        let project = |binder: &mut Self, e: Expr, exprs: &mut Vec<(Expr, Column)>| {
            if let Some((_, c)) = exprs.iter().find(|(x, _)| same(x, &e)) {
                return Expr::Column(c.id, c.ty);
            }
            let column = binder.new_column("?sort?", e.ty());
            let out = Expr::Column(column.id, column.ty);
            exprs.push((e, column));
            out
        };
        let mut keys = Vec::with_capacity(order.len());
        for (key, _) in order {
            let expr = project(self, key.expr, &mut exprs);
            keys.push(SortKey { expr, ..key });
        }
        let on: Vec<Expr> = on
            .into_iter()
            .map(|e| project(self, e, &mut exprs))
            .collect();
        // With a nondeterministic collation, DISTINCT is DISTINCT ON all columns.
        let locales = match is_distinct {
            true => self.equating_locales(&columns)?,
            false => Vec::new(),
        };
        let mut distinct_on = Vec::new();
        if locales.iter().any(Option::is_some) {
            for (column, locale) in columns.iter().zip(locales) {
                let value = Expr::Column(column.id, column.ty);
                distinct_on.push(match locale {
                    Some(locale) => self.equated_by(value, locale)?,
                    None => value,
                });
            }
        }
        let (locks, table_keys) = self.row_locks(tail, level, &mut exprs)?;
        let mut rel = Rel::Project {
            input: Box::new(rel),
            exprs,
        };
        if is_distinct {
            rel = Rel::Distinct {
                input: Box::new(rel),
                on: distinct_on,
            };
        }
        if !keys.is_empty() {
            rel = Rel::Sort {
                input: Box::new(rel),
                keys: keys.clone(),
            };
        }
        if !on.is_empty() {
            rel = Rel::Distinct {
                input: Box::new(rel),
                on,
            };
        }
        rel = limit(rel, tail, keys, counts)?;
        if !locks.is_empty() {
            let input = Box::new(rel);
            rel = Rel::Lock { input, locks };
        }
        Ok(BoundSubquery {
            rel,
            columns,
            origins,
            keys: table_keys,
        })
    }
}

/// Adds operators for set-returning functions, innermost calls first.
pub(crate) fn project_sets(mut rel: Rel, mut sets: Vec<SetCall>) -> Rel {
    while !sets.is_empty() {
        let ids: Vec<_> = sets.iter().map(|(_, _, c)| c.id).collect();
        let (ready, later): (Vec<_>, Vec<_>) = sets.into_iter().partition(|(_, args, _)| {
            !args
                .iter()
                .any(|a| a.columns().iter().any(|c| ids.contains(c)))
        });
        if ready.is_empty() {
            return rel;
        }
        rel = Rel::ProjectSet {
            input: Box::new(rel),
            sets: ready,
        };
        sets = later;
    }
    rel
}
