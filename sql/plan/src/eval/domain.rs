//! Tests a value against the constraints of a domain.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::stack::with_stack;
use pontoon_bind::expressions::domain::BoundDomain;
use pontoon_bind::tree::ColId;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, format_type};

use super::{Row, eval};

/// The input of a domain's CHECK expression: every column reference, that is `VALUE`, yields the tested
/// value.
struct TestedValue<'a>(&'a Datum);

impl Row for TestedValue<'_> {
    fn column(&self, _: ColId) -> Option<Datum> {
        Some(self.0.clone())
    }
}

/// Fails if `value` violates a constraint. The error names `target`: the domain, or one declared over it.
pub(super) fn check(
    value: &Datum,
    domain: &BoundDomain,
    target: Oid,
    cx: &dyn EvalContext,
) -> Result<(), SqlError> {
    cx.check_cancelled()?;
    if domain.not_null && value.is_null() {
        return Err(violation(target, None, cx));
    }
    with_stack(|| {
        if let Some(parent) = &domain.parent {
            check(value, parent, target, cx)?;
        }
        if let (Some(element), Datum::Array(array)) = (&domain.element, value) {
            array
                .items
                .iter()
                .try_for_each(|item| check(item, element, element.oid, cx))?;
        }
        if let Datum::Record(fields) = value {
            for (at, inner) in &domain.attributes {
                let field = fields.get(*at).map_or(&Datum::Null, |(_, field)| field);
                check(field, inner, inner.oid, cx)?;
            }
        }
        for (name, condition) in &domain.checks {
            if eval(condition, &TestedValue(value), cx, &[])?.as_bool() == Some(false) {
                return Err(violation(target, Some(name), cx));
            }
        }
        Ok(())
    })
}

/// The error for a check, or for NOT NULL.
fn violation(domain: Oid, check: Option<&String>, cx: &dyn EvalContext) -> SqlError {
    let shown = format_type(PgType::new(domain), cx.types());
    let mut error = match check {
        Some(name) => SqlError::new(
            SqlState::CHECK_VIOLATION,
            format!("value for domain {shown} violates check constraint \"{name}\""),
        ),
        None => SqlError::new(
            SqlState::NOT_NULL_VIOLATION,
            format!("domain {shown} does not allow null values"),
        ),
    };
    error.0.data_type = cx.types().user_type(domain).map(|ty| ty.name.clone());
    error.0.constraint = check.cloned();
    error
}
