//! Finds and calls the functions of which a user-defined aggregate, operator or cast consists, and applies casts.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::defined::composition::{CastDesc, Conversion};
use pontoon_types::registry::{CastContext, CastMethod, FunctionBody, registry};
use pontoon_types::{Datum, FunctionDesc, Oid, PgType};
use sqlparser::ast::ObjectName;

use super::user_function::UserCall;
use crate::context::Binder;
use crate::expressions::call::function_name;
use crate::expressions::coerce::Context;
use crate::expressions::resolve::{no_function, type_list};
use crate::tree::{CastKind, Expr};

/// A function that a definition names.
pub struct FoundComponent {
    /// Its OID.
    pub oid: Oid,
    /// Its parameter types as declared.
    pub parameters: Vec<Oid>,
    /// Its result for the given arguments, which stays polymorphic if they are.
    pub result: Oid,
    /// Whether a NULL argument makes the result NULL.
    pub is_strict: bool,
    /// Whether it returns one value: it is no procedure, aggregate, window or set-returning function.
    pub is_scalar: bool,
}

impl<'a> Binder<'a> {
    /// Whether a value of the type `from` is one of `to` without a conversion.
    pub fn is_binary_coercible(&self, from: Oid, to: Oid) -> bool {
        let base = self.base_type(from).oid;
        let cast = registry().cast(base, to);
        from == to
            || base == to
            || (to == Oid::ANY || to == Oid::RECORD || to.is_polymorphic())
                && self.can_coerce(base, to, Context::Implicit)
            || cast.is_some_and(|own| {
                own.context == CastContext::Implicit && matches!(own.method, CastMethod::Binary)
            })
    }

    /// The functions of a name, built-in ones first. Their results are as declared.
    pub fn components_named(&self, name: &ObjectName) -> Result<Vec<FoundComponent>, SqlError> {
        let (written, _) = function_name(name)?;
        self.check_schema_of(&written)?;
        let built_in = self.functions_named(&written);
        let built_in = built_in.iter().map(|own| FoundComponent {
            oid: own.oid,
            parameters: own.parameter_types(),
            result: own.result,
            is_strict: own.strict,
            is_scalar: matches!(own.body, FunctionBody::Scalar { .. }) && own.variadic.is_none(),
        });
        let defined = self
            .user_functions(name)
            .into_iter()
            .map(|own| FoundComponent {
                oid: own.oid,
                parameters: own.parameter_types.clone(),
                result: own.result,
                is_strict: own.is_strict,
                is_scalar: own.composition.is_none() && !own.is_procedure && !own.returns_set,
            });
        Ok(built_in.chain(defined).collect())
    }

    /// The function that takes values of these `types`, which may be polymorphic, without a conversion. With
    /// `is_exact` they are its parameter types. Requires EXECUTE.
    pub fn component(
        &mut self,
        name: &ObjectName,
        types: &[Oid],
        is_exact: bool,
    ) -> Result<FoundComponent, SqlError> {
        let (written, mut all) = (function_name(name)?.0, self.components_named(name)?);
        let bases = |types: &[Oid]| Vec::from_iter(types.iter().map(|ty| self.base_type(*ty).oid));
        let found = match all.iter().position(|own| own.parameters == types) {
            Some(at) => Some(all.swap_remove(at)),
            None => {
                all.retain(|own| !is_exact && self.accepts(&bases(&own.parameters), &bases(types)));
                self.best_candidate(&bases(types), all, |own| bases(&own.parameters))
            }
        };
        let mut found = found.ok_or_else(|| no_function(&written, types, 0, self))?;
        let shown = format!("{written}({})", type_list(&found.parameters, self));
        if !found.is_scalar {
            return Err(SqlError::unsupported(format!(
                "function {shown} in an aggregate, an operator or a cast"
            )));
        }
        if !(types.iter().zip(&found.parameters))
            .all(|(from, to)| self.is_binary_coercible(*from, *to))
        {
            let message = format!("function {shown} requires run-time type coercion");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        if let Some((_, result)) = self.polymorphic(&found.parameters, types, found.result) {
            found.result = result;
        }
        self.require_component(found.oid);
        Ok(found)
    }

    /// Requires EXECUTE on a user-defined function, but not USAGE of its schema.
    pub(super) fn require_component(&mut self, oid: Oid) -> Option<&'a Arc<FunctionDesc>> {
        let function = self.cx.catalog.functions.get(&oid)?;
        self.in_stored_sql(|binder| binder.require_call(function));
        Some(function)
    }

    /// The call of a function by its OID, on arguments that need no conversion.
    pub(super) fn component_call(
        &mut self,
        oid: Oid,
        arguments: Vec<Expr>,
        result: Oid,
    ) -> Result<Expr, SqlError> {
        let ty = self.base_type(result);
        let Some(function) = self.require_component(oid) else {
            let function = registry()
                .function(oid)
                .ok_or_else(|| SqlError::internal("a function is missing"))?;
            return self.collated_call(function, arguments, ty);
        };
        if let Some(value) = self.inlined(function, &arguments)? {
            return Ok(value);
        }
        let inputs = Vec::from_iter(arguments.iter().map(|own| own.ty().oid));
        let mut signature = function.signature_for(&inputs, result);
        signature.collation = self.collation_of_arguments(&arguments);
        let call = UserCall {
            function: Arc::clone(function),
            arguments,
            signature,
        };
        self.scalar_call(call, ty)
    }

    /// The user-defined cast between two types. It takes the place of the conversions through text and by element.
    pub(crate) fn user_cast(&self, from: Oid, to: Oid) -> Option<(Oid, CastDesc)> {
        let mut all = self.cx.catalog.non_routines.values();
        all.find_map(|own| {
            Some((
                own.oid,
                own.as_cast()
                    .filter(|_| own.result == to && own.parameter_types == [from])?,
            ))
        })
    }

    /// Applies a user-defined cast.
    pub(crate) fn apply_user_cast(
        &mut self,
        value: Expr,
        (oid, cast): (Oid, CastDesc),
        (target, explicit): (PgType, bool),
    ) -> Result<Expr, SqlError> {
        self.uses.add_type(oid);
        let Conversion::Function(oid) = cast.conversion else {
            return Ok(self.cast(value, CastKind::InOut, target.oid, explicit));
        };
        let defined = self
            .cx
            .catalog
            .functions
            .get(&oid)
            .map(|own| own.parameter_types.len());
        let count = defined.or_else(|| Some(registry().function(oid)?.args.len()));
        let mut arguments = vec![
            value,
            Expr::Const(Datum::Int4(target.typmod), PgType::new(Oid::INT4)),
            Expr::Const(Datum::Bool(explicit), PgType::new(Oid::BOOL)),
        ];
        arguments.truncate(count.unwrap_or(1));
        let result = self.component_call(oid, arguments, target.oid)?;
        Ok(self.cast(result, CastKind::Binary, target.oid, explicit))
    }
}
