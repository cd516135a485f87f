//! [`SimpleExpression`]: an expression of a body that the interpreter evaluates itself, directly on its variables.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_bind::analysis::walk::{every_node_mut, is_volatile};
use pontoon_bind::routines::user_function::FunctionCalls;
use pontoon_bind::routines::variable::Variables;
use pontoon_bind::tree::{BoundStatement, ColId, Expr, Rel};
use pontoon_engine::binding::EmbeddedBinding;
use pontoon_engine::run::BoundExecutable;
use pontoon_exec::Executable;
use pontoon_parse::plpgsql::tree::Embedded;
use pontoon_plan::eval::{Row, eval};
use pontoon_types::{Datum, PgType};

use super::assign::{TypedValue, Variable};
use super::frame::Frame;
use super::integer::IntegerExpression;

/// The only expression of a query that needs no snapshot: it reads no table, and runs no function's body.
fn simple_expression(bound: &BoundExecutable) -> Option<&Expr> {
    let BoundStatement::Query(query) = &bound.statement.statement else {
        return None;
    };
    let Rel::Project { input, exprs } = &query.rel else {
        return None;
    };
    match (&**input, exprs.as_slice()) {
        (Rel::Unit, [(value, _)])
            if bound.calls == FunctionCalls::None && !value.has_subquery() =>
        {
            Some(value)
        }
        _ => None,
    }
}

pub(super) struct SimpleExpression {
    /// Its columns are the slots of variables.
    expr: Expr,
    ty: PgType,
    is_volatile: bool,
    /// A faster form of `expr`.
    integer: Option<Arc<IntegerExpression>>,
    /// Set if it needs privileges, or always fails.
    checked: Option<Arc<Executable>>,
    /// The types of the variables, the catalog and the search path for which it is bound.
    variables: Arc<Variables>,
    versions: (u64, u64),
    search_path: Arc<[String]>,
}

struct BySlot<'a>(&'a [Variable]);

impl Row for BySlot<'_> {
    fn column(&self, id: ColId) -> Option<Datum> {
        self.0.get(id.0 as usize).map(|own| own.value.clone())
    }
}

impl Frame<'_> {
    /// The simple form of an expression, if it is known and still valid.
    pub(super) fn known_simple(&self, sql: &Embedded) -> Option<Arc<SimpleExpression>> {
        let (known, path) = (
            self.routine.simple.lock().get(sql.id)?.clone()?,
            &self.env.runner.values.search_path,
        );
        let types = sql
            .slots
            .iter()
            .filter_map(|slot| Some(&self.variables.get(*slot)?.actual));
        let is_valid = known.versions == self.env.catalog.versions()
            && (Arc::ptr_eq(&known.search_path, path) || known.search_path == *path)
            && types.eq(&known.variables.types);
        is_valid.then_some(known)
    }

    /// Makes and keeps the simple form of a bound expression, if it has one.
    pub(super) fn new_simple(
        &self,
        sql: &Embedded,
        binding: &EmbeddedBinding,
        bound: &BoundExecutable,
    ) -> Option<Arc<SimpleExpression>> {
        let mut expr = simple_expression(bound)?.clone();
        every_node_mut(&mut expr, &mut |node| {
            if let Expr::Param(at, ty) = *node
                && let Some(Ok(slot)) = sql.slots.get(at).map(|slot| u32::try_from(*slot))
            {
                *node = Expr::Column(ColId(slot), ty);
            }
        });
        let statement = &bound.statement;
        let is_checked = !statement.requirements().is_empty() || statement.constant_error.is_some();
        let simple = Arc::new(SimpleExpression {
            integer: IntegerExpression::of(&expr)
                .filter(|_| !is_checked)
                .map(Arc::new),
            ty: expr.ty(),
            is_volatile: is_volatile(&expr),
            expr,
            checked: is_checked.then(|| Arc::clone(statement)),
            variables: Arc::clone(&binding.variables),
            versions: self.env.catalog.versions(),
            search_path: Arc::clone(&self.env.runner.values.search_path),
        });
        Some(Arc::clone(
            self.routine.simple.lock().get_mut(sql.id)?.insert(simple),
        ))
    }

    /// The integer form of an expression that this call has evaluated under its present catalog and settings.
    pub(super) fn integer_form(&self, sql: &Embedded) -> Option<&IntegerExpression> {
        self.integers.get(sql.id)?.as_deref()
    }

    pub(super) fn simple_value(
        &mut self,
        sql: &Embedded,
        simple: &SimpleExpression,
    ) -> Result<TypedValue, SqlError> {
        if let Some(statement) = &simple.checked {
            statement.check_runnable(&self.env.catalog, &*self.env.eval)?;
        }
        if self.is_looping && simple.integer.is_some() {
            self.integers
                .resize(self.routine.program.embedded_count, None);
            if let Some(place) = self.integers.get_mut(sql.id) {
                place.clone_from(&simple.integer);
            }
        }
        let value = eval(&simple.expr, &BySlot(&self.variables), &*self.env.eval, &[])?;
        // It may have called `set_config`.
        if simple.is_volatile {
            self.renew_environment()?;
        }
        Ok((value, simple.ty))
    }
}
