//! Calls of functions on single values.

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::catch_interrupt;
use pontoon_base::memory_limit::{self, Reservation};

use crate::array::{check_bounds, check_items};
use crate::datum::Datum;
use crate::errors::wrong_argument;
use crate::io::type_of;
use crate::registry::{EvalContext, Function, FunctionBody, registry};

/// Calls a scalar function on values. Cancelling the statement interrupts the call if an argument is large,
/// or if the function may run long even on small arguments (`is_long`). With a large argument, memory for the
/// result is reserved first.
///
/// # Errors
/// Those of the function, of [`catch_interrupt`] and of [`memory_limit::reserve`].
pub fn call(function: &Function, args: &[Datum], cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    if function.strict && args.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    let FunctionBody::Scalar { eval, .. } = &function.body else {
        return Err(SqlError::internal(format!(
            "{} is not a scalar function",
            function.name
        )));
    };
    let value = if args.iter().any(is_large) {
        cx.check_cancelled()?;
        let _reservation = reserve_result(function, args)?;
        catch_interrupt(|| eval(cx, args))??
    } else if function.is_long {
        catch_interrupt(|| eval(cx, args))??
    } else {
        eval(cx, args)?
    };
    match &value {
        Datum::Array(array) => {
            check_bounds(&array.dims)?;
            check_items(&array.items)?;
        }
        other => memory_limit::track_allocation(other.estimated_memory())?,
    }
    Ok(value)
}

/// The function of pg_catalog that takes exactly the types of these values.
pub fn built_in(name: &str, args: &[Datum]) -> Result<&'static Function, SqlError> {
    let mut overloads = registry().functions_named(name).iter().copied();
    let found =
        overloads.find(|function| args.iter().map(type_of).eq(function.args.iter().copied()));
    found.ok_or_else(|| wrong_argument(name))
}

/// Calls the scalar function that [`built_in`] finds.
pub fn call_built_in(name: &str, args: &[Datum], cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    call(built_in(name, args)?, args, cx)
}

/// Reserves twice the size of the arguments: the result is assumed to be as large, and is built and then
/// copied into a datum. `None` for a fixed-length result type.
fn reserve_result(function: &Function, args: &[Datum]) -> Result<Option<Reservation>, SqlError> {
    let result = registry().type_info(function.result);
    if result.is_some_and(|ty| ty.len > 0) {
        return Ok(None);
    }
    let bytes: usize = args.iter().map(Datum::estimated_memory).sum();
    memory_limit::reserve(bytes.saturating_mul(2)).map(Some)
}

/// Size in bytes or elements above which a value warrants a cancellation check.
const LARGE: usize = 1 << 16;

/// Whether a function may take long for this value.
fn is_large(value: &Datum) -> bool {
    match value {
        Datum::Text(text) | Datum::Json(text) => text.len() > LARGE,
        Datum::Bytea(bytes) => bytes.len() > LARGE,
        Datum::Other(value) => value.bytes().len() > LARGE,
        Datum::Array(_) | Datum::Record(_) => value.estimated_memory() > LARGE * size_of::<Datum>(),
        _ => false,
    }
}
