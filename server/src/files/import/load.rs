//! Runs an import: opens the file, plans the columns, and loads the rows in one transaction.
//!
//! Each record is one line of COPY data. So when the server names a line, one more scan finds its record, and no
//! table of line numbers is kept. After an error the caller drops the connection, which rolls back.
//!
//! The COPY is a job of the cluster. Only this process has the file, so it takes the job over itself: after a conflict
//! or the loss of its node it connects again and repeats the transaction.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use pontoon_client::{Client, ServerError, WireError};
use pontoon_sql::catalog::names::always_quoted;
use pontoon_sql::types::defined::catalog_text::string_literal;

use super::columns;
use super::csv::CsvSource;
use super::encoding;
use super::input::{Input, unpacked_name};
use super::json::JsonSource;
use super::options::ImportOptions;
use super::parquet::{FolderSource, ParquetSource};
use super::plan::{note_time_zone, plan, prepare_new_columns};
use super::reading::Reading;
use super::record::{Record, Source};
use super::survey::survey;
use super::table::{self, TableColumn};
use crate::files::column_type::table_name;
use crate::files::copy_text::write_field;
use crate::files::error::{FileError, Position, counted, shown};
use crate::files::format::{Format, inner_name};
use crate::files::report::Report;

/// COPY data is sent in pieces of about this size.
const PIECE_BYTES: usize = 128 << 10;
/// The most transactions of one import.
const ATTEMPTS_MAX: u32 = 5;
/// How long it tries to connect again.
const RECONNECT_TIME_MAX: Duration = Duration::from_secs(30);

/// Imports the file, and returns the summary for the user.
///
/// # Errors
/// Nothing is changed, unless the error is [`FileError::UnknownOutcome`]. The session is not usable afterwards.
pub(crate) fn import(
    client: &mut Client,
    connect: &dyn Fn() -> Option<Client>,
    options: &ImportOptions,
) -> Result<String, FileError> {
    let report = Report {
        is_quiet: options.quiet,
    };
    let input = (!options.file.is_dir()).then(|| Input::open(&options.file));
    let input = input.transpose()?;
    let table = table_name(client, &given_table(options)?)?;
    let existing = table::describe(client, &table)?.filter(|_| !options.create);
    if existing.is_none() && !options.create {
        return Err(FileError::Invalid(format!(
            "there is no table {table}\nName another with --table, or add --create."
        )));
    }
    let mut source = match input {
        Some(input) => open(input, existing.as_deref(), options, report)?,
        None => Box::new(FolderSource::open(options)?),
    };
    let bar = report.bar("reading", source.amount());
    let (profiles, records) = survey(source.as_mut(), &bar)?;
    drop(bar);
    source.notes().iter().for_each(|note| report.note(note));
    let mut assignments = columns::select(source.fields(), &profiles, options)?;
    let mut type_names = Vec::new();
    match &existing {
        // JSON lines without a record have no fields to match.
        Some(_) if records == 0 && assignments.is_empty() => {
            return Ok(format!("imported 0 rows into {table}\n"));
        }
        Some(columns) => {
            assignments = columns::match_columns(assignments, columns, options, report)?
        }
        None => type_names = prepare_new_columns(client, &mut assignments, options, report)?,
    }
    if assignments.is_empty() {
        return Err(FileError::Invalid(
            "the file has no field to import".to_owned(),
        ));
    }
    let readings = plan(
        &assignments,
        &mut type_names,
        source.usual_mark(),
        options,
        report,
    );
    note_time_zone(client, &assignments, &readings, report)?;
    let load = Load {
        copy: copy_statement(client, &table, &readings, options, records)?,
        table,
        readings,
        type_names: options.create.then_some(type_names),
        report,
    };
    let loaded = load.repeat(client, connect, source.as_mut());
    loaded.map_err(|error| locate(error, source.as_mut(), &load.readings))
}

/// The transaction of an import.
struct Load {
    table: String,
    copy: String,
    readings: Vec<Reading>,
    /// The types of the columns, if it creates the table.
    type_names: Option<Vec<Option<String>>>,
    report: Report,
}

/// Whether the transaction has rolled back for a reason that may pass.
fn may_pass(error: &FileError) -> bool {
    match error {
        FileError::Wire(WireError::Closed | WireError::Io(_)) => true,
        FileError::Wire(error) => matches!(
            error.code(),
            Some("40001" | "40P01" | "57P01" | "57P03" | "08006")
        ),
        _ => false,
    }
}

impl Load {
    /// Runs the transaction until it commits, or fails for good.
    fn repeat(
        &self,
        client: &mut Client,
        connect: &dyn Fn() -> Option<Client>,
        source: &mut dyn Source,
    ) -> Result<String, FileError> {
        for _ in 1..ATTEMPTS_MAX {
            let error = match self.run(client, source) {
                Err(error) if may_pass(&error) => error,
                ended => return ended,
            };
            let (note, began) = (format!("starting again after: {error}"), Instant::now());
            self.report.note(&note);
            *client = loop {
                std::thread::sleep(Duration::from_secs(1));
                match connect() {
                    Some(client) => break client,
                    None if began.elapsed() >= RECONNECT_TIME_MAX => return Err(error),
                    None => {}
                }
            };
        }
        self.run(client, source)
    }

    fn run(&self, client: &mut Client, source: &mut dyn Source) -> Result<String, FileError> {
        let (table, mut summary) = (&self.table, String::new());
        client.query("BEGIN")?;
        if let Some(type_names) = &self.type_names {
            summary = create_table(client, table, &self.readings, type_names)?;
        }
        let bar = self.report.bar("loading", source.amount());
        let rows = copy(client, &self.copy, source, &self.readings, &bar)?;
        commit(client)?;
        Ok(summary + &format!("imported {} into {table}\n", counted(rows, "row")))
    }
}

/// The COPY statement. It asks for a job unless the server is PostgreSQL.
fn copy_statement(
    client: &mut Client,
    table: &str,
    readings: &[Reading],
    options: &ImportOptions,
    records: u64,
) -> Result<String, FileError> {
    let columns = Vec::from_iter(readings.iter().map(|own| always_quoted(&own.column)));
    let statement = format!("COPY {table} ({}) FROM STDIN", columns.join(", "));
    let has_jobs = "SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'pontoon_internal'";
    if client.query(has_jobs)?.affected() == 0 {
        return Ok(statement);
    }
    let file = options.file.file_name().unwrap_or_default();
    let file = string_literal(&file.to_string_lossy());
    Ok(format!("{statement} (JOB {file}, JOB_ROWS {records})"))
}

/// The name of the table as SQL writes it.
fn given_table(options: &ImportOptions) -> Result<String, FileError> {
    let stem = inner_name(unpacked_name(&options.file))
        .file_stem()
        .unwrap_or_default();
    match (&options.table, table::sql_name(&stem.to_string_lossy())) {
        (Some(table), _) => Ok(table.clone()),
        (None, name) if name.is_empty() => {
            Err(FileError::Invalid("name the table with --table".to_owned()))
        }
        (None, name) => Ok(always_quoted(&name)),
    }
}

/// Opens the reader of the file's format. `existing` are the columns of the table, unless it is created.
pub(super) fn open<'a>(
    input: Input,
    existing: Option<&[TableColumn]>,
    options: &'a ImportOptions,
    report: Report,
) -> Result<Box<dyn Source + 'a>, FileError> {
    let format = options
        .format
        .map_or_else(|| input.format(&options.file), Ok)?;
    options.check(format)?;
    if format == Format::Parquet {
        return Ok(Box::new(ParquetSource::open(input, options)?));
    }
    let encoding = encoding::detect(&input, options.encoding, report)?;
    if format == Format::Jsonl {
        return Ok(Box::new(JsonSource::new(input, encoding, options)));
    }
    let expected = existing.map(|columns| columns::expected_keys(columns, options));
    Ok(Box::new(CsvSource::open(
        input,
        encoding,
        expected.as_deref(),
        options,
        report,
    )?))
}

/// Creates the table, and returns the statement.
fn create_table(
    client: &mut Client,
    table: &str,
    readings: &[Reading],
    type_names: &[Option<String>],
) -> Result<String, FileError> {
    let mut columns = Vec::new();
    for (reading, type_name) in readings.iter().zip(type_names.iter().flatten()) {
        let name = table_name(client, &always_quoted(&reading.column))?;
        columns.push(format!("    {name} {type_name}"));
    }
    let statement = format!("CREATE TABLE {table} (\n{}\n);\n", columns.join(",\n"));
    match client.extended(&statement, &[]) {
        Err(error) if error.code() == Some("42P07") => Err(FileError::Invalid(format!(
            "the table {table} exists\nLeave out --create to add the rows to it, or name another with --table."
        ))),
        created => Ok(created.map(|_| statement)?),
    }
}

/// Appends a record as a line of COPY data.
pub(super) fn write_row(
    record: &Record,
    readings: &[Reading],
    out: &mut Vec<u8>,
) -> Result<(), FileError> {
    for (at, reading) in readings.iter().enumerate() {
        let value = reading.convert(record.cell(reading.at));
        let value = value.map_err(|problem| FileError::At(record.position, problem))?;
        out.extend((at > 0).then_some(b'\t'));
        write_field(value.as_deref(), out);
    }
    out.push(b'\n');
    Ok(())
}

/// Sends all records, and returns the number of rows that the server has stored.
fn copy(
    client: &mut Client,
    statement: &str,
    source: &mut dyn Source,
    readings: &[Reading],
    bar: &ProgressBar,
) -> Result<u64, FileError> {
    client.begin_copy(statement)?;
    let mut piece = Vec::new();
    source.scan(bar, &mut |record| {
        write_row(&record, readings, &mut piece)?;
        if piece.len() >= PIECE_BYTES {
            client.write_copy(&piece)?;
            piece.clear();
        }
        Ok(ControlFlow::Continue(()))
    })?;
    client.write_copy(&piece)?;
    bar.set_message("committing");
    Ok(client.end_copy()?.affected())
}

fn commit(client: &mut Client) -> Result<(), FileError> {
    match client.query("COMMIT") {
        Ok(_) => Ok(()),
        // With these codes the server itself does not know the outcome.
        Err(WireError::Server(error))
            if error.severity == "ERROR" && !matches!(&*error.code, "08007" | "40003") =>
        {
            Err(WireError::Server(error).into())
        }
        Err(error) => Err(FileError::UnknownOutcome(error)),
    }
}

/// Adds the place in the file to an error of the server that one record has caused.
fn locate(error: FileError, source: &mut dyn Source, readings: &[Reading]) -> FileError {
    let FileError::Wire(WireError::Server(refusal)) = &error else {
        return error;
    };
    let (line, column) = copy_line(refusal).unwrap_or_default();
    let key = missing_key(refusal, readings);
    if line == 0 && key.is_none() {
        return error;
    }
    let (mut count, mut found): (u64, Option<Position>) = (0, None);
    // If the file cannot be read again, the server's error stands alone.
    let _ = source.scan(&ProgressBar::hidden(), &mut |record| {
        count += 1;
        let has_key = key.as_ref().is_some_and(|(columns, key)| {
            let values = columns
                .iter()
                .map(|reading| reading.convert(record.cell(reading.at)).ok().flatten());
            values
                .collect::<Option<Vec<_>>>()
                .is_some_and(|values| values.join(", ") == *key)
        });
        found = (count == line || has_key).then_some(record.position);
        Ok(found.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(())))
    });
    let column = column
        .map(|name| format!("column {}: ", shown(name)))
        .unwrap_or_default();
    match found {
        Some(position) => FileError::At(position, column + &refusal.explain()),
        None => error,
    }
}

/// The line and the column in a context such as `COPY books, line 7, column price: "x"`.
fn copy_line(error: &ServerError) -> Option<(u64, Option<&str>)> {
    let context = error
        .context
        .as_ref()?
        .lines()
        .find(|line| line.starts_with("COPY "))?;
    let (_, place) = context.split_once(", line ")?;
    let (place, _) = place.split_once(": \"").unwrap_or((place, ""));
    let (line, column) = place
        .split_once(", column ")
        .map_or((place, None), |(line, column)| (line, Some(column)));
    Some((line.parse().ok()?, column))
}

/// The columns and values in `Key (a, b)=(1, 2) is not present in ...`. A foreign key is checked after the last
/// row, so its error has no line.
fn missing_key<'a>(
    error: &'a ServerError,
    readings: &'a [Reading],
) -> Option<(Vec<&'a Reading>, &'a str)> {
    let detail = error.detail.as_ref().filter(|_| error.code == "23503")?;
    let (columns, rest) = detail.strip_prefix("Key (")?.split_once(")=(")?;
    let (values, _) = rest.rsplit_once(") is not present")?;
    let reading = |name: &str| {
        readings
            .iter()
            .find(|reading| reading.column == name.trim_matches('"'))
    };
    Some((
        columns.split(", ").map(reading).collect::<Option<_>>()?,
        values,
    ))
}
