//! [`ParquetWriter`]: Parquet with the column types that hold every value exactly.
//!
//! A Parquet file has one schema, but only the values tell the scale of a `numeric`, and whether a date is
//! infinite or an array has two dimensions. So the rows first go to a scratch file while each column is measured.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::properties::WriterProperties;

use super::arrays::{Measure, array};
use super::writer::{FormatWriter, ResultColumn, Sink};
use crate::files::column_type::{BUILT_IN_OIDS_END, OID_KEY, TYPMOD_KEY};
use crate::files::copy_text::fields;
use crate::files::error::shown;
use crate::files::report::{Amount, Report};

/// A batch ends at the first of these limits.
const BATCH_ROWS: usize = 4_096;
const BATCH_BYTES: usize = 8 << 20;
/// A row group is in memory until it has this size.
const ROW_GROUP_BYTES: usize = 64 << 20;

/// Writes Parquet.
pub(super) struct ParquetWriter {
    columns: Vec<(ResultColumn, Measure)>,
    scratch: BufWriter<File>,
    rows: u64,
}

impl ParquetWriter {
    pub(super) fn new(columns: Vec<ResultColumn>, scratch: File) -> Self {
        let columns = columns
            .into_iter()
            .map(|column| (column, Measure::default()));
        Self {
            columns: columns.collect(),
            scratch: BufWriter::new(scratch),
            rows: 0,
        }
    }

    fn schema(&self, report: Report) -> SchemaRef {
        let fields = self.columns.iter().map(|(column, measure)| {
            if let Some(value) = &measure.inexact {
                let name = shown(&column.name);
                report.note(&format!(
                    "the column {name} is text, since Parquet has no exact form for {value}"
                ));
            }
            if let Some(scale) = measure.padded_scale() {
                let name = shown(&column.name);
                report.note(&format!(
                    "the numbers of the column {name} get zeros up to {scale} decimals, since Parquet has one scale"
                ));
            }
            let data_type = measure
                .data_type(&column.column_type)
                .unwrap_or(DataType::Utf8);
            let metadata = [
                (OID_KEY, column.oid.to_string()),
                (TYPMOD_KEY, column.typmod.to_string()),
            ];
            let metadata = metadata
                .into_iter()
                .filter(|_| column.oid < BUILT_IN_OIDS_END);
            let metadata = metadata.map(|(key, value)| (key.to_owned(), value));
            Field::new(&column.name, data_type, true).with_metadata(metadata.collect())
        });
        Arc::new(Schema::new(Vec::from_iter(fields)))
    }
}

impl FormatWriter for ParquetWriter {
    fn write_row(&mut self, row: &str, _: &mut Sink<'_>) -> io::Result<()> {
        for ((column, measure), text) in self.columns.iter_mut().zip(fields(row)) {
            if let Some(text) = text {
                measure.add(&column.column_type, &text);
            }
        }
        self.rows += 1;
        self.scratch.write_all(row.as_bytes())
    }

    fn finish(&mut self, out: &mut Sink<'_>, report: Report) -> io::Result<()> {
        let schema = self.schema(report);
        let properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_max_row_group_bytes(Some(ROW_GROUP_BYTES));
        let mut writer = ArrowWriter::try_new(out, Arc::clone(&schema), Some(properties.build()))?;
        self.scratch.rewind()?;
        let mut scratch = BufReader::new(self.scratch.get_ref());
        let (bar, mut text) = (
            report.bar("writing", Amount::Rows(self.rows)),
            String::new(),
        );
        loop {
            let mut rows = 0;
            text.clear();
            while rows < BATCH_ROWS && text.len() < BATCH_BYTES && scratch.read_line(&mut text)? > 0
            {
                rows += 1;
            }
            if rows == 0 {
                return Ok(writer.close().map(drop)?);
            }
            writer.write(&batch(&schema, &text)?)?;
            bar.inc(rows as u64);
        }
    }
}

/// The batch of the COPY rows in `text`.
fn batch(schema: &SchemaRef, text: &str) -> io::Result<RecordBatch> {
    let mut columns: Vec<Vec<Option<Cow<'_, str>>>> = vec![Vec::new(); schema.fields().len()];
    for row in text.split_inclusive('\n') {
        columns
            .iter_mut()
            .zip(fields(row))
            .for_each(|(column, value)| column.push(value));
    }
    let arrays = schema.fields().iter().zip(&columns).map(|(field, column)| {
        let values = Vec::from_iter(column.iter().map(Option::as_deref));
        let problem = || {
            io::Error::other(format!(
                "a value of {} does not fit its type",
                shown(field.name())
            ))
        };
        array(field.data_type(), &values).ok_or_else(problem)
    });
    RecordBatch::try_new(Arc::clone(schema), arrays.collect::<io::Result<_>>()?)
        .map_err(io::Error::other)
}
