//! Finds the [`Dialect`] of a file, from all its lines.
//!
//! One pass looks for quotes and backslashes. Only if it finds some does each dialect that they suggest read the
//! file. Another dialect than CSV wins only if it reads the file better, and a note says so.

use std::collections::BTreeMap;

use encoding_rs::Encoding;
use indicatif::ProgressBar;

use super::rows::{Dialect, RowReader, Syntax, unescaped};
use crate::files::error::{FileError, shown};
use crate::files::import::input::Input;
use crate::files::import::options::ImportOptions;
use crate::files::import::text::TextReader;
use crate::files::report::{Amount, Report};

/// The first field of each kind, as a note shows it.
#[derive(Default)]
struct Marks {
    opening_quote: Option<String>,
    quote_after_backslash: Option<String>,
    /// `\N`, or a doubled backslash.
    sign_of_copy: Option<String>,
    /// A backslash that COPY could have written, such as `\n`.
    escape: Option<String>,
    /// A backslash that COPY does not write.
    has_stray_backslash: bool,
    /// A field is `\N`.
    has_null: bool,
}

impl Marks {
    fn find(
        (input, encoding): (&Input, &'static Encoding),
        delimiter: char,
        report: Report,
    ) -> Result<Self, FileError> {
        let bar = report.bar("checking", Amount::Bytes(input.bytes));
        let mut reader = TextReader::new(input, encoding, &bar)?;
        let (mut marks, mut text, mut line) = (Self::default(), String::new(), reader.line);
        while reader.read_line(&mut text)? {
            if text.contains('\\') || (marks.opening_quote.is_none() && text.contains('"')) {
                for field in text.trim_end_matches(['\r', '\n']).split(delimiter) {
                    marks.add(field, line);
                }
            }
            line = reader.line;
        }
        Ok(marks)
    }

    fn add(&mut self, field: &str, line: u64) {
        let keep = |place: &mut Option<String>| {
            place.get_or_insert_with(|| format!("{} in line {line}", shown(field)));
        };
        if field.contains("\\\"") {
            keep(&mut self.quote_after_backslash);
        }
        if field.trim_start().starts_with('"') {
            // An export puts each value with a backslash in quotes.
            return keep(&mut self.opening_quote);
        } else if field == "\\N" {
            self.has_null = true;
            return keep(&mut self.sign_of_copy);
        }
        let mut characters = field.chars();
        while characters.any(|character| character == '\\') {
            match characters.next() {
                Some('\\') => keep(&mut self.sign_of_copy),
                Some(letter) if unescaped(letter).is_none() => self.has_stray_backslash = true,
                _ => keep(&mut self.escape),
            }
        }
    }
}

/// How badly a dialect reads the file. Less is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Misfit {
    has_failed: bool,
    /// The rows below any title whose width is not the most common one.
    uneven_rows: u64,
    rows_of_several_lines: u64,
}

fn misfit(
    file: (&Input, &'static Encoding),
    syntax: Syntax,
    options: &ImportOptions,
) -> Result<Misfit, FileError> {
    let mut reader = RowReader::new(file, syntax, options, &ProgressBar::hidden())?;
    let (mut misfit, mut widths) = (Misfit::default(), BTreeMap::<usize, u64>::new());
    loop {
        match reader.next_row() {
            Ok(Some(row)) if row.is_blank() || (widths.is_empty() && row.fields.len() == 1) => {}
            Ok(Some(row)) => {
                *widths.entry(row.fields.len()).or_default() += 1;
                misfit.rows_of_several_lines += u64::from(reader.next_line() > row.line + 1);
            }
            Ok(None) => break,
            Err(FileError::At(..)) => {
                misfit.has_failed = true;
                break;
            }
            Err(other) => return Err(other),
        }
    }
    misfit.uneven_rows = widths.values().sum::<u64>() - widths.values().max().unwrap_or(&0);
    Ok(misfit)
}

/// The dialect of a file with this delimiter, and a note on it.
pub(super) fn detect(
    file: (&Input, &'static Encoding),
    delimiter: char,
    options: &ImportOptions,
    report: Report,
) -> Result<(Dialect, Option<String>), FileError> {
    if let Some(dialect) = options.dialect {
        return Ok((dialect, None));
    }
    let marks = Marks::find(file, delimiter, report)?;
    let tried = |dialect| misfit(file, Syntax { delimiter, dialect }, options);
    let has_tabs = delimiter == '\t';
    let may_be_copy = has_tabs && !marks.has_stray_backslash;
    if let Some(sign) = marks.sign_of_copy.as_ref().filter(|_| may_be_copy)
        && tried(Dialect::Copy)?.uneven_rows == 0
    {
        // A path or a formula has doubled backslashes too.
        if !marks.has_null {
            return Err(FileError::Invalid(format!(
                "the backslashes of {sign} may be text, or escapes as COPY writes them\n\
                 Add --dialect csv to keep them, or --dialect copy to read \\\\ as one and \\t as a tab."
            )));
        }
        let note = format!(
            "backslashes are read as COPY writes them, with \\N for NULL, since the file has {sign} (--dialect)"
        );
        return Ok((Dialect::Copy, Some(note)));
    }
    let kept = marks.sign_of_copy.or(marks.escape.filter(|_| may_be_copy));
    let kept = kept.filter(|example| has_tabs || example.starts_with("\"\\N\""));
    let kept = kept.filter(|_| !options.is_null("\\N"));
    let kept =
        kept.map(|example| format!("a backslash is text, as in {example} (--dialect, --null)"));
    let rivals = [
        (
            Dialect::Backslash,
            marks.quote_after_backslash,
            "a backslash escapes a quote",
        ),
        (
            Dialect::Plain,
            marks.opening_quote.filter(|_| has_tabs),
            "a quote is text",
        ),
    ];
    let (mut chosen, mut least) = ((Dialect::Csv, kept), None);
    for (dialect, example, meaning) in rivals {
        let Some(example) = example else { continue };
        let to_beat = *match &mut least {
            Some(least) => least,
            unknown => unknown.insert(tried(Dialect::Csv)?),
        };
        if to_beat == Misfit::default() {
            break;
        }
        let own = tried(dialect)?;
        // The rows of a damaged CSV file would be cut at the line breaks within their values.
        if own < to_beat && !own.has_failed && (dialect != Dialect::Plain || own.uneven_rows == 0) {
            let note = format!("{meaning}, as in {example} (--dialect)");
            (chosen, least) = ((dialect, Some(note)), Some(own));
        }
    }
    Ok(chosen)
}
