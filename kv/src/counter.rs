//! Counters for monitoring that many threads add to at once.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// Shards per counter, so that threads seldom write the same cache line.
const SHARDS: usize = 16;

#[derive(Default)]
#[repr(align(128))]
struct Shard(AtomicU64);

/// A monotonic counter, sharded by thread.
#[derive(Default)]
pub struct Counter(Box<[Shard; SHARDS]>);

impl Counter {
    /// Increments the counter.
    #[inline]
    pub fn add(&self) {
        self.add_many(1);
    }

    fn add_many(&self, count: u64) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
        }
        if let Some(shard) = self.0.get(SHARD.with(|shard| *shard)) {
            shard.0.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// The sum of all shards.
    pub fn value(&self) -> u64 {
        self.0
            .iter()
            .map(|shard| shard.0.load(Ordering::Relaxed))
            .sum()
    }
}

/// Upper bounds of the buckets of a [`Histogram`], in microseconds.
const BOUNDS_US: [u64; 18] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000, 25_000_000, 60_000_000,
];

/// A histogram of durations with fixed buckets.
#[derive(Default)]
pub struct Histogram {
    /// The last one has no upper bound.
    buckets: [Counter; BOUNDS_US.len() + 1],
    sum_us: Counter,
}

impl Histogram {
    /// Counts a duration.
    #[inline]
    pub fn observe(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < micros);
        self.buckets.get(bucket).inspect(|bucket| bucket.add());
        self.sum_us.add_many(micros);
    }

    /// Each bucket's inclusive upper bound and cumulative count. The last bucket has no bound.
    pub fn cumulative(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bounds = BOUNDS_US
            .iter()
            .map(|bound| Some(Duration::from_micros(*bound)));
        let counts = self.buckets.iter().scan(0, |count, bucket| {
            *count += bucket.value();
            Some(*count)
        });
        bounds.chain([None]).zip(counts)
    }

    /// The sum of all durations.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us.value())
    }
}
