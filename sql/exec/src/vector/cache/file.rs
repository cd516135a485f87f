//! [`ChunkFile`]: a chunk as a Parquet file of one row group, with a column for each position and the keys last.
//!
//! The footer stays in memory. The `parquet` crate writes no page checksums; the temporary file checks each read.

use std::io::Cursor;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use bytes::Bytes;
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder,
};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::basic::{Compression, Encoding};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::reader::{ChunkReader, Length};
use parquet::schema::types::ColumnPath;

use super::chunk::{BATCH_ROWS, Batches, KEYS};
use super::segments::{Segments, Stored};

/// A column with more bytes of distinct values continues without a dictionary.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;

pub(super) struct ChunkFile {
    stored: Stored,
    metadata: ArrowReaderMetadata,
}

impl ChunkFile {
    /// Writes `parts`, each with the same rows of all columns.
    pub(super) fn write(parts: Vec<Vec<ArrayRef>>, segments: &Segments) -> Result<Self> {
        let columns = parts.first().into_iter().flatten().enumerate();
        let schema = Arc::new(Schema::new(Vec::from_iter(columns.map(|(at, column)| {
            Field::new(at.to_string(), column.data_type().clone(), true)
        }))));
        let options = ArrowWriterOptions::new()
            .with_properties(properties(&schema))
            .with_skip_arrow_metadata(true);
        let mut bytes = Vec::new();
        let mut writer =
            ArrowWriter::try_new_with_options(&mut bytes, Arc::clone(&schema), options)?;
        for columns in parts {
            writer.write(&RecordBatch::try_new(Arc::clone(&schema), columns)?)?;
        }
        let metadata = ArrowReaderMetadata::try_new(
            Arc::new(writer.close()?),
            ArrowReaderOptions::new().with_schema(schema),
        )?;
        Ok(Self {
            stored: segments
                .store(&bytes)
                .map_err(|error| ParquetError::General(error.to_string()))?,
            metadata,
        })
    }

    /// The columns at the ascending `positions`, which may end with [`KEYS`].
    pub(super) fn read(&self, positions: &[usize]) -> Result<Vec<Batches>> {
        let numbers = Vec::from_iter(positions.iter().map(|position| {
            if *position == KEYS {
                self.metadata.schema().fields().len().saturating_sub(1)
            } else {
                *position
            }
        }));
        let fetched = Fetched(
            numbers
                .iter()
                .map(|number| self.fetch(*number))
                .collect::<Result<_>>()?,
        );
        let reader =
            ParquetRecordBatchReaderBuilder::new_with_metadata(fetched, self.metadata.clone())
                .with_projection(ProjectionMask::leaves(
                    self.metadata.parquet_schema(),
                    numbers,
                ))
                .with_batch_size(BATCH_ROWS)
                .build()?;
        let mut columns = vec![Vec::new(); positions.len()];
        for batch in reader {
            for (batches, array) in columns.iter_mut().zip(batch?.columns()) {
                // A view refers to its whole page, even if all values are inline.
                batches.push(
                    array
                        .as_binary_view_opt()
                        .map_or_else(|| Arc::clone(array), |views| Arc::new(views.gc())),
                );
            }
        }
        Ok(columns.into_iter().map(Batches::from).collect())
    }

    /// The offset and the bytes of a column.
    fn fetch(&self, number: usize) -> Result<(u64, Bytes)> {
        let column = self
            .row_groups()
            .first()
            .and_then(|group| group.columns().get(number));
        let (start, length) = column.ok_or_else(misplaced)?.byte_range();
        let bytes = self
            .stored
            .read(start, usize::try_from(length)?)
            .map_err(|error| ParquetError::General(error.to_string()))?;
        Ok((start, bytes))
    }

    pub(super) fn row_groups(&self) -> &[RowGroupMetaData] {
        self.metadata.metadata().row_groups()
    }

    /// Reads the statistics of the column at `position` from [`Self::row_groups`].
    pub(super) fn statistics(&self, position: usize) -> Option<StatisticsConverter<'_>> {
        let field = self.metadata.schema().fields().get(position)?;
        let converter =
            StatisticsConverter::from_column_index(position, field, self.metadata.parquet_schema())
                .ok()?;
        Some(converter.with_missing_null_counts_as_zero(false))
    }

    /// The bytes of its footer.
    pub(super) fn memory(&self) -> usize {
        self.metadata.metadata().memory_size()
    }

    /// Whether it keeps much more disk space in use than its own.
    pub(super) fn pins_much_space(&self) -> bool {
        self.stored.pins_much_space()
    }
}

/// Whether files have the minimum and maximum of such columns.
pub(super) fn has_statistics(ty: &DataType) -> bool {
    is_integral(ty) || *ty == DataType::Utf8
}

fn is_integral(ty: &DataType) -> bool {
    matches!(
        ty,
        DataType::Int16
            | DataType::Int32
            | DataType::Int64
            | DataType::Date32
            | DataType::Timestamp(..)
    )
}

fn properties(schema: &SchemaRef) -> WriterProperties {
    let mut properties = WriterProperties::builder()
        .set_max_row_group_row_count(None)
        .set_compression(Compression::LZ4_RAW)
        .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_offset_index_disabled(true);
    for (number, field) in schema.fields().iter().enumerate() {
        let path = || ColumnPath::from(field.name().as_str());
        if has_statistics(field.data_type()) {
            properties = properties.set_column_statistics_enabled(path(), EnabledStatistics::Chunk);
        }
        let encoding = match field.data_type() {
            ty if is_integral(ty) => Encoding::DELTA_BINARY_PACKED,
            _ if number + 1 == schema.fields().len() => Encoding::DELTA_BYTE_ARRAY,
            _ => continue,
        };
        properties = properties
            .set_column_dictionary_enabled(path(), false)
            .set_column_encoding(path(), encoding)
            .set_column_compression(path(), Compression::UNCOMPRESSED);
    }
    properties.build()
}

fn misplaced() -> ParquetError {
    ParquetError::General("a column lies outside its file".into())
}

/// Some columns of a file with their offsets, ascending.
struct Fetched(Vec<(u64, Bytes)>);

impl Fetched {
    /// The rest of the column at `offset`.
    fn rest(&self, offset: u64) -> Result<Bytes> {
        let below = self
            .0
            .partition_point(|(start, _)| *start <= offset)
            .checked_sub(1);
        let (start, bytes) = below
            .and_then(|number| self.0.get(number))
            .ok_or_else(misplaced)?;
        Ok(bytes.slice(usize::try_from(offset - start)?.min(bytes.len())..))
    }
}

impl Length for Fetched {
    fn len(&self) -> u64 {
        self.0
            .last()
            .map_or(0, |(start, bytes)| start + bytes.len() as u64)
    }
}

impl ChunkReader for Fetched {
    type T = Cursor<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T> {
        self.rest(start).map(Cursor::new)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        let rest = self.rest(start)?;
        (length <= rest.len())
            .then(|| rest.slice(..length))
            .ok_or_else(misplaced)
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::BinaryArray;
    use arrow::compute::concat;
    use pontoon_types::arrow::build_array;
    use pontoon_types::testing::FixedContext;
    use pontoon_types::{Datum, Oid, PgType};

    use super::*;
    use crate::spill::SpillFiles;

    const SAMPLES: &[(Oid, &[&str])] = &[
        (Oid::BOOL, &["t", "f"]),
        (Oid::INT2, &["-32768", "32767"]),
        (Oid::INT4, &["-2147483648", "2147483647", "0"]),
        (
            Oid::INT8,
            &["-9223372036854775808", "9223372036854775807", "1"],
        ),
        (Oid::OID, &["4294967295", "1"]),
        (Oid::FLOAT4, &["NaN", "-0", "1.5"]),
        (Oid::FLOAT8, &["-Infinity", "NaN", "-0"]),
        (Oid::DATE, &["infinity", "-infinity", "2020-02-29"]),
        (Oid::TIME, &["24:00", "00:00:00.000001"]),
        (Oid::TIMETZ, &["10:00+02"]),
        (
            Oid::TIMESTAMPTZ,
            &["infinity", "-infinity", "1999-01-01 10:00"],
        ),
        (Oid::INTERVAL, &["1 year -2 days 3 s"]),
        (Oid::TEXT, &["", "größer als zwölf Bytes"]),
        (
            Oid::NUMERIC,
            &["1.50", "NaN", "-123456789012345678901234567890.123"],
        ),
        (Oid::BYTEA, &["\\xff00", ""]),
    ];

    fn file_of(rows: usize) -> (ChunkFile, Vec<ArrayRef>) {
        let column = |(oid, texts): &(Oid, &[&str])| {
            let values = texts.iter().map(|text| {
                pontoon_types::io::input(text, PgType::new(*oid), &FixedContext::UTC).unwrap()
            });
            let values = Vec::from_iter(values.chain([Datum::Null]));
            build_array(
                *oid,
                Vec::from_iter(values.iter().cycle().take(rows)).into_iter(),
            )
            .unwrap()
        };
        let keys: ArrayRef = Arc::new(BinaryArray::from_iter_values(
            (0..rows).map(usize::to_be_bytes),
        ));
        let columns = Vec::from_iter(SAMPLES.iter().map(column).chain([keys]));
        let parts = [(0, 5), (5, rows - 5)].map(|(from, length)| {
            Vec::from_iter(columns.iter().map(|column| column.slice(from, length)))
        });
        (
            ChunkFile::write(parts.into(), &Segments::new(SpillFiles::in_memory())).unwrap(),
            columns,
        )
    }

    #[test]
    fn every_representation_is_read_as_written() {
        let (file, columns) = file_of(BATCH_ROWS + 10);
        let read = file
            .read(&Vec::from_iter((0..SAMPLES.len()).chain([KEYS])))
            .unwrap();
        assert_eq!(read.len(), columns.len());
        for (batches, written) in read.iter().zip(&columns) {
            assert_eq!(
                Vec::from_iter(batches.iter().map(Array::len)),
                [BATCH_ROWS, 10]
            );
            assert_eq!(&concat(&[&batches[0], &batches[1]]).unwrap(), written);
        }
    }
}
