//! [`ParquetSource`]: the rows of a Parquet file, and the SQL type of each of its columns.
//!
//! Arrow's reader loses part of two types by default. `INT96` timestamps overflow as nanoseconds, so they are
//! read as microseconds. Of an `INTERVAL` it reads either the months or the rest, so a second reader adds the
//! months. It also reads nothing from a file whose footer counts no rows, as some early writers left it, so the
//! count is taken from the row groups.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field as ArrowField, IntervalUnit, Schema, TimeUnit};
use indicatif::ProgressBar;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder,
};
use parquet::basic::{ConvertedType, LogicalType, Type as PhysicalType};
use parquet::errors::ParquetError;
use parquet::file::metadata::{FileMetaData, ParquetMetaData};
use pontoon_sql::backup::parquet_batch_rows;
use pontoon_sql::types::Oid;
use serde_json::Value;

use super::values::values;
use crate::files::column_type::{BUILT_IN_OIDS_END, OID_KEY, TYPMOD_KEY};
use crate::files::error::{FileError, Position, shown};
use crate::files::import::input::Input;
use crate::files::import::options::ImportOptions;
use crate::files::import::record::{Cell, DeclaredType, Field, Record, Source, Visitor};
use crate::files::report::Amount;

/// A batch ends at the first of these limits, if the rows of its row group have equal sizes.
const BATCH_ROWS: usize = 1_024;
const BATCH_BYTES: usize = 4 << 20;

/// What a column's values mean beyond their Arrow type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Annotation {
    None,
    /// The strings are JSON documents.
    Json,
    Uuid,
    Int96,
    Interval,
}

/// A Parquet file.
pub(in crate::files::import) struct ParquetSource<'a> {
    file: File,
    options: &'a ImportOptions,
    metadata: ArrowReaderMetadata,
    fields: Vec<Field>,
    annotations: Vec<Annotation>,
}

fn damaged(error: impl std::error::Error + Send + Sync + 'static) -> FileError {
    FileError::Io(
        "read the file as Parquet".to_owned(),
        io::Error::other(error),
    )
}

/// The file's metadata, with the sum of the row groups as its count of rows.
fn counted_metadata(file: &File) -> Result<ArrowReaderMetadata, ParquetError> {
    let stored = ArrowReaderMetadata::load(file, ArrowReaderOptions::new())?;
    let (footer, groups) = (
        stored.metadata().file_metadata(),
        stored.metadata().row_groups(),
    );
    let rows = (groups.iter()).fold(0_i64, |sum, group| sum.saturating_add(group.num_rows()));
    let footer = FileMetaData::new(
        footer.version(),
        rows,
        footer.created_by().map(str::to_owned),
        footer.key_value_metadata().cloned(),
        footer.schema_descr_ptr(),
        footer.column_orders().cloned(),
    );
    let counted = Arc::new(ParquetMetaData::new(footer, groups.to_vec()));
    ArrowReaderMetadata::try_new(counted, ArrowReaderOptions::new())
}

impl<'a> ParquetSource<'a> {
    pub(in crate::files::import) fn open(
        input: Input,
        options: &'a ImportOptions,
    ) -> Result<Self, FileError> {
        let file = input.into_file().map_err(FileError::unreadable)?;
        let metadata = counted_metadata(&file).map_err(damaged)?;
        let (mut fields, mut annotations) = (Vec::new(), Vec::new());
        for (at, field) in metadata.schema().fields().iter().enumerate() {
            let exported = exported_type(field);
            let annotation = match &exported {
                Some(DeclaredType::BuiltIn { oid, .. })
                    if [Oid::JSON, Oid::JSONB].contains(&Oid(*oid)) =>
                {
                    Annotation::Json
                }
                _ => annotation(&metadata, at, field)?,
            };
            let name = match annotation {
                Annotation::Json => "jsonb".to_owned(),
                Annotation::Uuid => "uuid".to_owned(),
                _ => type_name(field.data_type()),
            };
            let declared = exported.or(Some(DeclaredType::Named(name)));
            fields.push(Field {
                declared,
                is_named: true,
                ..Field::new(field.name(), at)
            });
            annotations.push(annotation);
        }
        Ok(Self {
            file,
            options,
            metadata,
            fields,
            annotations,
        })
    }

    /// A reader of the columns in `mask` of one row group, which reads those with `annotation` as another type.
    fn reader(
        &self,
        (group, batch_rows): (usize, usize),
        mask: ProjectionMask,
        annotation: Annotation,
        read_as: &DataType,
    ) -> Result<ParquetRecordBatchReader, ParquetError> {
        let fields = self
            .metadata
            .schema()
            .fields()
            .iter()
            .zip(&self.annotations);
        let mut leaves = self.metadata.parquet_schema().columns().iter();
        let fields = fields.map(|(field, own)| {
            map_leaves(field, &mut |leaf| {
                let is_int96 = leaves
                    .next()
                    .is_some_and(|own| own.physical_type() == PhysicalType::INT96);
                match *own == annotation && (is_int96 || annotation != Annotation::Int96) {
                    true => read_as.clone(),
                    false => leaf.clone(),
                }
            })
        });
        let options =
            ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(Vec::from_iter(fields))));
        let metadata = match self.annotations.contains(&annotation) {
            true => ArrowReaderMetadata::try_new(Arc::clone(self.metadata.metadata()), options)?,
            false => self.metadata.clone(),
        };
        let builder =
            ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.try_clone()?, metadata);
        builder
            .with_projection(mask)
            .with_row_groups(vec![group])
            .with_batch_size(batch_rows)
            .build()
    }

    /// The values of each column. `months` has the same rows of the interval columns.
    fn columns(
        &self,
        batch: &RecordBatch,
        months: Option<&RecordBatch>,
    ) -> Result<Vec<Vec<Value>>, FileError> {
        let mut months = months.into_iter().flat_map(RecordBatch::columns);
        let mut columns = Vec::new();
        for (array, annotation) in batch.columns().iter().zip(&self.annotations) {
            let mut column = values(array).map_err(damaged)?;
            let own_months = (*annotation == Annotation::Interval)
                .then(|| months.next())
                .flatten();
            let mut own_months = own_months
                .map(|array| values(array))
                .transpose()
                .map_err(damaged)?
                .into_iter()
                .flatten();
            for value in &mut column {
                match (annotation, value, own_months.next()) {
                    (_, Value::String(rest), Some(Value::String(months))) => {
                        *rest = format!("{months} {rest}")
                    }
                    (Annotation::Uuid, Value::String(bytes), _) => *bytes = hyphenated(bytes),
                    _ => {}
                }
            }
            columns.push(column);
        }
        Ok(columns)
    }

    /// Visits the rows of a row group. `row` counts the rows of the file so far.
    fn scan_group(
        &self,
        group: usize,
        row: &mut u64,
        bar: &ProgressBar,
        visit: &mut Visitor<'_>,
    ) -> Result<ControlFlow<()>, FileError> {
        let file = Arc::new(self.file.try_clone().map_err(FileError::unreadable)?);
        let rows = parquet_batch_rows(
            &file,
            self.metadata.metadata().row_group(group),
            BATCH_BYTES,
        );
        let part = (group, rows.map_err(damaged)?.min(BATCH_ROWS));
        let micros = DataType::Timestamp(TimeUnit::Microsecond, None);
        let batches = self
            .reader(part, ProjectionMask::all(), Annotation::Int96, &micros)
            .map_err(damaged)?;
        let intervals = self
            .annotations
            .iter()
            .enumerate()
            .filter(|(_, own)| **own == Annotation::Interval);
        let mask =
            ProjectionMask::roots(self.metadata.parquet_schema(), intervals.map(|(at, _)| at));
        let months = DataType::Interval(IntervalUnit::YearMonth);
        let months = self
            .annotations
            .contains(&Annotation::Interval)
            .then(|| self.reader(part, mask, Annotation::Interval, &months));
        let mut months = months.transpose().map_err(damaged)?.into_iter().flatten();
        for batch in batches {
            let (batch, months) = (
                batch.map_err(damaged)?,
                months.next().transpose().map_err(damaged)?,
            );
            let mut columns = Vec::from_iter(
                self.columns(&batch, months.as_ref())?
                    .into_iter()
                    .map(Vec::into_iter),
            );
            for _ in 0..batch.num_rows() {
                *row += 1;
                let cells =
                    columns
                        .iter_mut()
                        .zip(&self.annotations)
                        .map(|(column, annotation)| {
                            match (column.next().unwrap_or_default(), annotation) {
                                (Value::String(document), Annotation::Json) => Cell::Text(document),
                                (value, _) => Cell::typed(value, self.options),
                            }
                        });
                if visit(Record {
                    position: Position::Row(*row),
                    cells: cells.collect(),
                })? == ControlFlow::Break(())
                {
                    return Ok(ControlFlow::Break(()));
                }
            }
            bar.set_position(*row);
        }
        Ok(ControlFlow::Continue(()))
    }
}

impl Source for ParquetSource<'_> {
    fn scan(&mut self, bar: &ProgressBar, visit: &mut Visitor<'_>) -> Result<(), FileError> {
        let mut row = 0;
        for group in 0..self.metadata.metadata().num_row_groups() {
            let before = row;
            if self.scan_group(group, &mut row, bar, visit)?.is_break() {
                break;
            }
            let (read, stated) = (
                row - before,
                self.metadata.metadata().row_group(group).num_rows(),
            );
            if u64::try_from(stated) != Ok(read) {
                let problem =
                    format!("a row group has {read} rows, but its metadata counts {stated}");
                return Err(damaged(ParquetError::General(problem)));
            }
        }
        Ok(())
    }

    fn fields(&self) -> &[Field] {
        &self.fields
    }

    fn amount(&self) -> Amount {
        let rows = self.metadata.metadata().file_metadata().num_rows();
        Amount::Rows(rows.try_into().unwrap_or_default())
    }
}

/// The type that `pontoon export` has recorded.
fn exported_type(field: &ArrowField) -> Option<DeclaredType> {
    let oid = field
        .metadata()
        .get(OID_KEY)?
        .parse()
        .ok()
        .filter(|oid| *oid < BUILT_IN_OIDS_END)?;
    let typmod = field.metadata().get(TYPMOD_KEY)?.parse().ok()?;
    Some(DeclaredType::BuiltIn { oid, typmod })
}

/// The annotation of the top-level column `at`.
fn annotation(
    metadata: &ArrowReaderMetadata,
    at: usize,
    field: &ArrowField,
) -> Result<Annotation, FileError> {
    let (schema, mut nested) = (metadata.parquet_schema(), Annotation::None);
    let leaves = schema.columns().iter().enumerate();
    for (_, leaf) in leaves.filter(|(leaf, _)| schema.get_column_root_idx(*leaf) == at) {
        let is_interval = leaf.converted_type() == ConvertedType::INTERVAL;
        return Ok(match leaf.logical_type_ref() {
            _ if field.data_type().is_nested() && is_interval => {
                let name = shown(field.name());
                return Err(FileError::Invalid(format!(
                    "the field {name} has intervals within a list or a structure, which cannot be read\n\
                     Write them to the file as text."
                )));
            }
            _ if field.data_type().is_nested() => {
                if leaf.physical_type() == PhysicalType::INT96 {
                    nested = Annotation::Int96;
                }
                continue;
            }
            _ if is_interval => Annotation::Interval,
            _ if leaf.physical_type() == PhysicalType::INT96 => Annotation::Int96,
            Some(LogicalType::Uuid) => Annotation::Uuid,
            _ if leaf.converted_type() == ConvertedType::JSON => Annotation::Json,
            _ => Annotation::None,
        });
    }
    Ok(nested)
}

/// A field with other types at its leaves, which are visited in the order of the file's columns.
fn map_leaves(field: &ArrowField, map: &mut dyn FnMut(&DataType) -> DataType) -> Arc<ArrowField> {
    use DataType as T;
    let mapped = match field.data_type() {
        T::List(element) => T::List(map_leaves(element, map)),
        T::LargeList(element) => T::LargeList(map_leaves(element, map)),
        T::ListView(element) => T::ListView(map_leaves(element, map)),
        T::LargeListView(element) => T::LargeListView(map_leaves(element, map)),
        T::FixedSizeList(element, length) => T::FixedSizeList(map_leaves(element, map), *length),
        T::Map(entries, is_sorted) => T::Map(map_leaves(entries, map), *is_sorted),
        T::Struct(fields) => T::Struct(fields.iter().map(|own| map_leaves(own, map)).collect()),
        leaf => map(leaf),
    };
    Arc::new(field.clone().with_data_type(mapped))
}

/// The SQL type that holds every value of an Arrow type.
fn type_name(data_type: &DataType) -> String {
    use DataType as T;
    let name = match data_type {
        T::Boolean => "boolean",
        T::Int8 | T::Int16 | T::UInt8 => "smallint",
        T::Int32 | T::UInt16 => "integer",
        T::Int64 | T::UInt32 => "bigint",
        T::UInt64 => "numeric(20,0)",
        T::Float16 | T::Float32 => "real",
        T::Float64 => "double precision",
        T::Decimal32(precision, scale)
        | T::Decimal64(precision, scale)
        | T::Decimal128(precision, scale)
        | T::Decimal256(precision, scale) => {
            return format!("numeric({precision},{scale})");
        }
        T::Date32 | T::Date64 => "date",
        T::Time32(_) | T::Time64(_) => "time",
        T::Timestamp(_, None) => "timestamp",
        T::Timestamp(_, Some(_)) => "timestamptz",
        T::Duration(_) | T::Interval(_) => "interval",
        T::Binary | T::LargeBinary | T::BinaryView | T::FixedSizeBinary(_) => "bytea",
        T::Dictionary(_, values) => return type_name(values),
        // The lists within a list may differ in length, which the rows of an array may not.
        T::List(element) | T::LargeList(element) | T::FixedSizeList(element, _)
            if !element.data_type().is_nested() =>
        {
            return type_name(element.data_type()) + "[]";
        }
        nested if nested.is_nested() => "jsonb",
        _ => "text",
    };
    name.to_owned()
}

/// The usual text of a UUID, from the text of its bytes.
fn hyphenated(bytes: &str) -> String {
    let mut text = String::new();
    for (at, digit) in bytes.trim_start_matches("\\x").chars().enumerate() {
        text.extend([8, 12, 16, 20].contains(&at).then_some('-'));
        text.push(digit);
    }
    text
}
