//! Replaces the call of a SQL function of one query by its body, as a view is expanded.
//!
//! A function that returns a set becomes a derived table. Otherwise a body without FROM becomes an expression, and
//! any other a subquery, unless it is volatile. Either way it runs with the rights, policies and snapshot of the
//! calling statement, and the planner sees into it. SQL that is only analyzed, such as the query of a new view, does
//! not depend on the bodies and inlines none.

use std::cell::Cell;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_parse::{Parsed, Statement, Tree, split};
use pontoon_types::defined::user_function::Language;
use pontoon_types::{Datum, FunctionDesc, Oid, PgType};
use sqlparser::ast::{Ident, Query};

use super::user_function::FunctionCalls;
use crate::analysis::walk::{any_expr, is_volatile, is_volatile_rel};
use crate::context::Binder;
use crate::expressions::coerce::{Context, is_polymorphic};
use crate::expressions::collation::{is_collatable, marked};
use crate::queries::from::VIEW_DEPTH_MAX;
use crate::tree::{CastKind, Column, Derivation, Expr, Rel, SubqueryKind};

/// A call whose body is being bound.
struct CallFrame {
    function: Arc<FunctionDesc>,
    /// Expressions that may be repeated.
    arguments: Vec<Expr>,
    /// The depth of the body's text. The views that the body reads do not see the parameters.
    depth: usize,
}

/// The calls that are being inlined, and what decides whether functions that read tables stay inlined.
#[derive(Default)]
pub(crate) struct InliningState {
    /// Innermost last.
    calls: Vec<CallFrame>,
    /// Functions that read tables run as statements of their own.
    excludes_readers: bool,
    has_inlined_reader: bool,
    calls_set_config: Cell<bool>,
    /// A volatile function can see other rows than the statement, so one that reads a table is not inlined.
    excludes_volatile_readers: bool,
    /// Set within [`Binder::without_inlining`].
    is_suspended: bool,
    /// Functions that indexes call are inlined too.
    pub(crate) ignores_indexes: bool,
}

impl InliningState {
    /// Records that the statement calls `set_config`, which can change the role.
    pub(crate) fn note_set_config(&self) {
        self.calls_set_config.set(true);
    }

    /// Records that the statement writes rows.
    pub(crate) fn note_write(&mut self) {
        self.excludes_volatile_readers = true;
    }

    fn is_within(&self, function: &FunctionDesc) -> bool {
        self.calls
            .iter()
            .any(|call| call.function.oid == function.oid)
    }

    /// The call whose body is the text at this depth.
    fn call_at(&self, depth: usize) -> Option<&CallFrame> {
        self.calls.last().filter(|call| call.depth == depth)
    }
}

/// The query of a function that may be inlined.
fn sole_query(function: &FunctionDesc) -> Option<Tree<Query>> {
    let is_plain = function.language == Language::Sql
        && function.composition.is_none()
        && !function.is_security_definer
        && function.settings.is_empty()
        && function
            .types()
            .all(|ty| !(is_polymorphic(ty) || ty == Oid::VOID))
        && match function.returns_set {
            true => function.volatility != 'v' && !function.is_strict,
            false => function.outputs.is_empty() && !function.types().any(Oid::is_record),
        };
    match is_plain.then(|| split(&function.body))?.ok()?.as_slice() {
        [
            Parsed {
                statement: Statement::Query(query),
                as_of: None,
                ..
            },
        ] => Some(query.clone()),
        _ => None,
    }
}

impl Binder<'_> {
    /// Makes the functions that read tables run as statements of their own.
    pub fn exclude_inlined_readers(&mut self) {
        self.inlining.excludes_readers = true;
    }

    /// For READ COMMITTED, where each statement of a volatile function takes a new snapshot.
    pub fn exclude_volatile_readers(&mut self) {
        self.inlining.excludes_volatile_readers = true;
    }

    /// Whether an inlined body reads a table.
    pub fn has_inlined_reader(&self) -> bool {
        self.inlining.has_inlined_reader
    }

    /// Whether the statement may change the role before an inlined body reads a table with the old role's rights
    /// and policies. It must then be bound again, after [`Self::exclude_inlined_readers`].
    pub fn has_inlined_under_changing_role(&self) -> bool {
        self.inlining.has_inlined_reader
            && (self.inlining.calls_set_config.get()
                || self.uses.function_calls() == FunctionCalls::Volatile)
    }

    /// Runs `bind` for an expression that cannot hold a subquery, or that is kept while its functions change.
    pub(crate) fn without_inlining<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.inlining.is_suspended, true);
        let bound = bind(self);
        self.inlining.is_suspended = outer;
        bound
    }

    /// Whether an index calls a function. Only a call in a query matches that.
    fn is_indexed(&self, function: &FunctionDesc) -> bool {
        let mut indexes = self
            .cx
            .catalog
            .users_of(function.oid)
            .flat_map(|table| &table.indexes);
        indexes.any(|index| index.required_types().any(|oid| oid == function.oid))
    }

    fn inlinable_query(&self, function: &FunctionDesc, as_set: bool) -> Option<Tree<Query>> {
        let may_inline = function.returns_set == as_set
            && self.folds()
            && !self.inlining.is_suspended
            && (self.inlining.ignores_indexes || !self.is_indexed(function))
            && self.policies.are_applied()
            && !self.inlining.is_within(function)
            && self.text.depth() < VIEW_DEPTH_MAX;
        may_inline.then(|| sole_query(function))?
    }

    /// Whether a function's result, or a field of it, may be of a domain.
    pub(crate) fn returns_domain(&self, function: &FunctionDesc) -> bool {
        let outputs = function.outputs.iter().map(|(_, ty)| *ty);
        outputs.chain([function.result]).any(|ty| {
            let relation = ty
                .relation_of_row_type()
                .and_then(|oid| self.cx.catalog.tables.get(&oid));
            self.base_type(ty).oid != ty
                || relation
                    .is_some_and(|own| own.columns.iter().any(|field| field.domain.is_some()))
        })
    }

    /// The rows of a call in FROM as the function's query, under these columns; `None` if the body has to run as a
    /// statement of its own.
    pub(crate) fn inlined_rows(
        &mut self,
        function: &Arc<FunctionDesc>,
        arguments: Vec<Expr>,
        columns: Vec<Column>,
    ) -> Result<Option<Rel>, SqlError> {
        let is_repeatable =
            |e: &Expr| !(is_volatile(e) || e.has_subquery() || e.ty().oid.is_record());
        let Some(query) = self
            .inlinable_query(function, true)
            .filter(|_| arguments.iter().all(is_repeatable))
        else {
            return Ok(None);
        };
        self.in_function_body(function, arguments, |binder| {
            let query = binder.clauses.open(&query);
            let bound = binder.bind_query(query, None, true)?;
            crate::analysis::size::check_depth(&bound.rel)?;
            let fits = |(own, declared): (&Column, &Column)| {
                own.ty == declared.ty
                    || (declared.ty == PgType::new(own.ty.oid) && own.ty.oid != Oid::BPCHAR)
            };
            let is_plain = bound.columns.len() == columns.len()
                && bound.columns.iter().zip(&columns).all(fits)
                && !is_volatile_rel(&bound.rel)
                && !binder.locks.takes_any();
            let exprs = bound
                .columns
                .iter()
                .map(|own| Expr::Column(own.id, own.ty))
                .zip(columns)
                .collect();
            Ok(is_plain.then(|| Rel::Project {
                input: Box::new(bound.rel),
                exprs,
            }))
        })
    }

    /// The value of a call as its body; `None` if the body has to run as a statement of its own.
    pub(crate) fn inlined(
        &mut self,
        function: &Arc<FunctionDesc>,
        arguments: &[Expr],
    ) -> Result<Option<Expr>, SqlError> {
        let Some(query) = self.inlinable_query(function, false) else {
            return Ok(None);
        };
        let earlier = self.requirements.count();
        let mut arguments = arguments.to_vec();
        let collation = match self.collation_of_type(function.result) {
            None => self.result_derivation(&arguments, self.base_type(function.result)),
            declared => Derivation::declared(declared),
        };
        // The body can use a parameter any number of times, so these arguments are computed once, before it.
        let mut computed = Vec::new();
        for argument in arguments
            .iter_mut()
            .filter(|e| is_volatile(e) || e.has_subquery())
        {
            let column = self.collated_column("?column?", argument.ty(), self.derivation(argument));
            computed.push((
                std::mem::replace(argument, Expr::Column(column.id, column.ty)),
                column,
            ));
        }
        let mut nulls = Vec::new();
        for argument in arguments.iter().filter(|_| function.is_strict) {
            nulls.push(Expr::IsNull {
                arg: Box::new(self.clone_within_limit(argument)?),
                negated: false,
            });
        }
        let body = |binder: &mut Self| binder.first_value(function, &query);
        let Some(mut value) = self.in_function_body(function, arguments, body)? else {
            return Ok(None);
        };
        let ty = value.ty();
        if !nulls.is_empty() {
            value = Expr::Case {
                whens: vec![(Expr::Or(nulls), Expr::Const(Datum::Null, ty))],
                otherwise: Some(Box::new(value)),
                ty,
            };
        }
        // PostgreSQL inlines only such a body, and then drops an argument that it does not use.
        if !value.has_subquery() {
            let used = value.columns();
            computed.retain(|(_, column)| used.contains(&column.id));
        }
        if !computed.is_empty() {
            let input = Rel::Project {
                input: Box::new(Rel::Unit),
                exprs: computed,
            };
            value = self.value_per_row(input, value);
        }
        // Subqueries run before the expressions around them, which would reorder the volatile calls of a statement.
        if value.has_subquery() && is_volatile(&value) {
            self.requirements.truncate(earlier);
            return Ok(None);
        }
        Ok(Some(match self.derivation(&value) == collation {
            true => value,
            false => Expr::Cast {
                arg: Box::new(value),
                kind: CastKind::Collate(collation),
                ty,
                explicit: false,
            },
        }))
    }

    /// Calls `bind` in the scope of a function's body.
    fn in_function_body<T>(
        &mut self,
        function: &Arc<FunctionDesc>,
        mut arguments: Vec<Expr>,
        bind: impl FnOnce(&mut Self) -> Result<Option<T>, SqlError>,
    ) -> Result<Option<T>, SqlError> {
        self.count_view()?;
        // A body that is bound at its creation has the collations of the parameters' types, not those of a call.
        if function.bound_body.is_some() {
            for (argument, ty) in arguments.iter_mut().zip(&function.parameter_types) {
                let declared = Derivation::declared(self.collation_of_type(*ty));
                if is_collatable(argument.ty().oid) && self.derivation(argument) != declared {
                    *argument = marked(self.clone_within_limit(argument)?, declared, false);
                }
            }
        }
        let (depth, earlier) = (self.text.depth() + 1, self.requirements.count());
        self.inlining.calls.push(CallFrame {
            function: Arc::clone(function),
            arguments,
            depth,
        });
        let value = self.in_body_text(function.bound_body.is_some(), bind);
        self.inlining.calls.pop();
        if self.inlining.excludes_volatile_readers
            && function.volatility == 'v'
            && self.requirements.uses_relation_since(earlier)
            && value.is_ok()
        {
            return Ok(None);
        }
        if self.requirements.uses_relation_since(earlier) && value.is_ok() {
            if self.inlining.excludes_readers {
                self.requirements.truncate(earlier);
                return Ok(None);
            }
            self.inlining.has_inlined_reader = true;
        }
        value.map_err(|error| match error.context {
            Some(_) => error,
            None => error.with_context(format!("SQL function \"{}\"", function.name)),
        })
    }

    /// The value in the first row of a function's query, or NULL without a row.
    fn first_value(
        &mut self,
        function: &FunctionDesc,
        query: &Tree<Query>,
    ) -> Result<Option<Expr>, SqlError> {
        let query = self.clauses.open(query);
        let bound = self.bind_query(query, None, true)?;
        crate::analysis::size::check_depth(&bound.rel)?;
        // The executor keeps the result of such a subquery for the statement, not for one call.
        let is_volatile_subquery = |e: &Expr| match e {
            Expr::Subquery(query) => {
                !matches!(query.kind, SubqueryKind::PerRow) && is_volatile_rel(&query.rel)
            }
            _ => false,
        };
        let [column] = bound.columns.as_slice() else {
            return Ok(None);
        };
        if any_expr(&bound.rel, &is_volatile_subquery)
            || !self.is_assignable(column.ty.oid, self.base_type(function.result).oid)
        {
            return Ok(None);
        }
        let value = match bound.rel {
            Rel::Project { input, mut exprs }
                if matches!(*input, Rel::Unit)
                    && matches!(&*exprs, [(value, _)] if !value.has_subquery()) =>
            {
                exprs.remove(0).0
            }
            rel => {
                let limit = Some(Expr::Const(Datum::Int8(1), PgType::new(Oid::INT8)));
                let first = Rel::Limit {
                    input: Box::new(rel),
                    limit,
                    offset: None,
                    with_ties: None,
                };
                self.value_per_row(first, Expr::Column(column.id, column.ty))
            }
        };
        self.coerce_to_declared(value, function.result, Context::Assignment, 0)
            .map(Some)
    }

    /// In a function's body, the argument `$number`; `None` elsewhere.
    pub(crate) fn numbered_argument(&mut self, number: usize) -> Option<Result<Expr, SqlError>> {
        Some(
            match self
                .inlining
                .call_at(self.text.depth())?
                .arguments
                .get(number.wrapping_sub(1))
                .cloned()
            {
                Some(argument) => self.count_copy(&argument).map(|()| argument),
                None => Err(SqlError::new(
                    SqlState::UNDEFINED_PARAMETER,
                    format!("there is no parameter ${number}"),
                )),
            },
        )
    }

    /// The argument that a name means in a function's body. `error` says why the name is not that of a column.
    pub(crate) fn named_argument(
        &mut self,
        name: &[Ident],
        error: SqlError,
    ) -> Result<Expr, SqlError> {
        let is_unknown = matches!(
            error.state,
            SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE
        );
        let index = self
            .inlining
            .call_at(self.text.depth())
            .filter(|_| is_unknown)
            .and_then(|CallFrame { function, .. }| {
                let name = match name {
                    [name] => name,
                    [qualifier, name] if qualifier.value == function.name => name,
                    _ => return None,
                };
                function
                    .parameter_names
                    .iter()
                    .position(|own| *own == name.value)
            });
        index
            .and_then(|index| self.numbered_argument(index + 1))
            .unwrap_or(Err(error))
    }
}
