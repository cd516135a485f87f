//! Binds aggregate calls and GROUPING. Also builds the sort keys of every ORDER BY, and checks that a type
//! has an ordering or an equality.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::registry::FunctionBody;
use pontoon_types::{Oid, PgType};
use sqlparser::ast::{OrderByExpr, OrderBySort};

use crate::analysis::same::same;
use crate::analysis::walk::{is_volatile, used_columns};
use crate::context::Binder;
use crate::expressions::call::CallParts;
use crate::expressions::collation::{Derivation, marked};
use crate::expressions::equated::not_for_nondeterministic;
use crate::expressions::resolve::{ResolvedCall, no_function};
use crate::position_of;
use crate::scope::names::{Clause, Level};
use crate::tree::{AggCall, Callee, Expr, SortKey};

const C_COLLATION: Oid = Oid(950);

/// Whether this is an ordered-set aggregate, which takes its last arguments from WITHIN GROUP.
fn is_ordered_set(name: &str) -> bool {
    matches!(name, "percentile_cont" | "percentile_disc" | "mode")
}

impl Binder<'_> {
    /// Binds the ORDER BY of a call or window, whose keys cannot name an output column by alias or number.
    pub(crate) fn plain_order(
        &mut self,
        keys: &[OrderByExpr],
        level: &Level<'_>,
    ) -> Result<Vec<SortKey>, SqlError> {
        let mut out = self.unresolved_order(keys, level)?;
        self.resolve_key_types(&mut out)?;
        self.collate_sort_keys(&mut out)?;
        Ok(out)
    }

    fn resolve_key_types(&mut self, keys: &mut [SortKey]) -> Result<(), SqlError> {
        for key in keys {
            let expr = std::mem::replace(&mut key.expr, Expr::Row(Vec::new(), None));
            key.expr = self.resolve_unknown(expr)?;
        }
        Ok(())
    }

    /// Like `plain_order`, but leaves unknown-typed literals unresolved.
    pub(super) fn unresolved_order(
        &mut self,
        keys: &[OrderByExpr],
        level: &Level<'_>,
    ) -> Result<Vec<SortKey>, SqlError> {
        let mut out = Vec::with_capacity(keys.len());
        for OrderByExpr {
            expr,
            options,
            with_fill: _,
        } in keys
        {
            let bound = self.expr(expr, level)?;
            out.push(self.sort_key(bound, options, position_of(expr))?);
        }
        Ok(out)
    }

    /// Builds a sort key; the type must have an ordering.
    pub(crate) fn sort_key(
        &self,
        expr: Expr,
        options: &sqlparser::ast::OrderByOptions,
        position: usize,
    ) -> Result<SortKey, SqlError> {
        self.require_ordering(expr.ty(), position)?;
        let (expr, descending) = match &options.sort {
            Some(OrderBySort::Using(operator)) => {
                let (name, ty) = (operator.to_string(), expr.ty().oid);
                self.operator(&name, ty, ty, position)?;
                let by_bytes = marked(expr, Derivation::Explicit(C_COLLATION), true);
                (by_bytes, name == "~>~")
            }
            sort => (expr, *sort == Some(OrderBySort::Desc)),
        };
        Ok(SortKey {
            expr,
            descending,
            nulls_first: options.nulls_first.unwrap_or(descending),
        })
    }

    /// Fails for types without an order.
    pub(crate) fn require_ordering(&self, ty: PgType, position: usize) -> Result<(), SqlError> {
        if pontoon_types::is_unordered(ty.oid) {
            return Err(SqlError::new(
                SqlState::UNDEFINED_FUNCTION,
                format!(
                    "could not identify an ordering operator for type {}",
                    pontoon_types::format_type(ty, self)
                ),
            )
            .with_hint("Use an explicit ordering operator or modify the query.")
            .at(position));
        }
        Ok(())
    }

    /// Fails for types without equality.
    pub(crate) fn require_equality(&self, ty: PgType, position: usize) -> Result<(), SqlError> {
        if pontoon_types::is_unordered(ty.oid) {
            return Err(SqlError::new(
                SqlState::UNDEFINED_FUNCTION,
                format!(
                    "could not identify an equality operator for type {}",
                    pontoon_types::format_type(ty, self)
                ),
            )
            .at(position));
        }
        Ok(())
    }

    /// Binds an aggregate call and returns a reference to the aggregation's output column.
    pub(crate) fn aggregate_call(
        &mut self,
        parts: &CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let within = Self::clause_of_arguments(level);
        let bound = level.within(within, || self.aggregate_parts(parts, level))?;
        self.collect_call(parts, bound, level)
    }

    /// In WHERE, HAVING and the like, an error about a call among the arguments of an aggregate names that clause.
    pub(super) fn clause_of_arguments(level: &Level<'_>) -> Clause {
        match level.clause.get() {
            outer @ (Clause::Plain(_) | Clause::Grouped(_)) => outer,
            _ => Clause::Aggregate,
        }
    }

    /// Adds a call that uses these columns to the aggregation of their level, and returns a reference to its result.
    pub(super) fn collect_call(
        &mut self,
        parts: &CallParts<'_>,
        (mut call, columns): (AggCall, Vec<crate::tree::ColId>),
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        let position = parts.position;
        let owner = level.owning_level(&columns);
        let clause = owner.clause.get();
        let refuse =
            |message: String| Err(SqlError::new(SqlState::GROUPING_ERROR, message).at(position));
        match clause {
            // A nested aggregate is rejected by the outer one, after that is resolved.
            Clause::Target | Clause::Grouped(_) | Clause::Window | Clause::Aggregate => {}
            Clause::Plain(what) => {
                return refuse(format!("aggregate functions are not allowed in {what}"));
            }
        }
        if owner.collected.borrow().has_aggregate_among(&columns) {
            let at = parts
                .args
                .iter()
                .map(|a| position_of(a))
                .find(|p| *p > 0)
                .unwrap_or(position);
            return Err(SqlError::new(
                SqlState::GROUPING_ERROR,
                "aggregate function calls cannot be nested",
            )
            .at(at));
        }
        let result = self.collate_result(&mut call.function, &mut call.args, &mut call.ty)?;
        let aggregates = &mut owner.collected.borrow_mut().aggregates;
        // The same call is computed once.
        let earlier = aggregates
            .iter()
            .find(|(other, _)| same_call(other, &call) && !has_volatile_argument(&call));
        let column = match earlier {
            Some((_, column)) => column.clone(),
            None => {
                let column = self.new_column(parts.name.as_str(), call.ty);
                aggregates.push((call, column.clone()));
                column
            }
        };
        self.collated_result(&column, result)
    }

    /// Binds the arguments and clauses of an aggregate call; also returns the columns that they use.
    fn aggregate_parts(
        &mut self,
        parts: &CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<(AggCall, Vec<crate::tree::ColId>), SqlError> {
        self.check_call_form(parts, level)?;
        let ordered_set = is_ordered_set(&parts.name);
        let mut args = self.bind_arguments(&parts.name, &parts.args, level)?;
        let mut positions: Vec<usize> = parts.args.iter().map(|a| position_of(a)).collect();
        // PostgreSQL's order of errors: arguments, WITHIN GROUP, FILTER, the function, ORDER BY.
        let mut order = self.unresolved_order(parts.within_group, level)?;
        let filter = level.within(Clause::Plain("FILTER"), || self.call_filter(parts, level))?;
        let direct = args.len();
        if ordered_set {
            for key in &order {
                args.push(self.clone_within_limit(&key.expr)?);
            }
            positions.extend(parts.within_group.iter().map(|k| position_of(&k.expr)));
        }
        let (function, mut args, ty) = self.resolve_aggregate(parts, args, &positions, level)?;
        if ordered_set {
            let keys = parts.within_group.iter().map(|key| &key.expr);
            self.record_arguments(parts.args.iter().copied().chain(keys), &args);
            for (key, arg) in order.iter_mut().zip(args.iter().skip(direct)) {
                key.expr = arg.clone();
            }
        } else {
            order = self.unresolved_order(parts.order, level)?;
        }
        if parts.distinct {
            for (a, p) in args.iter().zip(&positions) {
                self.require_equality(a.ty(), *p)?;
            }
            for (k, ast) in order.iter_mut().zip(parts.order) {
                // The key may match an argument without its implicit cast. An unknown-typed literal never
                // matches, because the argument's type is already resolved.
                let hit = args
                    .iter()
                    .find(|a| same(a, &k.expr) || same(uncast(a), &k.expr))
                    .filter(|_| !matches!(&k.expr, Expr::Const(_, ty) if ty.oid == Oid::UNKNOWN));
                match hit {
                    Some(a) => k.expr = a.clone(),
                    None => {
                        return Err(SqlError::new(
                            SqlState::INVALID_COLUMN_REFERENCE,
                            "in an aggregate with DISTINCT, ORDER BY expressions must appear in \
                             argument list",
                        )
                        .at(position_of(&ast.expr)));
                    }
                }
            }
        }
        self.resolve_key_types(&mut order)?;
        if parts.name == "mode" && self.equating_locale_of(&args)?.is_some() {
            return Err(not_for_nondeterministic("mode()"));
        }
        if parts.distinct {
            self.equate_distinct(&parts.name, &mut args)?;
        }
        if parts.distinct && order.is_empty() && parts.name != "count" {
            order = self.order_of_distinct(&args);
        }
        self.collate_sort_keys(&mut order)?;
        let mut call = AggCall {
            function,
            args,
            distinct: parts.distinct,
            order,
            filter,
            ty,
        };
        let mut columns = Vec::new();
        for e in call.args.iter_mut().chain(&mut call.filter) {
            used_columns(e, &mut columns);
        }
        for k in &mut call.order {
            used_columns(&mut k.expr, &mut columns);
        }
        Ok((call, columns))
    }

    /// Checks that WITHIN GROUP, ORDER BY, DISTINCT and `*` fit the kind of aggregate.
    fn check_call_form(
        &mut self,
        parts: &CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<(), SqlError> {
        let position = parts.position;
        let wrong =
            |message: String| SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(position);
        let ordered_set = is_ordered_set(&parts.name);
        if ordered_set && parts.within_group.is_empty() {
            return Err(wrong(format!(
                "WITHIN GROUP is required for ordered-set aggregate {}",
                parts.name
            )));
        }
        if !parts.order.is_empty() && !parts.within_group.is_empty() {
            let message = "cannot use multiple ORDER BY clauses with WITHIN GROUP";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(position));
        }
        if parts.distinct && !parts.within_group.is_empty() {
            return Err(SqlError::new(
                SqlState::SYNTAX_ERROR,
                "cannot use DISTINCT with WITHIN GROUP",
            )
            .at(position));
        }
        if !ordered_set && !parts.within_group.is_empty() {
            let args = self.bind_all(&parts.args, level)?;
            let keys = self.plain_order(parts.within_group, level)?;
            let types: Vec<Oid> = args
                .iter()
                .chain(keys.iter().map(|k| &k.expr))
                .map(|e| e.ty().oid)
                .collect();
            if self.user_functions(parts.written_name).is_empty() {
                self.function(&parts.name, &types, false, position)?;
            }
            return Err(wrong(format!(
                "{} is not an ordered-set aggregate, so it cannot have WITHIN GROUP",
                parts.name
            )));
        }
        if parts.args.is_empty() && !parts.star && !ordered_set {
            if self
                .user_call((parts.written_name, parts), &mut Vec::new(), level)?
                .is_none()
            {
                self.function(&parts.name, &[], false, position)?;
            }
            return Err(wrong(format!(
                "{}(*) must be used to call a parameterless aggregate function",
                parts.name
            )));
        }
        Ok(())
    }

    /// The condition of FILTER, if the call has one.
    pub(crate) fn call_filter(
        &mut self,
        parts: &CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<Option<Expr>, SqlError> {
        let Some(filter) = parts.filter else {
            return Ok(None);
        };
        let bound = self.expr(filter, level)?;
        self.coerce_to_bool(bound, "FILTER", position_of(filter))
            .map(Some)
    }

    /// Resolves an aggregate or window function; returns it, the coerced arguments and the result type.
    /// `positions` locate the arguments in the statement, for errors.
    pub(crate) fn resolve_aggregate(
        &mut self,
        parts: &CallParts<'_>,
        mut args: Vec<Expr>,
        positions: &[usize],
        level: &Level<'_>,
    ) -> Result<(Callee, Vec<Expr>, PgType), SqlError> {
        if let Some(found) = self.user_aggregate(parts, &mut args, level)? {
            return Ok(found);
        }
        let (name, position) = (&parts.name, parts.position);
        let types: Vec<Oid> = args.iter().map(|a| a.ty().oid).collect();
        let ResolvedCall::Function(found) =
            self.function(name, &types, parts.variadic, position)?
        else {
            return Err(no_function(name, &types, position, self));
        };
        if !matches!(found.function.body, FunctionBody::Aggregate(_)) {
            return Err(no_function(name, &types, position, self));
        }
        let (args, ty) = self.coerce_arguments(name, &found, args, positions, position)?;
        Ok((Callee::BuiltIn(found.function), args, ty))
    }

    /// Binds `GROUPING(...)` and returns a reference to the column that holds its result.
    pub(crate) fn grouping(
        &mut self,
        parts: &CallParts<'_>,
        level: &Level<'_>,
    ) -> Result<Expr, SqlError> {
        /// The result has a bit for each argument.
        const ARGUMENTS_MAX: usize = 31;
        let position = parts.position;
        if parts.args.is_empty() {
            let message = "syntax error at or near \")\"";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).at(position));
        }
        if parts.args.len() > ARGUMENTS_MAX {
            let message = "GROUPING must have fewer than 32 arguments";
            return Err(SqlError::new(SqlState::TOO_MANY_ARGUMENTS, message).at(position));
        }
        let (mut args, mut columns) = (self.bind_all(&parts.args, level)?, Vec::new());
        args.iter_mut().for_each(|e| used_columns(e, &mut columns));
        let owner = level.owning_level(&columns);
        if let Clause::Plain(what) = owner.clause.get() {
            let message = format!("grouping operations are not allowed in {what}");
            return Err(SqlError::new(SqlState::GROUPING_ERROR, message).at(position));
        }
        let column = self.new_column("grouping", PgType::new(Oid::INT4));
        let out = Expr::Column(column.id, column.ty);
        owner
            .collected
            .borrow_mut()
            .groupings
            .push((args, column, position));
        Ok(out)
    }
}

/// Strips the outer implicit casts.
pub(crate) fn uncast(e: &Expr) -> &Expr {
    match e {
        Expr::Cast {
            arg,
            explicit: false,
            ..
        } => uncast(arg),
        e => e,
    }
}

fn same_call(a: &AggCall, b: &AggCall) -> bool {
    a.function == b.function
        && a.distinct == b.distinct
        && a.args.len() == b.args.len()
        && a.args.iter().zip(&b.args).all(|(x, y)| same(x, y))
        && a.order.len() == b.order.len()
        && a.order.iter().zip(&b.order).all(|(x, y)| {
            x.descending == y.descending && x.nulls_first == y.nulls_first && same(&x.expr, &y.expr)
        })
        && match (&a.filter, &b.filter) {
            (None, None) => true,
            (Some(x), Some(y)) => same(x, y),
            _ => false,
        }
}

fn has_volatile_argument(call: &AggCall) -> bool {
    let sort_keys = call.order.iter().map(|key| &key.expr);
    call.args
        .iter()
        .chain(sort_keys)
        .chain(&call.filter)
        .any(is_volatile)
}
