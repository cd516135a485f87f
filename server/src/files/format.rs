//! The file formats, the names that imply them, and the options that import and export share.

use std::path::Path;

use clap::ValueEnum;

use super::error::FileError;

/// The delimiters that an import detects.
pub(super) const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];

/// A file format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Format {
    Csv,
    #[value(alias = "json")]
    Jsonl,
    Parquet,
}

impl Format {
    /// The format that a file's name implies.
    pub(super) fn of_name(path: &Path) -> Option<Self> {
        match extension(path).as_str() {
            "csv" | "tsv" | "tab" => Some(Self::Csv),
            "jsonl" | "ndjson" | "json" => Some(Self::Jsonl),
            "parquet" => Some(Self::Parquet),
            _ => None,
        }
    }

    /// Refuses the first flag that is given, since none of them applies to this format.
    pub(super) fn refuse(self, flags: &[(&str, bool)]) -> Result<(), FileError> {
        let name = match self {
            Self::Csv => "CSV",
            Self::Jsonl => "JSON lines",
            Self::Parquet => "Parquet",
        };
        match flags.iter().find(|(_, is_given)| *is_given) {
            Some((flag, _)) => Err(FileError::Invalid(format!(
                "{flag} does not apply to {name}"
            ))),
            None => Ok(()),
        }
    }
}

/// Whether the name ends in `.gz`.
pub(super) fn is_gzip_name(path: &Path) -> bool {
    path.extension()
        .is_some_and(|last| last.eq_ignore_ascii_case("gz"))
}

/// The file's name without `.gz`.
pub(super) fn inner_name(path: &Path) -> &Path {
    let name = if is_gzip_name(path) {
        path.file_stem()
    } else {
        path.file_name()
    };
    Path::new(name.unwrap_or_default())
}

/// The extension before any `.gz`, in lower case.
pub(super) fn extension(path: &Path) -> String {
    let extension = inner_name(path).extension().unwrap_or_default();
    extension.to_string_lossy().to_lowercase()
}

/// The character between the whole part of a number and its fraction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum DecimalMark {
    Point,
    Comma,
}

impl DecimalMark {
    pub(super) fn character(self) -> char {
        match self {
            Self::Point => '.',
            Self::Comma => ',',
        }
    }

    /// The value of `--decimal`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Point => "point",
            Self::Comma => "comma",
        }
    }

    pub(super) fn other(self) -> Self {
        match self {
            Self::Point => Self::Comma,
            Self::Comma => Self::Point,
        }
    }
}

/// Parses the value of `--delimiter`.
pub(super) fn delimiter(text: &str) -> Result<char, String> {
    match text.parse() {
        _ if text == "tab" || text == "\\t" => Ok('\t'),
        Ok('"' | '\r' | '\n') | Err(_) => {
            Err("give `tab`, or one character other than a quote".to_owned())
        }
        Ok(character) => Ok(character),
    }
}
