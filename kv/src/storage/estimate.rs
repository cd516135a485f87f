//! Estimates the size of a span of a fjall keyspace without reading rows from the disk.
//!
//! fjall, the storage engine, has no such call. The top-level index of a file has an entry for each block, or
//! for each partition of blocks, so the share of its entries within the span is the span's share of the file.
//! The active memtable is counted exactly. Sealed memtables are not accessible, so the estimate lacks their
//! rows until they are flushed.

use fjall::{AbstractTree, Keyspace};
use lsm_tree::table::{Block, IndexBlock};
use lsm_tree::{InternalValue, SeqNo, Table, ValueType};

use crate::shell::disk::open_to_read;

/// The estimated size in table files of the keys from `start` to `end`.
pub(super) fn in_files(space: &Keyspace, start: &[u8], end: &[u8]) -> lsm_tree::Result<u64> {
    let version = space.tree.current_version();
    let tables = version.iter_tables();
    tables.map(|table| in_file(table, start, end)).sum()
}

fn in_file(table: &Table, start: &[u8], end: &[u8]) -> lsm_tree::Result<u64> {
    let metadata = &table.metadata;
    let (first, last): (&[u8], &[u8]) = (metadata.key_range.min(), metadata.key_range.max());
    if last < start || end <= first {
        return Ok(0);
    }
    if start <= first && last < end {
        return Ok(metadata.file_size);
    }
    let file = open_to_read(&table.path)?;
    let block = Block::from_file(&file, table.regions.tli, metadata.index_block_compression)?;
    let index = IndexBlock::new(block);
    let entries_from = |key: &[u8]| {
        let mut entries = index.iter();
        match entries.seek(key, SeqNo::MAX) {
            true => entries.count() as u64,
            false => 0,
        }
    };
    let within = entries_from(start).saturating_sub(entries_from(end));
    Ok(metadata.file_size * within / index.len().max(1) as u64)
}

/// The bytes of keys and values from `start` to `end` in the active memtable. `start` is not empty.
pub(super) fn in_memtable(space: &Keyspace, start: &[u8], end: &[u8]) -> u64 {
    let memtable = space.tree.active_memtable();
    let first = InternalValue::from_components(start, &[][..], SeqNo::MAX, ValueType::Value).key;
    let entries = memtable.items.range(first..);
    entries
        .take_while(|entry| *entry.key().user_key < *end)
        .map(|entry| (entry.key().user_key.len() + entry.value().len()) as u64)
        .sum()
}

#[cfg(test)]
mod tests {
    use crate::storage::{Engine, FjallConfig, FjallEngine, Space, WriteBatch};

    #[test]
    fn span_sizes_are_estimated_within_ten_percent() {
        let directory = tempfile::tempdir().unwrap();
        let engine = FjallEngine::open(directory.path(), FjallConfig::default()).unwrap();
        // Rows of 1,000 bytes; table 1 has 100 of them.
        let write = |table: u8, rows: std::ops::Range<u32>| {
            let mut batch = WriteBatch::default();
            for row in rows {
                let key = [&[table][..], &row.to_be_bytes()].concat();
                batch.put(Space::Newest, key, vec![table; 995]);
            }
            engine.write(batch).unwrap();
        };
        let bytes = |table: u8| {
            engine
                .span_bytes(Space::Newest, &[table], &[table + 1])
                .unwrap()
        };
        write(1, 0..100);
        write(2, 0..3_000);
        write(3, 0..9_000);
        assert_eq!([1, 2, 4].map(bytes), [100_000, 3_000_000, 0]);
        engine.flush().unwrap();
        write(2, 3_000..5_000);
        assert_eq!([1, 4].map(bytes), [100_000, 0]);
        assert!(bytes(2).abs_diff(5_000_000) < 500_000, "{}", bytes(2));
        assert!(bytes(3).abs_diff(9_000_000) < 900_000, "{}", bytes(3));
    }
}
