//! COPY ... FROM STDIN.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::decode::{BYTE_ORDER_MARK, BinaryDecoder, Decoder, Record, Tuple};
use super::options::{CopyFormat, CopyOptions, Header};
use crate::bind::stored::position_columns;
use crate::bind::tree::{Column, Expr};
use crate::bind::{BindContext, Binder};
use crate::catalog::desc::{CatalogSnapshot, ColumnDesc, Relation, TableDesc};
use crate::catalog::names;

use crate::ddl::column_default;
use crate::engine::cancel::Interrupts;
use crate::engine::node::virtual_table;
use crate::engine::run::{Runner, dependency_rows};
use crate::error::{SqlError, SqlState};
use crate::eval;
use crate::exec::vector::batch_size::BATCH_BYTES;
use crate::exec::write::ByPosition;
use crate::exec::{self, ExecContext};
use crate::parse::statement::Name;
use crate::result::{CopySink, Outcome};
use crate::types::backend::Progress;
use crate::types::{Datum, io, typmod};

/// Rows inserted at once.
const BATCH_ROWS: usize = 4_096;
/// Rows between two interrupt checks; the client may send large chunks.
const CHECK_ROWS: u64 = 64;
/// Longest text of a line in a message.
const SHOWN_BYTES_MAX: usize = 100;

/// Receives COPY data.
struct CopyIn {
    table: Arc<TableDesc>,
    /// Positions of the columns that the data has, in its order.
    columns: Vec<usize>,
    /// Position and default expression of each other column that has a default.
    defaults: Vec<(usize, Expr)>,
    /// Position and expression of each generated column.
    generated: Vec<(usize, Expr)>,
    /// The WHERE clause.
    filter: Option<Expr>,
    options: CopyOptions,
    context: ExecContext,
    interrupts: Interrupts,
    decoder: Decoder,
    binary: BinaryDecoder,
    header_seen: bool,
    /// For messages: the line number and the text (empty in the binary format) of each of `rows`.
    lines: Vec<(u64, String)>,
    /// Rows awaiting insertion, without dropped and hidden columns.
    rows: Vec<Vec<Datum>>,
    /// Bytes of `rows`.
    rows_bytes: usize,
    /// Binary tuples read so far; the line number in messages.
    tuples: u64,
    /// Rows inserted so far.
    count: u64,
    /// Bytes received so far.
    bytes: u64,
    /// Rows that the WHERE clause has rejected.
    excluded: u64,
}

/// Truncates input text for a message.
fn shown(text: &str) -> String {
    let mut end = SHOWN_BYTES_MAX.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    let head = text.get(..end).unwrap_or_default();
    if end < text.len() {
        format!("{head}...")
    } else {
        head.to_owned()
    }
}

fn format_error(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

impl CopyIn {
    /// The name of the table's column at `position`.
    fn name(&self, position: usize) -> &str {
        self.table
            .columns
            .get(position)
            .map_or("", |c| c.name.as_str())
    }

    /// Adds a hint to the error of a record, if the record shows a mistake in the options.
    fn with_cause(&self, error: SqlError, record: &Record) -> SqlError {
        let (raw, columns) = (&record.raw, self.columns.len());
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
    fn header(&self, record: &Record) -> Result<(), SqlError> {
        if self.options.header != Header::Match {
            return Ok(());
        }
        let context = |e: SqlError| {
            self.with_cause(e, record).with_context(format!(
                "COPY {}, line 1: \"{}\"",
                self.table.name,
                shown(&record.raw)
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

    /// Converts a text or CSV record, other than the header, to a row and buffers it.
    fn record(&mut self, record: Record) -> Result<(), SqlError> {
        if self.options.header != Header::No && !std::mem::replace(&mut self.header_seen, true) {
            return self.header(&record);
        }
        let at_line = |e: SqlError| {
            self.with_cause(e, &record).with_context(format!(
                "COPY {}, line {}: \"{}\"",
                self.table.name,
                record.line,
                shown(&record.raw)
            ))
        };
        if record.width() > self.columns.len() {
            return Err(at_line(format_error(
                "extra data after last expected column",
            )));
        }
        if let Some(position) = self.columns.get(record.width()) {
            let message = format!("missing data for column \"{}\"", self.name(*position));
            return Err(at_line(format_error(message)));
        }
        let mut row = vec![Datum::Null; self.table.columns.len()];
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
            let Some(text) = text else { continue };
            let value = io::input(text, column.ty, self.context.eval.as_ref())
                .and_then(|v| typmod::apply(v, column.ty, false))
                .map_err(|e| {
                    self.with_cause(e, &record).with_context(format!(
                        "COPY {}, line {}, column {}: \"{}\"",
                        self.table.name,
                        record.line,
                        column.name,
                        shown(text)
                    ))
                })?;
            if let Some(place) = row.get_mut(*position) {
                *place = value;
            }
        }
        self.complete(row, record.line, record.raw)
    }

    /// Converts a binary tuple to a row and buffers it.
    fn tuple(&mut self, tuple: Tuple) -> Result<(), SqlError> {
        self.tuples += 1;
        let line = self.tuples;
        if tuple.len() != self.columns.len() {
            return Err(format_error(format!(
                "row field count is {}, expected {}",
                tuple.len(),
                self.columns.len()
            ))
            .with_context(format!("COPY {}, line {line}", self.table.name)));
        }
        let mut row = vec![Datum::Null; self.table.columns.len()];
        for (bytes, position) in tuple.iter().zip(&self.columns) {
            let (Some(bytes), Some(column)) = (bytes, self.table.columns.get(*position)) else {
                continue;
            };
            let value = io::receive(bytes, column.ty.oid, self.context.eval.as_ref())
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
        self.complete(row, line, String::new())
    }

    /// Fills in defaults and generated values, and buffers the row if it passes the WHERE clause.
    fn complete(&mut self, mut row: Vec<Datum>, line: u64, raw: String) -> Result<(), SqlError> {
        let eval = self.context.eval.as_ref();
        if line.is_multiple_of(CHECK_ROWS) {
            eval.check_cancelled()?;
        }
        for (position, expr) in &self.defaults {
            let value = eval::eval(expr, &eval::NoRow, eval, &[])?;
            if let Some(place) = row.get_mut(*position) {
                *place = value;
            }
        }
        for (position, expr) in &self.generated {
            let value = eval::eval(expr, &ByPosition(&row), eval, &[])?;
            if let Some(place) = row.get_mut(*position) {
                *place = value;
            }
        }
        if let Some(filter) = &self.filter
            && !eval::holds(filter, &ByPosition(&row), eval, &[])?
        {
            self.excluded += 1;
            return Ok(());
        }
        let mut columns = self.table.columns.iter();
        row.retain(|_| columns.next().is_some_and(ColumnDesc::is_live));
        self.rows_bytes += row.iter().map(Datum::memory).sum::<usize>();
        self.rows.push(row);
        self.lines.push((line, raw));
        Ok(())
    }

    async fn insert(&mut self, rows: &[Vec<Datum>]) -> Result<u64, SqlError> {
        loop {
            let attempt = exec::insert_rows(&self.table, rows, &self.context);
            match self.interrupts.run(Box::pin(attempt)).await {
                // The read timestamp advanced and nothing was written: retry with the same rows.
                Err(error) if exec::is_rerun(&error) => {}
                other => return other,
            }
        }
    }

    fn has_batch(&self) -> bool {
        self.rows.len() >= BATCH_ROWS || self.rows_bytes >= BATCH_BYTES
    }

    async fn flush(&mut self) -> Result<(), SqlError> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let rows = std::mem::take(&mut self.rows);
        self.rows_bytes = 0;
        let lines = std::mem::take(&mut self.lines);
        match self.insert(&rows).await {
            Ok(count) => {
                self.count += count;
                Ok(())
            }
            Err(error) if error.context.is_some() => Err(error),
            Err(error) if !is_caused_by_row(&error) => {
                // Some rows may already be written, so a row-by-row retry would report the wrong one.
                let last = lines.last().map_or(0, |(line, _)| *line);
                Err(error.with_context(format!("COPY {}, line {last}", self.table.name)))
            }
            Err(error) => {
                // The transaction fails in any case; find the row for the message.
                for (row, (line, raw)) in rows.into_iter().zip(lines) {
                    if let Err(found) = self.insert(&[row]).await {
                        let name = &self.table.name;
                        return Err(found.with_context(if raw.is_empty() {
                            format!("COPY {name}, line {line}")
                        } else {
                            format!("COPY {name}, line {line}: \"{}\"", shown(&raw))
                        }));
                    }
                }
                Err(error)
            }
        }
    }

    /// Decodes a chunk and inserts the full batches. `None` ends the input and inserts the rest.
    async fn consume_chunk(&mut self, chunk: Option<&[u8]>) -> Result<(), SqlError> {
        self.interrupts.check()?;
        if self.options.format == CopyFormat::Binary {
            let mut tuples = Vec::new();
            match chunk {
                Some(chunk) => self.binary.push(chunk, &mut tuples)?,
                None => self.binary.finish()?,
            }
            for tuple in tuples {
                self.tuple(tuple)?;
                if self.has_batch() {
                    self.flush().await?;
                }
            }
        } else {
            let mut records = Vec::new();
            let decoded = match chunk {
                Some(chunk) => self.decoder.push(chunk, &mut records),
                None => self.decoder.finish(&mut records),
            };
            for record in records {
                self.record(record)?;
                if self.has_batch() {
                    self.flush().await?;
                }
            }
            let line = self.decoder.line();
            decoded
                .map_err(|e| e.with_context(format!("COPY {}, line {line}", self.table.name)))?;
        }
        if chunk.is_none() {
            self.flush().await?;
        }
        self.bytes += chunk.map_or(0, |chunk| chunk.len() as u64);
        self.context
            .eval
            .report_progress(chunk.map(|_| Progress::Copy {
                table: self.table.oid,
                bytes: self.bytes,
                rows: self.count + self.rows.len() as u64,
                excluded: self.excluded,
            }));
        Ok(())
    }
}

/// Whether a row's values caused the error (SQLSTATE classes 22 and 23).
fn is_caused_by_row(error: &SqlError) -> bool {
    error.state.0.starts_with(b"22") || error.state.0.starts_with(b"23")
}

impl CopySink for CopyIn {
    /// The number of columns, and whether the format is binary.
    fn shape(&self) -> (usize, bool) {
        (
            self.columns.len(),
            self.options.format == CopyFormat::Binary,
        )
    }

    fn data<'a>(&'a mut self, chunk: &'a [u8]) -> BoxFuture<'a, Result<(), SqlError>> {
        let interrupts = self.interrupts.clone();
        Box::pin(async move { interrupts.scope(self.consume_chunk(Some(chunk))).await })
    }

    fn done(mut self: Box<Self>) -> BoxFuture<'static, Result<String, SqlError>> {
        Box::pin(async move {
            let interrupts = self.interrupts.clone();
            interrupts.scope(self.consume_chunk(None)).await?;
            interrupts
                .run(exec::integrity::run_actions_and_checks(&self.context))
                .await?;
            Ok(format!("COPY {}", self.count))
        })
    }
}

/// Positions of the columns that a COPY names; without a list, of all but the generated ones.
pub(crate) fn copy_columns(
    table: &TableDesc,
    names: &[sqlparser::ast::Ident],
) -> Result<Vec<usize>, SqlError> {
    if names.is_empty() {
        let plain = table.live_columns().filter(|(_, c)| c.generated.is_none());
        return Ok(plain.map(|(p, _)| p).collect());
    }
    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        let Some((position, column)) = table.live_columns().find(|(_, c)| c.name == name.value)
        else {
            return Err(SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!(
                    "column \"{}\" of relation \"{}\" does not exist",
                    name.value, table.name
                ),
            ));
        };
        if column.generated.is_some() {
            return Err(SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("column \"{}\" is a generated column", column.name),
            )
            .with_detail("Generated columns cannot be used in COPY."));
        }
        if positions.contains(&position) {
            return Err(SqlError::new(
                SqlState::DUPLICATE_COLUMN,
                format!("column \"{}\" specified more than once", column.name),
            ));
        }
        positions.push(position);
    }
    Ok(positions)
}

/// Resolves the table of a COPY. `direction` is relative to the table: "to" for COPY FROM, "from" for COPY
/// TO.
pub(crate) fn copied_table(
    catalog: &CatalogSnapshot,
    runner: &Runner,
    name: &Name,
    direction: &str,
) -> Result<Arc<TableDesc>, SqlError> {
    let (schema, relation) = names::split(catalog, name)?;
    match names::find(
        catalog,
        &runner.values.search_path,
        schema.as_deref(),
        &relation,
    ) {
        Some(Relation::Table(table)) if !table.is_materialized() => Ok(table),
        Some(other) => {
            let error = SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!(
                    "cannot copy {direction} {} \"{}\"",
                    other.kind_name(),
                    other.name()
                ),
            );
            Err(match (&other, direction) {
                (Relation::View(_), "from") => {
                    error.with_hint("Try the COPY (SELECT ...) TO variant.")
                }
                _ => error,
            })
        }
        None => Err(names::missing(
            catalog,
            "relation",
            schema.as_deref(),
            &relation,
        )),
    }
}

/// Starts COPY FROM STDIN in the transaction of `runner`.
pub(crate) fn copy_in(
    runner: &Runner,
    catalog: &Arc<CatalogSnapshot>,
    name: &Name,
    columns: &[sqlparser::ast::Ident],
    options: CopyOptions,
    filter: Option<&sqlparser::ast::Expr>,
) -> Result<Outcome, SqlError> {
    let table = copied_table(catalog, runner, name, "to")?;
    let positions = copy_columns(&table, columns)?;
    let eval = runner.eval(catalog);
    let path = Arc::clone(&runner.values.search_path);
    let row = position_columns(&table);
    let visible: Vec<Column> = row.iter().map(|(_, c)| c.clone()).collect();
    let cx = BindContext {
        catalog,
        search_path: &path,
        params: &[],
        eval: eval.as_ref(),
        virtual_table,
    };

    let generated = Binder::new(&cx).generated_values(&table, &row)?;
    let mut defaults = Vec::new();
    for (position, column) in table.live_columns() {
        if column.generated.is_none()
            && !positions.contains(&position)
            && let Some(default) = column_default(catalog, &path, eval.as_ref(), column)?
        {
            defaults.push((position, default));
        }
    }
    let filter = filter.map(|expr| {
        let clause = "COPY FROM WHERE conditions";
        Binder::new(&cx).condition_over_columns(expr, &table.name, &visible, clause, "WHERE")
    });
    let filter = filter.transpose()?;
    let mut context = runner.context(catalog, Arc::from([]));
    context.collect_events(&table);
    runner.shared.catalog.require_unchanged(&context.txn);
    let related = catalog.tables_of_write(&table);
    let descriptor_keys = Vec::from_iter(dependency_rows(catalog, &related, BTreeSet::new()));
    context.txn.narrow_catalog_dependencies(&descriptor_keys);
    Ok(Outcome::CopyIn(Box::new(CopyIn {
        columns: positions,
        defaults,
        generated,
        filter,
        decoder: Decoder::new(&options),
        binary: BinaryDecoder::default(),
        options,
        context,
        interrupts: runner.interrupts.clone(),
        header_seen: false,
        lines: Vec::new(),
        rows: Vec::new(),
        rows_bytes: 0,
        tuples: 0,
        count: 0,
        bytes: 0,
        excluded: 0,
        table,
    })))
}
