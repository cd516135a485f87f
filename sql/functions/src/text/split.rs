//! Splitting texts into arrays and rows, joining arrays into texts.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit::{self, Buffer, GrowthCheck};
use pontoon_types::array::ArrayValue;
use pontoon_types::body::{Args, DatumResult, Scalar, SetReturning};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::io;
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::registry::EvalContext;

fn split_part(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, sep, n) = (a.text(0)?, a.text(1)?, a.int(2)?);
    if n == 0 {
        return Err(invalid_parameter("field position must not be zero"));
    }
    let parts = || text.split(sep);
    let count = |n: i64| if n > 0 { 0 } else { parts().count() as i64 };
    let part = if sep.is_empty() {
        (n.abs() == 1).then_some(text)
    } else {
        let at = if n > 0 { n - 1 } else { count(n) + n };
        usize::try_from(at).ok().and_then(|at| parts().nth(at))
    };
    Ok(Datum::text(part.unwrap_or("")))
}

/// Converts parts to datums; a part that equals `null` becomes NULL. Checks the memory limit, because many
/// short parts take far more memory than the text they come from.
fn values<'a>(
    parts: impl Iterator<Item = &'a str>,
    null: Option<&str>,
) -> Result<Vec<Datum>, SqlError> {
    let (mut steps, mut growth) = (InterruptCounter::default(), GrowthCheck::default());
    let (mut values, mut bytes) = (Vec::new(), 0);
    for part in parts {
        let value = if Some(part) == null {
            Datum::Null
        } else {
            Datum::text(part)
        };
        bytes += value.memory();
        values.push(value);
        steps.step()?;
        growth.check_size(bytes)?;
    }
    Ok(values)
}

/// The parts of `string_to_array`: NULL separator splits into characters.
fn parts(a: &[Datum]) -> Result<Option<Vec<Datum>>, SqlError> {
    if a.datum(0).is_null() {
        return Ok(None);
    }
    let text = a.text(0)?;
    let null = a.datum(2).as_str();
    if text.is_empty() {
        return Ok(Some(Vec::new()));
    }
    match a.datum(1).as_str() {
        None => {
            let letters = text.char_indices();
            values(
                letters.filter_map(|(at, c)| text.get(at..at + c.len_utf8())),
                null,
            )
        }
        Some("") => values(std::iter::once(text), null),
        Some(sep) => values(text.split(sep), null),
    }
    .map(Some)
}
fn string_to_array(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(parts(a)?.map_or(Datum::Null, |items| {
        Datum::Array(Arc::new(ArrayValue::vector(Oid::TEXT, items)))
    }))
}
fn string_to_table(_: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    memory_limit::collect_rows(parts(a)?.unwrap_or_default().into_iter().map(|v| vec![v]))
}

fn array_to_string(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.datum(0).is_null() || a.datum(1).is_null() {
        return Ok(Datum::Null);
    }
    let (array, sep) = (a.array(0)?, a.text(1)?);
    let null = a.datum(2).as_str();
    let mut out = Buffer::default();
    let mut first = true;
    let mut steps = InterruptCounter::default();
    for item in &array.items {
        steps.step()?;
        if item.is_null() && null.is_none() {
            continue;
        }
        if !first {
            out.push(sep)?;
        }
        first = false;
        match (item, null) {
            (Datum::Null, Some(text)) => out.push(text)?,
            (item, _) => out.write(|out| io::output(item, PgType::new(array.element), cx, out))?,
        }
    }
    out.finish().map(Datum::Text)
}

/// Implementations by `pg_proc.prosrc`.
pub(super) const SCALARS: &[Scalar] = &[
    ("split_part", split_part),
    ("text_to_array", string_to_array),
    ("text_to_array_null", string_to_array),
    ("array_to_text", array_to_string),
    ("array_to_text_null", array_to_string),
];

/// Set-returning functions: `prosrc`, implementation, and named result columns (none here).
pub(super) const SET_FUNCTIONS: &[SetReturning] = &[
    ("text_to_table", string_to_table, &[]),
    ("text_to_table_null", string_to_table, &[]),
];
