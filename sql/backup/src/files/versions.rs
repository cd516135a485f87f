//! Stored versions as a Parquet file with the columns `commit`, `key` and `value`, which is NULL for a deletion.
//! Keys and values have the forms of the store.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, LargeBinaryArray, RecordBatch, UInt64Array};
use arrow::datatypes::UInt64Type;
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::basic::{Compression, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use pontoon_base::error::SqlError;
use pontoon_kv::{Timestamp, WrittenVersion};

use super::target::{Target, damaged};

pub(crate) fn encode(versions: &[WrittenVersion]) -> Result<Vec<u8>, SqlError> {
    let commits = UInt64Array::from_iter_values(versions.iter().map(|own| own.commit.0));
    let keys = LargeBinaryArray::from_iter_values(versions.iter().map(|own| &own.key));
    let values = LargeBinaryArray::from_iter(versions.iter().map(|own| own.value.as_ref()));
    let columns: [(&str, ArrayRef, bool); 3] = [
        ("commit", Arc::new(commits), false),
        ("key", Arc::new(keys), false),
        ("value", Arc::new(values), true),
    ];
    let write = || {
        let batch = RecordBatch::try_from_iter_with_nullable(columns)?;
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_dictionary_enabled(false)
            .set_statistics_enabled(EnabledStatistics::None);
        let mut writer =
            ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties.build()))?;
        writer.write(&batch)?;
        writer.into_inner()
    };
    write().map_err(SqlError::internal)
}

pub(crate) async fn read(target: &Target, path: &str) -> Result<Vec<WrittenVersion>, SqlError> {
    decode(target.get(path).await?).map_err(|error| damaged(path, error))
}

fn decode(file: Bytes) -> Result<Vec<WrittenVersion>, ParquetError> {
    let mut versions = Vec::new();
    for batch in ParquetRecordBatchReaderBuilder::try_new(file)?.build()? {
        let batch = batch?;
        let binary = |name| batch.column_by_name(name)?.as_binary_opt::<i64>();
        let commits = batch
            .column_by_name("commit")
            .and_then(|own| own.as_primitive_opt::<UInt64Type>());
        let (Some(commits), Some(keys), Some(values)) = (commits, binary("key"), binary("value"))
        else {
            return Err(ParquetError::General("it has other columns".into()));
        };
        for ((commit, key), value) in commits.values().iter().zip(keys).zip(values) {
            versions.push(WrittenVersion {
                key: Bytes::copy_from_slice(key.unwrap_or_default()),
                commit: Timestamp(*commit),
                value: value.map(Bytes::copy_from_slice),
            });
        }
    }
    Ok(versions)
}
