//! Finds the records of COPY FROM input in text and CSV. A decoder does no IO: it accepts chunks split at any byte
//! and returns complete records.

use std::ops::Range;

use memchr::memchr3;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::encoding::{Encoding, TextDecoder};

use super::fields::Fields;
use super::format_error;
use super::options::{CopyFormat, CopyOptions, Header};

/// What Windows programs write at the start of a file in UTF-8.
pub(super) const BYTE_ORDER_MARK: &str = "\u{feff}";
/// The same in UTF-16, in both byte orders.
const UTF16_MARKS: [[u8; 2]; 2] = [[0xff, 0xfe], [0xfe, 0xff]];

/// Longest record in bytes.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// A line of text or CSV data, split into fields.
pub(super) struct Record<'a> {
    /// Number of its (first) line, from 1.
    pub(super) line: u64,
    /// Its text, for messages.
    pub(super) raw: &'a str,
    fields: &'a Fields,
}

impl Record<'_> {
    /// The number of fields.
    pub(super) fn width(&self) -> usize {
        self.fields.len()
    }

    /// The value of each field, `None` for NULL.
    pub(super) fn values(&self) -> impl Iterator<Item = Option<&str>> {
        self.fields.values(self.raw)
    }

    pub(super) fn is_quoted(&self, index: usize) -> bool {
        self.fields.is_quoted(index)
    }
}

fn invalid_utf8(byte: Option<&u8>) -> SqlError {
    let message = format!(
        "invalid byte sequence for encoding \"UTF8\": 0x{:02x}",
        byte.unwrap_or(&0)
    );
    SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message)
}

/// Incremental parser for the text and CSV formats.
pub(super) struct Decoder {
    csv: bool,
    quote: u8,
    escape: u8,
    /// `None` for UTF-8.
    converter: Option<TextDecoder>,
    /// Whether a byte-order mark at the start is skipped. In the text format without a header, which dumps use,
    /// it is part of the first value.
    skips_mark: bool,
    /// Whether CR alone ends a line; `None` until the end of the first line is known.
    return_ends_lines: Option<bool>,
    /// The previous record has ended with CR, which LF may follow.
    is_after_return: bool,
    buffer: Vec<u8>,
    /// Offset of the current record.
    start: usize,
    /// Offset at which the search for the end of the record resumes.
    searched: usize,
    in_quote: bool,
    /// The byte before was an escape within quotes (CSV) or a backslash (text).
    escaped: bool,
    line: u64,
    /// Additional lines spanned by the current record.
    more_lines: u64,
    /// The line `\.` was read; later input is ignored.
    end_marker_seen: bool,
    has_input_ended: bool,
    /// Why the input after the buffer could not be converted; reported after the records before it.
    conversion_error: Option<SqlError>,
    fields: Fields,
}

impl Decoder {
    pub(super) fn new(options: &CopyOptions) -> Self {
        Self {
            csv: options.format == CopyFormat::Csv,
            quote: options.quote,
            escape: options.escape,
            converter: options.encoding.map(Encoding::decoder),
            skips_mark: options.format == CopyFormat::Csv || options.header != Header::No,
            return_ends_lines: None,
            is_after_return: false,
            start: 0,
            buffer: Vec::new(),
            searched: 0,
            in_quote: false,
            escaped: false,
            line: 1,
            more_lines: 0,
            end_marker_seen: false,
            has_input_ended: false,
            conversion_error: None,
            fields: Fields::new(options),
        }
    }

    /// The line that is being read.
    pub(super) fn line(&self) -> u64 {
        self.line
    }

    /// Bytes of input after the last record.
    pub(super) fn unread_bytes(&self) -> usize {
        self.buffer.len().saturating_sub(self.start)
    }

    /// Takes the next chunk of input; `None` ends the input, whose last record may lack a line end.
    pub(super) fn push(&mut self, chunk: Option<&[u8]>) {
        if self.end_marker_seen || self.conversion_error.is_some() {
            return;
        }
        // Moves no more bytes than it frees.
        if self.start >= self.unread_bytes() {
            let start = std::mem::take(&mut self.start);
            self.buffer.drain(..start.min(self.buffer.len()));
            self.searched -= start.min(self.searched);
        }
        self.has_input_ended = chunk.is_none();
        let chunk = chunk.unwrap_or_default();
        let Some(converter) = &mut self.converter else {
            return self.buffer.extend_from_slice(chunk);
        };
        let mut text = String::new();
        self.conversion_error = converter.push(chunk, self.has_input_ended, &mut text).err();
        self.buffer.extend_from_slice(text.as_bytes());
    }

    /// The next record; `None` if the input so far has no further complete one.
    pub(super) fn next_record(&mut self) -> Result<Option<Record<'_>>, SqlError> {
        let Some(range) = self.next_line()? else {
            return Ok(None);
        };
        let bytes = self.buffer.get(range).unwrap_or_default();
        let mut bytes = bytes.strip_suffix(b"\r").unwrap_or(bytes);
        if self.line == 1 && self.skips_mark {
            bytes = bytes
                .strip_prefix(BYTE_ORDER_MARK.as_bytes())
                .unwrap_or(bytes);
        }
        self.escaped = false;
        if bytes == b"\\." {
            self.end_marker_seen = true;
            return Ok(None);
        }
        let raw = std::str::from_utf8(bytes).map_err(|e| {
            invalid_utf8(bytes.get(e.valid_up_to()))
                .with_hint("If the data is in another encoding, name it, as in ENCODING 'WIN1252'.")
        })?;
        self.fields.split(raw)?;
        let line = self.line;
        self.line += 1 + std::mem::take(&mut self.more_lines);
        let fields = &self.fields;
        Ok(Some(Record { line, raw, fields }))
    }

    /// Where the next complete record lies in the buffer.
    fn next_line(&mut self) -> Result<Option<Range<usize>>, SqlError> {
        if self.end_marker_seen {
            return Ok(None);
        }
        if self.line == 1
            && self
                .buffer
                .first_chunk()
                .is_some_and(|mark| UTF16_MARKS.contains(mark))
        {
            return Err(invalid_utf8(self.buffer.first())
                .with_hint("The data is in UTF-16. Save it as UTF-8."));
        }
        if let Some(end) = self.find_end() {
            return Ok(Some(std::mem::replace(&mut self.start, end + 1)..end));
        }
        let rest = self.start..self.buffer.len();
        if rest.len() > RECORD_BYTES_MAX {
            let message = "a line of COPY data is too long";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        if let Some(error) = self.conversion_error.take() {
            return Err(error);
        }
        if !self.has_input_ended || rest.is_empty() {
            return Ok(None);
        }
        if self.in_quote {
            return Err(format_error("unterminated CSV quoted field"));
        }
        self.start = rest.end;
        Ok(Some(rest))
    }

    /// The next byte that can end the record, a quote or an escape, or that follows CR or an escape.
    fn next_special(&mut self) -> Option<u8> {
        let rest = self.buffer.get(self.searched..)?;
        let skipped = match (self.in_quote, self.csv) {
            _ if self.escaped || self.is_after_return => Some(0),
            (true, _) => memchr3(b'\n', self.quote, self.escape, rest),
            (false, true) => memchr3(b'\n', b'\r', self.quote, rest),
            (false, false) => memchr3(b'\n', b'\r', b'\\', rest),
        };
        self.searched += skipped.unwrap_or(rest.len());
        self.buffer.get(self.searched).copied()
    }

    /// Position of the byte that ends the record, searching on from where it stopped. LF and CRLF end a record,
    /// and so does CR if the first record ends with it alone.
    fn find_end(&mut self) -> Option<usize> {
        while let Some(byte) = self.next_special() {
            let at = self.searched;
            self.searched += 1;
            if std::mem::take(&mut self.is_after_return) {
                let is_pair = byte == b'\n';
                self.return_ends_lines.get_or_insert(!is_pair);
                if is_pair {
                    self.start = self.searched;
                    continue;
                }
            }
            if self.in_quote {
                if self.escape != self.quote && byte == self.escape && !self.escaped {
                    self.escaped = true;
                    continue;
                }
                self.in_quote = byte != self.quote || self.escaped;
                self.more_lines += u64::from(byte == b'\n');
                self.escaped = false;
            } else if std::mem::take(&mut self.escaped) {
                self.more_lines += u64::from(byte == b'\n');
            } else if self.csv && byte == self.quote {
                self.in_quote = true;
            } else if !self.csv && byte == b'\\' {
                self.escaped = true;
            } else if byte == b'\n' {
                self.return_ends_lines.get_or_insert(false);
                return Some(at);
            } else if byte == b'\r' && self.return_ends_lines != Some(false) {
                self.is_after_return = true;
                return Some(at);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pontoon_parse::statement::CopyOption;

    /// The line number and the values of a record.
    type Decoded = (u64, Vec<Option<String>>);

    fn decode(format: &str, data: &str, chunk_bytes: usize) -> Result<Vec<Decoded>, SqlError> {
        let options = CopyOptions::read(
            &[("format".to_owned(), CopyOption::Text(format.to_owned()))],
            true,
            None,
        )?;
        let mut decoder = Decoder::new(&options);
        let mut out = Vec::new();
        for chunk in data.as_bytes().chunks(chunk_bytes).map(Some).chain([None]) {
            decoder.push(chunk);
            while let Some(record) = decoder.next_record()? {
                let values = record.values().map(|value| value.map(str::to_owned));
                out.push((record.line, values.collect()));
            }
        }
        Ok(out)
    }

    fn fields(records: &[Decoded]) -> Vec<Vec<Option<&str>>> {
        records
            .iter()
            .map(|(_, values)| values.iter().map(Option::as_deref).collect())
            .collect()
    }

    #[test]
    fn text_escapes_and_nulls_decode_at_any_chunk_size() {
        let data = "1\ta\\tb\\\\\n2\t\\N\n3\tx\\\ny\\x41\\101\n\\.\nrest";
        for chunk_bytes in 1..data.len() {
            let records = decode("text", data, chunk_bytes).unwrap();
            assert_eq!(
                fields(&records),
                vec![
                    vec![Some("1"), Some("a\tb\\")],
                    vec![Some("2"), None],
                    vec![Some("3"), Some("x\nyAA")],
                ]
            );
            assert_eq!(records[2].0, 3);
        }
    }

    #[test]
    fn escapes_of_two_fields_are_no_character() {
        assert_eq!(
            fields(&decode("text", "\\303\\251\n", 9).unwrap()),
            [[Some("é")]]
        );
        let error = decode("text", "\\303\t\\251\n", 9).unwrap_err();
        assert_eq!(error.state, SqlState::CHARACTER_NOT_IN_REPERTOIRE);
    }

    #[test]
    fn csv_quotes_decode_at_any_chunk_size() {
        let data = "1,\"a,\"\"b\"\"\nc\",\r\n2,\"\",x\"y\"z\n";
        for chunk_bytes in 1..data.len() {
            let records = decode("csv", data, chunk_bytes).unwrap();
            assert_eq!(
                fields(&records),
                vec![
                    vec![Some("1"), Some("a,\"b\"\nc"), None],
                    vec![Some("2"), Some(""), Some("xyz")],
                ]
            );
            assert_eq!(records[1].0, 3);
        }
        assert_eq!(
            decode("csv", "1,\"a\n", 3).unwrap_err().message,
            "unterminated CSV quoted field"
        );
    }
}
