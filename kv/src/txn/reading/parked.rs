//! [`ParkedScans`]: closes the engine snapshots of scans between their batches, when those hold much memory.
//!
//! While a snapshot is open, the engine frees no memtable that it flushes. A long scan, or the cursor of an idle
//! client, would so keep all later writes of the node in memory. A closed scan opens again after its last row, at
//! the same read timestamp, as one does that reads pages from another node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::routing::ScannedRows;
use crate::txn::TxnContext;

/// The interval between two checks while any scan is parked.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// Where a scan of the local store keeps its rows between two batches.
#[derive(Default)]
pub(in crate::txn) struct ParkedRows(Mutex<ParkingPlace>);

#[derive(Default)]
struct ParkingPlace {
    rows: Option<ScannedRows>,
    is_closed: bool,
}

impl ParkedRows {
    /// Keeps the rows, unless the place has been closed since they were taken.
    pub(in crate::txn) fn put(&self, rows: ScannedRows) {
        let mut place = self.0.lock();
        place.rows = (!place.is_closed).then_some(rows);
    }

    /// The rows; `None` if they have been closed.
    pub(in crate::txn) fn take(&self) -> Option<ScannedRows> {
        self.0.lock().rows.take()
    }
}

/// The scans of a node that have returned a batch and have more.
#[derive(Default)]
pub(in crate::txn) struct ParkedScans {
    places: Mutex<Vec<Weak<ParkedRows>>>,
    first_parked: Arc<Notify>,
}

impl ParkedScans {
    /// A place for one snapshot.
    pub(in crate::txn) fn new_place(&self) -> Arc<ParkedRows> {
        let (place, mut places) = (Arc::<ParkedRows>::default(), self.places.lock());
        if places.is_empty() {
            self.first_parked.notify_one();
        } else if places.len() == places.capacity() {
            places.retain(|own| own.strong_count() > 0);
            // The next pruning is as far away as this one has cost.
            let live = places.len();
            places.reserve(live);
        }
        places.push(Arc::downgrade(&place));
        place
    }

    fn close_all(&self) {
        let places = std::mem::take(&mut *self.places.lock());
        for place in places.iter().filter_map(Weak::upgrade) {
            *place.0.lock() = ParkingPlace {
                rows: None,
                is_closed: true,
            };
        }
    }

    fn is_empty(&self) -> bool {
        let mut places = self.places.lock();
        places.retain(|own| own.strong_count() > 0);
        places.is_empty()
    }
}

/// Closes the parked scans whenever flushed memtables exceed their share of the memory, until the node is dropped.
pub(crate) async fn close_parked_scans(txn_context: Weak<TxnContext>) {
    while let Some(strong) = txn_context.upgrade() {
        let (scans, runtime) = (&strong.parked_scans, strong.runtime.clone());
        let first_parked = scans.is_empty().then(|| Arc::clone(&scans.first_parked));
        if first_parked.is_none() {
            // The engine's locks may wait for the disk.
            let check = move || {
                let bytes_max = strong.router.config.stale_bytes() as u64;
                if strong.engine.flushed_memtable_bytes() > bytes_max {
                    strong.parked_scans.close_all();
                }
            };
            runtime.blocking(check).await;
        } else {
            drop(strong);
        }
        if let Some(first_parked) = first_parked {
            first_parked.notified().await;
        }
        runtime.sleep(CHECK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use crate::config::DbConfig;
    use crate::db::Db;
    use crate::keys::{Key, index_span, table_prefix};
    use crate::txn::ScanOptions;
    use crate::txn::tests::begin;

    fn key(n: u8) -> Key {
        [table_prefix(7, 1), vec![n]].concat().into()
    }

    async fn commit_all(db: &Db, keys: impl Iterator<Item = u8>, value: u8) {
        let txn = begin(db).await;
        keys.for_each(|n| txn.put(key(n), vec![value].into()).unwrap());
        txn.commit().await.unwrap();
    }

    #[tokio::test]
    async fn a_closed_scan_goes_on_with_the_rows_of_its_timestamp_and_its_own_writes() {
        for (reverse, batch_rows) in [(false, 1), (false, 3), (true, 1), (true, 2)] {
            let db = Db::in_memory_with(DbConfig::default().fit_memory(1 << 30)).unwrap();
            commit_all(&db, (0..20).step_by(2), 1).await;
            let txn = begin(&db).await;
            for n in [3, 6, 7] {
                txn.put(key(n), vec![2].into()).unwrap();
            }
            txn.delete(key(8)).unwrap();
            let options = ScanOptions {
                reverse,
                batch_rows,
                limit: None,
            };
            let (mut scan, mut found) = (txn.scan(index_span(7, 1), options), Vec::new());
            while let Some(batch) = scan.next_batch().await.unwrap() {
                found.extend(
                    batch
                        .iter()
                        .map(|(key, value)| (key[key.len() - 1], value[0])),
                );
                txn.txn_context().parked_scans.close_all();
                commit_all(&db, 0..20, 9).await;
            }
            let mut expected = Vec::from(
                [0, 2, 3, 4, 6, 7, 10, 12, 14, 16, 18]
                    .map(|n| (n, 1 + u8::from([3, 6, 7].contains(&n)))),
            );
            if reverse {
                expected.reverse();
            }
            assert_eq!(found, expected);
            assert!(scan.saw_newer_version(), "the scan has opened again");
        }
    }
}
