//! PostgreSQL's text of rows in COPY and of arrays, in both directions.
//!
//! The readers accept only what a server prints, not every form that it would read.

use std::borrow::Cow;
use std::iter::Peekable;
use std::str::Chars;

use serde_json::Value;

/// Appends a field of a COPY row, without the separator.
pub(super) fn write_field(value: Option<&str>, out: &mut Vec<u8>) {
    let Some(value) = value else {
        return out.extend_from_slice(b"\\N");
    };
    for byte in value.bytes() {
        match byte {
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            other => out.push(other),
        }
    }
}

/// The values of a COPY row; `None` is NULL.
pub(super) fn fields(row: &str) -> impl Iterator<Item = Option<Cow<'_, str>>> {
    let fields = row.strip_suffix('\n').unwrap_or(row).split('\t');
    fields.map(|field| match field {
        "\\N" => None,
        _ if field.contains('\\') => Some(Cow::Owned(unescaped(field))),
        _ => Some(Cow::Borrowed(field)),
    })
}

fn unescaped(field: &str) -> String {
    let (mut text, mut characters) = (String::with_capacity(field.len()), field.chars());
    while let Some(character) = characters.next() {
        let escaped = (character == '\\').then(|| characters.next()).flatten();
        text.push(match escaped {
            Some('b') => '\u{8}',
            Some('t') => '\t',
            Some('n') => '\n',
            Some('v') => '\u{b}',
            Some('f') => '\u{c}',
            Some('r') => '\r',
            other => other.unwrap_or(character),
        });
    }
    text
}

/// An element of an array's text.
pub(super) fn array_element(value: Option<&str>) -> String {
    match value {
        Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
        None => "NULL".to_owned(),
    }
}

/// The elements of an array as strings, nulls and further arrays; `None` if a lower bound is not 1.
pub(super) fn array_elements(text: &str) -> Option<Vec<Value>> {
    elements(&mut text.strip_prefix('{')?.chars().peekable())
}

/// Reads from after an opening brace through its closing one.
fn elements(rest: &mut Peekable<Chars<'_>>) -> Option<Vec<Value>> {
    let mut values = Vec::new();
    loop {
        let mut text = String::new();
        match rest.next()? {
            '}' => return Some(values),
            ',' => {}
            '{' => values.push(Value::Array(elements(rest)?)),
            '"' => loop {
                match rest.next()? {
                    '"' => break values.push(Value::String(text)),
                    '\\' => text.push(rest.next()?),
                    other => text.push(other),
                }
            },
            first => {
                text.push(first);
                text.extend(std::iter::from_fn(|| {
                    rest.next_if(|next| !matches!(next, ',' | '}'))
                }));
                values.push(if text == "NULL" {
                    Value::Null
                } else {
                    Value::String(text)
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_field_survives_escaping() {
        for value in [None, Some(""), Some("\\N"), Some("a\tb\r\n\\.é")] {
            let mut row = Vec::new();
            write_field(value, &mut row);
            let row = String::from_utf8(row).unwrap() + "\n";
            assert_eq!(Vec::from_iter(fields(&row)), [value.map(Cow::from)]);
        }
    }

    #[test]
    fn an_array_has_nulls_quotes_and_dimensions() {
        let text = format!(
            "{{{{a,NULL}},{{\"NULL\",{}}}}}",
            array_element(Some("\"},\\"))
        );
        let expected = json!([["a", null], ["NULL", "\"},\\"]]);
        assert_eq!(Value::Array(array_elements(&text).unwrap()), expected);
        assert_eq!(array_elements("{}"), Some(Vec::new()));
        assert_eq!(array_elements("[0:0]={1}"), None);
    }
}
