//! A parsed jsonb value: canonical text, order, containment.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::fmt::Write;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit::OutputCheck;

use super::TextKey;
use crate::numeric::Numeric;

/// A jsonb value. Objects are sorted by key length, then bytes, without duplicates.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    /// null
    Null,
    /// true, false
    Bool(bool),
    /// A number
    Number(Numeric),
    /// A string
    String(String),
    /// An array
    Array(Vec<Json>),
    /// An object
    Object(Vec<(String, Json)>),
}

/// The order in which jsonb keeps keys.
pub fn compare_object_keys(a: &str, b: &str) -> Ordering {
    a.len()
        .cmp(&b.len())
        .then_with(|| a.as_bytes().cmp(b.as_bytes()))
}

impl Json {
    /// Builds an object from pairs in any order; the last duplicate key wins.
    pub fn object(mut pairs: Vec<(String, Self)>) -> Self {
        pairs.reverse();
        pairs.sort_by(|(a, _), (b, _)| compare_object_keys(a, b));
        pairs.dedup_by(|(a, _), (b, _)| a == b);
        Self::Object(pairs)
    }

    /// The member of that name.
    pub fn get(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Object(pairs) => pairs
                .binary_search_by(|(k, _)| compare_object_keys(k, key))
                .ok()
                .and_then(|i| pairs.get(i))
                .map(|(_, v)| v),
            _ => None,
        }
    }

    /// The element at a position; negative counts from the end.
    pub fn at(&self, index: i64) -> Option<&Self> {
        match self {
            Self::Array(items) => position(index, items.len()).and_then(|i| items.get(i)),
            _ => None,
        }
    }

    /// The result of jsonb_typeof.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }

    /// Whether it is neither array nor object.
    pub fn is_scalar(&self) -> bool {
        !matches!(self, Self::Array(_) | Self::Object(_))
    }

    /// The canonical text.
    pub fn write(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(v) => out.push_str(if *v { "true" } else { "false" }),
            Self::Number(v) => v.write(out),
            Self::String(v) => quote(v, out),
            Self::Array(items) => {
                out.push('[');
                let mut output_check = OutputCheck::new(out);
                for (i, item) in items.iter().enumerate() {
                    output_check.checkpoint(out);
                    if i > 0 {
                        out.push_str(", ");
                    }
                    item.write(out);
                }
                out.push(']');
            }
            Self::Object(pairs) => {
                out.push('{');
                let mut output_check = OutputCheck::new(out);
                for (i, (key, value)) in pairs.iter().enumerate() {
                    output_check.checkpoint(out);
                    if i > 0 {
                        out.push_str(", ");
                    }
                    quote(key, out);
                    out.push_str(": ");
                    value.write(out);
                }
                out.push('}');
            }
        }
    }

    /// Writes the output of jsonb_pretty.
    pub fn write_pretty(&self, indent: usize, out: &mut String) {
        let line = |depth: usize, out: &mut String| {
            out.push('\n');
            out.extend(std::iter::repeat_n(' ', depth * 4));
        };
        let mut output_check = OutputCheck::new(out);
        match self {
            Self::Array(items) => {
                out.push('[');
                for (i, item) in items.iter().enumerate() {
                    output_check.checkpoint(out);
                    if i > 0 {
                        out.push(',');
                    }
                    line(indent + 1, out);
                    item.write_pretty(indent + 1, out);
                }
                line(indent, out);
                out.push(']');
            }
            Self::Object(pairs) => {
                out.push('{');
                for (i, (key, value)) in pairs.iter().enumerate() {
                    output_check.checkpoint(out);
                    if i > 0 {
                        out.push(',');
                    }
                    line(indent + 1, out);
                    quote(key, out);
                    out.push_str(": ");
                    value.write_pretty(indent + 1, out);
                }
                line(indent, out);
                out.push('}');
            }
            scalar => scalar.write(out),
        }
    }

    /// The canonical text as a new string.
    pub fn to_text(&self) -> String {
        let mut out = String::new();
        self.write(&mut out);
        out
    }

    /// Without object members that are null, and without such elements if `in_arrays`.
    pub fn strip_nulls(self, in_arrays: bool) -> Self {
        match self {
            Self::Array(items) => {
                let kept = items
                    .into_iter()
                    .filter(|own| !in_arrays || *own != Self::Null);
                Self::Array(kept.map(|own| own.strip_nulls(in_arrays)).collect())
            }
            Self::Object(pairs) => Self::Object(
                pairs
                    .into_iter()
                    .filter(|(_, v)| *v != Self::Null)
                    .map(|(k, v)| (k, v.strip_nulls(in_arrays)))
                    .collect(),
            ),
            other => other,
        }
    }

    /// `self @> other`
    ///
    /// # Errors
    /// The statement is interrupted; array containment can take quadratic time.
    pub fn contains(&self, other: &Self) -> Result<bool, SqlError> {
        match (self, other) {
            // a top-level array contains a scalar that is one of its elements
            (Self::Array(items), other) if other.is_scalar() => Ok(items.contains(other)),
            _ => self.contains_nested(other, &mut InterruptCounter::default()),
        }
    }

    fn contains_nested(
        &self,
        other: &Self,
        steps: &mut InterruptCounter,
    ) -> Result<bool, SqlError> {
        steps.step()?;
        match (self, other) {
            (Self::Object(_), Self::Object(pairs)) => {
                for (key, value) in pairs {
                    match self.get(key) {
                        Some(own) if own.contains_nested(value, steps)? => {}
                        _ => return Ok(false),
                    }
                }
                Ok(true)
            }
            (Self::Array(items), Self::Array(wanted)) => {
                'wanted: for one in wanted {
                    for item in items {
                        if item.contains_nested(one, steps)? {
                            continue 'wanted;
                        }
                    }
                    return Ok(false);
                }
                Ok(true)
            }
            (a, b) => Ok(a == b),
        }
    }

    /// `self || other`
    pub fn concat(self, other: Self) -> Self {
        match (self, other) {
            (Self::Object(mut a), Self::Object(b)) => {
                a.extend(b);
                Self::object(a)
            }
            (Self::Array(mut a), Self::Array(b)) => {
                a.extend(b);
                Self::Array(a)
            }
            (Self::Array(mut a), b) => {
                a.push(b);
                Self::Array(a)
            }
            (a, Self::Array(mut b)) => {
                b.insert(0, a);
                Self::Array(b)
            }
            (a, b) => Self::Array(vec![a, b]),
        }
    }

    /// Appends the sort key of a top-level value. The first byte gives PostgreSQL's order at that level:
    /// empty array < scalar < any other array or object.
    pub(crate) fn append_key(&self, text_key: TextKey<'_>, out: &mut Vec<u8>) {
        match self {
            Self::Array(items) if items.is_empty() => out.push(1),
            scalar if scalar.is_scalar() => {
                out.push(2);
                scalar.append_nested_sort_key(text_key, out);
            }
            container => {
                out.push(3);
                container.append_nested_sort_key(text_key, out);
            }
        }
    }

    /// Appends a tag that orders the kinds (null < string < number < boolean < array < object), then the
    /// content. Arrays and objects compare by their length first.
    fn append_nested_sort_key(&self, text_key: TextKey<'_>, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.push(5),
            Self::String(s) => {
                out.push(6);
                text_key(s, out);
            }
            Self::Number(v) => {
                out.push(7);
                v.append_key(out);
            }
            Self::Bool(v) => out.extend_from_slice(&[8, u8::from(*v)]),
            Self::Array(items) => {
                out.push(9);
                out.extend_from_slice(&(items.len() as u32).to_be_bytes());
                for item in items {
                    item.append_nested_sort_key(text_key, out);
                }
            }
            Self::Object(pairs) => {
                out.push(10);
                out.extend_from_slice(&(pairs.len() as u32).to_be_bytes());
                for (key, value) in pairs {
                    text_key(key, out);
                    value.append_nested_sort_key(text_key, out);
                }
            }
        }
    }
}

/// A position from 0 for an index that may count from the end.
pub fn position(index: i64, length: usize) -> Option<usize> {
    let length = i64::try_from(length).ok()?;
    let at = if index < 0 {
        length.checked_add(index)?
    } else {
        index
    };
    usize::try_from(at).ok().filter(|_| at < length)
}

/// Appends a JSON string.
pub fn quote(text: &str, out: &mut String) {
    let mut steps = InterruptCounter::default();
    let is_special = |c: char| c < ' ' || c == '"' || c == '\\';
    out.push('"');
    let mut rest = text;
    while let Some(at) = rest.find(is_special) {
        steps.checkpoint();
        let (plain, special) = rest.split_at(at);
        out.push_str(plain);
        let mut from_special = special.chars();
        match from_special.next() {
            Some('"') => out.push_str("\\\""),
            Some('\\') => out.push_str("\\\\"),
            Some('\n') => out.push_str("\\n"),
            Some('\r') => out.push_str("\\r"),
            Some('\t') => out.push_str("\\t"),
            Some('\u{8}') => out.push_str("\\b"),
            Some('\u{c}') => out.push_str("\\f"),
            Some(c) => {
                let _ = write!(out, "\\u{:04x}", c as u32);
            }
            None => {}
        }
        rest = from_special.as_str();
    }
    out.push_str(rest);
    out.push('"');
}

/// The keys of an object, the strings among the elements of an array, or a string.
pub fn existing_keys(value: &Json) -> HashSet<&str> {
    match value {
        Json::Object(pairs) => pairs.iter().map(|(key, _)| key.as_str()).collect(),
        Json::Array(items) => items.iter().filter_map(string_of).collect(),
        other => string_of(other).into_iter().collect(),
    }
}
fn string_of(value: &Json) -> Option<&str> {
    match value {
        Json::String(text) => Some(text),
        _ => None,
    }
}
