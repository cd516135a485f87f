//! The step of a schedule that takes a full backup when the last one is old, lost, or cut off from the segments.

use std::convert::Infallible;
use std::time::Duration;

use pontoon_base::error::SqlError;
use pontoon_engine::jobs::is_transient;
use pontoon_kv::Timestamp;
use tokio::time::sleep;

use super::job::RunningSchedule;
use super::recording::RECORD_INTERVAL;
use super::start::RETRY_MIN;
use super::state::lasting;
use crate::files::target::is_damage;
use crate::full::FullBackup;
use crate::single::is_history_gone;

/// The longest wait after a full backup has failed.
const RETRY_MAX: Duration = Duration::from_secs(1_800);

/// The wait after that many failures in a row.
fn backoff(failures: u32) -> Duration {
    let Some(doublings) = failures.checked_sub(1) else {
        return Duration::ZERO;
    };
    RETRY_MAX.min(RETRY_MIN.saturating_mul(2_u32.saturating_pow(doublings)))
}

impl RunningSchedule<'_> {
    pub(super) async fn keep_taking_fulls(&self) -> Result<Infallible, SqlError> {
        let mut failures = 0;
        loop {
            if !self.is_full_due().await? {
                self.state.lock().full_error = None;
                sleep(RECORD_INTERVAL.get()).await;
                continue;
            }
            // A location that damages each backup would otherwise fill up with them.
            let losses = self.state.lock().losses;
            sleep(backoff(losses.saturating_sub(1))).await;
            self.state.lock().is_writing = true;
            let taken = Box::pin(self.take_full()).await;
            {
                let mut state = self.state.lock();
                state.is_writing = false;
                state.full_error = taken.as_ref().err().and_then(lasting);
            }
            self.publish_status().await?;
            match taken {
                Ok(at) => {
                    FullBackup::forget(self.job).await?;
                    let mut state = self.state.lock();
                    (state.full, state.written, failures) = (state.full.max(Some(at)), Some(at), 0);
                    self.check_is_due.notify_one();
                }
                Err(error) if is_transient(&error) => sleep(RECORD_INTERVAL.get()).await,
                Err(error) => {
                    if is_history_gone(&error) || is_damage(&error) {
                        FullBackup::discard(self.job, &self.work.backup).await?;
                    }
                    // The location may be full.
                    self.expiry_is_due.notify_one();
                    failures += 1;
                    sleep(backoff(failures)).await;
                }
            }
        }
    }

    async fn is_full_due(&self) -> Result<bool, SqlError> {
        let now = self.job.engine.db.now().await?;
        let base = {
            let state = self.state.lock();
            let is_unverified = state.full > state.verified.map(|chain| chain.full);
            if state.is_scope_gone || (is_unverified && state.check_error.is_none()) {
                return Ok(false);
            }
            state.base()
        };
        let age =
            |base: Timestamp| Duration::from_millis(now.millis().saturating_sub(base.millis()));
        Ok(base.is_none_or(|base| age(base) >= self.work.full_every)
            || FullBackup::unfinished(self.job).await?.is_some())
    }

    async fn take_full(&self) -> Result<Timestamp, SqlError> {
        let backup = FullBackup::begin(self.history, &self.work.backup).await?;
        Ok(backup.write().await?.at)
    }
}
