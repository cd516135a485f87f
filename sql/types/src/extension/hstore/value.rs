//! [`Hstore`]: a decoded `hstore`, with its stored, text and binary formats.
//!
//! The stored bytes sort as PostgreSQL sorts the values:
//!
//! ```text
//! all keys and values ‖ 0 ‖ number of pairs (4 bytes) ‖ for each key and value: length (4) ‖ is NULL (1)
//! ```

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{InterruptCounter, push_escaped};
use pontoon_base::memory_limit;

use crate::body::DatumResult;
use crate::errors::wrong_argument;
use crate::io::{binary, is_space};
use crate::{Datum, Oid, OtherValue, TypeOps, json};

pub const HSTORE: TypeOps = TypeOps {
    oid: Oid::HSTORE,
    input: parse,
    receive,
    output: |bytes| Hstore::decode(bytes).map(|value| value.text()),
    send: |bytes| Hstore::decode(bytes).map(|value| value.send()),
};

/// A key and its value.
pub type Pair<'a> = (&'a str, Option<&'a str>);

/// Pairs with distinct keys, sorted by the length of the key and then by its bytes.
pub struct Hstore<'a>(pub Vec<Pair<'a>>);

/// The value with these pairs. Of equal keys the first counts.
pub fn hstore<'a>(pairs: impl IntoIterator<Item = Pair<'a>>) -> DatumResult {
    let mut value = Hstore(Vec::from_iter(pairs));
    value.0.sort_by_key(|(key, _)| (key.len(), *key));
    value.0.dedup_by_key(|(key, _)| *key);
    let mut bytes = String::from_iter(value.strings().flatten()).into_bytes();
    bytes.push(0);
    bytes.extend((value.0.len() as u32).to_be_bytes());
    for string in value.strings() {
        bytes.extend((string.map_or(0, str::len) as u32).to_be_bytes());
        bytes.push(string.is_none().into());
    }
    Ok(OtherValue::datum(HSTORE.oid, &bytes))
}

pub fn null_key() -> SqlError {
    SqlError::new(
        SqlState::NULL_VALUE_NOT_ALLOWED,
        "null value not allowed for hstore key",
    )
}

impl<'a> Hstore<'a> {
    pub fn of(value: &'a Datum) -> Result<Self, SqlError> {
        match value {
            Datum::Other(value) if let Some(decoded) = Self::decode(value.bytes()) => Ok(decoded),
            _ => Err(wrong_argument("hstore function")),
        }
    }

    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (strings, lengths) = bytes.split_at(bytes.iter().position(|byte| *byte == 0)?);
        let mut rest = str::from_utf8(strings).ok()?;
        let mut next = |&[length @ .., is_null]: &[u8; 5]| {
            let string;
            (string, rest) = rest.split_at_checked(u32::from_be_bytes(length) as usize)?;
            Some((is_null == 0).then_some(string))
        };
        let pairs = lengths.get(5..)?.as_chunks().0.as_chunks().0.iter();
        pairs
            .map(|[key, value]| Some((next(key)??, next(value)?)))
            .collect::<Option<_>>()
            .map(Self)
    }

    /// Keys and values, alternating.
    pub fn strings(&self) -> impl Iterator<Item = Option<&'a str>> {
        self.0.iter().flat_map(|(key, value)| [Some(*key), *value])
    }

    pub fn pair(&self, key: &str) -> Option<Pair<'a>> {
        let at = self
            .0
            .binary_search_by_key(&(key.len(), key), |(key, _)| (key.len(), key));
        self.0.get(at.ok()?).copied()
    }

    fn text(&self) -> String {
        let mut out = String::new();
        let separators = std::iter::once("").chain(["=>", ", "].into_iter().cycle());
        for (separator, string) in separators.zip(self.strings()) {
            out.push_str(separator);
            let Some(string) = string else {
                out.push_str("NULL");
                continue;
            };
            out.push('"');
            push_escaped(
                string,
                |c| matches!(c, '"' | '\\').then_some('\\'),
                &mut out,
            );
            out.push('"');
        }
        out
    }

    /// A JSON object. If `is_loose`, the values `t`, `f` and numbers are not strings.
    pub fn json(&self, is_loose: bool) -> String {
        let is_number = |text: &str| {
            text.trim() == text && matches!(json::parse_value(text), Ok(json::Json::Number(_)))
        };
        let mut out = String::from("{");
        for (key, value) in &self.0 {
            out.extend((out.len() > 1).then_some(", "));
            json::quote(key, &mut out);
            out.push_str(": ");
            match *value {
                None => out.push_str("null"),
                Some("t") if is_loose => out.push_str("true"),
                Some("f") if is_loose => out.push_str("false"),
                Some(number) if is_loose && is_number(number) => out.push_str(number),
                Some(string) => json::quote(string, &mut out),
            }
        }
        out + "}"
    }

    fn send(&self) -> Vec<u8> {
        let mut out = (self.0.len() as u32).to_be_bytes().to_vec();
        for string in self.strings() {
            out.extend(
                string
                    .map_or(-1, |string| string.len() as i32)
                    .to_be_bytes(),
            );
            out.extend(string.unwrap_or_default().bytes());
        }
        out
    }
}

fn receive(bytes: &[u8]) -> DatumResult {
    let (count, mut rest) = bytes.split_first_chunk().ok_or_else(binary::incorrect)?;
    let mut pairs = Vec::new();
    for _ in 0..u32::from_be_bytes(*count) {
        let mut string = || {
            binary::length_prefixed(&mut rest)?
                .map(binary::text)
                .transpose()
        };
        let pair = (string()?.ok_or_else(null_key)?, string()?);
        memory_limit::push(&mut pairs, pair, 0)?;
    }
    match rest {
        [] => hstore(pairs),
        _ => Err(binary::incorrect()),
    }
}

/// Reads a key or a value. Without quotes it ends at white space, or at `end` after its first character.
fn read_string(rest: &mut &str, end: char) -> Option<String> {
    let quoted = rest.strip_prefix('"');
    if rest.is_empty() || end == '=' && rest.starts_with(end) {
        return None;
    }
    let (mut chars, mut string) = (quoted.unwrap_or(rest).chars(), String::new());
    loop {
        *rest = chars.as_str();
        match chars.next() {
            Some('\\') => string.push(chars.next()?),
            Some('"') if quoted.is_some() => {
                *rest = chars.as_str();
                return Some(string);
            }
            Some(c) if quoted.is_some() || string.is_empty() || c != end && !is_space(c) => {
                string.push(c)
            }
            _ => return quoted.is_none().then_some(string),
        }
    }
}

/// Reads `key => value` and the comma after it. After a syntax error, `rest` starts at the error.
fn read_pair(rest: &mut &str) -> Option<(String, Option<String>)> {
    let key = read_string(rest, '=')?;
    *rest = rest.trim_start_matches(is_space);
    *rest = rest.strip_prefix("=>")?.trim_start_matches(is_space);
    let is_quoted = rest.starts_with('"');
    let value = Some(read_string(rest, ',')?)
        .filter(|value| is_quoted || !value.eq_ignore_ascii_case("null"));
    *rest = rest.trim_start_matches(is_space);
    if !rest.is_empty() {
        *rest = rest.strip_prefix(',')?.trim_start_matches(is_space);
    }
    Some((key, value))
}

/// The errors are those of PostgreSQL 16; version 15 reports them as internal errors.
fn parse(text: &str) -> DatumResult {
    let (mut rest, mut pairs) = (text.trim_start_matches(is_space), Vec::new());
    let mut steps = InterruptCounter::default();
    while !rest.is_empty() {
        steps.step()?;
        let before = rest.len();
        let Some(pair) = read_pair(&mut rest) else {
            let position = text.len() - rest.len();
            let message = match rest.chars().next() {
                Some(c) => format!("syntax error in hstore, near \"{c}\" at position {position}"),
                None => "syntax error in hstore: unexpected end of string".to_owned(),
            };
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        };
        memory_limit::push(&mut pairs, pair, before - rest.len())?;
    }
    hstore(
        pairs
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_deref())),
    )
}
