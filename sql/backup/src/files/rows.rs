//! The rows of a table as a Parquet file that other programs can read, and that gives the stored rows back exactly.
//!
//! The file has the table's columns in their order, then the hidden row id as `pontoon_row_id`. A type without a form
//! in Parquet is text. Where a column cannot hold a value exactly, or its text depends on the catalog, a further
//! column `pontoon_stored_ATTNUM` has the stored bytes.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, LargeBinaryArray, LargeBinaryBuilder,
    LargeStringBuilder, PrimitiveArray, RecordBatch,
};
use arrow::datatypes::{
    ArrowPrimitiveType, Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type,
    Int64Type, Time64MicrosecondType, TimestampMicrosecondType,
};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{ColumnDesc, TableDesc};
use pontoon_catalog::table::{Layout, key};
use pontoon_kv::{Key, KvBatch, Value};
use pontoon_types::numeric::{Numeric, ShortNumeric};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType, Representation, io, typmod};

use super::batch_size::parquet_batch_rows;
use super::target::damaged;

/// The most digits of a decimal that a 64-bit integer holds.
const DECIMAL_DIGITS_MAX: u8 = 18;
/// Bytes of the rows that are decoded at once, if their sizes are equal.
const BATCH_BYTES: usize = 2 << 20;
const BATCH_ROWS_MAX: usize = 8_192;
/// A column with more distinct bytes is written without a dictionary.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;

/// The form of a column in the file.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// The type of Parquet for this representation.
    Native(Representation),
    /// A decimal of this precision and scale. NaN is stored beside it.
    Decimal(u8, u8),
    /// Text that reads back as the same value.
    Printed,
    /// Text for people, and the stored bytes beside it.
    PrintedAndStored,
}

impl Form {
    fn of(ty: PgType, stored: Representation) -> Self {
        let (precision, scale) = typmod::numeric_parts(ty.typmod);
        match (ty.oid, u8::try_from(precision), u8::try_from(scale)) {
            (Oid::NUMERIC, Ok(precision @ 1..=DECIMAL_DIGITS_MAX), Ok(scale))
                if ty.typmod >= 0 && scale <= precision =>
            {
                Self::Decimal(precision, scale)
            }
            (Oid::NUMERIC | Oid::UUID, ..) => Self::Printed,
            (Oid::BOOL | Oid::INT2 | Oid::INT4 | Oid::INT8 | Oid::FLOAT4 | Oid::FLOAT8, ..)
            | (Oid::BYTEA | Oid::DATE | Oid::TIME | Oid::TIMESTAMP | Oid::TIMESTAMPTZ, ..) => {
                Self::Native(stored)
            }
            _ if matches!(stored, Representation::Text | Representation::Json) => {
                Self::Native(stored)
            }
            _ => Self::PrintedAndStored,
        }
    }
}

struct FileColumn {
    position: usize,
    desc: ColumnDesc,
    stored: Representation,
    form: Form,
}

/// Converts the rows of one table.
pub(crate) struct RowsCodec {
    table: Arc<TableDesc>,
    layout: Layout,
    columns: Vec<FileColumn>,
    eval: Arc<dyn EvalContext>,
}

fn primitive<T: ArrowPrimitiveType>(
    values: &[Datum],
    native: impl Fn(&Datum) -> Option<T::Native>,
) -> PrimitiveArray<T> {
    values.iter().map(native).collect()
}

/// The column of the `values` of one variant.
macro_rules! column {
    ($values:expr, $arrow:ty, $pattern:pat => $native:expr) => {
        primitive::<$arrow>($values, |value| match value {
            $pattern => Some($native),
            _ => None,
        })
    };
}

fn unscaled(value: &Datum, precision: u8, scale: u8) -> Option<i128> {
    let Datum::Numeric(value) = value else {
        return None;
    };
    let short = ShortNumeric::of(value).filter(|own| own.scale == u16::from(scale))?;
    (short.unscaled.unsigned_abs() < 10_u64.pow(precision.into())).then_some(short.unscaled.into())
}

impl FileColumn {
    fn stored_name(&self) -> String {
        format!("pontoon_stored_{}", self.desc.attnum)
    }

    fn encode(&self, values: &[Datum], eval: &dyn EvalContext) -> Result<ArrayRef, SqlError> {
        use Representation as R;
        // Other programs take the negated infinity for `-infinity`, which is one above the minimum.
        Ok(match self.form {
            Form::Native(R::Bool) => Arc::new(BooleanArray::from_iter(
                values.iter().map(|value| (!value.is_null()).then_some(matches!(value, Datum::Bool(true)))),
            )),
            Form::Native(R::Int2) => Arc::new(column!(values, Int16Type, Datum::Int2(v) => *v)),
            Form::Native(R::Int4) => Arc::new(column!(values, Int32Type, Datum::Int4(v) => *v)),
            Form::Native(R::Int8) => Arc::new(column!(values, Int64Type, Datum::Int8(v) => *v)),
            Form::Native(R::Float4) => Arc::new(column!(values, Float32Type, Datum::Float4(v) => *v)),
            Form::Native(R::Float8) => Arc::new(column!(values, Float64Type, Datum::Float8(v) => *v)),
            Form::Native(R::Date) => Arc::new(column!(values, Date32Type, Datum::Date(v) => (*v).max(-i32::MAX))),
            Form::Native(R::Time) => Arc::new(column!(values, Time64MicrosecondType, Datum::Time(v) => *v)),
            Form::Native(R::Timestamp | R::Timestamptz) => Arc::new(
                column!(values, TimestampMicrosecondType, Datum::Timestamp(v) | Datum::Timestamptz(v) => (*v).max(-i64::MAX))
                    .with_timezone_opt((self.stored == R::Timestamptz).then_some("+00:00")),
            ),
            Form::Native(R::Bytea) => Arc::new(LargeBinaryArray::from_iter(values.iter().map(|value| match value {
                Datum::Bytea(bytes) => Some(bytes),
                _ => None,
            }))),
            Form::Decimal(precision, scale) => Arc::new(
                primitive::<Decimal128Type>(values, |value| unscaled(value, precision, scale))
                    .with_precision_and_scale(precision, scale.cast_signed())
                    .map_err(SqlError::internal)?,
            ),
            Form::Native(_) | Form::Printed | Form::PrintedAndStored => {
                let (mut texts, mut text) = (LargeStringBuilder::new(), String::new());
                for value in values {
                    match value {
                        Datum::Null => texts.append_null(),
                        Datum::Text(own) | Datum::Json(own) => texts.append_value(own),
                        _ => {
                            text.clear();
                            io::output(value, self.desc.ty, eval, &mut text);
                            texts.append_value(&text);
                        }
                    }
                }
                Arc::new(texts.finish())
            }
        })
    }

    /// The column of stored bytes, if this one has one.
    fn encode_stored(
        &self,
        values: &[Datum],
        visible: &dyn Array,
    ) -> Result<Option<ArrayRef>, SqlError> {
        if !matches!(self.form, Form::Decimal(..) | Form::PrintedAndStored) {
            return Ok(None);
        }
        let (mut stored, mut bytes) = (LargeBinaryBuilder::new(), Vec::new());
        for (row, value) in values.iter().enumerate() {
            if value.is_null() || (self.form != Form::PrintedAndStored && visible.is_valid(row)) {
                stored.append_null();
                continue;
            }
            bytes.clear();
            self.stored.append(value, &mut bytes)?;
            stored.append_value(&bytes);
        }
        Ok(Some(Arc::new(stored.finish())))
    }

    /// `None` if the column has another type.
    fn decode(&self, column: &dyn Array, eval: &dyn EvalContext) -> Option<Vec<Datum>> {
        use Representation as R;
        fn datums<T: ArrowPrimitiveType>(
            column: &dyn Array,
            datum: impl Fn(T::Native) -> Datum,
        ) -> Option<Vec<Datum>> {
            Some(present(column.as_primitive_opt::<T>()?, datum))
        }
        fn present<T>(
            values: impl IntoIterator<Item = Option<T>>,
            datum: impl Fn(T) -> Datum,
        ) -> Vec<Datum> {
            Vec::from_iter(
                values
                    .into_iter()
                    .map(|value| value.map_or(Datum::Null, &datum)),
            )
        }
        let moment = |v| if v == -i64::MAX { i64::MIN } else { v };
        match self.form {
            Form::Native(R::Bool) => Some(present(column.as_boolean_opt()?, Datum::Bool)),
            Form::Native(R::Int2) => datums::<Int16Type>(column, Datum::Int2),
            Form::Native(R::Int4) => datums::<Int32Type>(column, Datum::Int4),
            Form::Native(R::Int8) => datums::<Int64Type>(column, Datum::Int8),
            Form::Native(R::Float4) => datums::<Float32Type>(column, Datum::Float4),
            Form::Native(R::Float8) => datums::<Float64Type>(column, Datum::Float8),
            Form::Native(R::Date) => datums::<Date32Type>(column, |v| {
                Datum::Date(if v == -i32::MAX { i32::MIN } else { v })
            }),
            Form::Native(R::Time) => datums::<Time64MicrosecondType>(column, Datum::Time),
            Form::Native(R::Timestamp) => {
                datums::<TimestampMicrosecondType>(column, |v| Datum::Timestamp(moment(v)))
            }
            Form::Native(R::Timestamptz) => {
                datums::<TimestampMicrosecondType>(column, |v| Datum::Timestamptz(moment(v)))
            }
            Form::Native(R::Bytea) => Some(present(column.as_binary_opt::<i64>()?, |v| {
                Datum::Bytea(Bytes::copy_from_slice(v))
            })),
            Form::Native(R::Json) => Some(present(column.as_string_opt::<i64>()?, |v| {
                Datum::Json(v.into())
            })),
            Form::Native(_) => Some(present(column.as_string_opt::<i64>()?, Datum::text)),
            Form::Decimal(_, scale) => datums::<Decimal128Type>(column, |v| {
                let (unscaled, scale) = (i64::try_from(v).unwrap_or_default(), scale.into());
                Datum::Numeric(Numeric::from(ShortNumeric { unscaled, scale }))
            }),
            Form::Printed => {
                let ty = PgType::new(self.desc.ty.oid);
                let parse = |text: Option<&str>| {
                    text.map_or(Some(Datum::Null), |text| io::input(text, ty, eval).ok())
                };
                column.as_string_opt::<i64>()?.iter().map(parse).collect()
            }
            Form::PrintedAndStored => Some(vec![Datum::Null; column.len()]),
        }
    }
}

impl RowsCodec {
    /// `eval` has the catalog of `table` and default settings.
    pub(crate) fn new(
        table: &Arc<TableDesc>,
        eval: Arc<dyn EvalContext>,
    ) -> Result<Self, SqlError> {
        let kept = table.columns.iter().enumerate();
        let kept =
            kept.filter(|(position, own)| !own.dropped || table.storage_key.contains(position));
        let columns = kept.map(|(position, desc)| {
            let stored = Representation::of(desc.ty.oid);
            FileColumn {
                position,
                desc: desc.clone(),
                stored,
                form: Form::of(desc.ty, stored),
            }
        });
        Ok(Self {
            layout: Layout::new(table, &*eval)?,
            columns: columns.collect(),
            table: Arc::clone(table),
            eval,
        })
    }

    /// Stored rows as the columns of a file, with all columns of stored bytes that it may need.
    fn encode(&self, rows: &KvBatch) -> Result<RecordBatch, SqlError> {
        let views = rows.iter().map(|(_, value)| self.layout.view(value));
        let views: Vec<_> = views.collect::<Result<_, _>>()?;
        let (mut visible, mut stored, mut values) =
            (Vec::new(), Vec::new(), Vec::with_capacity(views.len()));
        for column in &self.columns {
            values.clear();
            for view in &views {
                values.push(self.layout.datum(view, column.position)?);
            }
            let array = column.encode(&values, &*self.eval)?;
            stored.extend(
                column
                    .encode_stored(&values, &array)?
                    .map(|own| (column.stored_name(), own, true)),
            );
            let name = if column.desc.attnum == 0 {
                "pontoon_row_id"
            } else {
                &column.desc.name
            };
            visible.push((name.to_owned(), array, true));
        }
        RecordBatch::try_from_iter_with_nullable(visible.into_iter().chain(stored))
            .map_err(SqlError::internal)
    }

    /// How many rows, up to `rows_max`, [`Self::encode`] should get at once. NULLs and the defaults of added columns
    /// take memory there, but no stored bytes.
    pub(crate) fn batch_rows(&self, rows_max: usize) -> usize {
        let unstored = |own: &FileColumn| {
            size_of::<Datum>() + own.desc.missing.as_ref().map_or(0, String::len)
        };
        let row_bytes: usize = self.columns.iter().map(unstored).sum();
        (BATCH_BYTES / row_bytes.max(1)).clamp(1, rows_max)
    }

    /// The columns of a batch from [`Self::encode`] that its file must have: all but the stored bytes of decimals that
    /// have none.
    fn needed_columns(&self, batch: &RecordBatch) -> Vec<usize> {
        let stored = self
            .columns
            .iter()
            .filter(|own| matches!(own.form, Form::Decimal(..) | Form::PrintedAndStored));
        let is_needed = |(at, column): &(usize, &FileColumn)| {
            column.form == Form::PrintedAndStored
                || batch.column(*at).null_count() < batch.num_rows()
        };
        let needed = (self.columns.len()..).zip(stored).filter(is_needed);
        Vec::from_iter((0..self.columns.len()).chain(needed.map(|(at, _)| at)))
    }

    /// The keys and stored rows of a batch of the file at `path`, under the storage id of the codec's table.
    pub(crate) fn decode(
        &self,
        batch: &RecordBatch,
        path: &str,
    ) -> Result<Vec<(Key, Value)>, SqlError> {
        let other_columns = || damaged(path, "its columns are not those of its table");
        let mut columns = Vec::with_capacity(self.columns.len());
        for (at, column) in self.columns.iter().enumerate() {
            let visible = batch
                .columns()
                .get(at)
                .and_then(|own| column.decode(own, &*self.eval));
            let mut values = visible.ok_or_else(other_columns)?;
            let fields = batch.schema_ref().fields().iter().zip(batch.columns());
            let name = column.stored_name();
            match fields
                .skip(self.columns.len())
                .find(|(field, _)| *field.name() == name)
            {
                Some((_, stored)) => {
                    for (value, bytes) in values
                        .iter_mut()
                        .zip(stored.as_binary_opt::<i64>().ok_or_else(other_columns)?)
                    {
                        if let Some(bytes) = bytes {
                            *value = column.stored.read(bytes)?;
                        }
                    }
                }
                None if column.form == Form::PrintedAndStored => return Err(other_columns()),
                None => {}
            }
            columns.push((column.position, values.into_iter()));
        }
        let (mut row, mut encoded) = (vec![Datum::Null; self.layout.width()], Vec::new());
        let (mut packed, mut lengths) = (Vec::new(), Vec::with_capacity(batch.num_rows()));
        for _ in 0..batch.num_rows() {
            for (position, values) in &mut columns {
                if let Some(place) = row.get_mut(*position) {
                    *place = values.next().unwrap_or_default();
                }
            }
            let start = packed.len();
            key::put_row_key(&self.table, &row, &mut packed)?;
            self.layout.encode_into(&row, &mut encoded)?;
            lengths.push((packed.len() - start, encoded.len()));
            packed.extend_from_slice(&encoded);
        }
        let mut packed = Bytes::from(packed);
        Ok(Vec::from_iter(lengths.into_iter().map(|(key, value)| {
            (packed.split_to(key), packed.split_to(value))
        })))
    }
}

/// Compresses the rows of one file as they come.
pub(crate) struct RowsWriter<'a> {
    codec: &'a RowsCodec,
    /// From the first batch on: the writer, and the columns of a batch that it takes.
    file: Option<(ArrowWriter<Vec<u8>>, Vec<usize>)>,
    pub(crate) rows: u64,
    /// The size of the rows so far before compression, stored or decoded, whichever is larger.
    pub(crate) bytes: usize,
}

impl<'a> RowsWriter<'a> {
    pub(crate) fn new(codec: &'a RowsCodec) -> Self {
        Self {
            codec,
            file: None,
            rows: 0,
            bytes: 0,
        }
    }

    /// Adds stored rows. Returns false, without effect, if they need a column that the first rows did not.
    pub(crate) fn add(&mut self, rows: &KvBatch) -> Result<bool, SqlError> {
        let batch = self.codec.encode(rows)?;
        let needed = self.codec.needed_columns(&batch);
        let (writer, written) = match &mut self.file {
            Some((_, written)) if needed.iter().any(|at| !written.contains(at)) => {
                return Ok(false);
            }
            Some(file) => file,
            none => {
                let properties = WriterProperties::builder()
                    .set_compression(Compression::ZSTD(ZstdLevel::default()))
                    .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
                    .set_statistics_enabled(EnabledStatistics::None);
                let schema = batch.project(&needed).map_err(SqlError::internal)?.schema();
                let writer = ArrowWriter::try_new(Vec::new(), schema, Some(properties.build()));
                none.insert((writer.map_err(SqlError::internal)?, needed))
            }
        };
        let batch = batch.project(written).map_err(SqlError::internal)?;
        writer.write(&batch).map_err(SqlError::internal)?;
        let columns = batch.columns().iter();
        let decoded = columns.map(|own| own.to_data().get_slice_memory_size().unwrap_or_default());
        self.bytes += rows.bytes().max(decoded.sum());
        self.rows += rows.len() as u64;
        Ok(true)
    }

    /// The file; `None` if it has no rows.
    pub(crate) fn finish(self) -> Result<Option<Vec<u8>>, SqlError> {
        let file = self.file.map(|(writer, _)| writer.into_inner());
        file.transpose().map_err(SqlError::internal)
    }
}

/// The batches of the file at `path`, which must have that many `rows`.
pub(crate) fn read_batches(
    file: Bytes,
    rows: u64,
    path: &str,
) -> Result<ParquetRecordBatchReader, SqlError> {
    let reader = ParquetRecordBatchReaderBuilder::try_new(file.clone())
        .map_err(|error| damaged(path, error))?;
    if u64::try_from(reader.metadata().file_metadata().num_rows()) != Ok(rows) {
        return Err(damaged(
            path,
            "it has another number of rows than the manifest",
        ));
    }
    let (file, mut batch_rows) = (Arc::new(file), BATCH_ROWS_MAX);
    for group in reader.metadata().row_groups() {
        let rows = parquet_batch_rows(&file, group, BATCH_BYTES);
        batch_rows = batch_rows.min(rows.map_err(|error| damaged(path, error))?);
    }
    let reader = reader.with_batch_size(batch_rows);
    reader.build().map_err(|error| damaged(path, error))
}
