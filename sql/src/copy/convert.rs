//! [`RowConverter`]: turns the records and tuples of COPY FROM into rows of the table, and names the line,
//! the column and the likely cause of what it rejects.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::Expr;
use pontoon_catalog::desc::TableDesc;
use pontoon_exec::write::{ByPosition, generate, null_row};
use pontoon_plan::eval;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, io, typmod};

use super::binary::Tuple;
use super::decode::{BYTE_ORDER_MARK, Record};
use super::format_error;
use super::options::{CopyOptions, Header, Verbosity};

/// Rows between two interrupt checks; the client may send large chunks.
const CHECK_ROWS: u64 = 64;
/// Longest text of a line in a message.
pub(super) const SHOWN_BYTES_MAX: usize = 100;

/// Builds rows that have a value for each of the table's columns, dropped and hidden ones included.
pub(super) struct RowConverter {
    pub(super) table: Arc<TableDesc>,
    /// Positions of the columns that the data has, in its order.
    pub(super) columns: Vec<usize>,
    /// Position and default expression of each other column that has a default.
    pub(super) defaults: Vec<(usize, Expr)>,
    /// Position and expression of each generated column.
    pub(super) generated: Vec<(usize, Expr)>,
    /// The WHERE clause.
    pub(super) filter: Option<Expr>,
    pub(super) options: CopyOptions,
    pub(super) eval: Arc<dyn EvalContext>,
    pub(super) header_seen: bool,
    /// Each row is inserted before the next one is converted.
    pub(super) is_row_by_row: bool,
    /// Rows that the WHERE clause has rejected.
    pub(super) excluded: u64,
    /// Rows that ON_ERROR has left out.
    pub(super) skipped: u64,
}

/// Truncates input text for a message.
pub(super) fn shown(text: &str) -> String {
    match text.get(..text.floor_char_boundary(SHOWN_BYTES_MAX)) {
        Some(head) if head.len() < text.len() => format!("{head}..."),
        _ => text.to_owned(),
    }
}

/// Converts the commonest fields in place: plain integers, and strings that fit. `None` leaves a field to the input
/// function and the typmod of its type, whose results are moved several times.
#[inline]
fn set_plain(place: &mut Datum, text: &str, ty: PgType) -> Option<()> {
    // The typmod of a string type is its length plus 4.
    let fits = || usize::try_from(ty.typmod).is_ok_and(|typmod| text.len() + 4 <= typmod);
    match ty.oid {
        Oid::INT4 => *place = Datum::Int4(text.parse().ok()?),
        Oid::INT8 => *place = Datum::Int8(text.parse().ok()?),
        Oid::TEXT => *place = Datum::Text(text.into()),
        Oid::VARCHAR | Oid::BPCHAR if fits() && !text.ends_with(' ') => {
            *place = Datum::Text(text.into())
        }
        _ => return None,
    }
    Some(())
}

impl RowConverter {
    /// The name of the table's column at `position`.
    fn name(&self, position: usize) -> &str {
        self.table
            .columns
            .get(position)
            .map_or("", |c| c.name.as_str())
    }

    /// Adds a hint to the error of a record, if the record shows a mistake in the options.
    fn with_cause(&self, error: SqlError, record: &Record<'_>) -> SqlError {
        let (raw, columns) = (record.raw, self.columns.len());
        let fits = |delimiter: char| {
            record.width() != columns && raw.split(delimiter).count() == columns && columns > 1
        };
        let delimiter = [(';', "';'"), (',', "','"), ('\t', "E'\\t'"), ('|', "'|'")]
            .into_iter()
            .find(|(c, _)| fits(*c));
        let is_name = |(field, position): (Option<&str>, &usize)| {
            field.is_some_and(|text| text.eq_ignore_ascii_case(self.name(*position)))
        };
        match delimiter {
            _ if error.hint.is_some() => error,
            Some((_, literal)) => error.with_hint(format!(
                "The line has the expected number of fields with DELIMITER {literal}."
            )),
            None if raw.is_empty() => error.with_hint("The line is empty. Remove it."),
            None if raw.starts_with(BYTE_ORDER_MARK) => error
                .with_hint("The line starts with a byte-order mark. Save the data without one."),
            None if !self.header_seen
                && record.line == 1
                && record.values().zip(&self.columns).any(is_name) =>
            {
                error.with_hint("The line holds column names. Skip it with the option HEADER.")
            }
            None => error,
        }
    }

    /// With HEADER MATCH, checks the header line against the column names.
    fn header(&self, record: &Record<'_>) -> Result<(), SqlError> {
        if self.options.header != Header::Match {
            return Ok(());
        }
        let context = |e: SqlError| {
            self.with_cause(e, record).with_context(format!(
                "COPY {}, line 1: \"{}\"",
                self.table.name,
                shown(record.raw)
            ))
        };
        if record.width() != self.columns.len() {
            return Err(context(format_error(format!(
                "wrong number of fields in header line: got {}, expected {}",
                record.width(),
                self.columns.len()
            ))));
        }
        for (i, (field, position)) in record.values().zip(&self.columns).enumerate() {
            let expected = self.name(*position);
            if field != Some(expected) {
                let got = match field {
                    Some(text) => format!("\"{text}\""),
                    None => format!("null value (\"{}\")", self.options.null),
                };
                return Err(context(format_error(format!(
                    "column name mismatch in header line field {}: got {got}, expected \
                     \"{expected}\"",
                    i + 1
                ))));
            }
        }
        Ok(())
    }

    /// Converts a text or CSV record to a row; `None` for the header and for a row that fails WHERE.
    pub(super) fn record(&mut self, record: &Record<'_>) -> Result<Option<Vec<Datum>>, SqlError> {
        if self.options.header != Header::No && !std::mem::replace(&mut self.header_seen, true) {
            return self.header(record).map(|()| None);
        }
        let at_line = |e: SqlError| {
            self.with_cause(e, record).with_context(format!(
                "COPY {}, line {}: \"{}\"",
                self.table.name,
                record.line,
                shown(record.raw)
            ))
        };
        // The row of a table without columns is an empty line.
        if record.width() > self.columns.len() && !record.raw.is_empty() {
            return Err(at_line(format_error(
                "extra data after last expected column",
            )));
        }
        if let Some(position) = self.columns.get(record.width()) {
            let message = format!("missing data for column \"{}\"", self.name(*position));
            return Err(at_line(format_error(message)));
        }
        let mut row = null_row(&self.table);
        for (i, (field, position)) in record.values().zip(&self.columns).enumerate() {
            let Some(column) = self.table.columns.get(*position) else {
                continue;
            };
            let text = match field {
                None if self.options.force_not_null.has(&column.name) => {
                    Some(self.options.null.as_str())
                }
                Some(text)
                    if record.is_quoted(i)
                        && text == self.options.null
                        && self.options.force_null.has(&column.name) =>
                {
                    None
                }
                other => other,
            };
            let (Some(text), Some(place)) = (text, row.get_mut(*position)) else {
                continue;
            };
            if set_plain(place, text, column.ty).is_some() {
                continue;
            }
            let value = io::input(text, column.ty, self.eval.as_ref());
            match value.and_then(|v| typmod::apply(v, column.ty, false)) {
                Ok(value) => *place = value,
                Err(error) => {
                    self.skip_or_fail(error, record, (&column.name, text))?;
                    self.skipped += 1;
                    return Ok(None);
                }
            }
        }
        if self.options.skipping.is_some() && self.skips_for_domain(&row, record)? {
            self.skipped += 1;
            return Ok(None);
        }
        self.complete(row, record.line)
    }

    /// Whether ON_ERROR leaves out a row because a domain refuses one of its values.
    fn skips_for_domain(&self, row: &[Datum], record: &Record<'_>) -> Result<bool, SqlError> {
        for (field, position) in record.values().zip(&self.columns) {
            if let Some(column) = self.table.columns.get(*position)
                && let (Some(domain), Some(value)) = (column.domain, row.get(*position..=*position))
                && let Err(error) = self.eval.user_code()?.check_domains(value, domain)
            {
                self.skip_or_fail(error, record, (&column.name, field.unwrap_or_default()))?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Succeeds if ON_ERROR leaves out the record, in which the `text` of a column has caused the error.
    fn skip_or_fail(
        &self,
        error: SqlError,
        record: &Record<'_>,
        (column, text): (&str, &str),
    ) -> Result<(), SqlError> {
        let (table, line, text) = (&self.table.name, record.line, shown(text));
        let context = format!("COPY {table}, line {line}, column {column}: \"{text}\"");
        let is_of_value = matches!(&error.state.0, [b'2', b'2' | b'3', ..] | [b'4', b'2', ..]);
        let Some(skipping) = self.options.skipping.filter(|_| is_of_value) else {
            return Err(self.with_cause(error, record).with_context(context));
        };
        self.eval.check_cancelled()?;
        if skipping.verbosity == Verbosity::Rows {
            self.notice(format!(
                "skipping row due to data type incompatibility at line {line} for column \"{column}\": \"{text}\""
            ))?;
        }
        if self.skipped < skipping.rows_max {
            return Ok(());
        }
        let message = format!(
            "skipped more than REJECT_LIMIT ({}) rows due to data type incompatibility",
            skipping.rows_max
        );
        Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_context(context))
    }

    fn notice(&self, message: String) -> Result<(), SqlError> {
        let notice = SqlError::notice(
            pontoon_base::error::Severity::Notice,
            SqlState::SUCCESSFUL_COMPLETION,
            message,
        );
        self.eval.session().map(|session| session.notice(notice))
    }

    /// Tells the client how many rows ON_ERROR has left out.
    pub(super) fn report_skipped(&self) -> Result<(), SqlError> {
        let rows = match (self.skipped, self.options.skipping.map(|own| own.verbosity)) {
            (0, _) | (_, Some(Verbosity::Silent)) => return Ok(()),
            (1, _) => "1 row was".to_owned(),
            (count, _) => format!("{count} rows were"),
        };
        self.notice(format!("{rows} skipped due to data type incompatibility"))
    }

    /// Converts the binary tuple number `line` to a row; `None` for one that fails WHERE.
    pub(super) fn tuple(
        &mut self,
        tuple: &Tuple,
        line: u64,
    ) -> Result<Option<Vec<Datum>>, SqlError> {
        if tuple.len() != self.columns.len() {
            return Err(format_error(format!(
                "row field count is {}, expected {}",
                tuple.len(),
                self.columns.len()
            ))
            .with_context(format!("COPY {}, line {line}", self.table.name)));
        }
        let mut row = null_row(&self.table);
        for (bytes, position) in tuple.iter().zip(&self.columns) {
            let (Some(bytes), Some(column)) = (bytes, self.table.columns.get(*position)) else {
                continue;
            };
            let value = io::receive(bytes, column.ty.oid, self.eval.as_ref())
                .and_then(|v| typmod::apply(v, column.ty, false))
                .map_err(|e| {
                    e.with_context(format!(
                        "COPY {}, line {line}, column {}",
                        self.table.name, column.name
                    ))
                })?;
            if let Some(place) = row.get_mut(*position) {
                *place = value;
            }
        }
        self.complete(row, line)
    }

    /// Fills in defaults and generated values, and applies the WHERE clause.
    fn complete(&mut self, mut row: Vec<Datum>, line: u64) -> Result<Option<Vec<Datum>>, SqlError> {
        let eval = self.eval.as_ref();
        if line.is_multiple_of(CHECK_ROWS) {
            eval.check_cancelled()?;
        }
        for (position, expr) in &self.defaults {
            let value = eval::eval(expr, &eval::NoRow, eval, &[])?;
            if let Some(place) = row.get_mut(*position) {
                *place = value;
            }
        }
        generate(&self.generated, &mut row, eval)?;
        if let Some(filter) = &self.filter
            && !eval::holds(filter, &ByPosition(&row), eval, &[])?
        {
            self.excluded += 1;
            return Ok(None);
        }
        Ok(Some(row))
    }
}
