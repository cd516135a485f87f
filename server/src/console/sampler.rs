//! Records the node's figures in its [`History`](crate::history::History), at the multiples of each step.

use std::sync::Arc;
use std::time::Duration;

use pontoon_sql::memory_limit::used_bytes;

use super::state::Console;
use crate::admin::pages::PageSources;
use crate::history::{Resolution, Sample, now_ms};

/// The counters of a node at one moment.
#[derive(Clone)]
struct CounterReading {
    at_ms: u64,
    statements: u64,
    errors: u64,
    /// The upper bound of each bucket of statement times, and the statements up to it.
    times: Vec<(Option<Duration>, u64)>,
}

impl CounterReading {
    fn of(sources: &PageSources) -> Self {
        Self {
            at_ms: now_ms(),
            statements: sources.metrics.statements.value(),
            errors: sources.metrics.errors.value(),
            times: sources.metrics.statement_times.cumulative().collect(),
        }
    }

    /// The time within which a `share` of the statements since `earlier` has ended, interpolated within its bucket.
    fn quantile_ms(&self, earlier: &Self, share: f32) -> f32 {
        let counts = self.times.iter().zip(&earlier.times);
        let buckets = Vec::from_iter(
            counts.map(|(now, before)| (now.0, now.1.saturating_sub(before.1) as f32)),
        );
        let rank = share * buckets.last().map_or(0.0, |(_, all)| *all);
        let (mut lower_ms, mut below) = (0.0, 0.0);
        for (bound, count) in buckets {
            let upper_ms = bound.map_or(lower_ms, |bound| bound.as_secs_f32() * 1e3);
            if count >= rank && count > below {
                return lower_ms + (upper_ms - lower_ms) * (rank - below) / (count - below);
            }
            (lower_ms, below) = (upper_ms, count);
        }
        f32::NAN
    }

    fn figures(&self, earlier: &Self, sources: &PageSources) -> [f32; 8] {
        let seconds = self.at_ms.abs_diff(earlier.at_ms).max(1) as f32 / 1e3;
        let (db, or_none) = (sources.monitor.db(), |value: Option<u64>| {
            value.map_or(f32::NAN, |value| value as f32)
        });
        let view = db.node().router.view();
        let own = view
            .nodes
            .iter()
            .find(|status| status.row.node_store.node == db.node().id());
        [
            self.statements.saturating_sub(earlier.statements) as f32 / seconds,
            self.errors.saturating_sub(earlier.errors) as f32 / seconds,
            self.quantile_ms(earlier, 0.5),
            self.quantile_ms(earlier, 0.99),
            sources.metrics.sessions() as f32,
            or_none(used_bytes().map(|bytes| bytes as u64)),
            or_none(own.map(|status| status.usage.data_bytes)),
            or_none(db.disk_stats().free_bytes),
        ]
    }
}

/// Samples from the time when the node serves; never returns.
pub(super) async fn run(console: &Console) {
    let fine_ms = Resolution::Fine.step_ms();
    let mut series = [(Resolution::Fine, None), (Resolution::Coarse, None)];
    loop {
        tokio::time::sleep(Duration::from_millis(fine_ms - now_ms() % fine_ms)).await;
        let Some(sources) = console.phase().sources().cloned() else {
            continue;
        };
        let reading = CounterReading::of(&sources);
        for (resolution, earlier) in &mut series {
            let (resolution, step_ms) = (*resolution, resolution.step_ms());
            let earlier: &mut CounterReading = earlier.get_or_insert_with(|| reading.clone());
            if reading.at_ms / step_ms == earlier.at_ms / step_ms {
                continue;
            }
            let sample = Sample {
                at_ms: reading.at_ms / step_ms * step_ms,
                values: reading.figures(earlier, &sources),
            };
            *earlier = reading.clone();
            let history = Arc::clone(&console.history);
            match resolution {
                Resolution::Fine => history.record(resolution, sample),
                Resolution::Coarse => drop(tokio::task::spawn_blocking(move || {
                    history.record(resolution, sample)
                })),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_the_last_step() {
        let bounds = [Some(1), Some(10), None].map(|ms| ms.map(Duration::from_millis));
        let reading = |counts: [u64; 3]| CounterReading {
            at_ms: 0,
            statements: 0,
            errors: 0,
            times: bounds.into_iter().zip(counts).collect(),
        };
        let (before, after) = (reading([1_000; 3]), reading([1_000, 1_090, 1_100]));
        assert!((after.quantile_ms(&before, 0.45) - 5.5).abs() < 0.01);
        assert!((after.quantile_ms(&before, 0.99) - 10.0).abs() < 0.01);
        assert!(after.quantile_ms(&after, 0.5).is_nan());
    }
}
