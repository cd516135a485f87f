//! [`JsonWriter`]: one JSON object on each line.
//!
//! Numbers keep their digits, JSON columns are embedded, and arrays are arrays. Timestamps follow RFC 3339. Every
//! other value, NaN included, is a string with the server's text.

use std::io;

use serde_json::Value;

use super::writer::{FormatWriter, ResultColumn, Sink};
use crate::files::column_type::ColumnType;
use crate::files::copy_text::{array_elements, fields};

/// Writes JSON lines.
pub(super) struct JsonWriter {
    /// The key of each column in JSON, and its type.
    columns: Vec<(String, ColumnType)>,
}

impl JsonWriter {
    pub(super) fn new(columns: Vec<ResultColumn>) -> Self {
        let columns = columns
            .into_iter()
            .map(|column| (string(&column.name), column.column_type));
        Self {
            columns: columns.collect(),
        }
    }
}

impl FormatWriter for JsonWriter {
    fn write_row(&mut self, row: &str, out: &mut Sink<'_>) -> io::Result<()> {
        let mut line = String::from('{');
        for ((key, column_type), text) in self.columns.iter().zip(fields(row)) {
            line.extend([if line.len() > 1 { "," } else { "" }, key, ":"]);
            line.push_str(
                &text.map_or_else(|| "null".to_owned(), |text| value(column_type, &text)),
            );
        }
        out.write_all((line + "}\n").as_bytes())
    }
}

fn string(text: &str) -> String {
    Value::from(text).to_string()
}

fn value(column_type: &ColumnType, text: &str) -> String {
    let ends_in_digit = text.ends_with(|last: char| last.is_ascii_digit());
    match column_type {
        ColumnType::Boolean => (text == "t").to_string(),
        ColumnType::Integer { .. } | ColumnType::Float { .. } | ColumnType::Numeric(_)
            if ends_in_digit =>
        {
            text.to_owned()
        }
        // In a valid document, a line break is white space.
        ColumnType::Json => text.replace(['\r', '\n'], " "),
        ColumnType::Timestamp { has_zone, .. } if ends_in_digit => {
            let has_only_hours = *has_zone && matches!(text.as_bytes(), [.., b'+' | b'-', _, _]);
            string(&(text.replacen(' ', "T", 1) + if has_only_hours { ":00" } else { "" }))
        }
        ColumnType::Array(element) => match array_elements(text) {
            // A further dimension would look like an element that is a JSON array.
            Some(elements)
                if **element != ColumnType::Json || !elements.iter().any(Value::is_array) =>
            {
                array(element, &elements)
            }
            _ => string(text),
        },
        _ => string(text),
    }
}

fn array(element: &ColumnType, elements: &[Value]) -> String {
    let texts = elements.iter().map(|item| match item {
        Value::String(text) => value(element, text),
        Value::Array(inner) => array(element, inner),
        other => other.to_string(),
    });
    format!("[{}]", Vec::from_iter(texts).join(","))
}
