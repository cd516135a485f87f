//! [`RowReader`]: splits text into rows by a [`Dialect`], and allows spaces around a quoted field.
//!
//! The csv crate does not serve here: it does not tell `""` from an empty field, which is NULL, and it accepts a
//! quote that is never closed, so that one field swallows the following rows.

use clap::ValueEnum;
use encoding_rs::Encoding;
use indicatif::ProgressBar;

use crate::files::error::{FileError, Position, shown};
use crate::files::import::input::Input;
use crate::files::import::options::ImportOptions;
use crate::files::import::text::{TextReader, check_length};

/// How a file writes a value that has a delimiter, a quote or a line break.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(in crate::files::import) enum Dialect {
    /// In quotes, within which a quote is doubled.
    Csv,
    /// In quotes, within which a backslash precedes a quote or a backslash; \N is NULL.
    Backslash,
    /// Not at all: quotes and backslashes are text.
    Plain,
    /// After a backslash, as COPY and MySQL write text; \N is NULL.
    Copy,
}

/// What splits a line into fields.
#[derive(Clone, Copy, Debug)]
pub(super) struct Syntax {
    pub(super) delimiter: char,
    pub(super) dialect: Dialect,
}

/// A field without its quotes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RawField {
    pub(super) text: String,
    pub(super) is_quoted: bool,
}

impl RawField {
    const NULL: Self = Self {
        text: String::new(),
        is_quoted: false,
    };
}

/// A row, which may span several lines.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) line: u64,
    pub(super) fields: Vec<RawField>,
}

impl Row {
    /// The fields without the spaces around them.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> + Clone {
        self.fields.iter().map(|field| field.text.trim())
    }

    /// The fields that are not empty.
    pub(super) fn filled(&self) -> impl Iterator<Item = &str> + Clone {
        self.texts().filter(|text| !text.is_empty())
    }

    pub(super) fn is_blank(&self) -> bool {
        self.filled().next().is_none()
    }

    /// The number of fields up to the last that is not empty.
    pub(super) fn extent(&self) -> usize {
        self.fields
            .iter()
            .rposition(|field| !field.text.trim().is_empty())
            .map_or(0, |at| at + 1)
    }

    /// The values, for a message.
    pub(super) fn shown(&self) -> String {
        shown(&Vec::from_iter(self.filled()).join(", "))
    }

    pub(super) fn error(&self, problem: String) -> FileError {
        FileError::At(Position::Line(self.line), problem)
    }
}

/// Reads rows. It leaves out the lines of `--skip-lines` and those above `--header-line` without parsing them.
pub(super) struct RowReader<'a> {
    reader: TextReader,
    delimiter: char,
    dialect: Dialect,
    options: &'a ImportOptions,
    line: String,
}

impl<'a> RowReader<'a> {
    pub(super) fn new(
        (input, encoding): (&Input, &'static Encoding),
        Syntax { delimiter, dialect }: Syntax,
        options: &'a ImportOptions,
        bar: &ProgressBar,
    ) -> Result<Self, FileError> {
        let reader = TextReader::new(input, encoding, bar)?;
        Ok(Self {
            reader,
            delimiter,
            dialect,
            options,
            line: String::new(),
        })
    }

    pub(super) fn next_row(&mut self) -> Result<Option<Row>, FileError> {
        loop {
            let line = self.reader.line;
            if !self.reader.read_line(&mut self.line)? {
                return Ok(None);
            }
            let is_skipped = Some(line) < self.options.header_line
                || self.options.skip_lines.contains(&line)
                || (line == 1 && declared_delimiter(&self.line).is_some());
            if !is_skipped {
                return self.split(line).map(Some);
            }
        }
    }

    /// The line on which the next row begins.
    pub(super) fn next_line(&self) -> u64 {
        self.reader.line
    }

    fn rest(&self, at: usize) -> &str {
        self.line.get(at..).unwrap_or_default()
    }

    /// The offset of the first character from `at` on that is not a space.
    fn skip_spaces(&self, at: usize) -> usize {
        let rest = self
            .rest(at)
            .trim_start_matches(|c| c == ' ' && c != self.delimiter);
        self.line.len() - rest.len()
    }

    fn split(&mut self, line: u64) -> Result<Row, FileError> {
        let (mut row, mut at) = (
            Row {
                line,
                fields: Vec::new(),
            },
            0,
        );
        if self.dialect == Dialect::Copy {
            return self.split_escaped(row);
        }
        loop {
            let start = self.skip_spaces(at);
            let is_quoted = self.dialect != Dialect::Plain && self.rest(start).starts_with('"');
            let mut text = String::new();
            if is_quoted {
                let end = self.read_quoted(start + 1, &row, &mut text)?;
                at = self.skip_spaces(end);
            }
            let rest = self.rest(at).trim_end_matches(['\r', '\n']);
            let end = rest.split_once(self.delimiter);
            let plain = end.map_or(rest, |(plain, _)| plain);
            if is_quoted && !plain.is_empty() {
                return Err(row.error(format!(
                    "the quoted text {} is followed by {}\n\
                     A quote within quotes must be doubled, unless --dialect says otherwise. If the line is not a \
                     row, leave it out with --skip-lines {line}.",
                    shown(&text),
                    shown(plain)
                )));
            }
            text.push_str(plain);
            let is_null = self.dialect == Dialect::Backslash && !is_quoted && text == "\\N";
            row.fields.push(match is_null {
                true => RawField::NULL,
                false => RawField { text, is_quoted },
            });
            if end.is_none() {
                return Ok(row);
            }
            at += plain.len() + self.delimiter.len_utf8();
        }
    }

    /// Splits by COPY's text format. Each value counts as quoted, since its spaces and its emptiness are meant.
    fn split_escaped(&mut self, mut row: Row) -> Result<Row, FileError> {
        let (mut text, mut is_null) = (String::new(), false);
        let field = |text: String, is_null: bool| match is_null && text == "N" {
            true => RawField::NULL,
            false => RawField {
                text,
                is_quoted: true,
            },
        };
        loop {
            let content = self.line.trim_end_matches(['\r', '\n']);
            let (mut characters, mut continues) = (content.chars(), false);
            while let Some(character) = characters.next() {
                if character == self.delimiter {
                    let ended = field(std::mem::take(&mut text), std::mem::take(&mut is_null));
                    row.fields.push(ended);
                } else if character != '\\' {
                    text.push(character);
                } else if let Some(escaped) = characters.next() {
                    is_null = escaped == 'N' && text.is_empty();
                    text.push(unescaped(escaped).unwrap_or(escaped));
                } else {
                    // MySQL writes a line break after a backslash.
                    text.push_str(self.rest(content.len()));
                    continues = true;
                }
            }
            check_length(text.len(), row.line)?;
            if !continues || !self.reader.read_line(&mut self.line)? {
                let is_blank = row.fields.is_empty() && text.is_empty();
                row.fields.push(match is_blank {
                    true => RawField::NULL,
                    false => field(text, is_null),
                });
                return Ok(row);
            }
        }
    }

    /// Reads from after an opening quote. Returns the offset after the closing one, in the line that is current then.
    fn read_quoted(
        &mut self,
        mut at: usize,
        row: &Row,
        text: &mut String,
    ) -> Result<usize, FileError> {
        loop {
            let has_escapes = self.dialect == Dialect::Backslash;
            let is_special = |c: char| c == '"' || (has_escapes && c == '\\');
            let Some((part, after)) = self.rest(at).split_once(is_special) else {
                text.push_str(self.rest(at));
                check_length(text.len(), row.line)?;
                if !self.reader.read_line(&mut self.line)? {
                    return Err(
                        row.error(format!("the quote before {} is never closed", shown(text)))
                    );
                }
                at = 0;
                continue;
            };
            text.push_str(part);
            let is_escape = self.rest(at + part.len()).starts_with('\\');
            at += part.len() + 1;
            if is_escape {
                let escaped = after.chars().next().filter(|c| matches!(c, '"' | '\\'));
                text.push(escaped.unwrap_or('\\'));
                at += usize::from(escaped.is_some());
                continue;
            }
            if !after.starts_with('"') {
                return Ok(at);
            }
            text.push('"');
            at += 1;
        }
    }
}

/// The character that COPY or MySQL writes as a backslash and `letter`.
pub(super) fn unescaped(letter: char) -> Option<char> {
    Some(match letter {
        'b' => '\u{8}',
        't' => '\t',
        'n' => '\n',
        'v' => '\u{b}',
        'f' => '\u{c}',
        'r' => '\r',
        '0' => '\0',
        '\\' => '\\',
        _ => return None,
    })
}

/// The delimiter that a first line such as `sep=;` declares for Excel.
pub(super) fn declared_delimiter(line: &str) -> Option<char> {
    let line = line.trim_end_matches(['\r', '\n']).trim_matches('"');
    line.strip_prefix("sep=")?.parse().ok()
}
