//! WITH: common table expressions, plain and recursive.

use std::collections::HashSet;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::Traversal;
use pontoon_parse::lexer::char_position;
use pontoon_types::{Oid, PgType, format_type};
use sqlparser::ast::{
    Cte, CteAsMaterialized, Query, SetExpr, SetOperator, SetQuantifier, TableAlias, With,
};

use super::query::{BoundSubquery, with_exact_columns};
use crate::analysis::walk::{every_rel_mut, is_volatile_rel};
use crate::context::Binder;
use crate::expressions::coerce::Context;
use crate::expressions::equated::not_for_nondeterministic;
use crate::rights::access::Protected;
use crate::scope::names::{Level, NamedColumn};
use crate::tree::{Column, Expr, OutputColumn, Rel};

/// A common table expression in scope.
#[derive(Default)]
struct CteEntry {
    name: String,
    id: u32,
    /// Names and types; none while the non-recursive part is being bound.
    columns: Option<Vec<(Arc<str>, PgType)>>,
    /// References bound so far. One within the right side of its own UNION makes the CTE recursive.
    uses: usize,
    /// `None` until it is bound.
    query: Option<Rel>,
    /// The output of `query`, before the CTE's column list renames it.
    query_columns: Vec<Column>,
    /// The recursive term, and whether it follows UNION ALL; `query` is then the non-recursive term.
    recursive: Option<(Rel, bool)>,
    /// While the recursive term is bound: how many of the last `columns` SEARCH and CYCLE have added.
    hidden: usize,
    /// The CTE is declared AS MATERIALIZED, so it is never inlined.
    materialized: bool,
    /// It is a data-modifying statement, which has no `query`, and `columns` only with RETURNING.
    is_write: bool,
}

/// The common table expressions in scope. Only this file adds or reads one.
#[derive(Default)]
pub(crate) struct CteScope {
    /// Innermost last.
    entries: Vec<CteEntry>,
}

impl CteScope {
    /// Finds the innermost entry of a name, and counts the reference.
    fn reference(&mut self, name: &str) -> Option<&CteEntry> {
        let entry = self.entries.iter_mut().rfind(|entry| entry.name == name)?;
        entry.uses += 1;
        Some(entry)
    }

    /// Takes the `count` innermost entries out of scope without adding them to a query.
    pub(crate) fn discard(&mut self, count: usize) {
        self.entries
            .truncate(self.entries.len().saturating_sub(count));
    }
}

/// The names and types of a WITH query's columns.
fn named_columns(
    alias: &TableAlias,
    columns: &[Column],
) -> Result<Vec<(Arc<str>, PgType)>, SqlError> {
    let (name, names) = (&alias.name, &alias.columns);
    if names.len() > columns.len() {
        return Err(SqlError::new(
            SqlState::INVALID_COLUMN_REFERENCE,
            format!(
                "WITH query \"{}\" has {} columns available but {} columns specified",
                name.value,
                columns.len(),
                names.len()
            ),
        )
        .at(char_position(name.span.start)));
    }
    Ok(columns
        .iter()
        .enumerate()
        .map(|(i, c)| match names.get(i) {
            Some(n) => (Arc::from(n.name.value.as_str()), c.ty),
            None => (Arc::clone(&c.name), c.ty),
        })
        .collect())
}

impl Binder<'_> {
    /// Binds a reference to the named CTE, if one is in scope.
    pub(crate) fn cte_ref(
        &mut self,
        name: &str,
        position: usize,
    ) -> Result<Option<(Rel, Vec<NamedColumn>)>, SqlError> {
        let Some(entry) = self.ctes.reference(name) else {
            return Ok(None);
        };
        let (id, hidden) = (entry.id, entry.hidden);
        let collations = Vec::from_iter(entry.query_columns.iter().map(|c| c.collation));
        let sources = Vec::from_iter(entry.query_columns.iter().map(|c| c.id));
        let Some(columns) = entry.columns.clone() else {
            if entry.is_write {
                let message = format!("WITH query \"{name}\" does not have a RETURNING clause");
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(position));
            }
            return Err(SqlError::new(
                SqlState::INVALID_RECURSION,
                format!(
                    "recursive reference to query \"{name}\" must not appear within its \
                     non-recursive term"
                ),
            )
            .at(position));
        };
        let columns: Vec<Column> = (columns.into_iter().enumerate())
            .map(|(at, (n, t))| {
                self.output_column(n, t, collations.get(at).copied().unwrap_or_default())
            })
            .collect();
        for (column, source) in columns.iter().zip(sources) {
            self.columns.inherit_domain(column.id, &[source]);
        }
        let (visible, carried) = columns.split_at(columns.len().saturating_sub(hidden));
        if hidden > 0 {
            self.carried.set(carried);
        }
        let named = visible
            .iter()
            .map(|c| NamedColumn {
                name: Arc::clone(&c.name),
                expr: Expr::Column(c.id, c.ty),
                origin: None,
                watch: None,
            })
            .collect();
        Ok(Some((Rel::CteRef { cte: id, columns }, named)))
    }

    /// Binds the CTEs of a WITH clause, puts them in scope and returns their count.
    pub(crate) fn enter_with(
        &mut self,
        with: Option<&With>,
        parent: Option<&Level<'_>>,
    ) -> Result<usize, SqlError> {
        let Some(With {
            with_token: _,
            recursive,
            cte_tables,
        }) = with
        else {
            return Ok(0);
        };
        self.count_chain(cte_tables.len())?;
        check_distinct_names(cte_tables.iter().map(|cte| &cte.alias))?;
        for (i, cte) in cte_tables.iter().enumerate() {
            if let Err(e) = self.bind_cte(cte, *recursive, parent) {
                self.ctes.discard(i);
                return Err(e);
            }
        }
        Ok(cte_tables.len())
    }

    /// Puts a data-modifying statement in scope. `returning` describes its result.
    pub(crate) fn enter_write(
        &mut self,
        id: u32,
        alias: &TableAlias,
        returning: Option<&Arc<[OutputColumn]>>,
    ) -> Result<(), SqlError> {
        let output = returning.into_iter().flat_map(|output| output.iter());
        let query_columns: Vec<_> = output
            .map(|c| {
                let column = self.output_column(Arc::clone(&c.name), c.ty, c.collation);
                self.columns.declare_domain(column.id, c.domain);
                column
            })
            .collect();
        let named = returning.map(|_| named_columns(alias, &query_columns));
        self.ctes.entries.push(CteEntry {
            name: alias.name.value.clone(),
            id,
            columns: named.transpose()?,
            query_columns,
            is_write: true,
            ..CteEntry::default()
        });
        Ok(())
    }

    /// The id of the last CTE in scope, and a reference to it; `None` if it is a data-modifying statement.
    pub(crate) fn innermost_with_query(&mut self) -> Option<(u32, Rel)> {
        let entry = self.ctes.entries.last().filter(|entry| !entry.is_write)?;
        let (cte, columns) = (entry.id, entry.columns.clone()?);
        let columns = columns
            .into_iter()
            .map(|(name, ty)| self.new_column(name, ty))
            .collect();
        Some((cte, Rel::CteRef { cte, columns }))
    }

    pub(crate) fn bind_cte(
        &mut self,
        cte: &Cte,
        recursive: bool,
        parent: Option<&Level<'_>>,
    ) -> Result<(), SqlError> {
        let Cte {
            alias,
            query,
            from: _,
            materialized,
            closing_paren_token: _,
        } = cte;
        let TableAlias {
            explicit: _,
            name,
            columns: _,
            at: _,
        } = alias;

        let entry = CteEntry {
            name: name.value.clone(),
            id: self.ids.cte(),
            materialized: matches!(materialized, Some(CteAsMaterialized::Materialized)),
            ..CteEntry::default()
        };
        let traversal = self.clauses.traversal(cte);
        if recursive && let Some((left, right, all)) = recursive_parts(query) {
            self.ctes.entries.push(entry);
            return self.bind_union((alias, traversal), [left, right], all, parent);
        }
        if traversal.is_some() {
            return Err(not_recursive(alias));
        }
        if recursive {
            // A self-reference without UNION is an error, not a table of that name.
            self.ctes.entries.push(entry);
            let bound = self.bind_query(query, parent, true)?;
            let columns = named_columns(alias, &bound.columns)?;
            if let Some(e) = self.ctes.entries.last_mut() {
                e.columns = Some(columns);
                e.query_columns.clone_from(&bound.columns);
                e.query = Some(with_exact_columns(bound.rel, &bound.columns));
            }
            return Ok(());
        }
        let bound = self.bind_query(query, parent, true)?;
        let columns = named_columns(alias, &bound.columns)?;
        self.ctes.entries.push(CteEntry {
            columns: Some(columns),
            query_columns: bound.columns.clone(),
            query: Some(with_exact_columns(bound.rel, &bound.columns)),
            ..entry
        });
        Ok(())
    }

    /// Binds both sides of the UNION of the last entry of `ctes`; `right` may refer to that CTE.
    fn bind_union(
        &mut self,
        (alias, traversal): (&TableAlias, Option<Arc<Traversal>>),
        [left, right]: [&SetExpr; 2],
        all: bool,
        parent: Option<&Level<'_>>,
    ) -> Result<(), SqlError> {
        let mut first = self.bind_set_operand(left, parent)?;
        // A recursive reference sees an untyped literal as text.
        let mut columns = named_columns(alias, &first.columns)?;
        for (_, ty) in columns.iter_mut().filter(|(_, ty)| ty.oid == Oid::UNKNOWN) {
            *ty = PgType::new(Oid::TEXT);
        }
        let slot = self.ctes.entries.len() - 1;
        let added = self.added_columns(&traversal.unwrap_or_default(), &mut columns)?;
        if let Some(e) = self.ctes.entries.get_mut(slot) {
            (e.columns, e.uses, e.hidden) = (Some(columns.clone()), 0, added.len());
            e.query_columns.clone_from(&first.columns);
        }
        let (mut second, carried) = self.carrying_term(right, added.len(), parent)?;
        if second.columns.len() != first.columns.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "each UNION query must have the same number of columns",
            ));
        }
        let is_recursive = self.ctes.entries.get(slot).is_some_and(|e| e.uses > 0);
        let own = first.columns.len();
        // A coercion may give all columns of a term new ids.
        second.columns.extend(carried);
        self.unify_terms(alias, [&mut first, &mut second], &mut columns, is_recursive)?;
        let carried = second.columns.split_off(own);
        if !added.is_empty() {
            if !is_recursive {
                return Err(not_recursive(alias));
            }
            let described = (added.as_slice(), columns.get(own..).unwrap_or_default());
            self.with_added_columns(&mut first, described, &[])?;
            self.with_added_columns(&mut second, described, &carried)?;
        }
        let (query, query_columns) = (with_exact_columns(first.rel, &first.columns), first.columns);
        let terms = query_columns.iter().zip(&second.columns);
        let fresh: Vec<Column> = (columns.iter().zip(terms))
            .map(|((n, t), (a, b))| {
                self.output_column(Arc::clone(n), *t, a.collation.merged(b.collation))
            })
            .collect();
        let second = with_exact_columns(second.rel, &second.columns);
        let (query, query_columns, recursive) = if is_recursive {
            if !all && self.equating_locales(&fresh)?.iter().any(Option::is_some) {
                return Err(not_for_nondeterministic("a recursive UNION")
                    .with_hint("Add COLLATE \"C\", or use UNION ALL."));
            }
            (query, query_columns, Some((second, all)))
        } else {
            let union = (crate::tree::SetOp::Union, all);
            (
                self.set_operation_of(union, [query, second], &fresh)?,
                fresh,
                None,
            )
        };
        if let Some(e) = self.ctes.entries.get_mut(slot) {
            (e.uses, e.hidden, e.columns) = (0, 0, Some(columns));
            (e.query, e.query_columns, e.recursive) = (Some(query), query_columns, recursive);
        }
        Ok(())
    }

    /// Coerces both terms of a UNION to common types, which `columns` then has.
    fn unify_terms(
        &mut self,
        alias: &TableAlias,
        [first, second]: [&mut BoundSubquery; 2],
        columns: &mut [(Arc<str>, PgType)],
        is_recursive: bool,
    ) -> Result<(), SqlError> {
        let pairs = first.columns.iter().zip(&second.columns);
        let types: Vec<_> = pairs.map(|(a, b)| [a.ty, b.ty]).collect();
        for (i, ((_, ty), terms)) in columns.iter_mut().zip(types).enumerate() {
            let common = PgType::new(self.common_type(&terms.map(|term| term.oid), "UNION", 0)?);
            if is_recursive && common.oid != ty.oid {
                return Err(self.recursive_type_mismatch(alias, i, *ty, common));
            }
            if is_recursive && terms.iter().all(|term| term.oid == ty.oid) {
                continue;
            }
            if !is_recursive && terms != [*ty; 2] {
                *ty = common;
            }
            self.coerce_output(first, i, *ty, 0)?;
            self.coerce_output(second, i, *ty, 0)?;
        }
        Ok(())
    }

    fn recursive_type_mismatch(
        &self,
        alias: &TableAlias,
        column: usize,
        first: PgType,
        overall: PgType,
    ) -> SqlError {
        let message = format!(
            "recursive query \"{}\" column {} has type {} in non-recursive term but type {} overall",
            alias.name.value,
            column + 1,
            format_type(first, self),
            format_type(overall, self)
        );
        SqlError::new(SqlState::DATATYPE_MISMATCH, message)
            .with_hint("Cast the output of the non-recursive term to the correct type.")
    }

    /// Takes `count` CTEs out of scope and wraps them around the query. A CTE that is used once is inlined
    /// where possible; an unused one is dropped.
    pub(crate) fn leave_with(&mut self, count: usize, mut rel: Rel) -> Result<Rel, SqlError> {
        for _ in 0..count {
            let Some(entry) = self.ctes.entries.pop() else {
                break;
            };
            let Some(query) = entry.query else { continue };
            // Each CTE costs a pass over the tree and deepens it, so check cancellation and depth.
            pontoon_base::interrupt::check()?;
            crate::analysis::size::check_depth(&rel)?;
            // Recount the references: expressions may have been copied or eliminated.
            let uses = uses_of(entry.id, &mut rel);
            if uses == 0 {
                continue;
            }
            if uses > 1 || entry.recursive.is_some() {
                self.note_within_view(Protected::Rescan);
            }
            let can_inline =
                entry.recursive.is_none() && !entry.materialized && !is_volatile_rel(&query);
            if uses == 1 && can_inline {
                let mut query = Some(query);
                every_rel_mut(&mut rel, &mut |r| match r {
                    Rel::CteRef { cte, columns } if *cte == entry.id => {
                        let exprs = entry
                            .query_columns
                            .iter()
                            .zip(columns.iter())
                            .map(|(from, to)| (Expr::Column(from.id, from.ty), to.clone()))
                            .collect();
                        if let Some(q) = query.take() {
                            *r = Rel::Project {
                                input: Box::new(q),
                                exprs,
                            };
                        }
                        false
                    }
                    _ => true,
                });
                continue;
            }
            rel = Rel::With {
                name: entry.name.into(),
                cte: entry.id,
                query: Box::new(query),
                recursive: entry.recursive.map(|(r, all)| (Box::new(r), all)),
                columns: entry.query_columns,
                body: Box::new(rel),
            };
        }
        Ok(rel)
    }

    /// Binds one side of a set operation. Its literals stay untyped.
    pub(crate) fn bind_set_operand(
        &mut self,
        body: &SetExpr,
        parent: Option<&Level<'_>>,
    ) -> Result<BoundSubquery, SqlError> {
        self.body(body, &super::query::QueryTail::default(), parent, false)
    }

    /// Coerces an output column of a bound query.
    pub(crate) fn coerce_output(
        &mut self,
        bound: &mut BoundSubquery,
        index: usize,
        target: PgType,
        position: usize,
    ) -> Result<(), SqlError> {
        let Some(column) = bound.columns.get(index).cloned() else {
            return Ok(());
        };
        if column.ty == target {
            return Ok(());
        }
        // Coerce in place where possible, so that literals and parameters take the type.
        match &mut bound.rel {
            Rel::Project { exprs, .. } => {
                if let Some((e, c)) = exprs.iter_mut().find(|(_, c)| c.id == column.id) {
                    let old = std::mem::replace(e, Expr::Row(Vec::new(), None));
                    *e = self.coerce(old, target, Context::Implicit, position)?;
                    c.ty = e.ty();
                    let ty = c.ty;
                    if let Some(c) = bound.columns.get_mut(index) {
                        c.ty = ty;
                    }
                    return Ok(());
                }
            }
            Rel::Values { rows, columns } => {
                if let Some(i) = columns.iter().position(|c| c.id == column.id) {
                    for row in rows.iter_mut() {
                        if let Some(e) = row.get_mut(i) {
                            let old = std::mem::replace(e, Expr::Row(Vec::new(), None));
                            *e = self.coerce(old, target, Context::Implicit, position)?;
                        }
                    }
                    for c in columns
                        .get_mut(i)
                        .into_iter()
                        .chain(bound.columns.get_mut(index))
                    {
                        c.ty = target;
                    }
                    return Ok(());
                }
            }
            _ => {}
        }
        let mut exprs = Vec::new();
        let mut columns = Vec::new();
        for (i, c) in bound.columns.iter().enumerate() {
            let mut e = Expr::Column(c.id, c.ty);
            if i == index {
                e = self.coerce(e, target, Context::Implicit, position)?;
            }
            let column = self.output_column(Arc::clone(&c.name), e.ty(), c.collation);
            columns.push(column.clone());
            exprs.push((e, column));
        }
        let input = std::mem::replace(&mut bound.rel, Rel::Unit);
        bound.rel = Rel::Project {
            input: Box::new(input),
            exprs,
        };
        bound.columns = columns;
        Ok(())
    }
}

/// The error for SEARCH or CYCLE of a query that does not refer to itself.
fn not_recursive(alias: &TableAlias) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "WITH query is not recursive")
        .at(char_position(alias.name.span.start))
}

pub(crate) fn check_distinct_names<'a>(
    aliases: impl Iterator<Item = &'a TableAlias>,
) -> Result<(), SqlError> {
    let mut seen = HashSet::new();
    let Some(name) = aliases
        .map(|alias| &alias.name)
        .find(|name| !seen.insert(&name.value))
    else {
        return Ok(());
    };
    let message = format!(
        "WITH query name \"{}\" specified more than once",
        name.value
    );
    Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message).at(char_position(name.span.start)))
}

/// How often a tree reads a CTE.
pub(crate) fn uses_of(id: u32, rel: &mut Rel) -> usize {
    let mut uses = 0;
    every_rel_mut(rel, &mut |r| {
        uses += usize::from(matches!(r, Rel::CteRef { cte, .. } if *cte == id));
        true
    });
    uses
}

/// Splits a recursive query into both sides of its UNION and the ALL flag.
fn recursive_parts(q: &Query) -> Option<(&SetExpr, &SetExpr, bool)> {
    if q.with.is_some() || q.order_by.is_some() || q.limit_clause.is_some() || q.fetch.is_some() {
        return None;
    }
    match &*q.body {
        SetExpr::SetOperation {
            op: SetOperator::Union,
            set_quantifier,
            left,
            right,
        } => Some((left, right, *set_quantifier == SetQuantifier::All)),
        SetExpr::Query(inner) => recursive_parts(inner),
        _ => None,
    }
}
