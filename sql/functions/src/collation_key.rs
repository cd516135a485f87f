//! The functions by which a bound statement applies an ICU collation. Only the first argument of each varies.
//!
//! ```text
//! collation key = ICU's sort key ‖ 0 ‖ the text
//! ```
//! A sort key has no zero byte, so keys compare as ICU does, and by the texts' bytes where ICU finds no
//! difference. The text can be read back from its key. Keys are never stored.
//! A `jsonb` or a row has the sort key that it would have with such keys in the place of its texts.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_base::stack::with_stack;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::collation::locale::{collator, is_turkic};
use pontoon_types::extension::citext::{CITEXT, citext};
use pontoon_types::order::sort_key;
use pontoon_types::registry::EvalContext;
use pontoon_types::unicode::{lowercase_text, uppercase_text};
use pontoon_types::{ArrayValue, Datum, Oid, io, json};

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

/// `ordered`'s sort key, a zero byte, and `kept`.
fn key_of_text(ordered: &str, kept: &str, locale: &str) -> DatumResult {
    let _reservation = memory_limit::reserve(kept.len().saturating_mul(KEY_BYTES_PER_BYTE))?;
    let mut key = Vec::with_capacity(3 * kept.len() + 8);
    let Ok(()) = collator(locale)?.write_sort_key_to(ordered, &mut key);
    debug_assert!(!key.contains(&0), "a sort key has no zero byte");
    key.push(0);
    key.extend_from_slice(kept.as_bytes());
    memory_limit::track_allocation(key.len())?;
    Ok(Datum::Bytea(key.into()))
}

/// A value of type `ty` with keys in the place of its texts, which sorts as the value does under a locale.
fn collated(value: &Datum, ty: Oid, locale: &str) -> DatumResult {
    match value {
        Datum::Text(text) if ty == Oid::BPCHAR => {
            let trimmed = text.trim_end_matches(' ');
            key_of_text(trimmed, trimmed, locale)
        }
        Datum::Text(text) if matches!(ty, Oid::TEXT | Oid::VARCHAR) => {
            key_of_text(text, text, locale)
        }
        Datum::Text(text) | Datum::Json(text) if ty == Oid::JSONB => {
            let (collator, mut key) = (collator(locale)?, Vec::new());
            let _reservation =
                memory_limit::reserve(text.len().saturating_mul(KEY_BYTES_PER_BYTE))?;
            // No text of a `jsonb` has a zero byte either.
            let text_key = |text: &str, out: &mut Vec<u8>| {
                let Ok(()) = collator.write_sort_key_to(text, out);
                out.extend([&[0], text.as_bytes(), &[0]].concat());
            };
            json::append_collated_key(text, &text_key, &mut key);
            Ok(Datum::Bytea(key.into()))
        }
        Datum::Other(other) if ty == CITEXT.oid => {
            let lower = String::from_utf8_lossy(other.compared_bytes());
            key_of_text(&lower, &lower, locale)
        }
        Datum::Array(array) => each_element(value, array.element, &|item| {
            with_stack(|| collated(item, array.element, locale))
        }),
        Datum::Record(fields) => {
            let field = |(ty, value): &(Oid, Datum)| {
                Ok((*ty, with_stack(|| collated(value, *ty, locale))?))
            };
            let fields = fields.iter().map(field).collect::<Result<_, SqlError>>()?;
            let mut key = Vec::new();
            sort_key::append(&Datum::record(fields), Oid::RECORD, &mut key);
            Ok(Datum::Bytea(key.into()))
        }
        _ => Ok(value.clone()),
    }
}

/// The key of a value, or the keys of an array. The second argument is the locale, and the third the type of the
/// value or of the elements, unless that is a text. With a fourth, the key of a `citext` keeps its spelling.
fn key(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (locale, ty) = (a.text(1)?, a.oid(2).unwrap_or(Oid::TEXT));
    each_element(a.datum(0), Oid::BYTEA, &|value| match value {
        Datum::Other(other) if a.len() > 3 => {
            let lower = String::from_utf8_lossy(other.compared_bytes());
            key_of_text(&lower, &io::to_text(value, ty, cx), locale)
        }
        _ => collated(value, ty, locale),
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
        let text = text.ok_or_else(invalid)?;
        Ok(if a.oid(1)? == CITEXT.oid {
            citext(text)
        } else {
            Datum::text(text)
        })
    })
}

/// `lower` with Unicode's full mappings, which depend on the position of a sigma.
fn lower(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    Ok(Datum::text(match is_turkic(a.text(1)?) {
        true => lowercase_text(
            &text
                .replace("I\u{307}", "i")
                .replace('İ', "i")
                .replace('I', "ı"),
        ),
        false => lowercase_text(text),
    }))
}

/// `upper` with Unicode's full mappings, by which `ß` becomes `SS`.
fn upper(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    Ok(Datum::text(match is_turkic(a.text(1)?) {
        true => uppercase_text(&text.replace('i', "İ")),
        false => uppercase_text(text),
    }))
}

/// Implementations by `pg_proc.prosrc`.
pub(crate) const SCALARS: &[Scalar] = &[
    ("pontoon_collation_key", key),
    ("pontoon_text_of_key", text_of_key),
    ("pontoon_icu_lower", lower),
    ("pontoon_icu_upper", upper),
];
