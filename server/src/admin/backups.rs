//! States the age of the last good backup, for the health check, the status page and the metrics.

use std::fmt::Write;

use pontoon_kv::Timestamp;
use pontoon_kv::oracle::Timeline;
use pontoon_sql::engine::{BackupStatus, ScheduleStatus};

use crate::history::now_ms;

/// A schedule is behind when its backups are older than this. An idle one writes every minute.
const AGE_MAX_S: u64 = 300;

/// The backups of the cluster, at the time of a request.
pub(crate) struct BackupHealth {
    pub(crate) status: BackupStatus,
    now_ms: u64,
    timeline: Timeline,
}

impl BackupHealth {
    /// The times in `status` are those of timestamps, so their ages come from cluster time.
    pub(crate) fn of(status: BackupStatus, db: &pontoon_kv::Db) -> Self {
        let clocks = db.clock_status();
        let now_ms = clocks
            .as_ref()
            .map_or_else(now_ms, |clocks| clocks.now_ms.cast_unsigned());
        let timeline = clocks.map(|clocks| clocks.timeline).unwrap_or_default();
        Self {
            status,
            now_ms,
            timeline,
        }
    }

    /// The real time of a time in `status`.
    pub(crate) fn real_ms(&self, at_ms: Option<u64>) -> Option<i64> {
        at_ms.map(|at_ms| self.timeline.time_of(Timestamp::from_millis(at_ms)))
    }

    fn age_s(&self, at_ms: u64) -> u64 {
        self.now_ms.saturating_sub(at_ms) / 1_000
    }

    /// What is wrong with a schedule.
    pub(crate) fn problem(&self, schedule: &ScheduleStatus) -> Option<String> {
        let job = schedule.job;
        match (
            &schedule.error,
            schedule.restorable_until_ms.map(|until| self.age_s(until)),
        ) {
            (Some(error), _) => Some(format!("scheduled backups fail: {error}")),
            (None, Some(age)) if age > AGE_MAX_S => Some(format!(
                "the backups of job {job} are {age} s behind: it is paused, or no node reaches its location"
            )),
            (None, _) => None,
        }
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        self.status
            .schedules
            .iter()
            .filter_map(|own| self.problem(own))
    }

    /// Whether there is a backup, and every schedule keeps up.
    pub(super) fn is_good(&self) -> bool {
        self.status.restorable_until_ms.is_some() && self.problems().next().is_none()
    }

    /// The age of the last good backup.
    pub(crate) fn age(&self) -> String {
        // A schedule that is behind without an error does not run.
        let is_checked = self.status.schedules.iter().any(|schedule| {
            let is_running = schedule.error.is_some() || self.problem(schedule).is_none();
            is_running && schedule.restorable_until_ms.is_some()
        });
        match self
            .status
            .restorable_until_ms
            .map(|until| self.age_s(until))
        {
            Some(age) if is_checked => format!("the last good backup is {age} s old"),
            Some(age) => format!("the last backup is {age} s old, and is not checked"),
            None => "there is no finished backup".to_owned(),
        }
    }

    /// The age, and a line for each problem; nothing for a cluster that has never had a backup or a schedule.
    pub(super) fn lines(&self) -> String {
        if self.status == BackupStatus::default() {
            return String::new();
        }
        [self.age()]
            .into_iter()
            .chain(self.problems())
            .map(|line| line + "\n")
            .collect()
    }

    pub(super) fn metrics(&self, to: &mut String) {
        let status = &self.status;
        let age = |at: Option<u64>| at.map(|at| self.age_s(at));
        #[rustfmt::skip]
        let gauges = [
            ("backup_age_seconds", "Age of the latest moment that a backup can restore.", age(status.restorable_until_ms)),
            ("backup_verified_age_seconds", "Time since a schedule last read a full backup back.", age(status.verified_at_ms)),
            ("backup_schedules", "Schedules of backups.", Some(status.schedules.len() as u64)),
            ("backup_schedules_failing", "Schedules that fail or are over five minutes behind.", Some(self.problems().count() as u64)),
        ];
        for (name, help, value) in gauges {
            // Writing to a string cannot fail.
            let _ = write!(
                to,
                "# HELP pontoon_{name} {help}\n# TYPE pontoon_{name} gauge\n"
            );
            if let Some(value) = value {
                let _ = writeln!(to, "pontoon_{name} {value}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_that_falls_behind_is_a_problem() {
        let at = |now_s: u64| BackupHealth {
            timeline: Timeline::default(),
            status: BackupStatus {
                restorable_until_ms: Some(1_000),
                verified_at_ms: None,
                schedules: vec![ScheduleStatus {
                    job: 7,
                    restorable_until_ms: Some(1_000),
                    error: None,
                }],
            },
            now_ms: now_s * 1_000,
        };
        assert_eq!(at(61).lines(), "the last good backup is 60 s old\n");
        assert!(at(301).is_good() && !at(302).is_good());
        assert!(at(302).lines().contains("job 7 are 301 s behind"));
        assert!(at(302).age().ends_with("and is not checked"));
    }
}
