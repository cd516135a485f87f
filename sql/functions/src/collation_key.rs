//! The functions by which a bound statement applies an ICU collation. The last argument of each is a constant.
//!
//! ```text
//! collation key = ICU's sort key ‖ 0 ‖ the text
//! ```
//! A sort key has no zero byte, so keys compare as ICU does, and by the texts' bytes where ICU finds no
//! difference. The text can be read back from its key. Keys are never stored.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::collation::locale::{collator, is_turkic};
use pontoon_types::registry::EvalContext;
use pontoon_types::{ArrayValue, Datum, Oid};

/// Bytes of a key per byte of its text, as assumed to reserve memory.
const KEY_BYTES_PER_BYTE: usize = 8;

/// Applies `convert` to a value, or to each element of an array; `element` is the type of its results.
fn each_element(
    value: &Datum,
    element: Oid,
    convert: &dyn Fn(&Datum) -> DatumResult,
) -> DatumResult {
    let Datum::Array(array) = value else {
        return convert(value);
    };
    let items = array.items.iter().map(|item| match item {
        Datum::Null => Ok(Datum::Null),
        item => convert(item),
    });
    Ok(Datum::Array(Arc::new(ArrayValue {
        element,
        dims: array.dims.clone(),
        items: items.collect::<Result<_, _>>()?,
    })))
}

/// The key of a text, or the keys of an array. The second argument is the locale.
fn key(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let collator = collator(a.text(1)?)?;
    each_element(a.datum(0), Oid::BYTEA, &|value| {
        let text = std::slice::from_ref(value).text(0)?;
        let _reservation = memory_limit::reserve(text.len().saturating_mul(KEY_BYTES_PER_BYTE))?;
        let mut key = Vec::with_capacity(3 * text.len() + 8);
        let Ok(()) = collator.write_sort_key_to(text, &mut key);
        debug_assert!(!key.contains(&0), "a sort key has no zero byte");
        key.push(0);
        key.extend_from_slice(text.as_bytes());
        memory_limit::track_allocation(key.len())?;
        Ok(Datum::Bytea(key.into()))
    })
}

/// The inverse of [`key`]. The second argument is the type of the texts.
fn text_of_key(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    each_element(a.datum(0), a.oid(1)?, &|value| {
        let mut parts = std::slice::from_ref(value)
            .bytes(0)?
            .splitn(2, |byte| *byte == 0);
        let text = parts.nth(1).and_then(|text| str::from_utf8(text).ok());
        let invalid = || SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "invalid collation key");
        text.map(Datum::text).ok_or_else(invalid)
    })
}

/// `lower` with Unicode's full mappings, which depend on the position of a sigma.
fn lower(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    Ok(Datum::text(match is_turkic(a.text(1)?) {
        true => text
            .replace("I\u{307}", "i")
            .replace('İ', "i")
            .replace('I', "ı")
            .to_lowercase(),
        false => text.to_lowercase(),
    }))
}

/// `upper` with Unicode's full mappings, by which `ß` becomes `SS`.
fn upper(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    Ok(Datum::text(match is_turkic(a.text(1)?) {
        true => text.replace('i', "İ").to_uppercase(),
        false => text.to_uppercase(),
    }))
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("pontoon_collation_key", key),
    ("pontoon_text_of_key", text_of_key),
    ("pontoon_icu_lower", lower),
    ("pontoon_icu_upper", upper),
];
