//! [`CsvSource`]: the rows below the header as records.
//!
//! An empty field is NULL and `""` is empty text, as in COPY. Empty rows and the spaces around unquoted values are
//! dropped and counted. A row of another width, a repeated header, and a last row of totals or remarks are errors,
//! unless the layout has rows that end early.

use std::ops::ControlFlow;

use encoding_rs::Encoding;
use indicatif::ProgressBar;

use super::header::is_value;
use super::layout::Layout;
use super::rows::{RawField, Row, RowReader};
use crate::files::error::{FileError, Position, counted};
use crate::files::format::DecimalMark;
use crate::files::import::input::Input;
use crate::files::import::options::ImportOptions;
use crate::files::import::record::{Cell, Field, Record, Source, Visitor};
use crate::files::report::{Amount, Report};
use crate::files::spreadsheet::{is_total_label, unwrap_formula};

/// What a scan has dropped or changed.
#[derive(Default)]
struct Tally {
    empty_rows: u64,
    short_rows: u64,
    trimmed_values: u64,
    formulas: u64,
}

/// A CSV file.
pub(in crate::files::import) struct CsvSource<'a> {
    input: Input,
    encoding: &'static Encoding,
    options: &'a ImportOptions,
    layout: Layout,
    fields: Vec<Field>,
    /// The file may be in the spreadsheet form, which starts with a byte-order mark.
    has_mark: bool,
    tally: Tally,
}

impl<'a> CsvSource<'a> {
    /// `expected` has the keys of the names that the header may have, unless the table is created.
    pub(in crate::files::import) fn open(
        input: Input,
        encoding: &'static Encoding,
        expected: Option<&[String]>,
        options: &'a ImportOptions,
        report: Report,
    ) -> Result<Self, FileError> {
        let layout = Layout::find((&input, encoding), expected, options, report)?;
        let texts = layout.header.iter().flat_map(Row::texts);
        let mut names = Vec::from_iter(
            texts.map(|text| unwrap_formula(text).unwrap_or_else(|| text.to_owned())),
        );
        names.resize(names.len().max(layout.width), String::new());
        Ok(Self {
            fields: names
                .iter()
                .enumerate()
                .map(|(at, name)| Field::new(name, at))
                .collect(),
            has_mark: Encoding::for_bom(&input.head).is_some(),
            input,
            encoding,
            options,
            layout,
            tally: Tally::default(),
        })
    }

    /// Whether the row has no value. `""` is one, unless the file quotes every field.
    fn is_empty(&self, row: &Row) -> bool {
        row.is_blank()
            && (self.layout.quotes_all || row.fields.iter().all(|field| !field.is_quoted))
    }

    /// A row may lack only fields without a name. A wider row than the header must be as wide as all others, or
    /// else a delimiter within a value has shifted its fields.
    fn check_width(&mut self, row: &Row) -> Result<(), FileError> {
        let (width, header) = (self.layout.width, self.layout.header.as_ref());
        let allowed = match header {
            Some(header) if width <= header.fields.len() => header.extent()..=header.fields.len(),
            _ => width..=width,
        };
        if allowed.contains(&row.fields.len()) {
            return Ok(());
        }
        let is_short = row.fields.len() < *allowed.start();
        let may_be_short = self.options.keep_short_rows || row.fields.len() > 1;
        if is_short && self.layout.has_short_rows && may_be_short {
            self.tally.short_rows += 1;
            return Ok(());
        }
        let advice = match is_short {
            true => "If its last values are missing, add --keep-short-rows.".to_owned(),
            false => format!(
                "A value with {:?} in it needs quotes.",
                self.layout.syntax.delimiter
            ),
        };
        Err(row.error(format!(
            "{} has {}, but {} expected\n\
             {advice} If the line is not a row, leave it out with --skip-lines {}.",
            row.shown(),
            counted(row.fields.len() as u64, "field"),
            if *allowed.end() == 1 {
                "1 is".to_owned()
            } else {
                format!("{} are", allowed.end())
            },
            row.line
        )))
    }

    fn refuse_odd(&self, row: &Row, looks_like: &str) -> Result<(), FileError> {
        match self.options.keep_odd_rows {
            true => Ok(()),
            false => Err(row.error(format!(
                "{} looks like {looks_like}\n\
                 Add --skip-lines {} to leave it out, or --keep-odd-rows to import it.",
                row.shown(),
                row.line
            ))),
        }
    }

    fn check_last(&self, row: &Row, follows_empty: bool) -> Result<(), FileError> {
        let first = row.texts().next().unwrap_or_default();
        if row.filled().next().is_some_and(is_total_label) && row.filled().any(is_value) {
            self.refuse_odd(row, "a row of totals")?;
        } else if follows_empty && row.extent() == 1 && self.fields.len() > 1 && !is_value(first) {
            self.refuse_odd(row, "a remark below the table")?;
        }
        Ok(())
    }

    fn cell(
        &mut self,
        RawField {
            mut text,
            is_quoted,
        }: RawField,
    ) -> Cell {
        // Plain CSV with the text `="a"` has it in quotes, and no byte-order mark.
        if let Some(value) = unwrap_formula(&text).filter(|_| self.has_mark || !is_quoted) {
            self.tally.formulas += 1;
            return if value.is_empty() {
                Cell::Null
            } else {
                Cell::Text(value)
            };
        }
        let trimmed = text.trim_matches([' ', '\t']);
        if !is_quoted && !self.options.keep_spaces && trimmed.len() < text.len() {
            self.tally.trimmed_values += 1;
            text = trimmed.to_owned();
        }
        match (text.is_empty() && (!is_quoted || self.layout.quotes_all))
            || self.options.is_null(&text)
        {
            true => Cell::Null,
            false => Cell::Spelled(text),
        }
    }

    fn record(&mut self, row: Row) -> Record {
        let cells = row
            .fields
            .into_iter()
            .map(|field| self.cell(field))
            .collect();
        Record {
            position: Position::Line(row.line),
            cells,
        }
    }
}

impl Source for CsvSource<'_> {
    fn scan(&mut self, bar: &ProgressBar, visit: &mut Visitor<'_>) -> Result<(), FileError> {
        self.tally = Tally::default();
        let mut reader = RowReader::new(
            (&self.input, self.encoding),
            self.layout.syntax,
            self.options,
            bar,
        )?;
        let header_line = self.layout.header.as_ref().map_or(0, |header| header.line);
        // A row is held back until it is known whether it is the last, with whether an empty row precedes it.
        let (mut held, mut follows_empty) = (None::<(Row, bool)>, false);
        while let Some(row) = reader.next_row()? {
            if row.line <= header_line {
                continue;
            }
            if !self.is_empty(&row) {
                self.check_width(&row)?;
            } else if !self.options.keep_empty_rows {
                self.tally.empty_rows += 1;
                follows_empty = true;
                continue;
            }
            let header = self.layout.header.as_ref();
            if header.is_some_and(|header| header.extent() > 1 && header.texts().eq(row.texts())) {
                self.refuse_odd(&row, "a repeated header")?;
            }
            if let Some((previous, _)) = held.replace((row, std::mem::take(&mut follows_empty)))
                && visit(self.record(previous))? == ControlFlow::Break(())
            {
                return Ok(());
            }
        }
        let Some((last, follows_empty)) = held else {
            return Ok(());
        };
        self.check_last(&last, follows_empty)?;
        visit(self.record(last)).map(drop)
    }

    fn fields(&self) -> &[Field] {
        &self.fields
    }

    fn amount(&self) -> Amount {
        Amount::Bytes(self.input.bytes)
    }

    fn usual_mark(&self) -> Option<DecimalMark> {
        match self.layout.syntax.delimiter {
            ',' => Some(DecimalMark::Point),
            ';' => Some(DecimalMark::Comma),
            _ => None,
        }
    }

    fn notes(&self) -> Vec<String> {
        let Tally {
            empty_rows,
            short_rows,
            trimmed_values,
            formulas,
        } = self.tally;
        let title = self
            .layout
            .title
            .as_ref()
            .zip(self.layout.header.as_ref())
            .map(|(title, header)| {
                format!(
                    "the header is line {}; the lines from {} to it are left out (--header-line)",
                    header.line,
                    title.shown()
                )
            });
        let counts = [
            (empty_rows, "left out", "empty row", " (--keep-empty-rows)"),
            (
                short_rows,
                "took NULL for the last fields of",
                "short row",
                "",
            ),
            (
                trimmed_values,
                "removed the spaces around",
                "value",
                " (--keep-spaces)",
            ),
            (formulas, "read the text within =\"...\" of", "value", ""),
        ];
        let counts = counts.into_iter().filter(|(count, ..)| *count > 0);
        let counts = counts
            .map(|(count, action, noun, flag)| format!("{action} {}{flag}", counted(count, noun)));
        let assumed = self.layout.notes.iter().cloned();
        assumed.chain(title).chain(counts).collect()
    }
}
