//! Converts the bound of a comparison to the type of the key, as for a `timestamptz` column and a `date`.
//!
//! Invariant: every key that satisfies the comparison lies within the converted bound, taken as inclusive. Others
//! may too, so the comparison is still tested.

use pontoon_bind::analysis::comparable::is_int;
use pontoon_types::registry::{CastMethod, Comparison, EvalContext, Function, Meaning, registry};
use pontoon_types::{Datum, Oid};

const DAY_MICROS: i64 = 86_400_000_000;

fn is_moment(ty: Oid) -> bool {
    matches!(ty, Oid::DATE | Oid::TIMESTAMP | Oid::TIMESTAMPTZ)
}

/// The comparison of a function such as `date_lt_timestamp`. The registry marks only those of equal sort keys.
pub(super) fn comparison_of_moments(function: &Function) -> Option<Comparison> {
    if !matches!(function.args, [a, b] if is_moment(*a) && is_moment(*b)) {
        return None;
    }
    match function.meaning() {
        Meaning::Comparison(comparison) if comparison != Comparison::Ne => Some(comparison),
        _ => None,
    }
}

/// Whether a value of one type can bound a key of another.
pub(super) fn can_enclose(key: Oid, value: Oid) -> bool {
    (is_moment(key) && is_moment(value))
        || (is_int(key) && value == Oid::NUMERIC)
        || matches!(
            (key, value),
            (Oid::FLOAT4, Oid::FLOAT8)
                | (Oid::FLOAT8, Oid::FLOAT4)
                | (Oid::TEXT | Oid::VARCHAR, Oid::NAME)
        )
}

fn cast(value: Datum, from: Oid, to: Oid, cx: &dyn EvalContext) -> Option<Datum> {
    match registry().cast(from, to) {
        _ if from == to => Some(value),
        Some(cast) if let CastMethod::Function(function) = cast.method => {
            pontoon_types::call(function, &[value], cx).ok()
        }
        _ => None,
    }
}

/// The lower or upper bound in the type `key`; `None` if there is none, as for a value beyond the type's range.
pub(super) fn enclose(
    value: Datum,
    from: Oid,
    key: Oid,
    is_low: bool,
    cx: &dyn EvalContext,
) -> Option<Datum> {
    let Datum::Timestamptz(instant) = value else {
        // These casts keep the order, and change no value that both types have.
        return cast(value, from, key, cx);
    };
    // Around a change of the clocks, local times are not in the order of their instants.
    let with_offset_at = |days: i64| {
        let near = Datum::Timestamptz(instant.checked_add(days * DAY_MICROS)?);
        match cast(near, from, Oid::TIMESTAMP, cx)? {
            Datum::Timestamp(local) => local.checked_sub(days * DAY_MICROS),
            _ => None,
        }
    };
    // The infinities have no offset.
    instant
        .checked_add(2 * DAY_MICROS)
        .and(instant.checked_sub(2 * DAY_MICROS))?;
    let locals = [with_offset_at(-2)?, with_offset_at(0)?, with_offset_at(2)?].into_iter();
    let local = if is_low { locals.min() } else { locals.max() };
    cast(Datum::Timestamp(local?), Oid::TIMESTAMP, key, cx)
}
