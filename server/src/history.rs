//! [`History`]: the figures of one node over the last day, for the charts of the console.
//!
//! It has two series. The fine one is in memory. The coarse one is also in a file of fixed-size records, a ring
//! indexed by time, so that it survives a restart. The file is never synced, and an error only costs samples.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::{Buf, BufMut};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The names of the values of a [`Sample`].
pub(crate) const FIGURES: [&str; 8] = [
    "statements_per_second",
    "errors_per_second",
    "latency_p50_ms",
    "latency_p99_ms",
    "sessions",
    "memory_bytes",
    "data_bytes",
    "free_bytes",
];
/// A time and the values, little-endian.
const RECORD_BYTES: usize = 8 + 4 * FIGURES.len();

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default()
        .as_millis()
        .try_into()
        .unwrap_or(u64::MAX)
}

/// One of the two series.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Resolution {
    Fine,
    Coarse,
}

impl Resolution {
    /// The time between samples.
    pub(crate) const fn step_ms(self) -> u64 {
        match self {
            Self::Fine => 2_000,
            Self::Coarse => 60_000,
        }
    }

    /// How long samples are kept.
    pub(crate) const fn kept_ms(self) -> u64 {
        match self {
            Self::Fine => 15 * 60_000,
            Self::Coarse => 24 * 3_600_000,
        }
    }
}

/// The figures of the step that ends at `at_ms`, a multiple of the step.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) at_ms: u64,
    /// In the order of [`FIGURES`]; NaN if there is none.
    pub(crate) values: [f32; 8],
}

/// The samples of a node, oldest first.
pub(crate) struct History {
    fine: Mutex<VecDeque<Sample>>,
    coarse: Mutex<VecDeque<Sample>>,
    path: PathBuf,
}

impl History {
    /// Reads the coarse series from its file, if that exists.
    pub(crate) fn open(path: &Path) -> Self {
        let bytes = fs::read(path).unwrap_or_default();
        let records = (0..)
            .step_by(RECORD_BYTES)
            .zip(bytes.as_chunks::<RECORD_BYTES>().0);
        let samples = records.filter_map(|(offset, record)| {
            let mut record = record.as_slice();
            let at_ms = record.get_u64_le();
            let values = [(); 8].map(|()| record.get_f32_le());
            (at_ms > 0 && offset_of(at_ms) == offset).then_some(Sample { at_ms, values })
        });
        let mut samples = Vec::from_iter(samples);
        samples.sort_by_key(|sample| sample.at_ms);
        Self {
            fine: Mutex::default(),
            coarse: Mutex::new(samples.into()),
            path: path.to_owned(),
        }
    }

    fn series(&self, resolution: Resolution) -> &Mutex<VecDeque<Sample>> {
        match resolution {
            Resolution::Fine => &self.fine,
            Resolution::Coarse => &self.coarse,
        }
    }

    /// Appends a sample, and drops those that are too old or, after the clock was set back, newer. For the coarse
    /// series it blocks on the file.
    pub(crate) fn record(&self, resolution: Resolution, sample: Sample) {
        let kept = sample.at_ms.saturating_sub(resolution.kept_ms() - 1)..sample.at_ms;
        let mut series = self.series(resolution).lock();
        series.retain(|earlier| kept.contains(&earlier.at_ms));
        series.push_back(sample);
        drop(series);
        if resolution == Resolution::Coarse
            && let Err(error) = self.write(sample)
        {
            tracing::debug!(%error, "could not store a sample");
        }
    }

    fn write(&self, sample: Sample) -> std::io::Result<()> {
        let mut record = Vec::with_capacity(RECORD_BYTES);
        record.put_u64_le(sample.at_ms);
        sample
            .values
            .iter()
            .for_each(|value| record.put_f32_le(*value));
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&self.path)?;
        file.write_all_at(&record, offset_of(sample.at_ms))
    }

    /// The samples from `from_ms` on.
    pub(crate) fn since(&self, resolution: Resolution, from_ms: u64) -> Vec<Sample> {
        let series = self.series(resolution).lock();
        series
            .iter()
            .filter(|sample| sample.at_ms >= from_ms)
            .copied()
            .collect()
    }
}

fn offset_of(at_ms: u64) -> u64 {
    let coarse = Resolution::Coarse;
    at_ms % coarse.kept_ms() / coarse.step_ms() * RECORD_BYTES as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_day_survives_a_restart_and_damage() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history");
        let minutes = |history: &History| {
            let all = history.since(Resolution::Coarse, 0).into_iter();
            Vec::from_iter(all.map(|sample| (sample.at_ms / 60_000, sample.values[7])))
        };
        let history = History::open(&path);
        for minute in 1..=2_000_u16 {
            let (at_ms, values) = (u64::from(minute) * 60_000, [minute.into(); 8]);
            history.record(Resolution::Coarse, Sample { at_ms, values });
        }
        let day = minutes(&history);
        assert_eq!(
            (day.len(), day[0], day[1_439]),
            (1_440, (561, 561.0), (2_000, 2_000.0))
        );
        assert_eq!(minutes(&History::open(&path)), day);

        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(&[0xff; 8], offset_of(561 * 60_000))
            .unwrap();
        assert_eq!(minutes(&History::open(&path)), day[1..]);
    }
}
