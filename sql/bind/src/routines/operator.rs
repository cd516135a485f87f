//! Chooses between user-defined and built-in operators, and binds the use of a user-defined one.
//!
//! A use is the call of the operator's descriptor, so that stored SQL can name and depend on the operator. A
//! statement that is only run calls the operator's function directly where the planner can then see into it.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::defined::user_function::CallSignature;
use pontoon_types::{Datum, FunctionDesc, Oid, PgType};

use super::user_function::UserCall;
use crate::context::Binder;
use crate::expressions::coerce::{Context, array_of, element_of};
use crate::expressions::extension::{MemberUse, split};
use crate::expressions::resolve::ambiguous_operator;
use crate::tree::Expr;

/// How an operator appears in a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperatorUse {
    /// By its symbol.
    Written,
    /// As `OPERATOR(pg_catalog.=)`.
    BuiltIn,
    /// Through syntax such as IN, CASE or USING.
    Implied,
}

impl OperatorUse {
    pub(crate) fn written(is_built_in: bool) -> Self {
        if is_built_in {
            Self::BuiltIn
        } else {
            Self::Written
        }
    }
}

impl<'a> Binder<'a> {
    /// The user-defined operator that `name` means for these operands; `None` if there is none, or if a built-in
    /// one fits better. `left` is `Oid::INVALID` for a prefix operator.
    pub(crate) fn user_operator(
        &self,
        (name, how): (&str, OperatorUse),
        [left, right]: [Oid; 2],
    ) -> Result<Option<&'a Arc<FunctionDesc>>, SqlError> {
        let ((schema, symbol), catalog) = (split(name), self.cx.catalog);
        if how == OperatorUse::BuiltIn
            || catalog.non_routines.values().all(|own| own.name != symbol)
        {
            return Ok(None);
        }
        let path = if self.text.is_stored() {
            &[]
        } else {
            self.cx.search_path
        };
        let defined = catalog.functions_named(path, schema, symbol).into_iter();
        let defined = defined
            .filter(|own| own.as_operator().is_some())
            .map(|own| (own.operands(), Some(own)));
        let built_in = self.operators_named(name, [left, right]);
        let mut all = Vec::from_iter(built_in.iter().map(|own| ([own.left, own.right], None)));
        let defined =
            Vec::from_iter(defined.filter(|(own, _)| all.iter().all(|(other, _)| own != other)));
        all.extend(defined);
        let skipped = usize::from(left == Oid::INVALID);
        all.retain(|([own, _], _)| (*own == Oid::INVALID) == (skipped == 1));
        let known = |own, other| {
            if own == Oid::UNKNOWN && skipped == 0 {
                other
            } else {
                own
            }
        };
        if let Some((_, exact)) = all
            .iter()
            .find(|(own, _)| *own == [known(left, right), known(right, left)])
        {
            return Ok(*exact);
        }
        let present = |both: [Oid; 2]| Vec::from_iter(both.into_iter().skip(skipped));
        let types = present([left, right]);
        all.retain(|(own, _)| self.accepts(&present(*own), &types));
        if all.iter().all(|(_, own)| own.is_none()) {
            return Ok(None);
        }
        let best = self.best_candidate(&types, all, |(own, _)| present(*own));
        best.map(|(_, own)| own)
            .ok_or_else(|| ambiguous_operator(name, left, right, self))
    }

    /// Resolves the types of a use, and records it. `at` is its position in the statement.
    fn operator_signature(
        &mut self,
        (operator, how): (&Arc<FunctionDesc>, OperatorUse),
        actual: &[Oid],
        at: usize,
    ) -> Result<CallSignature, SqlError> {
        if let Some(edits) = self.recording.edits() {
            let starts = [&*operator.name, "!=", "operator", "OPERATOR"];
            if how == OperatorUse::Implied
                || !starts.iter().any(|start| edits.text.has_at(at, start))
            {
                return Err(SqlError::unsupported(
                    "an implied use of a user-defined operator in a view or a policy",
                )
                .with_hint("Write the operator.")
                .at(at));
            }
            self.uses.add_member(MemberUse::of_operator(operator, at));
        }
        self.require_call(operator);
        self.call_signature(operator, &operator.parameter_types, actual)
    }

    fn operator_call(&mut self, mut call: UserCall) -> Result<Expr, SqlError> {
        call.signature.collation = self.collation_of_arguments(&call.arguments);
        let ty = self.base_type(call.signature.result);
        self.scalar_call(call, ty)
    }

    /// Applies a user-defined operator to one or two operands.
    pub(crate) fn apply_user_operator(
        &mut self,
        (operator, how): (&Arc<FunctionDesc>, OperatorUse),
        operands: Vec<Expr>,
        at: usize,
    ) -> Result<Expr, SqlError> {
        let actual = Vec::from_iter(operands.iter().map(|own| own.ty().oid));
        let signature = self.operator_signature((operator, how), &actual, at)?;
        let arguments = (operands.into_iter().zip(&signature.inputs))
            .map(|(value, ty)| self.coerce_to_declared(value, *ty, Context::Implicit, at))
            .collect::<Result<Vec<_>, _>>()?;
        match operator.as_operator().filter(|_| self.folds()) {
            Some(own) => self.component_call(own.function, arguments, signature.result),
            None => self.operator_call(UserCall {
                function: Arc::clone(operator),
                arguments,
                signature,
            }),
        }
    }

    /// `left op ANY|ALL (array)`, as a call with a third argument that is true for ALL.
    pub(crate) fn quantified_user_operator(
        &mut self,
        (operator, how): (&Arc<FunctionDesc>, OperatorUse),
        [left, array]: [Expr; 2],
        (all, at): (bool, usize),
    ) -> Result<Expr, SqlError> {
        let element = element_of(array.ty().oid).unwrap_or(Oid::UNKNOWN);
        let mut signature =
            self.operator_signature((operator, how), &[left.ty().oid, element], at)?;
        let (Oid::BOOL, &[left_type, element]) = (signature.result, signature.inputs.as_slice())
        else {
            let message = "op ANY/ALL (array) requires operator to yield boolean";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(at));
        };
        let array_type = PgType::new(array_of(self.base_type(element).oid).unwrap_or_default());
        let arguments = vec![
            self.coerce_to_declared(left, left_type, Context::Implicit, at)?,
            self.coerce(array, array_type, Context::Implicit, at)?,
            Expr::Const(Datum::Bool(all), PgType::new(Oid::BOOL)),
        ];
        signature.inputs.push(Oid::BOOL);
        self.operator_call(UserCall {
            function: Arc::clone(operator),
            arguments,
            signature,
        })
    }

    /// `left IS [NOT] DISTINCT FROM right`, where a user-defined operator is their `=`.
    pub(crate) fn distinct_by_user_operator(
        &mut self,
        operator: &Arc<FunctionDesc>,
        operands: [Expr; 2],
        (negated, at): (bool, usize),
    ) -> Result<Expr, SqlError> {
        let operands = operands.map(|own| self.computed_once(own));
        let mut nulls = Vec::new();
        for operand in &operands {
            nulls.push(Expr::IsNull {
                arg: Box::new(self.clone_within_limit(operand)?),
                negated: false,
            });
        }
        let equal =
            self.apply_user_operator((operator, OperatorUse::Implied), operands.into(), at)?;
        let same = Expr::Case {
            whens: vec![(Expr::Or(nulls.clone()), Expr::And(nulls))],
            otherwise: Some(Box::new(self.coerce_to_bool(
                equal,
                "IS DISTINCT FROM",
                at,
            )?)),
            ty: PgType::new(Oid::BOOL),
        };
        Ok(if negated {
            same
        } else {
            Expr::Not(Box::new(same))
        })
    }
}
