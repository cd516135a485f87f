//! [`JsonSource`]: one object for each row, on a line of its own or in one array. The keys are the fields.
//!
//! The text is split at the braces that close a top-level object, and serde_json parses each object. A missing
//! key is NULL. A repeated key is an error, since either value may be meant. Python writes `NaN` and `Infinity`,
//! which JSON lacks: they are numbers in a field, and strings within a nested value, as `to_jsonb` makes them.

use std::collections::HashMap;
use std::fmt;
use std::ops::ControlFlow;

use encoding_rs::Encoding;
use indicatif::ProgressBar;
use serde::de::{self, Deserializer, MapAccess};
use serde_json::Value;

use super::input::Input;
use super::options::ImportOptions;
use super::record::{Cell, Field, Record, Source, Visitor};
use super::text::{TextReader, check_length};
use crate::files::error::{FileError, Position, shown};
use crate::files::report::Amount;

/// The most distinct keys; a table has at most 1,600 columns.
const FIELDS_MAX: usize = 10_000;
/// Begins the string that stands for a field's `NaN` or infinity. No text that a table can store has it.
const NOT_FINITE: char = '\0';

/// Collects the members of an object with their repetitions, which a map would drop.
struct Members;

impl<'de> de::Visitor<'de> for Members {
    type Value = Vec<(String, Value)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

/// Finds the top-level objects.
#[derive(Default)]
struct Splitter {
    /// The object so far, and the line on which it begins.
    object: Vec<u8>,
    line: u64,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    is_in_array: bool,
}

impl Splitter {
    /// Takes the next byte, which is on `line`. Returns whether it completes an object; `None` if it is outside
    /// one and may not be.
    fn push(&mut self, byte: u8, line: u64) -> Option<bool> {
        if self.depth == 0 {
            match (byte, self.is_in_array) {
                (b'{', _) => (self.line, self.depth) = (line, 1),
                (b'[', false) | (b']', true) => self.is_in_array = !self.is_in_array,
                (b',', true) | (b' ' | b'\t' | b'\r' | b'\n', _) => {}
                _ => return None,
            }
            self.object.clear();
            self.object.push(byte);
            return Some(false);
        }
        self.object.push(byte);
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' => self.is_escaped = self.is_in_string,
            b'"' => self.is_in_string = !self.is_in_string,
            // No string has a line break, so the parser can name the error at once.
            b'\n' | b'\r' if self.is_in_string => self.depth = 0,
            _ if self.is_in_string => {}
            b'{' => self.depth += 1,
            b'}' => self.depth -= 1,
            _ => {}
        }
        Some(self.depth == 0)
    }

    fn members(&self) -> Result<Vec<(String, Value)>, FileError> {
        let parse = |object| serde_json::Deserializer::from_slice(object).deserialize_map(Members);
        let quoted;
        let members = match parse(&self.object) {
            Err(_) => {
                quoted = with_non_finite_quoted(&self.object);
                parse(&quoted)
            }
            parsed => parsed,
        };
        members.map_err(|error| {
            let message = error.to_string();
            let (reason, _) = message.rsplit_once(" at line ").unwrap_or((&message, ""));
            FileError::At(
                Position::Line(self.line),
                format!("the object is not valid JSON: {reason}"),
            )
        })
    }
}

/// The object with quotes around `NaN`, `Infinity` and `-Infinity`.
fn with_non_finite_quoted(object: &[u8]) -> Vec<u8> {
    let (mut out, mut rest) = (Vec::new(), object);
    let (mut depth, mut is_in_string, mut is_escaped) = (0_usize, false, false);
    while let Some((byte, after)) = rest.split_first() {
        let words: [&[u8]; 3] = [b"NaN", b"Infinity", b"-Infinity"];
        if let Some(word) = words
            .iter()
            .find(|word| !is_in_string && rest.starts_with(word))
        {
            let opening: &[u8] = if depth == 1 { b"\"\\u0000" } else { b"\"" };
            out.extend([opening, word, b"\""].concat());
            rest = rest.get(word.len()..).unwrap_or_default();
            continue;
        }
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_in_string,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        out.push(*byte);
        rest = after;
    }
    out
}

fn cell(value: Value, options: &ImportOptions) -> Cell {
    match value
        .as_str()
        .and_then(|text| text.strip_prefix(NOT_FINITE))
    {
        Some(word) if options.is_null(word) => Cell::Null,
        Some(word @ ("NaN" | "Infinity" | "-Infinity")) => Cell::Spelled(word.to_owned()),
        _ => Cell::typed(value, options),
    }
}

/// A file of JSON objects.
pub(super) struct JsonSource<'a> {
    input: Input,
    encoding: &'static Encoding,
    options: &'a ImportOptions,
    fields: Vec<Field>,
    /// The index in `fields` of each key.
    indexes: HashMap<String, usize>,
}

impl<'a> JsonSource<'a> {
    pub(super) fn new(
        input: Input,
        encoding: &'static Encoding,
        options: &'a ImportOptions,
    ) -> Self {
        Self {
            input,
            encoding,
            options,
            fields: Vec::new(),
            indexes: HashMap::new(),
        }
    }

    fn record(&mut self, object: &Splitter) -> Result<Record, FileError> {
        let position = Position::Line(object.line);
        let mut values: Vec<Option<Value>> = Vec::new();
        for (key, value) in object.members()? {
            let at = self.indexes.get(&key).copied().unwrap_or(self.fields.len());
            if at == FIELDS_MAX {
                return Err(FileError::At(
                    position,
                    format!("the objects have more than {FIELDS_MAX} distinct keys"),
                ));
            } else if at == self.fields.len() {
                self.fields.push(Field {
                    is_named: true,
                    ..Field::new(&key, at)
                });
                self.indexes.insert(key.clone(), at);
            }
            values.resize(self.fields.len(), None);
            if values
                .get_mut(at)
                .and_then(|place| place.replace(value))
                .is_some()
            {
                return Err(FileError::At(
                    position,
                    format!("the object has the key {} twice", shown(&key)),
                ));
            }
        }
        let cells = values
            .into_iter()
            .map(|value| cell(value.unwrap_or_default(), self.options));
        Ok(Record {
            position,
            cells: cells.collect(),
        })
    }
}

impl Source for JsonSource<'_> {
    fn scan(&mut self, bar: &ProgressBar, visit: &mut Visitor<'_>) -> Result<(), FileError> {
        let mut reader = TextReader::new(&self.input, self.encoding, bar)?;
        let (mut splitter, mut piece, mut line) = (Splitter::default(), String::new(), 1);
        while reader.read_piece(&mut piece)? {
            for (at, byte) in piece.bytes().enumerate() {
                let is_complete = splitter.push(byte, line).ok_or_else(|| {
                    let found = shown(piece.get(at..).unwrap_or_default().trim_end());
                    FileError::At(
                        Position::Line(line),
                        format!("expected a JSON object, but found {found}"),
                    )
                })?;
                if is_complete && visit(self.record(&splitter)?)? == ControlFlow::Break(()) {
                    return Ok(());
                }
            }
            check_length(splitter.object.len(), splitter.line)?;
            piece.clear();
            line = reader.line;
        }
        if splitter.depth > 0 {
            splitter.members()?;
        }
        match splitter.is_in_array {
            true => Err(FileError::At(
                Position::Line(line),
                "the file ends before its array does".to_owned(),
            )),
            false => Ok(()),
        }
    }

    fn fields(&self) -> &[Field] {
        &self.fields
    }

    fn amount(&self) -> Amount {
        Amount::Bytes(self.input.bytes)
    }
}
