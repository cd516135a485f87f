//! Tests of the timeline of a single node.

use super::UnknownTime;
use super::timeline::{Timeline, millis_of, timestamp_of};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
/// The real time at which the cluster is founded.
const FOUNDED: i64 = 20_000 * DAY;

/// A node with a wall clock that is wrong by `error_ms`.
struct Machine {
    timeline: Timeline,
    real_ms: i64,
    cluster_ms: i64,
    error_ms: i64,
}

impl Machine {
    fn founded() -> Self {
        let mut machine = Self {
            timeline: Timeline::default(),
            real_ms: FOUNDED,
            cluster_ms: 0,
            error_ms: 0,
        };
        machine.restart_after(0);
        machine.run(10 * DAY);
        machine
    }

    fn skew(&self) -> i64 {
        self.real_ms + self.error_ms + self.timeline.lead_ms() - self.cluster_ms
    }

    fn restart_after(&mut self, stop_ms: i64) {
        self.real_ms += stop_ms;
        let (bound_ms, now_ms) = (self.cluster_ms, self.cluster_ms + self.skew());
        self.cluster_ms = self.timeline.advance(now_ms, bound_ms, (0, 0));
    }

    /// Compares the clock, and then runs.
    fn run(&mut self, duration_ms: i64) {
        let (now_ms, skew) = (self.cluster_ms, self.skew());
        self.cluster_ms = self.timeline.advance(now_ms, now_ms, (skew, skew)) + duration_ms;
        self.timeline.until_ms += duration_ms;
        self.real_ms += duration_ms;
    }

    fn confirm(&mut self) {
        self.cluster_ms = self.timeline.confirm(self.skew());
        assert_eq!((self.skew(), self.timeline.disputed_by_ms()), (0, None));
    }

    fn at(&self, time_ms: i64) -> Result<i64, UnknownTime> {
        let now = timestamp_of(self.cluster_ms);
        self.timeline.timestamp_at(time_ms, now).map(millis_of)
    }

    fn aged(&self, age_ms: i64) -> i64 {
        let now = timestamp_of(self.cluster_ms);
        millis_of(self.timeline.aged(now, age_ms.cast_unsigned()))
    }
}

#[test]
fn a_jump_in_either_direction_changes_nothing_but_the_dispute() {
    for error_ms in [2 * DAY, -2 * DAY] {
        let mut node = Machine::founded();
        node.error_ms = error_ms;
        node.run(HOUR);
        assert_eq!(node.timeline.disputed_by_ms(), Some(error_ms));
        assert_eq!(
            (node.cluster_ms, node.aged(DAY)),
            (node.real_ms, node.real_ms - DAY)
        );
        let before = node.real_ms - HOUR - 1;
        let is_within_a_possible_pause = error_ms > 0;
        assert_eq!(
            node.at(node.real_ms - 1).is_err(),
            is_within_a_possible_pause
        );
        assert_eq!(node.at(before - 1), Ok(before - 1));
        let by_the_clock = node.at(node.real_ms + error_ms - 1);
        assert_eq!(
            by_the_clock,
            Err(UnknownTime::Disputed { skew_ms: error_ms })
        );
        node.error_ms = 0;
        node.run(HOUR);
        assert!(node.timeline.is_plain());
    }
}

#[test]
fn a_stop_ages_history_only_once_it_is_confirmed() {
    let mut node = Machine::founded();
    let stopped = node.real_ms;
    node.restart_after(3 * DAY);
    node.run(HOUR);
    assert_eq!(node.aged(DAY), stopped - 23 * HOUR);
    assert_eq!(node.timeline.recent_gaps_ms(DAY), 3 * DAY);
    node.confirm();
    assert_eq!(node.aged(DAY), node.real_ms - DAY);
    assert!(node.timeline.is_plain());
}

#[test]
fn a_start_with_a_clock_that_is_ahead_is_undone() {
    let mut node = Machine::founded();
    let stopped = node.real_ms;
    node.error_ms = 30 * DAY;
    node.restart_after(HOUR);
    node.run(HOUR);
    let (time, stamp) = (node.real_ms, node.cluster_ms);
    node.error_ms = 0;
    node.run(HOUR);
    assert!(node.at(time).is_err());
    assert_eq!(node.aged(DAY), stopped - 22 * HOUR);
    node.confirm();
    assert_eq!((node.at(time), node.at(stopped)), (Ok(stamp), Ok(stopped)));
    assert_eq!(node.timeline.time_of(timestamp_of(stamp)), time);
    assert_eq!(
        (node.aged(HOUR), node.aged(DAY)),
        (stamp, node.real_ms - DAY)
    );
}

#[test]
fn a_wrong_period_before_a_restart_stays_unknown() {
    let mut node = Machine::founded();
    let since_ms = node.real_ms;
    node.error_ms = 30 * DAY;
    node.restart_after(HOUR);
    node.run(HOUR);
    node.error_ms = 0;
    node.restart_after(HOUR);
    let until_ms = node.real_ms;
    node.run(HOUR);
    node.confirm();
    let unknown = UnknownTime::Unrecorded { since_ms, until_ms };
    assert_eq!(node.at(since_ms + 2 * HOUR), Err(unknown));
    assert_eq!(node.at(since_ms), Ok(since_ms));
    assert_eq!(node.at(node.real_ms), Ok(node.cluster_ms));
    assert_eq!(node.aged(2 * HOUR), since_ms);
}

#[test]
fn a_start_with_a_clock_that_is_behind_follows_its_correction() {
    let mut node = Machine::founded();
    let stopped = node.real_ms;
    node.error_ms = -FOUNDED;
    node.restart_after(3 * DAY);
    node.run(HOUR);
    let (time, stamp) = (node.real_ms - 1, node.cluster_ms - 1);
    node.error_ms = 0;
    node.run(HOUR);
    assert_eq!((node.cluster_ms, node.at(time)), (node.real_ms, Ok(stamp)));
    assert_eq!(node.aged(DAY), stopped - 22 * HOUR);
}

#[test]
fn a_confirmed_pause_ages_only_the_history_before_it() {
    let mut node = Machine::founded();
    let paused = node.real_ms;
    node.real_ms += 7 * DAY;
    node.run(2 * HOUR);
    node.confirm();
    assert_eq!(node.cluster_ms, node.real_ms);
    assert_eq!(
        (node.aged(HOUR), node.aged(DAY)),
        (paused + HOUR, paused - 1)
    );
}

#[test]
fn timestamps_of_an_earlier_release_that_are_ahead_have_no_times() {
    let mut node = Machine::founded();
    node.cluster_ms += 30 * DAY;
    node.timeline = Timeline::default();
    node.timeline.until_ms = node.cluster_ms;
    node.restart_after(0);
    let until_ms = node.real_ms;
    node.run(HOUR);
    assert_eq!(node.timeline.disputed_by_ms(), Some(-30 * DAY));
    node.confirm();
    let since_ms = 0;
    assert_eq!(
        node.at(until_ms - 1),
        Err(UnknownTime::Unrecorded { since_ms, until_ms })
    );
    assert_eq!(
        (node.at(until_ms), node.aged(DAY)),
        (Ok(until_ms + 30 * DAY), 0)
    );
}

#[test]
fn many_stops_keep_the_timeline_small_and_never_age_history() {
    let mut node = Machine::founded();
    let stopped = node.real_ms;
    for _ in 0..200 {
        node.restart_after(DAY);
        node.run(HOUR);
    }
    assert!(postcard::to_vec(&node.timeline).unwrap().len() < 1_000);
    assert_eq!(node.aged(2 * HOUR), node.real_ms - DAY - 2 * HOUR);
    assert!(node.aged(200 * HOUR) <= stopped + DAY);
    assert!(node.aged(199 * HOUR) <= stopped + 2 * DAY + HOUR);
}

#[test]
fn skipped_timestamps_take_no_time() {
    let mut node = Machine::founded();
    node.cluster_ms = node.timeline.skip_to(node.cluster_ms + 30 * DAY);
    node.run(HOUR);
    assert_eq!((node.skew(), node.aged(DAY)), (0, node.real_ms - DAY));
}

#[test]
fn a_time_within_a_disputed_pause_is_refused() {
    let mut node = Machine::founded();
    let paused = node.real_ms;
    node.real_ms += DAY;
    node.run(2 * HOUR);
    let disputed = Err(UnknownTime::Disputed { skew_ms: DAY });
    assert_eq!(node.at(paused + 3 * HOUR), disputed);
    assert_eq!(node.at(paused - HOUR), Ok(paused - HOUR));
    node.confirm();
    assert_eq!(node.at(paused + 3 * HOUR), Ok(paused - 1));
}

#[test]
fn the_times_between_a_pause_and_a_second_pause_or_a_restart_stay_unknown() {
    for restarts in [false, true] {
        let mut node = Machine::founded();
        let since_ms = node.real_ms;
        node.real_ms += DAY;
        node.run(HOUR);
        if restarts {
            node.restart_after(DAY);
        } else {
            node.real_ms += DAY;
        }
        let until_ms = node.real_ms;
        node.run(HOUR);
        node.confirm();
        let unknown = Err(UnknownTime::Unrecorded { since_ms, until_ms });
        assert_eq!(node.at(since_ms + DAY + HOUR / 2), unknown);
        assert_eq!(node.at(since_ms), Ok(since_ms));
        assert_eq!(node.at(node.real_ms), Ok(node.cluster_ms));
    }
}

#[test]
fn the_times_until_the_clock_has_caught_up_with_the_timestamps_stay_unknown() {
    let mut node = Machine::founded();
    let since_ms = node.real_ms;
    node.error_ms = 100_000;
    node.restart_after(1_000);
    node.run(2_000);
    let until_ms = node.cluster_ms;
    node.error_ms = 0;
    node.restart_after(1_000);
    assert_eq!(node.timeline.catches_up_for_ms(), Some(99_000));
    // Neither a comparison nor another restart forgets it, or records it again.
    let recorded = node.timeline.clone();
    node.timeline.advance(node.cluster_ms, until_ms, (0, 0));
    assert_eq!(node.timeline, recorded);
    node.restart_after(20_000);
    node.run(HOUR);
    let unknown = Err(UnknownTime::Unrecorded { since_ms, until_ms });
    for time_ms in [since_ms + 2_000, since_ms + 30_000, until_ms - 1] {
        assert_eq!(node.at(time_ms), unknown);
    }
    for time_ms in [since_ms, until_ms, node.real_ms] {
        assert_eq!(node.at(time_ms), Ok(time_ms));
    }
    assert_eq!(node.timeline.catches_up_for_ms(), None);
}

#[test]
fn a_stop_that_hides_a_disputed_step_back_leaves_the_doubted_times_unknown() {
    for stop_ms in [2 * HOUR, HOUR - 60_000] {
        let mut node = Machine::founded();
        let since_ms = node.real_ms;
        node.error_ms = HOUR;
        node.restart_after(1_000);
        node.error_ms = 0;
        node.run(3 * HOUR);
        let doubted_ms = node.real_ms - 1;
        node.restart_after(stop_ms);
        node.run(HOUR);
        assert!(node.at(doubted_ms).is_err(), "{stop_ms}");
        assert_eq!(node.at(since_ms), Ok(since_ms));
        assert_eq!(node.at(node.real_ms), Ok(node.real_ms));
    }
}

#[test]
fn a_step_back_that_no_gap_explains_is_forgotten_after_a_stop() {
    let mut node = Machine::founded();
    node.confirm();
    node.restart_after(60_000);
    node.error_ms = -DAY;
    node.run(HOUR);
    let before_ms = node.real_ms - 1;
    node.error_ms = 0;
    node.restart_after(60_000);
    assert_eq!(node.at(before_ms), Ok(before_ms));
}
