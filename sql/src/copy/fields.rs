//! Splits a line of text or CSV data into fields. A field without quotes and escapes is a slice of its line,
//! and all buffers are reused, so a line allocates nothing.

use std::ops::Range;

use pontoon_base::error::{SqlError, SqlState};

use super::format_error;
use super::options::{CopyFormat, CopyOptions};

/// Where the value of a field is.
enum Field {
    Null,
    /// In the line.
    Plain(Range<usize>),
    /// In [`Fields::decoded`]; the field has quotes or escapes.
    Decoded(Range<usize>),
}

/// The fields of the line that was split last.
pub(super) struct Fields {
    csv: bool,
    delimiter: u8,
    quote: u8,
    escape: u8,
    /// The text that stands for NULL.
    null: String,
    /// The bytes at which a plain field ends or turns out not to be plain.
    is_special: [bool; 256],
    fields: Vec<Field>,
    /// Values without their quotes and escapes.
    decoded: String,
    /// The value being decoded.
    value: Vec<u8>,
}

impl Fields {
    pub(super) fn new(options: &CopyOptions) -> Self {
        let csv = options.format == CopyFormat::Csv;
        let special = [
            options.delimiter,
            b'\r',
            0,
            if csv { options.quote } else { b'\\' },
        ];
        Self {
            csv,
            delimiter: options.delimiter,
            quote: options.quote,
            escape: options.escape,
            null: options.null.clone(),
            is_special: std::array::from_fn(|byte| special.iter().any(|b| usize::from(*b) == byte)),
            fields: Vec::new(),
            decoded: String::new(),
            value: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.fields.len()
    }

    /// The value of each field of `line`, the line that was split; `None` for NULL.
    pub(super) fn values<'a>(&'a self, line: &'a str) -> impl Iterator<Item = Option<&'a str>> {
        self.fields.iter().map(|field| match field {
            Field::Null => None,
            Field::Plain(range) => line.get(range.clone()),
            Field::Decoded(range) => self.decoded.get(range.clone()),
        })
    }

    pub(super) fn is_quoted(&self, index: usize) -> bool {
        self.csv && matches!(self.fields.get(index), Some(Field::Decoded(_)))
    }

    /// Splits a line without its line end.
    pub(super) fn split(&mut self, line: &str) -> Result<(), SqlError> {
        self.fields.clear();
        self.decoded.clear();
        let mut start = 0;
        while let Some(rest) = line.as_bytes().get(start..) {
            let is_special = |byte: &u8| self.is_special.get(usize::from(*byte)) == Some(&true);
            let plain = rest.iter().position(is_special).unwrap_or(rest.len());
            let is_plain = rest.get(plain).is_none_or(|byte| *byte == self.delimiter);
            let length = match (is_plain, self.csv) {
                (true, _) => plain,
                (false, true) => self.decode_csv(rest)?,
                (false, false) => self.decode_text(rest)?,
            };
            let field = if length == self.null.len()
                && (is_plain || !self.csv)
                && rest.starts_with(self.null.as_bytes())
            {
                Field::Null
            } else if is_plain {
                Field::Plain(start..start + length)
            } else {
                self.keep_value()?
            };
            self.fields.push(field);
            start += length + 1;
        }
        Ok(())
    }

    /// Moves the decoded value to [`Self::decoded`]. Escapes can produce any bytes, so it is validated.
    fn keep_value(&mut self) -> Result<Field, SqlError> {
        let invalid = |suffix: &str| {
            let message = format!("invalid byte sequence for encoding \"UTF8\"{suffix}");
            SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message)
        };
        let value = std::str::from_utf8(&self.value).map_err(|_| invalid(""))?;
        if memchr::memchr(0, &self.value).is_some() {
            return Err(invalid(": 0x00"));
        }
        let start = self.decoded.len();
        self.decoded.push_str(value);
        Ok(Field::Decoded(start..self.decoded.len()))
    }

    /// Decodes the text field at the start of `bytes` into [`Self::value`]; returns its length in the line.
    fn decode_text(&mut self, bytes: &[u8]) -> Result<usize, SqlError> {
        self.value.clear();
        let mut at = 0;
        while let Some(&byte) = bytes.get(at).filter(|byte| **byte != self.delimiter) {
            at += 1;
            match byte {
                b'\\' => at += unescape(bytes.get(at..).unwrap_or_default(), &mut self.value),
                b'\r' => {
                    return Err(format_error("literal carriage return found in data")
                        .with_hint("Use \"\\r\" to represent carriage return."));
                }
                _ => self.value.push(byte),
            }
        }
        Ok(at)
    }

    /// Like [`Self::decode_text`], for CSV.
    fn decode_csv(&mut self, bytes: &[u8]) -> Result<usize, SqlError> {
        self.value.clear();
        let mut at = 0;
        while let Some(&byte) = bytes.get(at).filter(|byte| **byte != self.delimiter) {
            at += 1;
            match byte {
                _ if byte == self.quote => {
                    at += self.decode_quoted(bytes.get(at..).unwrap_or_default())?
                }
                b'\r' => {
                    return Err(format_error("unquoted carriage return found in data")
                        .with_hint("Use quoted CSV field to represent carriage return."));
                }
                _ => self.value.push(byte),
            }
        }
        Ok(at)
    }

    /// Appends what follows an opening quote to [`Self::value`]; returns its length with the closing quote.
    fn decode_quoted(&mut self, bytes: &[u8]) -> Result<usize, SqlError> {
        let mut rest = bytes;
        while let Some(found) = memchr::memchr2(self.quote, self.escape, rest) {
            let (plain, special) = rest.split_at(found);
            self.value.extend_from_slice(plain);
            rest = match special {
                [first, next, rest @ ..]
                    if *first == self.escape && [self.quote, self.escape].contains(next) =>
                {
                    self.value.push(*next);
                    rest
                }
                [first, rest @ ..] if *first != self.quote => {
                    self.value.push(*first);
                    rest
                }
                _ => return Ok(bytes.len() - special.len() + 1),
            };
        }
        Err(format_error("unterminated CSV quoted field"))
    }
}

/// Decodes the escape sequence after a backslash; returns the number of bytes consumed.
fn unescape(rest: &[u8], field: &mut Vec<u8>) -> usize {
    let Some(&first) = rest.first() else {
        field.push(b'\\');
        return 0;
    };
    let digits = |from: usize, radix: u32, digits_max: usize| {
        let mut value = 0_u32;
        let mut count = 0;
        while count < digits_max
            && let Some(digit) = rest
                .get(from + count)
                .and_then(|b| char::from(*b).to_digit(radix))
        {
            value = value * radix + digit;
            count += 1;
        }
        (count, u8::try_from(value & 0xff).unwrap_or_default())
    };
    match first {
        b'b' => field.push(8),
        b'f' => field.push(12),
        b'n' => field.push(b'\n'),
        b'r' => field.push(b'\r'),
        b't' => field.push(b'\t'),
        b'v' => field.push(11),
        b'0'..=b'7' => {
            let (count, value) = digits(0, 8, 3);
            field.push(value);
            return count;
        }
        b'x' => {
            let (count, value) = digits(1, 16, 2);
            if count > 0 {
                field.push(value);
                return count + 1;
            }
            field.push(b'x');
        }
        other => field.push(other),
    }
    1
}
