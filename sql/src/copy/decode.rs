//! Parses COPY FROM input into records and fields. A decoder does no IO: it accepts chunks split at any byte
//! and returns complete records.

use std::ops::Range;

use super::options::{CopyFormat, CopyOptions, Header};
use crate::error::{SqlError, SqlState};
use crate::types::encoding::{Encoding, TextDecoder};

/// What Windows programs write at the start of a file in UTF-8.
pub(super) const BYTE_ORDER_MARK: &str = "\u{feff}";
/// The same in UTF-16, in both byte orders.
const UTF16_MARKS: [[u8; 2]; 2] = [[0xff, 0xfe], [0xfe, 0xff]];

/// Longest record in bytes.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// A field of a [`Record`].
#[derive(Debug, PartialEq, Eq)]
struct Field {
    /// Where its value is in [`Record::values`]; `None` for NULL.
    value: Option<Range<usize>>,
    is_quoted: bool,
}

/// The fields of a record while it is split. All values share one buffer, to save allocations.
struct Fields {
    values: Vec<u8>,
    ended: Vec<Field>,
    /// Where the value of the current field starts.
    start: usize,
}

impl Fields {
    fn current(&self) -> &[u8] {
        self.values.get(self.start..).unwrap_or_default()
    }

    fn end_field(&mut self, is_null: bool, is_quoted: bool) {
        if is_null {
            self.values.truncate(self.start);
        }
        let value = (!is_null).then_some(self.start..self.values.len());
        self.ended.push(Field { value, is_quoted });
        // Escapes in two fields must not form one character.
        self.values.push(b' ');
        self.start = self.values.len();
    }
}

/// A line of text or CSV data, split into fields.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// Number of its (first) line, from 1.
    pub(crate) line: u64,
    /// Its text, for messages.
    pub(crate) raw: String,
    /// The values of all fields, without quotes and escapes.
    values: String,
    fields: Vec<Field>,
}

impl Record {
    /// The number of fields.
    pub(crate) fn width(&self) -> usize {
        self.fields.len()
    }

    /// The value of each field, `None` for NULL.
    pub(crate) fn values(&self) -> impl Iterator<Item = Option<&str>> {
        self.fields
            .iter()
            .map(|field| self.values.get(field.value.clone()?))
    }

    pub(crate) fn is_quoted(&self, index: usize) -> bool {
        self.fields.get(index).is_some_and(|field| field.is_quoted)
    }
}

fn format_error(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

fn invalid_utf8(byte: Option<&u8>) -> SqlError {
    let message = format!(
        "invalid byte sequence for encoding \"UTF8\": 0x{:02x}",
        byte.unwrap_or(&0)
    );
    SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message)
}

/// Incremental parser for the text and CSV formats.
pub(crate) struct Decoder {
    csv: bool,
    delimiter: u8,
    /// The text that stands for NULL.
    null: Vec<u8>,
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
    /// The number of fields in the previous record.
    width: usize,
}

impl Decoder {
    pub(crate) fn new(options: &CopyOptions) -> Self {
        Self {
            csv: options.format == CopyFormat::Csv,
            delimiter: options.delimiter,
            null: options.null.as_bytes().to_vec(),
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
            width: 0,
        }
    }

    /// The line that is being read.
    pub(crate) fn line(&self) -> u64 {
        self.line
    }

    /// Consumes a chunk and appends the completed records to `out`.
    pub(crate) fn push(&mut self, chunk: &[u8], out: &mut Vec<Record>) -> Result<(), SqlError> {
        self.decode(chunk, false, out)
    }

    fn decode(
        &mut self,
        chunk: &[u8],
        is_last: bool,
        out: &mut Vec<Record>,
    ) -> Result<(), SqlError> {
        if self.end_marker_seen {
            return Ok(());
        }
        let mut text = String::new();
        let converted = self
            .converter
            .as_mut()
            .map(|converter| converter.push(chunk, is_last, &mut text));
        self.buffer.extend_from_slice(if converted.is_some() {
            text.as_bytes()
        } else {
            chunk
        });
        if self.line == 1
            && self
                .buffer
                .first_chunk()
                .is_some_and(|mark| UTF16_MARKS.contains(mark))
        {
            return Err(invalid_utf8(self.buffer.first())
                .with_hint("The data is in UTF-16. Save it as UTF-8."));
        }
        while !self.end_marker_seen {
            let Some(end) = self.find_end() else { break };
            let record = self
                .buffer
                .get(self.start..end)
                .unwrap_or_default()
                .to_vec();
            self.start = end + 1;
            self.parse_record(record, out)?;
        }
        let start = std::mem::take(&mut self.start);
        self.buffer.drain(..start.min(self.buffer.len()));
        self.searched -= start.min(self.searched);
        if self.buffer.len() > RECORD_BYTES_MAX {
            return Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "a line of COPY data is too long",
            ));
        }
        converted
            .filter(|_| !self.end_marker_seen)
            .unwrap_or(Ok(()))
    }

    /// Ends the input; the last record may lack a line end.
    pub(crate) fn finish(&mut self, out: &mut Vec<Record>) -> Result<(), SqlError> {
        self.decode(&[], true, out)?;
        if self.in_quote {
            return Err(format_error("unterminated CSV quoted field"));
        }
        if !self.buffer.is_empty() && !self.end_marker_seen {
            let record = std::mem::take(&mut self.buffer);
            self.parse_record(record, out)?;
        }
        Ok(())
    }

    /// Position of the byte that ends the record, searching on from where it stopped. LF and CRLF end a record,
    /// and so does CR if the first record ends with it alone.
    fn find_end(&mut self) -> Option<usize> {
        while let Some(&byte) = self.buffer.get(self.searched) {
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

    fn parse_record(&mut self, mut bytes: Vec<u8>, out: &mut Vec<Record>) -> Result<(), SqlError> {
        if bytes.last() == Some(&b'\r') {
            bytes.pop();
        }
        if self.line == 1 && self.skips_mark && bytes.starts_with(BYTE_ORDER_MARK.as_bytes()) {
            bytes.drain(..BYTE_ORDER_MARK.len());
        }
        self.escaped = false;
        if bytes == b"\\." {
            self.end_marker_seen = true;
            return Ok(());
        }
        let raw = String::from_utf8(bytes).map_err(|e| {
            invalid_utf8(e.as_bytes().get(e.utf8_error().valid_up_to()))
                .with_hint("If the data is in another encoding, name it, as in ENCODING 'WIN1252'.")
        })?;
        let mut fields = Fields {
            values: Vec::with_capacity(raw.len() + 1),
            ended: Vec::with_capacity(self.width),
            start: 0,
        };
        match self.csv {
            true => self.split_csv(raw.as_bytes(), &mut fields)?,
            false => self.split_text(raw.as_bytes(), &mut fields)?,
        }
        let values = utf8(fields.values)?;
        self.width = fields.ended.len();
        let line = self.line;
        self.line += 1 + std::mem::take(&mut self.more_lines);
        out.push(Record {
            line,
            raw,
            values,
            fields: fields.ended,
        });
        Ok(())
    }

    fn split_text(&self, bytes: &[u8], fields: &mut Fields) -> Result<(), SqlError> {
        let mut start = 0;
        let mut i = 0;
        loop {
            match bytes.get(i) {
                Some(b'\\') => {
                    i += 1;
                    i += unescape(bytes.get(i..).unwrap_or_default(), &mut fields.values);
                }
                Some(b'\r') => {
                    return Err(format_error("literal carriage return found in data")
                        .with_hint("Use \"\\r\" to represent carriage return."));
                }
                Some(&b) if b != self.delimiter => {
                    fields.values.push(b);
                    i += 1;
                }
                end => {
                    let source = bytes.get(start..i).unwrap_or_default();
                    fields.end_field(source == self.null, false);
                    i += 1;
                    start = i;
                    if end.is_none() {
                        return Ok(());
                    }
                }
            }
        }
    }

    fn split_csv(&self, bytes: &[u8], fields: &mut Fields) -> Result<(), SqlError> {
        let (mut was_quoted, mut in_quote) = (false, false);
        let mut i = 0;
        loop {
            let byte = bytes.get(i).copied();
            match byte {
                Some(b) if in_quote => {
                    let next = bytes.get(i + 1).copied();
                    if b == self.escape && next.is_some_and(|n| n == self.quote || n == self.escape)
                    {
                        fields.values.extend(next);
                        i += 1;
                    } else if b == self.quote {
                        in_quote = false;
                    } else {
                        fields.values.push(b);
                    }
                }
                Some(b) if b == self.quote => {
                    in_quote = true;
                    was_quoted = true;
                }
                Some(b'\r') => {
                    return Err(format_error("unquoted carriage return found in data")
                        .with_hint("Use quoted CSV field to represent carriage return."));
                }
                Some(b) if b != self.delimiter => fields.values.push(b),
                end => {
                    let is_null = !was_quoted && fields.current() == self.null;
                    fields.end_field(is_null, std::mem::take(&mut was_quoted));
                    if end.is_none() {
                        break;
                    }
                }
            }
            i += 1;
        }
        if in_quote {
            return Err(format_error("unterminated CSV quoted field"));
        }
        Ok(())
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String, SqlError> {
    let text = String::from_utf8(bytes).map_err(|_| {
        SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\"",
        )
    })?;
    if text.contains('\0') {
        return Err(SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\": 0x00",
        ));
    }
    Ok(text)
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

/// Incremental parser for PostgreSQL's binary format.
#[derive(Default)]
pub(crate) struct BinaryDecoder {
    buffer: Vec<u8>,
    header_seen: bool,
    end_marker_seen: bool,
}

/// The fields of a row in the binary format, `None` for NULL.
pub(crate) type Tuple = Vec<Option<Vec<u8>>>;

/// Begins every binary COPY.
pub(crate) const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";

struct Cursor<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Cursor<'a> {
    fn take(&mut self, n: usize) -> Option<&'a [u8]> {
        let taken = self.bytes.get(self.at..self.at.checked_add(n)?)?;
        self.at += n;
        Some(taken)
    }
    fn i16(&mut self) -> Option<i16> {
        self.take(2)?.try_into().ok().map(i16::from_be_bytes)
    }
    fn i32(&mut self) -> Option<i32> {
        self.take(4)?.try_into().ok().map(i32::from_be_bytes)
    }
}

impl BinaryDecoder {
    /// Consumes a chunk and appends the completed tuples to `out`.
    pub(crate) fn push(&mut self, chunk: &[u8], out: &mut Vec<Tuple>) -> Result<(), SqlError> {
        self.buffer.extend_from_slice(chunk);
        let mut done = 0;
        let mut cursor = Cursor {
            bytes: &self.buffer,
            at: 0,
        };
        if !self.header_seen {
            match read_header(&mut cursor)? {
                Some(()) => self.header_seen = true,
                None => return Ok(()),
            }
            done = cursor.at;
        }
        while !self.end_marker_seen {
            match read_tuple(&mut cursor)? {
                None => break,
                Some(None) => self.end_marker_seen = true,
                Some(Some(tuple)) => out.push(tuple),
            }
            done = cursor.at;
        }
        self.buffer.drain(..done);
        if self.end_marker_seen && !self.buffer.is_empty() {
            return Err(format_error("received copy data after EOF marker"));
        }
        Ok(())
    }

    /// Ends the input.
    pub(crate) fn finish(&self) -> Result<(), SqlError> {
        if !self.header_seen {
            return Err(format_error("COPY file signature not recognized"));
        }
        if !self.buffer.is_empty() {
            return Err(format_error("unexpected EOF in COPY data"));
        }
        Ok(())
    }
}

/// Checks and skips the file header; `None` if it is not complete yet.
fn read_header(cursor: &mut Cursor<'_>) -> Result<Option<()>, SqlError> {
    let Some(signature) = cursor.take(SIGNATURE.len()) else {
        return Ok(None);
    };
    if signature != SIGNATURE {
        return Err(format_error("COPY file signature not recognized"));
    }
    let (Some(flags), Some(extension)) = (cursor.i32(), cursor.i32()) else {
        return Ok(None);
    };
    if flags & (1 << 16) != 0 {
        return Err(format_error("invalid COPY file header (WITH OIDS)"));
    }
    if flags.cast_unsigned() >> 17 != 0 {
        return Err(format_error(
            "unrecognized critical flags in COPY file header",
        ));
    }
    let Ok(extension) = usize::try_from(extension) else {
        return Err(format_error("invalid COPY file header (missing length)"));
    };
    Ok(cursor.take(extension).map(|_| ()))
}

/// `None`: not complete; `Some(None)`: the trailer.
#[expect(
    clippy::option_option,
    reason = "incomplete input, the trailer, or a tuple"
)]
fn read_tuple(cursor: &mut Cursor<'_>) -> Result<Option<Option<Tuple>>, SqlError> {
    let Some(count) = cursor.i16() else {
        return Ok(None);
    };
    if count == -1 {
        return Ok(Some(None));
    }
    let mut tuple = Vec::with_capacity(usize::try_from(count).unwrap_or(0));
    for _ in 0..count {
        let Some(length) = cursor.i32() else {
            return Ok(None);
        };
        if length == -1 {
            tuple.push(None);
            continue;
        }
        let Ok(length) = usize::try_from(length) else {
            return Err(format_error("invalid field size"));
        };
        let Some(bytes) = cursor.take(length) else {
            return Ok(None);
        };
        tuple.push(Some(bytes.to_vec()));
    }
    Ok(Some(Some(tuple)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::statement::CopyOption;

    fn decode(format: &str, data: &str, chunk_bytes: usize) -> Result<Vec<Record>, SqlError> {
        let options = CopyOptions::read(
            &[("format".to_owned(), CopyOption::Text(format.to_owned()))],
            true,
            None,
        )?;
        let mut decoder = Decoder::new(&options);
        let mut out = Vec::new();
        for chunk in data.as_bytes().chunks(chunk_bytes) {
            decoder.push(chunk, &mut out)?;
        }
        decoder.finish(&mut out)?;
        Ok(out)
    }

    fn fields(records: &[Record]) -> Vec<Vec<Option<&str>>> {
        records.iter().map(|r| r.values().collect()).collect()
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
            assert_eq!(records[2].line, 3);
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
            assert_eq!(records[1].line, 3);
        }
        assert_eq!(
            decode("csv", "1,\"a\n", 3).unwrap_err().message,
            "unterminated CSV quoted field"
        );
    }

    #[test]
    fn binary_tuples_decode_at_any_chunk_size() {
        let mut data = SIGNATURE.to_vec();
        data.extend_from_slice(&[0; 8]);
        data.extend_from_slice(&[0, 2, 0, 0, 0, 1, 7, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]);
        for chunk_bytes in 1..data.len() {
            let mut decoder = BinaryDecoder::default();
            let mut out = Vec::new();
            for chunk in data.chunks(chunk_bytes) {
                decoder.push(chunk, &mut out).unwrap();
            }
            decoder.finish().unwrap();
            assert_eq!(out, vec![vec![Some(vec![7]), None]]);
            let second_file = decoder.push(&data, &mut out).unwrap_err();
            assert_eq!(second_file.message, "received copy data after EOF marker");
        }
    }
}
