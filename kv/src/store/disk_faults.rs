//! [`FaultDetector`]: decides from periodic samples whether a disk hangs or fails. It does no IO.
//!
//! It counts samples, not time. So a process that is paused or gets no processor, and with it its operations on
//! the disk, blames no disk.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shell::{DiskSample, PendingIo};

/// The interval between samples.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// An operation hangs after this many intervals without progress: 3 s.
const HANGS_AFTER: u32 = 12;
/// An operation is late after this many intervals without progress.
const LATE_AFTER: u32 = 2;
/// An error, or a hang that follows another, counts for this many intervals after its end: 10 s. That is long
/// enough for the other nodes to take over from a disk that works now and then.
const HELD_FOR: u32 = 40;
/// A hang follows another if it begins within this many intervals: a minute.
const REPEATS_WITHIN: u32 = 240;

/// What the samples so far show.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct DiskVerdict {
    /// An operation is late.
    pub(super) is_stalled: bool,
    /// Why the disk counts as hanging.
    pub(super) hangs: Option<String>,
    /// Why the disk counts as failing.
    pub(super) fails: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct FaultDetector {
    /// The intervals for which each pending operation has made no progress.
    ages: BTreeMap<PendingIo, u32>,
    verdict: DiskVerdict,
    /// The intervals since an operation has hung.
    since_hang: Option<u32>,
    /// The present hang follows another.
    is_repeated: bool,
    since_error: u32,
}

impl FaultDetector {
    pub(super) fn observe(&mut self, sample: DiskSample) -> DiskVerdict {
        let aged = sample.pending.into_iter().map(|io| {
            let age = self.ages.get(&io).map_or(0, |age| age.saturating_add(1));
            (io, age)
        });
        self.ages = aged.collect();
        let oldest = self.ages.iter().max_by_key(|(_, age)| **age);
        let verdict = &mut self.verdict;
        verdict.is_stalled = oldest.is_some_and(|(_, age)| *age >= LATE_AFTER);
        if let Some((io, _)) = oldest.filter(|(_, age)| **age >= HANGS_AFTER) {
            if verdict.hangs.is_none() {
                self.is_repeated = self.since_hang.is_some_and(|since| since < REPEATS_WITHIN);
                let seconds = (SAMPLE_INTERVAL * HANGS_AFTER).as_secs();
                verdict.hangs = Some(format!("{} has not ended within {seconds} s", io.what));
            }
            self.since_hang = Some(0);
        } else if let Some(since) = &mut self.since_hang {
            *since = since.saturating_add(1);
            if !self.is_repeated || *since > HELD_FOR {
                verdict.hangs = None;
            }
        }
        self.since_error = self.since_error.saturating_add(1);
        if let Some(error) = sample.error {
            verdict.fails.get_or_insert(error);
            self.since_error = 0;
        } else if self.since_error > HELD_FOR {
            verdict.fails = None;
        }
        verdict.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes runs of samples: a digit is an operation at that progress, `e` an error, and `.` an idle disk.
    /// Returns the runs of verdicts: `H` hangs, `F` fails, `.` neither.
    fn verdicts(samples: &[(char, usize)]) -> Vec<(char, usize)> {
        let mut detector = FaultDetector::default();
        let mut runs: Vec<(char, usize)> = Vec::new();
        for sample in samples.iter().flat_map(|(c, n)| vec![*c; *n]) {
            let pending = sample.to_digit(10).map(|digit| PendingIo {
                what: "a write".to_owned(),
                progress: (0, digit.into()),
            });
            let verdict = detector.observe(DiskSample {
                pending: pending.into_iter().collect(),
                error: (sample == 'e').then(String::new),
                fatal: None,
            });
            let verdict = match (verdict.hangs, verdict.fails) {
                (Some(_), _) => 'H',
                (None, Some(_)) => 'F',
                (None, None) => '.',
            };
            match runs.last_mut() {
                Some((last, count)) if *last == verdict => *count += 1,
                _ => runs.push((verdict, 1)),
            }
        }
        runs
    }

    #[test]
    fn a_disk_that_is_always_busy_and_slow_does_not_hang() {
        assert_eq!(verdicts(&[('1', 12), ('2', 12), ('3', 12)]), [('.', 36)]);
    }

    #[test]
    fn a_first_hang_ends_with_its_operation_and_a_repeated_one_later() {
        assert_eq!(
            verdicts(&[('1', 15), ('2', 15), ('3', 15), ('.', 50)]),
            [('.', 12), ('H', 3), ('.', 12), ('H', 58), ('.', 10)]
        );
        assert_eq!(
            verdicts(&[('1', 13), ('.', 240), ('2', 13), ('.', 1)]),
            [('.', 12), ('H', 1), ('.', 252), ('H', 1), ('.', 1)]
        );
    }

    #[test]
    fn a_disk_fails_until_ten_seconds_after_its_last_error() {
        assert_eq!(
            verdicts(&[('e', 1), ('.', 8), ('e', 1), ('.', 45)]),
            [('F', 50), ('.', 5)]
        );
    }
}
