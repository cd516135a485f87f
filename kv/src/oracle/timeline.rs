//! [`Timeline`]: how the timestamps of a cluster relate to real time.
//!
//! *Cluster time* is the millisecond part of new timestamps. It never goes back, so after a wrong clock it can
//! stay ahead of real time for good, by its *lead*. Within a *period* it runs with a monotonic clock. Between two
//! periods lies a *gap* that only wall clocks have measured, such as a stop of all nodes.
//!
//! ```text
//!  cluster time  |-- period, lead 0 --|.... gap ....|-- period, lead 30 d --|  until
//!  real time     |--------------------|..|-----------------------|
//! ```
//!
//! Invariant: a gap adds nothing to the age of history until an operator confirms the clocks.
//!
//! All times are milliseconds since 1970. A *skew* is a wall clock minus the real time that the cluster assumes.
//! The module reads no clock.

use pontoon_kv_api::clock::UnknownTime;
use serde::{Deserialize, Serialize};

use super::window::WINDOW_MS;
use crate::timestamp::Timestamp;

/// The largest skew of a clock that counts as right. Cluster time follows steps up to this size.
pub const SKEW_MAX_MS: i64 = 5_000;
/// Each election puts timestamps up to a window ahead of cluster time, which then catches up. It continues from
/// timestamps that are further ahead than this.
pub(crate) const CATCH_UP_MAX_MS: i64 = 120_000;
/// The times that cluster time passes while it catches up with a bound further ahead than this are unknown. It
/// allows for the current window, one election, and the skew of a right clock.
const OVERTAKEN_MIN_MS: i64 = 2 * WINDOW_MS.cast_signed() + SKEW_MAX_MS;
/// The most periods that a timeline keeps apart.
const PERIODS_MAX: usize = 64;

/// The cluster time of a timestamp.
pub(crate) fn millis_of(at: Timestamp) -> i64 {
    at.millis().cast_signed()
}

/// The first timestamp of a millisecond of cluster time.
pub(crate) fn timestamp_of(cluster_ms: i64) -> Timestamp {
    let clamped = cluster_ms.clamp(0, millis_of(Timestamp::MAX));
    Timestamp::from_millis(clamped.cast_unsigned())
}

/// The two medians of some values, which are equal for an odd number.
pub(crate) fn medians(values: impl Iterator<Item = i64>) -> (i64, i64) {
    let mut sorted = Vec::from_iter(values);
    sorted.sort_unstable();
    let at = |index: usize| sorted.get(index).copied().unwrap_or_default();
    (at(sorted.len().saturating_sub(1) / 2), at(sorted.len() / 2))
}

/// A stretch of cluster time that ran without a jump.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Period {
    /// Its start in cluster time.
    from_ms: i64,
    /// Cluster time minus real time.
    lead_ms: i64,
    /// The length of the unconfirmed gap before it.
    gap_ms: i64,
    /// The timestamps from this real time to its start were wrong by an unknown amount.
    unknown_since_ms: Option<i64>,
}

impl Period {
    /// Its start in real time.
    fn start_ms(&self) -> i64 {
        self.from_ms - self.lead_ms
    }

    /// The real time at which the gap before it begins.
    fn gap_start_ms(&self) -> i64 {
        self.start_ms() - self.gap_ms
    }
}

/// Most wall clocks contradict cluster time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Dispute {
    /// The cluster times of the first and the last step of the clocks.
    first_step_ms: i64,
    last_step_ms: i64,
    skew_ms: i64,
}

/// The relation of timestamps to real time. By default they are equal.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Timeline {
    /// Counts the stored changes, except those of `until_ms`.
    pub(crate) revision: u64,
    /// The cluster time up to which a monotonic clock has measured the last period.
    pub(crate) until_ms: i64,
    /// The last period began at the earliest possible time, since the clocks were behind the timestamps or
    /// disagreed. No monotonic clock contradicts a later one.
    pub(crate) is_lower_bound: bool,
    periods: Vec<Period>,
    dispute: Option<Dispute>,
}

impl Timeline {
    /// Identifies the state of a cluster's timeline; it rises with each change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// How far new timestamps are ahead of real time.
    pub fn lead_ms(&self) -> i64 {
        self.periods.last().map_or(0, |last| last.lead_ms)
    }

    /// The skew of most wall clocks, if they contradict cluster time.
    pub fn disputed_by_ms(&self) -> Option<i64> {
        self.dispute.map(|dispute| dispute.skew_ms)
    }

    /// Whether every timestamp is its real time.
    pub fn is_plain(&self) -> bool {
        let is_plain = |period: &Period| period.lead_ms == 0 && period.unknown_since_ms.is_none();
        self.dispute.is_none() && self.periods.iter().all(is_plain)
    }

    /// The real time of a timestamp.
    pub fn time_of(&self, at: Timestamp) -> i64 {
        let at_ms = millis_of(at);
        let period = self.periods.iter().rfind(|period| period.from_ms <= at_ms);
        at_ms - period.map_or(0, |period| period.lead_ms)
    }

    /// The timestamp of a real time as the cluster counts it, whatever the wall clocks say.
    ///
    /// # Errors
    /// [`UnknownTime::Unrecorded`].
    pub fn undisputed_timestamp_at(&self, time_ms: i64) -> Result<Timestamp, UnknownTime> {
        let mut end_ms = i64::MAX;
        for period in self.periods.iter().rev() {
            let until_ms = period.start_ms();
            if time_ms >= until_ms {
                return Ok(timestamp_of(
                    end_ms.min(time_ms.saturating_add(period.lead_ms)),
                ));
            }
            if let Some(since_ms) = period.unknown_since_ms.filter(|since| *since < time_ms) {
                return Err(UnknownTime::Unrecorded { since_ms, until_ms });
            }
            end_ms = period.from_ms - 1;
        }
        Ok(timestamp_of(end_ms.min(time_ms)))
    }

    /// The timestamp of a real time. `now` is the latest timestamp; the result may lie above it.
    ///
    /// # Errors
    /// If the time has none, or would have another one after the operator has confirmed the clocks.
    pub fn timestamp_at(&self, time_ms: i64, now: Timestamp) -> Result<Timestamp, UnknownTime> {
        if let (Some(dispute), Some(last)) = (self.dispute, self.periods.last()) {
            let skew_ms = dispute.skew_ms;
            let mut confirmed = self.clone();
            let now_ms = confirmed.follow(millis_of(now), dispute);
            // A time within a pause has the last timestamp before it.
            let from_ms = if skew_ms < 0 {
                last.from_ms
            } else {
                dispute.last_step_ms - 1
            };
            let moved = from_ms..=now_ms + SKEW_MAX_MS;
            let other = confirmed.undisputed_timestamp_at(time_ms).ok();
            if other.is_none_or(|other| moved.contains(&millis_of(other))) {
                return Err(UnknownTime::Disputed { skew_ms });
            }
        }
        self.undisputed_timestamp_at(time_ms)
    }

    /// The timestamp below which all commits are at least `age_ms` old when the newest timestamp is `now`.
    pub fn aged(&self, now: Timestamp, age_ms: u64) -> Timestamp {
        // A later jump is not recorded yet.
        let now_ms = Some(millis_of(now)).filter(|now| *now <= self.until_ms + SKEW_MAX_MS);
        let mut time_ms = now_ms.unwrap_or(self.until_ms) - self.lead_ms();
        let mut left_ms = age_ms.min(Timestamp::MAX.millis()).cast_signed();
        for period in self.periods.iter().rev() {
            let measured_ms = time_ms - period.start_ms();
            if left_ms <= measured_ms {
                break;
            }
            left_ms -= measured_ms.max(0);
            time_ms = time_ms.min(period.start_ms()) - period.gap_ms;
        }
        time_ms -= left_ms;
        loop {
            match self.undisputed_timestamp_at(time_ms) {
                Ok(aged) => return aged.min(now),
                Err(UnknownTime::Unrecorded { since_ms, .. }) => time_ms = since_ms,
                Err(UnknownTime::Disputed { .. }) => return Timestamp::ZERO,
            }
        }
    }

    /// The length of the unconfirmed gaps that have ended within `age_ms`.
    pub fn recent_gaps_ms(&self, age_ms: i64) -> i64 {
        let is_recent = |period: &&Period| period.from_ms > self.until_ms - age_ms;
        self.periods
            .iter()
            .filter(is_recent)
            .map(|period| period.gap_ms)
            .sum()
    }

    /// Extends the timeline to the cluster time `now_ms`, and returns the cluster time from now on. `bound_ms`
    /// is above all timestamps, and `skews` are the two [`medians`] of the nodes' clocks.
    pub(crate) fn advance(&mut self, mut now_ms: i64, bound_ms: i64, skews: (i64, i64)) -> i64 {
        let (mut low, mut high) = skews;
        let ahead_ms = bound_ms.max(self.until_ms) - now_ms;
        if ahead_ms > CATCH_UP_MAX_MS {
            (now_ms, low, high) = (now_ms + ahead_ms, low - ahead_ms, high - ahead_ms);
            // Earlier releases followed any clock, and kept no record of that.
            self.begin_period(now_ms, self.periods.is_empty().then_some(0));
            self.is_lower_bound = true;
        } else {
            let doubted_since_ms = self.doubted_after_a_stop(now_ms);
            let reached_ms = self.last_from_ms().map(|from| from.max(self.until_ms));
            if reached_ms.is_none_or(|reached_ms| now_ms - reached_ms > SKEW_MAX_MS) {
                self.begin_period(now_ms, doubted_since_ms);
            }
            if ahead_ms > OVERTAKEN_MIN_MS {
                self.await_bound(now_ms, now_ms + ahead_ms, doubted_since_ms);
            }
        }
        if low > SKEW_MAX_MS && self.is_lower_bound {
            if let Some(last) = self.periods.last_mut() {
                last.gap_ms += low;
            }
            now_ms = self.follow(
                now_ms,
                Dispute {
                    first_step_ms: 0,
                    last_step_ms: 0,
                    skew_ms: low,
                },
            );
        } else if low > SKEW_MAX_MS || high < -SKEW_MAX_MS {
            let skew_ms = 0.clamp(low, high);
            let is_known = |known: &Dispute| (known.skew_ms - skew_ms).abs() <= SKEW_MAX_MS;
            self.dispute = self.dispute.filter(is_known).or(Some(Dispute {
                first_step_ms: self.dispute.map_or(now_ms, |earlier| earlier.first_step_ms),
                last_step_ms: now_ms,
                skew_ms,
            }));
        } else {
            now_ms += 0.clamp(low, high);
            self.dispute = None;
            self.is_lower_bound &= low < -SKEW_MAX_MS || high > SKEW_MAX_MS;
        }
        self.until_ms = now_ms;
        now_ms
    }

    fn last_from_ms(&self) -> Option<i64> {
        self.periods.last().map(|last| last.from_ms)
    }

    /// If the cluster continues at `now_ms` after a stop that may hide a disputed step of the clocks: the real time
    /// since which that step would make the timestamps wrong.
    fn doubted_after_a_stop(&self, now_ms: i64) -> Option<i64> {
        let stop_ms = now_ms - self.until_ms;
        let step = self.dispute.filter(|_| stop_ms.abs() > SKEW_MAX_MS)?;
        if step.skew_ms > 0 {
            let is_hidden = step.skew_ms <= stop_ms + SKEW_MAX_MS;
            return is_hidden.then(|| step.first_step_ms - self.lead_ms());
        }
        // Cluster time can be ahead only by what no monotonic clock has measured.
        let mut unexplained_ms = -step.skew_ms - SKEW_MAX_MS;
        for period in self.periods.iter().rev() {
            unexplained_ms -= period.gap_ms;
            if unexplained_ms <= 0 {
                return Some(period.gap_start_ms());
            }
        }
        match self.periods.as_slice() {
            [.., last] if self.is_lower_bound => Some(last.start_ms()),
            [first] => Some(first.start_ms() + step.skew_ms),
            _ => None,
        }
    }

    /// Records that timestamps stand still at `bound_ms` until cluster time, now `now_ms`, gets there.
    fn await_bound(&mut self, now_ms: i64, bound_ms: i64, doubted_since_ms: Option<i64>) {
        let known_ms = self.last_from_ms().unwrap_or(i64::MIN).max(now_ms);
        let is_recorded = |last: &Period| {
            last.unknown_since_ms.is_some() && bound_ms - known_ms <= OVERTAKEN_MIN_MS
        };
        if self.periods.last().is_some_and(is_recorded) {
            return;
        }
        // A period that has not begun yet comes from a start with clocks that were ahead.
        let premature = self.periods.iter().filter(|own| own.from_ms > now_ms);
        let since_ms = premature
            .map(Period::gap_start_ms)
            .chain(doubted_since_ms)
            .fold(now_ms - self.lead_ms(), i64::min);
        self.push(Period {
            from_ms: bound_ms,
            lead_ms: self.lead_ms(),
            gap_ms: 0,
            unknown_since_ms: Some(since_ms),
        });
    }

    /// For how long timestamps stand still, because they are ahead of cluster time.
    pub(crate) fn catches_up_for_ms(&self) -> Option<i64> {
        let left_ms = self.last_from_ms()? - self.until_ms;
        (left_ms > 0).then_some(left_ms)
    }

    /// Accepts the time of clocks with this skew, and all gaps. Returns the cluster time from now on.
    pub(crate) fn confirm(&mut self, skew_ms: i64) -> i64 {
        if let Some(dispute) = self.dispute {
            self.until_ms = self.follow(self.until_ms, Dispute { skew_ms, ..dispute });
        }
        self.periods.iter_mut().for_each(|period| period.gap_ms = 0);
        self.until_ms
    }

    /// Moves cluster time forward to `to_ms`, while real time stays. Returns the cluster time from now on.
    pub(crate) fn skip_to(&mut self, to_ms: i64) -> i64 {
        if to_ms > self.until_ms {
            self.push_without_gap(to_ms, self.lead_ms() + to_ms - self.until_ms);
            self.until_ms = to_ms;
        }
        self.until_ms
    }

    /// Changes real time by the skew of `clocks`, and returns the cluster time from now on. A step forward may be
    /// a pause of the machines. A step back means that the whole period was wrong.
    fn follow(&mut self, now_ms: i64, clocks: Dispute) -> i64 {
        let Dispute {
            first_step_ms,
            last_step_ms,
            skew_ms,
        } = clocks;
        let between_steps = (first_step_ms < last_step_ms).then(|| first_step_ms - self.lead_ms());
        (self.dispute, self.is_lower_bound) = (None, false);
        let lead_ms = self.lead_ms() - skew_ms;
        let gap_starts = Vec::from_iter(self.periods.iter().map(Period::gap_start_ms));
        match self.periods.last_mut() {
            Some(last) if skew_ms < 0 || last_step_ms <= last.from_ms => {
                last.lead_ms = lead_ms;
                // Earlier periods that now end after its start were wrong too.
                let is_before = |time_ms: &i64| *time_ms <= last.start_ms() + SKEW_MAX_MS;
                if !gap_starts.last().is_some_and(is_before) {
                    let right_until = gap_starts.into_iter().rfind(is_before).unwrap_or(0);
                    let known = last.unknown_since_ms.unwrap_or(i64::MAX);
                    last.unknown_since_ms = Some(right_until.min(known));
                }
            }
            _ => self.push(Period {
                from_ms: last_step_ms,
                lead_ms,
                gap_ms: 0,
                unknown_since_ms: between_steps,
            }),
        }
        if lead_ms >= 0 {
            return now_ms;
        }
        self.push_without_gap(now_ms - lead_ms, 0);
        now_ms - lead_ms
    }

    fn begin_period(&mut self, from_ms: i64, unknown_since_ms: Option<i64>) {
        self.push(Period {
            from_ms,
            lead_ms: self.lead_ms(),
            gap_ms: (from_ms - self.until_ms).max(0),
            unknown_since_ms,
        });
    }

    fn push_without_gap(&mut self, from_ms: i64, lead_ms: i64) {
        self.push(Period {
            from_ms,
            lead_ms,
            gap_ms: 0,
            unknown_since_ms: None,
        });
    }

    /// Appends a period. At the limit an old one is dropped and its gap counts later, so no age grows.
    fn push(&mut self, period: Period) {
        self.periods.push(period);
        if self.periods.len() <= PERIODS_MAX {
            return;
        }
        let continues = |pair: &[Period]| matches!(pair, [a, b] if a.lead_ms == b.lead_ms && b.unknown_since_ms.is_none());
        let plain = self
            .periods
            .windows(2)
            .take(PERIODS_MAX / 2)
            .position(continues);
        let index = plain.map_or(0, |before| before + 1);
        let dropped = self.periods.remove(index);
        if let Some(next) = self.periods.get_mut(index) {
            next.gap_ms += dropped.gap_ms;
            if plain.is_none() {
                next.unknown_since_ms = Some(0);
            }
        }
    }
}
