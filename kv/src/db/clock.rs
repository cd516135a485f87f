//! The real times and the ages of timestamps. Callers must not compute either from [`Timestamp::millis`].

use std::time::Duration;

use crate::db::Db;
use crate::error::Error;
use crate::oracle::{ClockChange, ClockStatus, Timeline, millis_of};
use crate::range::into_error;
use crate::timestamp::Timestamp;
use crate::txn::as_millis;

impl Db {
    /// What this node knows of the clocks; `None` just after its start, and until all nodes compare clocks.
    pub fn clock_status(&self) -> Option<ClockStatus> {
        self.node().store.oracle.clock.status()
    }

    /// The relation of timestamps to real time, at most a few seconds old.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the node has not reached a coordinator since its start.
    pub async fn timeline(&self) -> Result<Timeline, Error> {
        let status = self.node().store.oracle.await_clock_status().await?;
        Ok(status.map(|status| status.timeline).unwrap_or_default())
    }

    /// The timestamp below which all commits are at least `age` old. It errs towards older ones.
    pub async fn aged(&self, age: Duration) -> Result<Timestamp, Error> {
        let now = self.now().await?;
        Ok(self.node().store.oracle.aged(now, as_millis(age)))
    }

    /// Makes cluster time pass a timestamp of another cluster. Real time stays as it is.
    ///
    /// # Errors
    /// [`Error::Unavailable`] without a coordinator, and until all nodes compare clocks.
    pub async fn skip_timestamps_to(&self, at: Timestamp) -> Result<(), Error> {
        let change = ClockChange::SkipTo(millis_of(at) + 1);
        let changed = self.node().coordinator.change_clock(change).await;
        changed.map(drop).map_err(into_error)
    }
}
