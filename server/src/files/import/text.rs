//! [`TextReader`]: decodes a file to UTF-8 and counts its lines, which end in LF, CRLF or CR.
//!
//! A byte that the encoding does not define is an error, never a replacement character.

use std::io::BufRead;

use encoding_rs::{Decoder, DecoderResult, Encoding};
use indicatif::ProgressBar;

use super::input::Input;
use crate::files::error::{FileError, Position};

/// The longest record. The server's limit for a stored row is lower.
pub(super) const RECORD_BYTES_MAX: usize = 256 << 20;

/// Reads text in pieces that do not cross the end of a line.
pub(super) struct TextReader {
    bytes: Box<dyn BufRead>,
    decoder: Decoder,
    /// Decoded text, of which `start` bytes are consumed.
    text: String,
    start: usize,
    /// The decoder has reached an invalid byte, which follows `text`.
    is_malformed: bool,
    is_at_end: bool,
    /// The line of the next piece, from 1.
    pub(super) line: u64,
}

impl TextReader {
    pub(super) fn new(
        input: &Input,
        encoding: &'static Encoding,
        bar: &ProgressBar,
    ) -> Result<Self, FileError> {
        Ok(Self {
            bytes: input.reader(bar).map_err(FileError::unreadable)?,
            decoder: encoding.new_decoder_with_bom_removal(),
            text: String::new(),
            start: 0,
            is_malformed: false,
            is_at_end: false,
            line: 1,
        })
    }

    /// Appends the next piece: the rest of a line with its end, or a part of a long line. Returns whether there
    /// is one.
    pub(super) fn read_piece(&mut self, out: &mut String) -> Result<bool, FileError> {
        // A CR needs the character after it.
        while matches!(self.rest(), "" | "\r") && !self.is_at_end && !self.is_malformed {
            self.decode()?;
        }
        let rest = self.rest().as_bytes();
        let end = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
        let (length, ends_line) = match end.map(|at| (at, rest.get(at..).unwrap_or_default())) {
            None if rest.is_empty() && self.is_malformed => return Err(self.malformed()),
            None => (rest.len(), false),
            Some((at, [b'\r', b'\n', ..])) => (at + 2, true),
            Some((at @ 1.., [b'\r'])) => (at, false),
            Some((at, _)) => (at + 1, true),
        };
        out.push_str(self.rest().get(..length).unwrap_or_default());
        self.start += length;
        self.line += u64::from(ends_line);
        Ok(length > 0)
    }

    /// Replaces `out` with the next line and its end. Returns whether there is one.
    pub(super) fn read_line(&mut self, out: &mut String) -> Result<bool, FileError> {
        let line = self.line;
        out.clear();
        while self.line == line && self.read_piece(out)? {
            check_length(out.len(), line)?;
        }
        Ok(!out.is_empty())
    }

    fn rest(&self) -> &str {
        self.text.get(self.start..).unwrap_or_default()
    }

    fn decode(&mut self) -> Result<(), FileError> {
        self.text.drain(..std::mem::take(&mut self.start));
        let bytes = self.bytes.fill_buf().map_err(FileError::unreadable)?;
        self.is_at_end = bytes.is_empty();
        let room = self
            .decoder
            .max_utf8_buffer_length_without_replacement(bytes.len());
        self.text.reserve(room.unwrap_or_default());
        let (result, read) = self.decoder.decode_to_string_without_replacement(
            bytes,
            &mut self.text,
            self.is_at_end,
        );
        self.bytes.consume(read);
        self.is_malformed = matches!(result, DecoderResult::Malformed(..));
        Ok(())
    }

    fn malformed(&self) -> FileError {
        let name = self.decoder.encoding().name();
        let problem =
            format!("the text is not valid {name}\nName the file's encoding with --encoding.");
        FileError::At(Position::Line(self.line), problem)
    }
}

/// Refuses a record that begins on `line` and has grown beyond [`RECORD_BYTES_MAX`].
pub(super) fn check_length(bytes: usize, line: u64) -> Result<(), FileError> {
    if bytes <= RECORD_BYTES_MAX {
        return Ok(());
    }
    let problem = format!(
        "the record is longer than {} MiB\nLook for a quote or a bracket that is not closed.",
        RECORD_BYTES_MAX >> 20
    );
    Err(FileError::At(Position::Line(line), problem))
}
