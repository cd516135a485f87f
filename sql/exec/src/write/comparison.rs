//! Compares the entries of an index with those that the table's rows need.
//!
//! The two come in different orders, so each side is reduced to a sum of hashes. That takes two scans and no memory.

use std::hash::{DefaultHasher, Hash, Hasher};

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key;
use pontoon_kv::ScanOptions;

use super::entries::indexed_row;
use crate::context::ExecContext;

fn hash(key: &[u8], value: &[u8]) -> u128 {
    let mut hasher = DefaultHasher::new();
    (key, value).hash(&mut hasher);
    hasher.finish().into()
}

/// Whether a secondary index has exactly the entries of its table's rows. Two rows with the same key in a unique
/// index need two entries under one key, so they never match.
pub fn index_matches_rows<'a>(
    table: &'a TableDesc,
    index: &'a IndexDesc,
    cx: &'a ExecContext,
) -> BoxFuture<'a, Result<bool, SqlError>> {
    Box::pin(async move {
        let cx = &cx.acting_as(table.owner);
        let layout = cx.layout(table)?;
        let scan = |id| {
            let span = key::index_span(table.storage, id);
            cx.txn.scan(span, ScanOptions::default())
        };
        let (mut rows, mut needed) = (scan(key::PRIMARY), 0);
        while let Some(batch) = rows.next_batch().await? {
            for (row_key, stored) in batch.iter() {
                let row = layout.datums(stored)?;
                if let Some(indexed) = indexed_row(table, index, &row, cx)? {
                    indexed.for_each_entry(table, row_key, |entry, value| {
                        needed += hash(&entry, &value);
                        Ok(())
                    })?;
                }
            }
        }
        let (mut entries, mut found) = (scan(index.id), 0);
        while let Some(batch) = entries.next_batch().await? {
            found += batch
                .iter()
                .map(|(key, value)| hash(key, value))
                .sum::<u128>();
        }
        Ok(needed == found)
    })
}
