//! The functions by which a bound statement applies an ICU collation. Only the first argument of each varies.
//!
//! ```text
//! collation key = ICU's sort key ‖ 0 ‖ the text
//! ```
//! A sort key has no zero byte, so keys compare as ICU does, and by the texts' bytes where ICU finds no
//! difference. The text can be read back from its key. These keys are never stored.
//! A `jsonb` or a row has the sort key that it would have with such keys in the place of its texts.
//!
//! Under a nondeterministic collation, a text becomes a `citext` that compares by the sort key alone. Indexes store that.

use std::collections::VecDeque;
use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use pontoon_base::stack::with_stack;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::collation::locale::{collator, is_turkic};
use pontoon_types::extension::citext::{CITEXT, citext, comparing_as};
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

/// A text, or those of an array or a row, as values that are equal where the locale finds no difference. For a row,
/// each line of the second argument is the locale of a field, or empty.
fn equated(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let Datum::Record(fields) = a.datum(0) else {
        return equated_texts(a.datum(0), a.text(1)?);
    };
    let fields = fields.iter().zip(a.text(1)?.split('\n'));
    let fields = fields.map(|((ty, value), locale)| match value {
        _ if locale.is_empty() || value.is_null() => Ok((*ty, value.clone())),
        Datum::Array(_) => Ok((Oid::ANYARRAY, equated_texts(value, locale)?)),
        _ => Ok((CITEXT.oid, equated_texts(value, locale)?)),
    });
    Ok(Datum::record(fields.collect::<Result<_, SqlError>>()?))
}

fn equated_texts(texts: &Datum, locale: &str) -> DatumResult {
    let collator = collator(locale)?;
    let is_padded = matches!(texts, Datum::Array(array) if array.element == Oid::BPCHAR);
    each_element(texts, CITEXT.oid, &|value| {
        let text = std::slice::from_ref(value).text(0)?;
        let compared = if is_padded {
            text.trim_end_matches(' ')
        } else {
            text
        };
        let _reservation = memory_limit::reserve(text.len().saturating_mul(KEY_BYTES_PER_BYTE))?;
        let mut key = Vec::with_capacity(2 * text.len() + 8);
        let Ok(()) = collator.write_sort_key_to(compared, &mut key);
        memory_limit::track_allocation(key.len() + text.len())?;
        Ok(comparing_as(&key, text))
    })
}

/// LIKE under a nondeterministic collation: the characters between two wildcards match any text that equals them.
fn equated_like(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, collator) = (a.text(0)?, collator(a.text(2)?)?);
    let mut pattern = a.text(1)?.chars().peekable();
    let offsets = Vec::from_iter(text.char_indices().map(|(at, _)| at).chain([text.len()]));
    // For each offset, whether the pattern so far matches the text before it.
    let mut is_end = Vec::from_iter(offsets.iter().map(|at| *at == 0));
    // For each offset, how many characters before it have a weight. Leading zeros of a number have none.
    let mut weighed = vec![0];
    for own in text.chars() {
        let counts =
            !own.is_numeric() && collator.compare(own.encode_utf8(&mut [0; 4]), "").is_ne();
        weighed.push(
            weighed
                .last()
                .map_or(0, |sum: &usize| sum + usize::from(counts)),
        );
    }
    let mut steps = InterruptCounter::default();
    while let Some(first) = is_end.iter().position(|own| *own)
        && let Some(next) = pattern.peek().copied()
    {
        steps.steps(offsets.len())?;
        if pattern.next_if_eq(&'%').is_some() {
            is_end.iter_mut().skip(first).for_each(|own| *own = true);
            continue;
        }
        if next == '_' {
            pattern.next();
            is_end.pop();
            is_end.insert(0, false);
            continue;
        }
        let mut literal = String::new();
        while let Some(own) = pattern.next_if(|own| !matches!(own, '%' | '_')) {
            literal.push(match own {
                '\\' => pattern
                    .next()
                    .ok_or_else(crate::text::pattern::trailing_escape_error)?,
                own => own,
            });
        }
        // A byte of a key stands for at most four characters, which bounds the parts that can equal the literal.
        let mut key = Vec::new();
        let Ok(()) = collator.write_sort_key_to(&literal, &mut key);
        let mut starts = VecDeque::new();
        for ((end, weighed), is_end) in offsets.iter().zip(&weighed).zip(&mut is_end) {
            starts.extend(is_end.then_some((*end, *weighed)));
            while starts
                .pop_front_if(|(_, own)| weighed - *own > 4 * key.len())
                .is_some()
            {}
            steps.steps(starts.len())?;
            let mut parts = starts
                .iter()
                .filter_map(|(start, _)| text.get(*start..*end));
            *is_end = (pattern.peek().is_some() || *end == text.len())
                && parts.any(|part| collator.compare(part, &literal).is_eq());
        }
    }
    Ok(Datum::Bool(is_end.last() == Some(&true)))
}

/// The inverse of [`key`] and of [`equated`]. The second argument is the type of the texts.
fn text_of_key(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    each_element(a.datum(0), a.oid(1)?, &|value| {
        if let Datum::Other(equated) = value {
            return Ok(Datum::text(
                (CITEXT.output)(equated.bytes()).unwrap_or_default(),
            ));
        }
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
    ("pontoon_equated", equated),
    ("pontoon_equated_like", equated_like),
    ("pontoon_icu_lower", lower),
    ("pontoon_icu_upper", upper),
];

#[cfg(test)]
mod tests {
    use pontoon_types::collation::{BUILT_IN, CollationDesc};

    use super::*;

    fn checksum(locale: &str, texts: impl Iterator<Item = String>) -> u32 {
        let (collator, mut keys) = (collator(locale).unwrap(), Vec::new());
        for text in texts {
            let Ok(()) = collator.write_sort_key_to(&text, &mut keys);
        }
        crc32c::crc32c(&keys)
    }

    /// Indexes under a nondeterministic collation store these keys. A version of the library that changes one needs a
    /// migration that rebuilds those indexes.
    #[test]
    fn stored_sort_keys_stay_the_same() {
        let of_root = checksum("und", ('\u{1}'..='\u{323af}').map(String::from));
        let letters =
            String::from_iter(('A'..='\u{1fff}').chain('\u{4e00}'..='\u{4fff}').step_by(3))
                + "ch ll aa 10";
        let languages = BUILT_IN.iter().filter_map(CollationDesc::icu_locale);
        let languages = languages.filter(|own| !own.contains(['-', '_']) && collator(own).is_ok());
        let settings = [
            "ks-level1",
            "ks-level2",
            "ks-level1-kc",
            "ka-shifted",
            "kn",
            "kf-upper",
        ];
        let locales = languages
            .map(str::to_owned)
            .chain(settings.map(|own| format!("und-u-{own}")));
        let of_locales = locales.fold(0, |sum: u32, own| {
            sum.rotate_left(1) ^ checksum(&own, std::iter::once(letters.clone()))
        });
        assert_eq!((of_root, of_locales), (1_311_366_417, 1_214_520_919));
    }
}
