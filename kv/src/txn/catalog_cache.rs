//! [`CatalogCacheEntry`]: a catalog cache entry and the timestamps for which it is valid.
//!
//! A value read at timestamp `r` is valid from the last catalog change before `r` up to `r`. It is valid at a
//! later timestamp too, if the catalog has not changed in between.
//!
//! With every timestamp, the [`crate::oracle`] *announces* the timestamp of the last catalog change, so a
//! transaction can check the entry without a request to the catalog's range.
//!
//! Invariant: the cached value equals a read at any timestamp from `from` to `upto`.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::oracle::OracleReading;
use crate::timestamp::Timestamp;
use crate::txn::Txn;

struct Entry<T> {
    value: Arc<T>,
    from: Timestamp,
    upto: Timestamp,
}

/// Caches the latest value derived only from catalog rows. Its validity depends only on timestamps, so
/// nodes of one cluster that run in one process may share it.
pub struct CatalogCacheEntry<T> {
    newest: RwLock<Option<Entry<T>>>,
}

impl<T> Default for CatalogCacheEntry<T> {
    fn default() -> Self {
        Self {
            newest: RwLock::default(),
        }
    }
}

impl<T> CatalogCacheEntry<T> {
    /// The cached value, if it was read at `at` or later.
    pub fn since(&self, at: Timestamp) -> Option<Arc<T>> {
        let newest = self.newest.read();
        newest
            .as_ref()
            .filter(|entry| entry.upto >= at)
            .map(|entry| Arc::clone(&entry.value))
    }

    /// The cached value, if valid for the transaction.
    pub fn get(&self, txn: &Txn) -> Option<Arc<T>> {
        self.at(txn.catalog_reading()?)
    }

    fn at(&self, reading: OracleReading) -> Option<Arc<T>> {
        let newest = self.newest.read();
        let Entry { value, from, upto } = newest.as_ref()?;
        let is_valid =
            *from <= reading.at && (reading.at <= *upto || reading.catalog_unchanged_since(*upto));
        is_valid.then(|| Arc::clone(value))
    }

    /// Caches a value read at the transaction's read timestamp, unless a newer one is cached.
    pub fn note(&self, txn: &Txn, value: Arc<T>) {
        // An early start only presumes that the catalog is unchanged up to its read timestamp.
        if let Some(reading) = txn.catalog_reading().filter(|_| !txn.is_early()) {
            self.note_at(reading, value);
        }
    }

    fn note_at(&self, reading: OracleReading, value: Arc<T>) {
        let mut newest = self.newest.write();
        if newest.as_ref().is_none_or(|known| known.upto < reading.at) {
            *newest = Some(Entry {
                value,
                from: reading.catalog_changed_at.min(reading.at),
                upto: reading.at,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(at: u64, catalog_changed_at: u64) -> OracleReading {
        let (at, catalog_changed_at) = (Timestamp(at), Timestamp(catalog_changed_at));
        OracleReading {
            at,
            catalog_changed_at,
        }
    }

    #[test]
    fn an_entry_is_valid_between_two_catalog_changes() {
        let cache_entry = CatalogCacheEntry::default();
        let at = |at, catalog_changed_at| {
            cache_entry
                .at(reading(at, catalog_changed_at))
                .map(|value| *value)
        };
        assert_eq!(at(20, 10), None);
        cache_entry.note_at(reading(20, 10), Arc::new('a'));
        for (when, catalog_changed_at) in
            [(20, 10), (15, 10), (10, 10), (15, 20), (30, 10), (30, 20)]
        {
            assert_eq!(
                at(when, catalog_changed_at),
                Some('a'),
                "{when} {catalog_changed_at}"
            );
        }
        // Before the valid interval, and after a change.
        assert_eq!(at(9, 5), None);
        assert_eq!(at(30, 25), None);
        // The last announced change is unknown.
        assert_eq!(at(30, u64::MAX), None);
        assert_eq!(at(20, u64::MAX), Some('a'));
        cache_entry.note_at(reading(18, 10), Arc::new('b'));
        assert_eq!(at(20, 10), Some('a'));
        cache_entry.note_at(reading(30, u64::MAX), Arc::new('c'));
        assert_eq!(at(30, 30), Some('c'));
        assert_eq!(at(29, 10), None);
        assert_eq!(at(31, 30), Some('c'));
    }
}
