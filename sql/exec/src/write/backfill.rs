//! Writes the entries of an index that is being built while other transactions write the table.
//!
//! Invariant: every entry of such an index belongs to a row that exists and has the entry's values. A row may
//! still lack its entries.

use std::collections::HashMap;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::table::key;
use pontoon_kv::{Key, Value};
use pontoon_types::Datum;

use super::entries::indexed_row;
use super::storage::duplicated_error;
use crate::context::ExecContext;

/// Writes the entries of the rows at `row_keys`, unless they are deleted. The caller has locked them.
pub fn backfill_rows<'a>(
    table: &'a TableDesc,
    index: &'a IndexDesc,
    row_keys: &'a [Key],
    cx: &'a ExecContext,
) -> BoxFuture<'a, Result<(), SqlError>> {
    Box::pin(async move {
        let cx = &cx.acting_as(table.owner);
        let layout = cx.layout(table)?;
        let mut unique: Vec<(Key, Value, Vec<Datum>)> = Vec::new();
        for (row_key, stored) in row_keys.iter().zip(cx.txn.multi_get(row_keys).await?) {
            let Some(stored) = stored else { continue };
            let row = layout.datums(&stored)?;
            let Some(indexed) = indexed_row(table, index, &row, cx)? else {
                continue;
            };
            indexed.for_each_entry(table, row_key, |entry, value| {
                key::check_length(table, Some(index), &entry)?;
                match indexed.omits_row_key() {
                    true => unique.push((entry, value, indexed.values().cloned().collect())),
                    false => cx.txn.put(entry, value)?,
                }
                Ok(())
            })?;
            cx.txn.spill_if_full().await?;
        }
        let entries: Vec<Key> = unique.iter().map(|(entry, ..)| entry.clone()).collect();
        let mut written = HashMap::new();
        for ((entry, value, values), stored) in unique.iter().zip(cx.txn.multi_get(&entries).await?)
        {
            match written.insert(entry, value).or(stored.as_ref()) {
                None => cx.txn.put(entry.clone(), value.clone())?,
                Some(owner) if owner == value => {}
                Some(_) => return Err(duplicated_error(table, index, values, cx)),
            }
        }
        Ok(())
    })
}

/// Takes those keys out of `removed` that belong to other rows. While a unique index is being built, a row
/// without an entry can have the same values as a row with one. Its write must not remove or replace that entry.
///
/// `removed` has the keys that a write is about to delete. An entry of a unique index maps to the value that the
/// written row would have there, which names the row; a row key maps to `None`.
pub(super) async fn keep_entries_of_other_rows(
    table: &TableDesc,
    removed: &mut HashMap<Key, Option<Value>>,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    for index in table.indexes.iter().filter(|index| index.is_unverified()) {
        let span = key::index_span(table.storage, index.id);
        let entries = removed.keys().filter(|entry| span.contains(entry));
        let entries: Vec<Key> = entries.cloned().collect();
        // A later write of one of these keys conflicts with this transaction's write of it.
        let stored = cx.txn.unvalidated().multi_get(&entries).await?;
        for (entry, owner) in entries.iter().zip(stored) {
            if owner.is_some() && removed.get(entry) != Some(&owner) {
                removed.remove(entry);
            }
        }
    }
    Ok(())
}
