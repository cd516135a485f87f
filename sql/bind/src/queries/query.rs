//! Binds the parts of a query around its SELECTs: the scope of WITH, set operations and VALUES with their
//! ORDER BY, and the LIMIT and OFFSET of any query.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use pontoon_parse::lexer::char_position;
use pontoon_parse::{LockClauseId, SyntaxNode, Tree};
use pontoon_types::{KEEPS_BLANKS_TYPMOD, Oid, PgType, format_type};
use sqlparser::ast::{
    Expr as Ast, Fetch, LimitClause, LockClause, Offset, OrderBy, OrderByExpr, OrderByKind, Query,
    SetExpr, SetOperator, SetQuantifier, Value, Values,
};

use super::lock::{TableKey, not_lockable};
use crate::context::Binder;
use crate::expressions::coerce::Context;
use crate::expressions::expansion::is_expansion;
use crate::position_of;
use crate::scope::names::{Clause, Level, Namespace};
use crate::state::columns::common_domain;
use crate::syntax::position::strip_parens;
use crate::tree::{BoundQuery, Column, Expr, OutputColumn, Rel, SetOp, SortKey};

/// A bound query within a statement.
pub(crate) struct BoundSubquery {
    pub(crate) rel: Rel,
    /// The output columns, in order.
    pub(crate) columns: Vec<Column>,
    /// The source table column of each output column: table OID and attnum.
    pub(crate) origins: Vec<Option<(Oid, i16)>>,
    /// If an enclosing query locks its rows ([`QueryTail::is_locked`]): the key columns of its tables, which
    /// `rel` outputs in addition to `columns`.
    pub(crate) keys: Vec<TableKey>,
}

/// The clauses after the body of a query.
#[derive(Clone, Copy, Default)]
pub(crate) struct QueryTail<'q> {
    pub(crate) order: &'q [OrderByExpr],
    pub(crate) limit: Option<&'q Ast>,
    pub(crate) offset: Option<&'q Ast>,
    pub(crate) ties: bool,
    /// The query whose locking clauses apply, if there are any.
    locking_query: Option<&'q Query>,
    /// The query is a subquery or view in FROM that an enclosing query's FOR UPDATE or FOR SHARE covers.
    pub(crate) is_locked: bool,
    /// FETCH FIRST without a number: one row.
    pub(crate) fetches_one_row: bool,
}

impl<'q> QueryTail<'q> {
    /// Merges the clauses inside and after a parenthesized query; each may occur only once.
    fn merged_with(self, outer: &Self) -> Result<Self, SqlError> {
        let several = |what: &str, at: Option<&Ast>| {
            let message = format!("multiple {what} clauses not allowed");
            Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(at.map_or(0, position_of)))
        };
        if !self.order.is_empty() && !outer.order.is_empty() {
            return several("ORDER BY", outer.order.first().map(|k| &k.expr));
        }
        if self.offset.is_some() && outer.offset.is_some() {
            return several("OFFSET", outer.offset);
        }
        let (has_inner_limit, has_outer_limit) = (
            self.limit.is_some() || self.fetches_one_row,
            outer.limit.is_some() || outer.fetches_one_row,
        );
        if has_inner_limit && has_outer_limit {
            return several("LIMIT", outer.limit);
        }
        if self.locking_query.is_some() && outer.locking_query.is_some() {
            return Err(SqlError::unsupported(
                "a locking clause both inside and outside parentheses",
            ));
        }
        Ok(Self {
            order: if self.order.is_empty() {
                outer.order
            } else {
                self.order
            },
            limit: self.limit.or(outer.limit),
            offset: self.offset.or(outer.offset),
            ties: self.ties || outer.ties,
            locking_query: self.locking_query.or(outer.locking_query),
            is_locked: self.is_locked || outer.is_locked,
            fetches_one_row: self.fetches_one_row || outer.fetches_one_row,
        })
    }

    /// The locking clauses.
    pub(crate) fn locks(&self) -> impl Iterator<Item = (LockClauseId, &'q LockClause)> {
        self.locking_query.into_iter().flat_map(|owner| {
            let query = owner.id();
            (0..)
                .map(move |index| LockClauseId { query, index })
                .zip(&owner.locks)
        })
    }

    /// Whether the rows of the query are locked, by it or by the query around it.
    pub(crate) fn has_locks(&self) -> bool {
        self.is_locked || self.locking_query.is_some()
    }
}

/// The relation with exactly these columns in this order.
pub(crate) fn with_exact_columns(rel: Rel, columns: &[Column]) -> Rel {
    let out = rel.output();
    if out.len() == columns.len() && out.iter().zip(columns).all(|(a, b)| a.id == b.id) {
        return rel;
    }
    let exprs = columns
        .iter()
        .map(|c| (Expr::Column(c.id, c.ty), c.clone()))
        .collect();
    Rel::Project {
        input: Box::new(rel),
        exprs,
    }
}

/// The LIMIT and OFFSET of a query.
#[derive(Default)]
pub(crate) struct LimitAndOffset {
    limit: Option<Expr>,
    offset: Option<Expr>,
}

/// Applies LIMIT and OFFSET. `keys` are those of ORDER BY, for WITH TIES.
pub(crate) fn limit(
    rel: Rel,
    tail: &QueryTail<'_>,
    keys: Vec<SortKey>,
    counts: LimitAndOffset,
) -> Result<Rel, SqlError> {
    let LimitAndOffset { limit, offset } = counts;
    let with_ties = if tail.ties {
        if keys.is_empty() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "WITH TIES cannot be specified without ORDER BY clause",
            ));
        }
        Some(keys)
    } else {
        None
    };
    if limit.is_none() && offset.is_none() {
        return Ok(rel);
    }
    Ok(Rel::Limit {
        input: Box::new(rel),
        limit,
        offset,
        with_ties,
    })
}

/// Extracts the trailing clauses of a query and rejects unsupported ones.
fn tail(q: &Query) -> Result<QueryTail<'_>, SqlError> {
    let Query {
        with: _,
        body: _,
        order_by,
        limit_clause,
        fetch,
        locks,
        for_clause,
        settings,
        format_clause,
        pipe_operators,
    } = q;
    if for_clause.is_some()
        || settings.is_some()
        || format_clause.is_some()
        || !pipe_operators.is_empty()
    {
        return Err(SqlError::unsupported("this clause of a query"));
    }
    let mut out = QueryTail {
        locking_query: (!locks.is_empty()).then_some(q),
        ..QueryTail::default()
    };
    match order_by {
        None => {}
        Some(OrderBy {
            kind: OrderByKind::Expressions(keys),
            interpolate: None,
        }) => {
            out.order = keys;
        }
        Some(_) => return Err(SqlError::unsupported("this form of ORDER BY")),
    }
    match limit_clause {
        None => {}
        Some(LimitClause::LimitOffset {
            limit,
            offset,
            limit_by,
        }) if limit_by.is_empty() => {
            out.limit = limit.as_ref();
            out.offset = offset.as_ref().map(|Offset { value, rows: _ }| value);
        }
        Some(_) => return Err(SqlError::unsupported("this form of LIMIT")),
    }
    if let Some(Fetch {
        with_ties,
        percent: _,
        quantity,
    }) = fetch
    {
        out.ties = *with_ties;
        match quantity {
            Some(q) => out.limit = Some(q),
            None => out.fetches_one_row = true,
        }
    }
    Ok(out)
}

impl Binder<'_> {
    /// The query of a statement.
    pub(crate) fn top_query(&mut self, q: &Tree<Query>) -> Result<BoundQuery, SqlError> {
        let q = self.clauses.open(q);
        let bound = self.bind_query(q, None, true)?;
        let output: Arc<[OutputColumn]> = bound
            .columns
            .iter()
            .zip(&bound.origins)
            .map(|(c, origin)| OutputColumn {
                name: Arc::clone(&c.name),
                ty: c.ty,
                origin: *origin,
                domain: self.columns.domain(c.id),
                collation: c.collation,
            })
            .collect();
        Ok(BoundQuery {
            rel: bound.rel,
            columns: bound.columns,
            output,
            takes_locks: self.locks.takes_any(),
        })
    }

    /// Binds a subquery of an expression or of UPDATE's SET, whose outer references resolve in `level`.
    pub(crate) fn nested_query(
        &mut self,
        q: &Query,
        level: &Level<'_>,
        resolves_unknown: bool,
    ) -> Result<BoundSubquery, SqlError> {
        self.bind_query(q, Some(level), resolves_unknown)
    }

    /// Binds a query within the enclosing level `parent`. With `resolves_unknown`, output columns of unknown
    /// type become text; otherwise the caller coerces them.
    pub(crate) fn bind_query(
        &mut self,
        q: &Query,
        parent: Option<&Level<'_>>,
        resolves_unknown: bool,
    ) -> Result<BoundSubquery, SqlError> {
        self.whole_query(q, tail(q)?, parent, resolves_unknown)
    }

    /// Binds the subquery or view of the FROM item `name`.
    pub(crate) fn item_query(
        &mut self,
        q: &Query,
        name: &str,
        parent: Option<&Level<'_>>,
    ) -> Result<BoundSubquery, SqlError> {
        let tail = QueryTail {
            is_locked: self.locks.covers(name),
            ..tail(q)?
        };
        self.whole_query(q, tail, parent, true)
    }

    /// Like [`Self::query_with`], but rejects a WITH both before and within the parentheses of a query.
    fn whole_query(
        &mut self,
        q: &Query,
        tail: QueryTail<'_>,
        parent: Option<&Level<'_>>,
        resolves_unknown: bool,
    ) -> Result<BoundSubquery, SqlError> {
        with_stack(|| {
            if let (Some(_), SetExpr::Query(inner)) = (&q.with, &*q.body)
                && inner.with.is_some()
            {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "multiple WITH clauses not allowed",
                ));
            }
            let bind = |binder: &mut Self| binder.query_with(q, &tail, parent, resolves_unknown);
            match &*q.body {
                SetExpr::Select(select) => self.in_select(select, bind),
                _ => bind(self),
            }
        })
    }

    /// Binds a query with `tail` in place of its own trailing clauses.
    fn query_with(
        &mut self,
        q: &Query,
        tail: &QueryTail<'_>,
        parent: Option<&Level<'_>>,
        resolves_unknown: bool,
    ) -> Result<BoundSubquery, SqlError> {
        with_stack(|| {
            let count = self.enter_with(q.with.as_ref(), parent)?;
            let bound = self.body(&q.body, tail, parent, resolves_unknown);
            let mut bound = match bound {
                Ok(b) => b,
                Err(e) => {
                    self.ctes.discard(count);
                    return Err(e);
                }
            };
            bound.rel = self.leave_with(count, bound.rel)?;
            Ok(bound)
        })
    }

    /// Binds the body of a query and its trailing clauses.
    pub(crate) fn body(
        &mut self,
        body: &SetExpr,
        tail: &QueryTail<'_>,
        parent: Option<&Level<'_>>,
        resolves_unknown: bool,
    ) -> Result<BoundSubquery, SqlError> {
        let bound = match body {
            SetExpr::Select(s) => return self.select(s, tail, parent, resolves_unknown),
            SetExpr::Query(inner) => {
                let tail = self::tail(inner)?.merged_with(tail)?;
                return self.query_with(inner, &tail, parent, resolves_unknown);
            }
            SetExpr::SetOperation {
                op,
                set_quantifier,
                left,
                right,
            } => self.set_operation(*op, *set_quantifier, left, right, parent)?,
            SetExpr::Values(v) => self.values(v, parent, resolves_unknown)?,
            SetExpr::Insert(_)
            | SetExpr::Update(_)
            | SetExpr::Delete(_)
            | SetExpr::Merge(_)
            | SetExpr::Table(_) => return Err(SqlError::unsupported("this form of a query")),
        };
        self.order_and_limit(bound, tail, parent)
    }

    /// ORDER BY and LIMIT over output columns.
    fn order_and_limit(
        &mut self,
        mut bound: BoundSubquery,
        tail: &QueryTail<'_>,
        parent: Option<&Level<'_>>,
    ) -> Result<BoundSubquery, SqlError> {
        if tail.locking_query.is_some()
            || (tail.is_locked && !matches!(bound.rel, Rel::Values { .. }))
        {
            return Err(not_lockable("UNION/INTERSECT/EXCEPT"));
        }
        let mut keys = Vec::new();
        for OrderByExpr {
            expr,
            options,
            with_fill: _,
        } in tail.order
        {
            let at = position_of(expr);
            let index = match output_position(expr, bound.columns.len(), "ORDER BY")? {
                Some(i) => i,
                None => {
                    let name = match strip_parens(expr) {
                        Ast::Identifier(i) => Some(i.value.as_str()),
                        _ => None,
                    };
                    let found: Vec<usize> = bound
                        .columns
                        .iter()
                        .enumerate()
                        .filter(|(_, c)| name == Some(&*c.name))
                        .map(|(i, _)| i)
                        .collect();
                    match found.as_slice() {
                        [i] => *i,
                        [] if name.is_some() => {
                            return Err(SqlError::new(
                                SqlState::UNDEFINED_COLUMN,
                                format!("column \"{}\" does not exist", name.unwrap_or("")),
                            )
                            .at(at));
                        }
                        [] => {
                            // An undefined column is reported first.
                            let level =
                                Level::new(Namespace::of_columns("", &bound.columns), parent);
                            self.expr(expr, &level)?;
                            return Err(SqlError::new(
                                SqlState::FEATURE_NOT_SUPPORTED,
                                "invalid UNION/INTERSECT/EXCEPT ORDER BY clause",
                            )
                            .with_detail(
                                "Only result column names can be used, not expressions or \
                                 functions.",
                            )
                            .with_hint(
                                "Add the expression/function to every SELECT, or move the UNION \
                                 into a FROM clause.",
                            )
                            .at(at));
                        }
                        _ => {
                            return Err(SqlError::new(
                                SqlState::AMBIGUOUS_COLUMN,
                                format!("ORDER BY \"{}\" is ambiguous", name.unwrap_or("")),
                            )
                            .at(at));
                        }
                    }
                }
            };
            let Some(c) = bound.columns.get(index) else {
                continue;
            };
            keys.push(self.sort_key(Expr::Column(c.id, c.ty), options, at)?);
        }
        self.collate_sort_keys(&mut keys)?;
        if !keys.is_empty() {
            bound.rel = Rel::Sort {
                input: Box::new(bound.rel),
                keys: keys.clone(),
            };
        }
        let counts = self.limit_and_offset(tail, None, parent)?;
        bound.rel = limit(bound.rel, tail, keys, counts)?;
        Ok(bound)
    }

    /// Binds LIMIT and OFFSET, if any. `own` is the level of the SELECT they apply to.
    pub(crate) fn limit_and_offset(
        &mut self,
        tail: &QueryTail<'_>,
        own: Option<&Level<'_>>,
        parent: Option<&Level<'_>>,
    ) -> Result<LimitAndOffset, SqlError> {
        let offset = self.row_count_expr(tail.offset, "OFFSET", own, parent)?;
        let mut limit = self.row_count_expr(tail.limit, "LIMIT", own, parent)?;
        if tail.fetches_one_row {
            limit = Some(Expr::Const(
                pontoon_types::Datum::Int8(1),
                PgType::new(Oid::INT8),
            ));
        }
        Ok(LimitAndOffset { limit, offset })
    }

    fn row_count_expr(
        &mut self,
        e: Option<&Ast>,
        what: &'static str,
        own: Option<&Level<'_>>,
        parent: Option<&Level<'_>>,
    ) -> Result<Option<Expr>, SqlError> {
        let Some(e) = e else { return Ok(None) };
        let at = position_of(e);
        let level = Level::new(Namespace::default(), parent);
        level.clause.set(Clause::Plain(what));
        let bound = match self.expr(e, &level) {
            Err(error)
                if matches!(
                    error.state,
                    SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE
                ) =>
            {
                // The column may belong to the SELECT itself, which is a different error.
                let Some(own) = own else { return Err(error) };
                own.within(Clause::Plain(what), || self.expr(e, own))?;
                let message = format!("argument of {what} must not contain variables");
                return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).at(at));
            }
            other => other?,
        };
        if !self.can_coerce(bound.ty().oid, Oid::INT8, Context::Assignment) {
            return Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!(
                    "argument of {what} must be type bigint, not type {}",
                    format_type(bound.ty(), self)
                ),
            )
            .at(at));
        }
        self.coerce(bound, PgType::new(Oid::INT8), Context::Assignment, at)
            .map(Some)
    }

    fn set_operation(
        &mut self,
        op: SetOperator,
        quantifier: SetQuantifier,
        left: &SetExpr,
        right: &SetExpr,
        parent: Option<&Level<'_>>,
    ) -> Result<BoundSubquery, SqlError> {
        let (op, what) = match op {
            SetOperator::Union => (SetOp::Union, "UNION"),
            SetOperator::Except | SetOperator::Minus => (SetOp::Except, "EXCEPT"),
            SetOperator::Intersect => (SetOp::Intersect, "INTERSECT"),
        };
        let all = match quantifier {
            SetQuantifier::All => true,
            SetQuantifier::Distinct | SetQuantifier::None => false,
            _ => return Err(SqlError::unsupported("UNION BY NAME")),
        };
        let written = [left, right];
        let mut left = with_stack(|| self.bind_set_operand(left, parent))?;
        let mut right = with_stack(|| self.bind_set_operand(right, parent))?;
        if [&left, &right]
            .iter()
            .any(|arm| matches!(arm.rel, Rel::Lock { .. }))
        {
            return Err(not_lockable("UNION/INTERSECT/EXCEPT"));
        }
        if left.columns.len() != right.columns.len() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                format!("each {what} query must have the same number of columns"),
            ));
        }
        let mut columns = Vec::with_capacity(left.columns.len());
        for i in 0..left.columns.len() {
            let (Some(l), Some(r)) = (left.columns.get(i).cloned(), right.columns.get(i).cloned())
            else {
                continue;
            };
            let common = self.common_type(&[l.ty.oid, r.ty.oid], what, 0)?;
            let typmod = match l.ty == r.ty {
                true => l.ty.typmod,
                false => PgType::with_mixed_typmods(common, [l.ty, r.ty].into_iter()).typmod,
            };
            let target = PgType::with_typmod(common, typmod).operand_type();
            for (side, ty) in [(&mut left, l.ty), (&mut right, r.ty)] {
                if ty.oid != common
                    || (typmod == KEEPS_BLANKS_TYPMOD) != (ty.typmod == KEEPS_BLANKS_TYPMOD)
                {
                    self.coerce_output(side, i, target, 0)?;
                }
            }
            if !all {
                self.require_equality(PgType::new(common), 0)?;
            }
            let (ty, collation) = (
                PgType::with_typmod(common, typmod),
                l.collation.merged(r.collation),
            );
            let column = self.output_column(l.name, ty, collation);
            self.columns.inherit_domain(column.id, &[l.id, r.id]);
            columns.push(column);
        }
        self.record_set_operands(written, [&left, &right]);
        let sides = [left, right].map(|side| with_exact_columns(side.rel, &side.columns));
        let rel = self.set_operation_of((op, all), sides, &columns)?;
        let origins = vec![None; columns.len()];
        Ok(BoundSubquery {
            rel,
            columns,
            origins,
            keys: Vec::new(),
        })
    }

    fn values(
        &mut self,
        v: &Values,
        parent: Option<&Level<'_>>,
        resolves_unknown: bool,
    ) -> Result<BoundSubquery, SqlError> {
        let Values {
            explicit_row: _,
            value_keyword: _,
            rows,
        } = v;
        let level = Level::new(Namespace::default(), parent);
        level.clause.set(Clause::Plain("VALUES"));
        if rows.iter().flat_map(|row| &row.content).any(is_expansion) {
            let mut expanded = v.clone();
            for row in &mut expanded.rows {
                row.content = self.expanded(&row.content, &level)?.into_owned();
            }
            return self.values(&expanded, parent, resolves_unknown);
        }
        let width = rows.first().map_or(0, |r| r.content.len());
        let mut by_column: Vec<Vec<Expr>> = vec![Vec::with_capacity(rows.len()); width];
        let mut positions = vec![0; width];
        for row in rows {
            if row.content.len() != width {
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    "VALUES lists must all be the same length",
                )
                .at(row.content.first().map_or(0, position_of)));
            }
            for ((column, at), e) in by_column.iter_mut().zip(&mut positions).zip(&row.content) {
                if *at == 0 {
                    *at = position_of(e);
                }
                column.push(self.expr(e, &level)?);
            }
        }
        let mut out: Vec<Vec<Expr>> = (0..rows.len()).map(|_| Vec::with_capacity(width)).collect();
        let mut columns = Vec::with_capacity(width);
        for (i, (exprs, at)) in by_column.into_iter().zip(positions).enumerate() {
            let all_unknown = exprs.iter().all(|e| e.ty().oid == Oid::UNKNOWN);
            let (exprs, ty) = if all_unknown && !resolves_unknown {
                (exprs, PgType::new(Oid::UNKNOWN))
            } else {
                self.unify(exprs, "VALUES", at)?
            };
            let collation = self.derivation_of_all(&exprs);
            for ((row, written), e) in out.iter_mut().zip(rows).zip(exprs) {
                if let Some(written) = written.content.get(i) {
                    self.record_target(written, &e);
                }
                row.push(e);
            }
            let column = self.output_column(format!("column{}", i + 1), ty, collation);
            let domain = common_domain(rows.iter().map(|row| self.domain_of(row.content.get(i)?)));
            self.columns.declare_domain(column.id, domain);
            columns.push(column);
        }
        let origins = vec![None; columns.len()];
        Ok(BoundSubquery {
            rel: Rel::Values {
                rows: out,
                columns: columns.clone(),
            },
            columns,
            origins,
            keys: Vec::new(),
        })
    }
}

/// The index, from 0, of the output column that `e` names by number; `None` if `e` is not a constant.
pub(crate) fn output_position(
    e: &Ast,
    columns: usize,
    clause: &str,
) -> Result<Option<usize>, SqlError> {
    let (v, negative) = match strip_parens(e) {
        Ast::Value(v) => (v, false),
        // PostgreSQL's grammar folds a negated number into a constant.
        Ast::Prefixed { prefix, value } if prefix.value == "-" => match &**value {
            Ast::Value(v) if matches!(v.value, Value::Number(..)) => (v, true),
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    let at = char_position(v.span.start);
    match &v.value {
        Value::Number(n, _) => match n.parse::<i64>() {
            Ok(n) if negative => Err(SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("{clause} position -{n} is not in select list"),
            )
            .at(at)),
            Ok(n) => match usize::try_from(n) {
                Ok(i) if (1..=columns).contains(&i) => Ok(Some(i - 1)),
                _ => Err(SqlError::new(
                    SqlState::INVALID_COLUMN_REFERENCE,
                    format!("{clause} position {n} is not in select list"),
                )
                .at(at)),
            },
            Err(_) => Err(non_integer(clause, at)),
        },
        Value::SingleQuotedString(_) | Value::Boolean(_) | Value::Null => {
            Err(non_integer(clause, at))
        }
        _ => Ok(None),
    }
}

fn non_integer(clause: &str, at: usize) -> SqlError {
    SqlError::new(
        SqlState::SYNTAX_ERROR,
        format!("non-integer constant in {clause}"),
    )
    .at(at)
}
