//! [`FileError`]: why an import or export failed, worded for the user.

use std::fmt;
use std::io;

use pontoon_client::WireError;

/// The characters of a value that a message shows.
const SHOWN_CHARS_MAX: usize = 60;

/// A place in the user's file, counted from 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Position {
    /// The line on which a record of a text file begins.
    Line(u64),
    /// A row of a Parquet file.
    Row(u64),
    /// A row of this file in a folder.
    RowOf(u64, &'static str),
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(number) => write!(f, "line {number}"),
            Self::Row(number) => write!(f, "row {number}"),
            Self::RowOf(number, file) => write!(f, "row {number} of {file}"),
        }
    }
}

/// A failure of a command. The first line of a message states the problem, and further lines the remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    /// The options, the file and the table do not fit together; the complete message.
    #[error("{0}")]
    Invalid(String),
    /// A record cannot be read, or the server refuses it.
    #[error("{0}: {1}")]
    At(Position, String),
    /// A file cannot be read or written; the action, as in `read books.csv`.
    #[error("cannot {0}: {1}")]
    Io(String, #[source] io::Error),
    /// The server refuses a statement, or the connection is lost. Nothing is committed.
    #[error("{}", explain_wire(.0))]
    Wire(#[from] WireError),
    /// The import may or may not be committed.
    #[error(
        "the outcome of the commit is unknown: {}\n\
         The table has all rows of the file or none. Look at it before you repeat the import.",
        explain_wire(.0)
    )]
    UnknownOutcome(#[source] WireError),
}

impl FileError {
    /// A failure to read the input.
    pub(super) fn unreadable(error: impl Into<io::Error>) -> Self {
        Self::Io("read the file".to_owned(), error.into())
    }

    /// A failure to write the output.
    pub(super) fn unwritable(error: impl Into<io::Error>) -> Self {
        Self::Io("write the file".to_owned(), error.into())
    }
}

fn explain_wire(error: &WireError) -> String {
    match error {
        WireError::Server(error) => error.explain(),
        other => other.to_string(),
    }
}

/// The start of a value in quotes, with control characters escaped.
pub(super) fn shown(text: &str) -> String {
    let mut shown = String::from('"');
    for character in text.chars().take(SHOWN_CHARS_MAX) {
        match character.is_control() {
            true => shown.extend(character.escape_debug()),
            false => shown.push(character),
        }
    }
    let is_cut = text.chars().nth(SHOWN_CHARS_MAX).is_some();
    shown + if is_cut { "...\"" } else { "\"" }
}

/// A number with its noun: `1 row`, `2 rows`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
