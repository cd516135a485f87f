//! The step of a schedule that writes the changes every few seconds, and checks that the scope still has its databases.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use pontoon_base::error::SqlError;
use pontoon_engine::scale::Scaled;
use tokio::time::sleep;

use super::job::RunningSchedule;
use super::state::lasting;
use crate::record::{Recorder, prepare_ranges};
use crate::single::is_history_gone;

/// Interval of segments. With the time to write one, it is what a restore of the latest state can lose.
pub(super) const RECORD_INTERVAL: Scaled<Duration> =
    Scaled::new(Duration::from_millis(3_000), Duration::from_millis(50));
/// Interval of empty segments, which show that nothing has changed.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// A recorder that has failed for this long stops holding back garbage collection.
const HOLD_MAX: Duration = Duration::from_secs(86_400);

impl RunningSchedule<'_> {
    /// Compares the scope, which has OIDs, with the databases that the statement has named.
    pub(super) async fn check_scope(&self) -> Result<(), SqlError> {
        let (engine, backup) = (&self.job.engine, &self.work.backup);
        let chosen = Vec::from_iter(backup.scope.chosen_databases());
        if chosen.is_empty() {
            return Ok(());
        }
        let txn = engine.begin_reading().await?;
        let present = engine.catalogs.shared(&txn).await?.databases;
        let dropped = chosen.iter().filter(|oid| !present.0.contains_key(oid));
        let dropped = dropped.count();
        let replaced = present.0.values().find(|database| {
            self.work.names_database(&database.name) && !chosen.contains(&database.oid)
        });
        let problem = match replaced {
            Some(new) => Some(format!(
                "database \"{}\" was replaced by another of that name, which the schedule does not back up",
                new.name
            )),
            None if dropped == 0 => None,
            None if dropped == chosen.len() => Some(format!("{} was dropped", backup.contents)),
            None => Some(format!("a part of {} was dropped", backup.contents)),
        };
        let (id, mut state) = (self.job.record().id, self.state.lock());
        state.is_scope_gone = dropped == chosen.len();
        state.scope_error = problem.map(|problem| {
            format!("{problem}; run CANCEL JOB {id}, and schedule the present databases")
        });
        Ok(())
    }

    pub(super) async fn keep_recording(&self) -> Result<Infallible, SqlError> {
        let (mut recorder, mut written_at, mut has_ended) = (None, Instant::now(), false);
        loop {
            let (began, end) = (Instant::now(), self.state.lock().end);
            let round = async {
                self.check_scope().await?;
                if has_ended {
                    return Ok(None);
                }
                let recorder = match &mut recorder {
                    Some(recorder) => recorder,
                    none => none.insert(Recorder::at(self.history, &self.work.backup, end).await?),
                };
                let written = recorder
                    .advance(written_at.elapsed() >= IDLE_INTERVAL)
                    .await?;
                Ok::<_, SqlError>(written.map(|_| recorder.position()))
            };
            match Box::pin(round).await {
                Ok(end) => {
                    let mut state = self.state.lock();
                    state.record_error = None;
                    if let Some(end) = end {
                        (state.end, written_at) = (end, Instant::now());
                        self.has_recorded.store(true, Ordering::Relaxed);
                    }
                    // This round has recorded the last rows of the dropped databases.
                    has_ended = state.is_scope_gone;
                    recorder = recorder.filter(|_| !has_ended);
                }
                Err(error) if is_history_gone(&error) => {
                    tracing::warn!(
                        "the changes since the last backup are gone, so a full backup follows"
                    );
                    prepare_ranges(self.job).await?;
                    let now = self.job.engine.db.now().await?;
                    let mut state = self.state.lock();
                    (state.start, state.end, recorder) = (now, now, None);
                }
                Err(error) => {
                    self.state.lock().record_error = lasting(&error);
                    recorder = recorder.filter(|_| written_at.elapsed() < HOLD_MAX);
                }
            }
            self.publish_status().await?;
            let rest = RECORD_INTERVAL.get().saturating_sub(began.elapsed());
            sleep(rest.max(RECORD_INTERVAL.get() / 6)).await;
        }
    }
}
