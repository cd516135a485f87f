//! Text search in `json` and `jsonb`: the `tsvector` of a document, and headlines of its strings.

use pontoon_base::error::SqlError;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::json::{Raw, RawKind, parse_raw, quote};
use pontoon_types::search::configuration::Configuration;
use pontoon_types::search::vector::Vector;

/// The parts of a document that are indexed.
#[derive(Clone, Copy, Default)]
pub(super) struct JsonParts {
    keys: bool,
    strings: bool,
    numbers: bool,
    booleans: bool,
}

impl JsonParts {
    pub(super) const STRINGS: Self = Self {
        keys: false,
        strings: true,
        numbers: false,
        booleans: false,
    };

    /// Reads a `jsonb` that is the name of a part or an array of names.
    pub(super) fn parse(text: &str) -> Result<Self, SqlError> {
        const HINT: &str =
            "Possible values are: \"string\", \"numeric\", \"boolean\", \"key\", and \"all\".";
        let (mut parts, filter) = (Self::default(), parse_raw(text)?);
        let names = match &filter.kind {
            RawKind::Array(names) => names.as_slice(),
            RawKind::Object(_) => {
                return Err(invalid_parameter(
                    "wrong flag type, only arrays and scalars are allowed",
                ));
            }
            _ => std::slice::from_ref(&filter),
        };
        for name in names {
            let RawKind::String(name) = &name.kind else {
                return Err(invalid_parameter("flag array element is not a string").with_hint(HINT));
            };
            let Self {
                keys,
                strings,
                numbers,
                booleans,
            } = &mut parts;
            match name.to_ascii_lowercase().as_str() {
                "key" => *keys = true,
                "string" => *strings = true,
                "numeric" => *numbers = true,
                "boolean" => *booleans = true,
                "all" => [*keys, *strings, *numbers, *booleans] = [true; 4],
                _ => {
                    let message = format!("wrong flag in flag array: \"{name}\"");
                    return Err(invalid_parameter(message).with_hint(HINT));
                }
            }
        }
        Ok(parts)
    }

    fn for_each(
        self,
        value: &Raw<'_>,
        visit: &mut impl FnMut(&str) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        match &value.kind {
            RawKind::String(text) if self.strings => visit(text),
            RawKind::Number if self.numbers => visit(value.text),
            RawKind::Bool(_) if self.booleans => visit(value.text),
            RawKind::Array(items) => items.iter().try_for_each(|item| self.for_each(item, visit)),
            RawKind::Object(pairs) => pairs.iter().try_for_each(|(key, value)| {
                if self.keys {
                    visit(key)?;
                }
                self.for_each(value, visit)
            }),
            _ => Ok(()),
        }
    }

    /// A position is left free after each part with a lexeme, so that no phrase spans two parts.
    pub(super) fn vector(
        self,
        document: &str,
        configuration: &Configuration,
    ) -> Result<Vector, SqlError> {
        let (mut vector, mut position) = (Vector::default(), 0);
        self.for_each(&parse_raw(document)?, &mut |text| {
            let has_lexeme = vector.add_document(text, configuration, &mut position)?;
            position += u16::from(has_lexeme);
            Ok(())
        })?;
        Ok(vector)
    }
}

/// Appends a document without white space, and with each string value changed.
pub(super) fn map_strings(
    value: &Raw<'_>,
    change: &impl Fn(&str) -> Result<String, SqlError>,
    out: &mut String,
) -> Result<(), SqlError> {
    match &value.kind {
        RawKind::String(text) => quote(&change(text)?, out),
        RawKind::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(','));
                map_strings(item, change, out)?;
            }
            out.push(']');
        }
        RawKind::Object(pairs) => {
            out.push('{');
            for (index, (key, value)) in pairs.iter().enumerate() {
                out.extend((index > 0).then_some(','));
                quote(key, out);
                out.push(':');
                map_strings(value, change, out)?;
            }
            out.push('}');
        }
        _ => out.push_str(value.text),
    }
    Ok(())
}
