//! Checks span watches, which record the keys written in a span: cached rows, with those keys read again,
//! must equal a scan in the same transaction.

use std::collections::BTreeMap;

use crate::error::Error;
use crate::keys::{Key, Span, Value};
use crate::range::Watch;
use crate::timestamp::Timestamp;
use crate::txn::{ScanOptions, Txn};

/// The rows of a span as of the beginning of a watch.
pub(super) struct CachedSpan {
    watch: Watch,
    rows: BTreeMap<Key, Value>,
}

/// Reads a span through the cache, rebuilding the cache if it is unusable.
pub(super) async fn read(
    cache: &mut Option<CachedSpan>,
    txn: &Txn,
    span: &Span,
) -> Result<BTreeMap<Key, Value>, Error> {
    if let Some(cache) = cache
        && let Some(keys) = txn.changes(&cache.watch, span).await?
    {
        let mut rows = cache.rows.clone();
        for key in keys {
            match txn.get(&key).await? {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
        return Ok(rows);
    }
    let watch = txn.watch(span);
    let (rows, saw_newer_version) = scan(txn, span).await?;
    *cache = watch
        .filter(|_| !saw_newer_version)
        .map(|watch| CachedSpan {
            watch,
            rows: rows.clone(),
        });
    Ok(rows)
}

/// The rows of a span, and whether any of its keys has a version above the read timestamp.
pub(super) async fn scan(txn: &Txn, span: &Span) -> Result<(BTreeMap<Key, Value>, bool), Error> {
    let mut scan = txn.scan(span.clone(), ScanOptions::default());
    let mut rows = BTreeMap::new();
    while let Some(batch) = scan.next_batch().await? {
        let copied = |bytes: &[u8]| Value::copy_from_slice(bytes);
        rows.extend(
            batch
                .iter()
                .map(|(key, value)| (copied(key), copied(value))),
        );
    }
    Ok((rows, scan.saw_newer_version()))
}

/// Reads a span both ways in one transaction; the inner error describes any difference.
pub(super) async fn compare(
    cache: &mut Option<CachedSpan>,
    txn: &Txn,
    span: &Span,
) -> Result<Result<(), String>, Error> {
    let by_cache = read(cache, txn, span).await?;
    let (by_scan, _) = scan(txn, span).await?;
    let at: Timestamp = txn.read_timestamp();
    Ok(if by_cache == by_scan {
        Ok(())
    } else {
        Err(format!(
            "at {at} kept rows with their changes are {by_cache:?}, a scan finds {by_scan:?}"
        ))
    })
}
