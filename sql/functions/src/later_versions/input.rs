//! `pg_input_is_valid` and `pg_input_error_info`, which try the input function of a type.

use pontoon_base::error::SqlError;
use pontoon_types::body::{Args, Scalar, SetReturning};
use pontoon_types::registry::{EvalContext, registry};
use pontoon_types::{Datum, Oid, PgType, io, regclass, typmod};

/// The type of that name, with the modifier of those types whose input it can make fail.
fn named_type(name: &str, cx: &dyn EvalContext) -> Result<PgType, SqlError> {
    let oid = [regclass::input(name, Oid::REGTYPE, cx)?].oid(0)?;
    let scalar = registry().element_of(oid).unwrap_or(oid);
    if registry().type_info(scalar).is_none()
        || scalar.underlying_user_type().is_some()
            && !scalar.is_enum()
            && pontoon_types::RangeType::of(scalar).is_none()
    {
        return Err(SqlError::unsupported(
            "testing the input of a domain or a composite type",
        ));
    }
    let written = name
        .split_once('(')
        .and_then(|(_, rest)| rest.split_once(')'));
    let numbers = written.into_iter().flat_map(|(list, _)| list.split(','));
    let numbers = Vec::from_iter(numbers.filter_map(|number| number.trim().parse::<i32>().ok()));
    let has_default_length = !name.to_lowercase().contains("bpchar");
    let modifier = match (scalar, numbers.as_slice()) {
        (Oid::VARCHAR | Oid::BPCHAR, [length]) => length.saturating_add(4),
        (Oid::BPCHAR, []) if has_default_length => 5,
        (Oid::BIT | Oid::VARBIT, [length]) => *length,
        (Oid::BIT, []) => 1,
        (Oid::NUMERIC, [precision]) => typmod::numeric(*precision, 0),
        (Oid::NUMERIC, [precision, scale]) => typmod::numeric(*precision, *scale),
        _ => -1,
    };
    Ok(PgType::with_typmod(oid, modifier))
}

/// The error that the text gives as a value of the type, if any.
fn input_error(cx: &dyn EvalContext, a: &[Datum]) -> Result<Option<SqlError>, SqlError> {
    let ty = named_type(a.text(1)?, cx)?;
    let value = io::input(a.text(0)?, PgType::new(ty.oid), cx);
    match value.and_then(|value| typmod::apply(value, ty, false)) {
        Err(error)
            if matches!(
                &error.state.0,
                [b'2', b'2', ..] | [b'4', b'2', ..] | [b'3', b'F', ..]
            ) =>
        {
            Ok(Some(error))
        }
        other => other.map(|_| None),
    }
}

fn error_info(cx: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    let error = input_error(cx, a)?;
    let fields = error.as_ref().map_or([None; 4], |error| {
        [
            Some(&*error.message),
            error.detail.as_deref(),
            error.hint.as_deref(),
            Some(error.state.code()),
        ]
    });
    Ok(vec![
        fields
            .map(|text| text.map_or(Datum::Null, Datum::text))
            .into(),
    ])
}

pub(super) const SCALARS: &[Scalar] = &[("pg_input_is_valid", |cx, a| {
    Ok(Datum::Bool(input_error(cx, a)?.is_none()))
})];

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[(
    "pg_input_error_info",
    error_info,
    &[
        ("message", Oid::TEXT),
        ("detail", Oid::TEXT),
        ("hint", Oid::TEXT),
        ("sql_error_code", Oid::TEXT),
    ],
)];
