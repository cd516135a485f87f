//! json and jsonb: one parser, the canonical text and the order of jsonb.
//!
//! A json value keeps its text as written; a jsonb value is text too, in the canonical form that
//! PostgreSQL prints (keys sorted by length and bytes, last duplicate kept, numbers as numerics).
//!
//! `Json` is a parsed jsonb value; `Raw` is a parsed value with its source text.
//! `parse_structure` is `parse_raw` without decoding Unicode escapes. `existing_keys` are the strings
//! that the operator `?` finds in a value.

pub mod parse;
pub mod value;

use std::cmp::Ordering;

pub use parse::{Raw, RawKind, parse_raw, parse_structure, parse_value};
pub(crate) use value::existing_keys;
pub use value::{Json, compare_object_keys, quote};

/// Order of two jsonb texts.
pub(crate) fn compare_text(a: &str, b: &str) -> Ordering {
    if a == b {
        return Ordering::Equal;
    }
    let key = |text: &str| {
        let mut out = Vec::new();
        append_key(text, &mut out);
        out
    };
    key(a).cmp(&key(b))
}

/// Appends the sort key of a jsonb text.
pub(crate) fn append_key(text: &str, out: &mut Vec<u8>) {
    append_collated_key(text, &by_bytes, out);
}

/// The [`TextKey`] of byte order.
pub(crate) fn by_bytes(text: &str, out: &mut Vec<u8>) {
    crate::order::sort_key::append_bytes(text.as_bytes(), out);
}

/// Appends the self-delimiting sort key of a text.
pub type TextKey<'a> = &'a dyn Fn(&str, &mut Vec<u8>);

/// The sort key of a `jsonb` whose strings and keys are in the order of `text_key`.
pub fn append_collated_key(text: &str, text_key: TextKey<'_>, out: &mut Vec<u8>) {
    match parse_value(text) {
        Ok(value) => value.append_key(text_key, out),
        // not valid jsonb: any total order suffices
        Err(_) => crate::order::sort_key::append_bytes(text.as_bytes(), out),
    }
}
