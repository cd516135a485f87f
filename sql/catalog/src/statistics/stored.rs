//! The stored form of statistics.
//!
//! ```text
//! SQL_STATE 't' 'r'            -> the last revision
//! SQL_STATE 't' 'l' storage    -> the revision of a table's statistics
//! SQL_STATE 't' 'v' storage    -> FORM, then the statistics
//! ```
//!
//! Every change raises the last revision, so one read shows a node that it is up to date. Statistics of another
//! form are ignored, and their table is sampled again.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_kv::keys::SQL_STATE;
use pontoon_kv::{
    Db, IsolationLevel, Key, LockStrength, LockWait, ScanOptions, Span, TxnOptions, Value,
};

use super::{StatisticsCache, TableStatistics};

const LAST_REVISION: &[u8] = &[SQL_STATE, b't', b'r'];
const LISTED: &[u8] = &[SQL_STATE, b't', b'l'];
const VALUES: &[u8] = &[SQL_STATE, b't', b'v'];
/// Changes with the serialized form of [`TableStatistics`].
const FORM: u8 = 1;

fn key(prefix: &[u8], storage: u32) -> Key {
    [prefix, &storage.to_be_bytes()].concat().into()
}

fn revision_in(value: Option<&[u8]>) -> u64 {
    value
        .and_then(<[u8]>::first_chunk)
        .map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Stores or removes the statistics of a table, in a transaction of its own. Returns the new revision, or 0 if there
/// is nothing to remove.
pub fn write<'a>(
    db: &'a Db,
    storage: u32,
    statistics: Option<&'a TableStatistics>,
) -> BoxFuture<'a, Result<u64, SqlError>> {
    Box::pin(async move {
        let txn = db
            .begin(TxnOptions {
                isolation: IsolationLevel::ReadCommitted,
                ..TxnOptions::default()
            })
            .await?;
        if statistics.is_none() && txn.get(&key(LISTED, storage)).await?.is_none() {
            return Ok(0);
        }
        txn.lock(
            &[LAST_REVISION.into()],
            LockStrength::Update,
            LockWait::Wait(None),
        )
        .await?;
        let revision = revision_in(txn.get(LAST_REVISION).await?.as_deref()) + 1;
        let encoded = Value::copy_from_slice(&revision.to_be_bytes());
        txn.put(LAST_REVISION.into(), encoded.clone())?;
        if let Some(statistics) = statistics {
            let mut value = vec![FORM];
            postcard::to_extend(&(statistics, &statistics.groups), &mut value)
                .map_err(SqlError::internal)?;
            txn.put(key(LISTED, storage), encoded)?;
            txn.put(key(VALUES, storage), value.into())?;
        } else {
            txn.delete(key(LISTED, storage))?;
            txn.delete(key(VALUES, storage))?;
        }
        txn.commit().await?;
        Ok(revision)
    })
}

/// Brings a cache up to date with the store.
pub fn refresh<'a>(db: &'a Db, cache: &'a StatisticsCache) -> BoxFuture<'a, Result<(), SqlError>> {
    Box::pin(async move {
        let txn = db
            .begin(TxnOptions {
                read_only: true,
                ..TxnOptions::default()
            })
            .await?;
        let last = revision_in(txn.get(LAST_REVISION).await?.as_deref());
        if last == *cache.revision.lock() {
            return Ok(());
        }
        let (mut scan, mut listed) = (
            txn.scan(Span::prefix(LISTED), ScanOptions::default()),
            BTreeMap::new(),
        );
        while let Some(batch) = scan.next_batch().await? {
            let entry = |(key, value): (&[u8], &[u8])| {
                Some((
                    u32::from_be_bytes(*key.last_chunk()?),
                    revision_in(Some(value)),
                ))
            };
            listed.extend(batch.iter().filter_map(entry));
        }
        for (storage, revision) in cache.reconcile(listed, last) {
            if let Some([FORM, encoded @ ..]) = txn.get(&key(VALUES, storage)).await?.as_deref()
                && let Ok((mut statistics, rest)) =
                    postcard::take_from_bytes::<TableStatistics>(encoded)
            {
                statistics.groups = postcard::from_bytes(rest).unwrap_or_default();
                cache.install(
                    storage,
                    statistics,
                    Some(revision),
                    txn.row_changes(storage),
                );
            }
        }
        *cache.revision.lock() = last;
        Ok(())
    })
}
