//! Size-based and load-based range splitting, in clusters with more than one data node.
//!
//! Sizes are not tracked exactly, because versions are overwritten and garbage-collected. Instead a range
//! is scanned once enough has been written since its last measurement, which keeps the bytes read
//! proportional to the bytes written. After a restart or a move the size is unknown; the leader then scans
//! only enough to tell whether the range is small, and so a candidate for a merge.
//!
//! `split_bytes` is the configured size above which a range is split.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;

use crate::error::Error;
use crate::keys;
use crate::range::{RangeState, Replica};
use crate::storage::Space;
use crate::store::Store;

/// The interval between checks of the ranges that this node leads.
const INTERVAL: Duration = Duration::from_millis(1_000);
/// A range is split after being overloaded for this long.
const HOT_FOR: Duration = Duration::from_secs(20);
/// Evenly spaced candidate split keys recorded per `split_bytes` scanned.
const SPLIT_CANDIDATES: u64 = 64;
/// A range is small below `split_bytes / SMALL_RANGE_DIVISOR`. That is also each round's scan budget for ranges
/// of unknown size.
const SMALL_RANGE_DIVISOR: u64 = 16;

/// Splits large and overloaded ranges until the node is dropped.
pub(super) async fn split_ranges(store: Weak<Store>) {
    let mut last_check = Duration::ZERO;
    // Overloaded ranges, and since when.
    let mut hot = BTreeMap::new();
    loop {
        let Some(strong) = store.upgrade() else {
            return;
        };
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(INTERVAL).await;
        let Some(strong) = store.upgrade() else {
            return;
        };
        // With one data node the halves cannot move apart, so a split only adds overhead.
        let has_one_data_node = strong.router.view_cache.data_nodes() < 2;
        let now = runtime.monotonic();
        let elapsed = now.saturating_sub(last_check);
        last_check = now;
        let mut still_hot = BTreeMap::new();
        let mut scanned_bytes = 0;
        for replica in strong.router.replicas() {
            let range = replica.state().range;
            let (load, generation) = (
                &replica.state().load,
                replica.state().descriptor().generation,
            );
            load.update(elapsed, strong.router.id(), generation);
            if has_one_data_node {
                continue;
            }
            let start = replica.state().descriptor().span.start;
            load.review_anchor(|key| {
                let is_lower = (keys::USER_MIN..&start[..]).contains(&key);
                Some(strong.router.route(key).ok().filter(|_| is_lower)?.range())
            });
            let mut result = strong.split_if_needed(&replica).await;
            if scanned_bytes < strong.router.config.split_bytes / SMALL_RANGE_DIVISOR {
                result = result.and(strong.measure_size(&replica, &mut scanned_bytes).await);
            }
            if load.keyed_cost() > strong.router.config.split_cost {
                still_hot.insert(range, hot.get(&range).copied().unwrap_or(now));
            }
            let is_overloaded =
                (still_hot.get(&range)).is_some_and(|since| now.saturating_sub(*since) >= HOT_FOR);
            result = result.and(strong.split_by_load(&replica, is_overloaded).await);
            if let Err(error) = result {
                tracing::debug!(range, %error, "the range could not be split");
            }
        }
        hot = still_hot;
    }
}

impl Store {
    /// Measures a range once a quarter of `split_bytes` was written to it, and splits it if it is too
    /// large.
    async fn split_if_needed(&self, replica: &Replica) -> Result<(), Error> {
        let limit = self.router.config.split_bytes.max(1);
        let state = replica.state();
        let written = state.written.load(Ordering::Relaxed);
        let system = keys::system_span().contains(&state.descriptor().span.start);
        let serves = replica.is_presumed_leader() && !state.is_frozen();
        if system || written < limit / 4 || !serves {
            return Ok(());
        }
        let measured = {
            let state = Arc::clone(state);
            let measure = move || measure(&state, limit, u64::MAX);
            self.runtime.blocking(measure).await.unwrap_or(Ok(None))?
        };
        state.written.fetch_sub(written, Ordering::Relaxed);
        let Some(middle) = measured else {
            return Ok(());
        };
        tracing::debug!(range = state.range, "splitting a large range");
        self.split_at(&middle).await?;
        // The halves may be too large too: raising `written` makes the next check measure them.
        for key in [&state.descriptor().span.start, &middle] {
            if let Some(half) = self.router.ranges.at(key) {
                half.state().written.fetch_add(limit, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}

impl Store {
    /// Measures a range of unknown size that this node leads, stopping at the small-range threshold.
    async fn measure_size(&self, replica: &Replica, scanned_bytes: &mut u64) -> Result<(), Error> {
        let state = Arc::clone(replica.state());
        if state.measured.load(Ordering::Relaxed)
            || !replica.is_presumed_leader()
            || state.is_frozen()
        {
            return Ok(());
        }
        let scan_bytes_max = self.router.config.split_bytes / SMALL_RANGE_DIVISOR;
        let written = state.written.load(Ordering::Relaxed);
        let measured = self.runtime.blocking(move || {
            measure(&state, u64::MAX, scan_bytes_max)?;
            Ok::<_, Error>(state.bytes.load(Ordering::Relaxed))
        });
        *scanned_bytes += measured.await.unwrap_or(Ok(0))?;
        let written_counter = &replica.state().written;
        written_counter.fetch_sub(written, Ordering::Relaxed);
        Ok(())
    }

    /// Splits a busy range that this node leads between the keys of different nodes' clients. Without such keys, an
    /// overloaded one is split in the middle of its load, together with the other tables of its tenants.
    async fn split_by_load(&self, replica: &Replica, is_overloaded: bool) -> Result<(), Error> {
        let descriptor = replica.state().descriptor();
        let is_system = keys::system_span().contains(&descriptor.span.start);
        let may_split = !is_system && replica.is_presumed_leader();
        let points = replica.state().load.split_points(may_split);
        let (mut keys, reason) = match points.middle {
            _ if !points.boundaries.is_empty() || !is_overloaded => {
                (points.boundaries, "different nodes use its parts")
            }
            _ if !points.tenants.is_empty() => (
                points.tenants,
                "it is overloaded, and its tables share their first column",
            ),
            // The parts of a range with an anchor would follow it to one node again.
            middle => {
                let middle = middle.filter(|_| replica.state().load.anchor().is_none());
                (Vec::from_iter(middle), "it is overloaded")
            }
        };
        keys.retain(|key| descriptor.span.start < *key && keys::is_within_limit(key));
        // From the top, so that each split is one of this range, which has a leader already.
        for key in keys.iter().rev() {
            tracing::info!("splitting range {}: {reason}", descriptor.range);
            self.split_at(key).await?;
        }
        Ok(())
    }

    /// Scans a range and returns its approximate size in bytes.
    pub(super) async fn bytes_of(&self, replica: &Replica) -> Result<u64, Error> {
        let state = Arc::clone(replica.state());
        let written = state.written.load(Ordering::Relaxed);
        let measured = self.runtime.blocking(move || {
            measure(&state, u64::MAX, u64::MAX)?;
            Ok::<_, Error>(state.bytes.load(Ordering::Relaxed))
        });
        let bytes = measured.await.unwrap_or(Ok(u64::MAX))?;
        replica
            .state()
            .written
            .fetch_sub(written, Ordering::Relaxed);
        Ok(bytes)
    }
}

/// Scans a range, up to `scan_bytes_max` bytes, and stores its size in `state`. Returns the middle key if
/// the range is larger than `limit` bytes.
fn measure(state: &RangeState, limit: u64, scan_bytes_max: u64) -> Result<Option<Bytes>, Error> {
    let span = state.descriptor().span;
    let snapshot = state.engine.snapshot();
    let mut rows = snapshot.scan(Space::Newest, &span.start, &span.end, false);
    let (mut bytes, mut next) = (0_u64, 0_u64);
    let step = (limit / SPLIT_CANDIDATES).max(1);
    let mut candidates: Vec<(u64, Bytes)> = Vec::new();
    rows.for_each(&mut |key, value| {
        // Skip keys that are too long to be a range's start key.
        if bytes >= next && keys::is_within_limit(key) {
            candidates.push((bytes, Bytes::copy_from_slice(key)));
            next = bytes + step;
        }
        bytes += (key.len() + value.len()) as u64;
        bytes < scan_bytes_max
    })?;
    state.bytes.store(bytes, Ordering::Relaxed);
    state.measured.store(true, Ordering::Relaxed);
    if bytes <= limit {
        return Ok(None);
    }
    let middle = candidates.into_iter().find(|(at, _)| *at >= bytes / 2);
    Ok(middle.map(|(_, key)| key).filter(|key| *key > span.start))
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::channel;

    use super::*;
    use crate::range::{Descriptor, InitialState};
    use crate::storage::{Engine, MemoryEngine, WriteBatch};

    #[test]
    fn the_size_of_a_reopened_range_is_unknown_until_it_is_measured() {
        let engine = Arc::new(MemoryEngine::default());
        let open = || {
            let descriptor = Descriptor {
                range: 7,
                generation: 1,
                span: keys::user_span(),
                frozen: None,
            };
            let (replica_events, _) = channel(crate::range::REPLICA_EVENTS_MAX);
            let engine = Arc::clone(&engine) as Arc<dyn Engine>;
            RangeState::open(engine, InitialState::Empty(descriptor), replica_events).unwrap()
        };
        assert_eq!(open().size(), 1, "it has nothing");
        let mut batch = WriteBatch::default();
        let start = keys::user_span().start;
        for n in 0..100_u8 {
            let key = [start.as_ref(), &[n]].concat();
            batch.put(Space::Newest, key, vec![0; 100]);
        }
        engine.write(batch).unwrap();
        let state = open();
        assert_eq!(state.size(), 0, "the size is unknown");
        measure(&state, u64::MAX, 1_000).unwrap();
        assert!((1_000..1_200).contains(&state.size()), "{}", state.size());
        measure(&state, u64::MAX, u64::MAX).unwrap();
        assert!(state.size() >= 10_000, "{}", state.size());
    }
}
