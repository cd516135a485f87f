//! Runs an export: describes the query, streams its rows to the format's writer, and completes the file.

use std::collections::BTreeSet;
use std::io::{IsTerminal, stdout};

use pontoon_client::{Client, WireError};

use super::csv::CsvWriter;
use super::json::JsonWriter;
use super::options::ExportOptions;
use super::output::Output;
use super::parquet::ParquetWriter;
use super::writer::{FormatWriter, ResultColumn};
use crate::files::column_type::{ColumnType, number, table_name};
use crate::files::error::{FileError, counted, shown};
use crate::files::format::Format;
use crate::files::report::{Amount, Report};

/// The writers parse values in these styles, whatever the role's or the database's settings are. The time zone
/// stays, since the query may depend on it.
const PREPARATION: &str = "SET datestyle = ISO; SET intervalstyle = postgres; SET extra_float_digits = 3; \
    SET bytea_output = hex; BEGIN READ ONLY";

/// Exports the rows, and returns the summary for the user; it is empty if the rows go to standard output.
///
/// # Errors
/// A file of that name is unchanged. The session is not usable afterwards.
pub(crate) fn export(client: &mut Client, options: &ExportOptions) -> Result<String, FileError> {
    let (format, report) = (
        options.format()?,
        Report {
            is_quiet: options.quiet,
        },
    );
    let (query, amount) = match (&options.table, &options.query) {
        (Some(table), _) => {
            let table = table_name(client, table)?;
            (
                format!("SELECT * FROM {table}"),
                estimated_rows(client, &table)?,
            )
        }
        (None, query) => {
            let query = query.as_deref().unwrap_or_default();
            (
                query
                    .trim_end_matches(|c: char| c == ';' || c.is_whitespace())
                    .to_owned(),
                Amount::UnknownRows,
            )
        }
    };
    client.query(PREPARATION)?;
    let columns = describe(client, &query, format)?;
    let mut output = Output::create(options, format)?;
    // The line break ends a comment at the end of the query.
    client.begin_copy(&format!("COPY ({query}\n) TO STDOUT"))?;
    let mut writer: Box<dyn FormatWriter> = match format {
        Format::Csv => Box::new(
            CsvWriter::begin(columns, options, output.sink()).map_err(FileError::unwritable)?,
        ),
        Format::Jsonl => Box::new(JsonWriter::new(columns)),
        Format::Parquet => Box::new(ParquetWriter::new(columns, output.scratch_file()?)),
    };
    // A bar would be drawn between the rows.
    let is_quiet = options.quiet || (options.is_standard_output() && stdout().is_terminal());
    let (bar, mut rows) = (Report { is_quiet }.bar("exporting", amount), 0);
    while let Some(row) = client.read_copy()? {
        let row = str::from_utf8(&row).map_err(|error| WireError::Protocol(error.to_string()))?;
        writer
            .write_row(row, output.sink())
            .map_err(FileError::unwritable)?;
        rows += 1;
        bar.inc(1);
    }
    drop(bar);
    client.query("COMMIT")?;
    writer
        .finish(output.sink(), report)
        .map_err(FileError::unwritable)?;
    output.complete().map_err(FileError::unwritable)?;
    Ok(match options.is_standard_output() {
        true => String::new(),
        false => format!(
            "exported {} to {}\n",
            counted(rows, "row"),
            options.file.display()
        ),
    })
}

/// The rows of the table by its statistics.
fn estimated_rows(client: &mut Client, table: &str) -> Result<Amount, FileError> {
    let sql =
        "SELECT reltuples::int8 FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass($1)";
    let rows = client.extended(sql, &[Some(table)])?.rows;
    Ok(match rows.first().map_or(0, |row| number(row, 0)) {
        0 => Amount::UnknownRows,
        rows => Amount::Rows(rows),
    })
}

/// The columns of the query. The server refuses here a text that is not exactly one statement.
fn describe(
    client: &mut Client,
    query: &str,
    format: Format,
) -> Result<Vec<ResultColumn>, FileError> {
    let (mut columns, mut names) = (Vec::new(), BTreeSet::new());
    for column in client.describe(query)? {
        if !names.insert(column.name.clone()) && format != Format::Csv {
            let name = shown(&column.name);
            return Err(FileError::Invalid(format!(
                "two columns have the name {name}\nRename one with AS."
            )));
        }
        columns.push(ResultColumn {
            column_type: ColumnType::of(client, column.type_oid, column.typmod)?,
            name: column.name,
            oid: column.type_oid,
            typmod: column.typmod,
        });
    }
    match columns.is_empty() {
        true => Err(FileError::Invalid(
            "the query has no columns to export".to_owned(),
        )),
        false => Ok(columns),
    }
}
