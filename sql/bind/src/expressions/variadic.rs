//! `VARIADIC array` in the call of a built-in function. The bodies take the elements as separate arguments, so the
//! binder expands an array that is written out, and an internal function expands any other for each call.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::registry::{Function, Meaning, Volatility, registry};
use pontoon_types::{Datum, Oid, PgType};

use super::coerce::{Context, element_of};
use crate::context::Binder;
use crate::tree::Expr;

/// The internal function for a stable function. That for an immutable one has a suffix.
const SPREAD: &str = "pontoon_spread";

/// The elements of an array that is written out.
fn written_elements(array: &Expr) -> Option<Vec<Expr>> {
    match array {
        Expr::Array { items, ty } if items.iter().any(|item| item.ty().oid == ty.oid) => {
            let inner = items.iter().map(written_elements);
            Some(inner.collect::<Option<Vec<_>>>()?.concat())
        }
        Expr::Array { items, .. } => Some(items.clone()),
        Expr::Const(Datum::Array(own), _) => {
            let constant = |item: &Datum| Expr::Const(item.clone(), PgType::new(own.element));
            Some(own.items.iter().map(constant).collect())
        }
        _ => None,
    }
}

/// Replaces the last argument by its elements, if they are known. Returns whether they are.
pub(super) fn expand_variadic(args: &mut Vec<Expr>) -> bool {
    let Some(elements) = args.last().and_then(written_elements) else {
        return false;
    };
    args.pop();
    args.extend(elements);
    true
}

/// The function and the arguments of the call that an internal one expands an array for, if it does.
pub(crate) fn as_spreading_call<'e>(
    function: &Function,
    args: &'e [Expr],
) -> Option<(&'static Function, &'e [Expr])> {
    match args {
        [Expr::Const(Datum::Oid(oid), _), args @ ..] if function.meaning() == Meaning::Spread => {
            Some((registry().function(*oid)?, args))
        }
        _ => None,
    }
}

impl Binder<'_> {
    /// The call of a scalar function with the elements of its last argument.
    pub(super) fn spreading_call(
        &mut self,
        function: &'static Function,
        mut args: Vec<Expr>,
        ty: PgType,
        position: usize,
    ) -> Result<Expr, SqlError> {
        let with_element = |array: Expr| {
            let element = PgType::with_typmod(element_of(array.ty().oid)?, array.ty().typmod);
            Some((array, element))
        };
        let Some((mut array, element)) = args.pop().and_then(with_element) else {
            let message = "VARIADIC argument must be an array";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(position));
        };
        if function.wants_text_of(element) && element.oid != Oid::BPCHAR {
            array = self.coerce(
                array,
                PgType::new(Oid::TEXT_ARRAY),
                Context::Explicit,
                position,
            )?;
        }
        args.insert(
            0,
            Expr::Const(Datum::Oid(function.oid), PgType::new(Oid::OID)),
        );
        args.push(array);
        if function.is_long {
            self.uses.add_long_call();
        }
        match function.volatility {
            Volatility::Immutable => self.internal_call(&format!("{SPREAD}_immutable"), args, ty),
            _ => self.internal_call(SPREAD, args, ty),
        }
    }
}
