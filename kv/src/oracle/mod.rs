//! Timestamps: strictly increasing, never behind wall time, from windows whose upper bound is
//! replicated before use.
//!
//! ```text
//!           issued            window: may be issued       replicated bound
//!  -----|xxxxxxxxxxxxxxxxx|------------------------------|----------------->
//!                       next                           limit
//! ```
//!
//! The leader of range 1 issues timestamps. It checks its leadership after each request arrives and takes the
//! next value from an atomic, without a task switch or lock. A new leader first applies all entries of
//! earlier terms, so it knows the highest bound and starts above it.
//!
//! Invariant: a timestamp is handed out only below a replicated bound.
//! Invariant: a leader begins at or above every bound of earlier leaders.
//!
//! Commits that change the catalog take their timestamps from [`TimestampSource::announce`], and every
//! timestamp comes with that of the last such *announced* commit. A node thus learns from its next timestamp
//! whether its cached catalog is current, without an extra request.
//!
//! Invariant: every timestamp above an announced commit reports that commit or a later one.

mod window;

pub use window::{WINDOW_MS, Window};

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::timestamp::Timestamp;

/// A timestamp, with the last announced commit (catalog change) at the time it was issued.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Moment {
    /// The timestamp.
    pub at: Timestamp,
    /// No announced commit lies after this timestamp and at or below [`Self::at`].
    pub announced: Timestamp,
}

impl Moment {
    /// A timestamp without information about announced commits.
    pub fn without_announcements(at: Timestamp) -> Self {
        let announced = Timestamp::MAX;
        Self { at, announced }
    }

    /// Whether it is certain that no announced commit lies after `since` and at or below this timestamp.
    pub fn has_no_announcement_since(&self, since: Timestamp) -> bool {
        self.announced <= since
    }
}

/// Where a node gets its timestamps from.
pub trait TimestampSource: Send + Sync + 'static {
    /// A timestamp, if one is available without waiting or a remote request.
    fn try_moment(&self) -> Option<Moment>;

    /// A timestamp above every one handed out before the call.
    fn moment(&self) -> BoxFuture<'_, Result<Moment, Error>>;

    /// Like [`Self::try_moment`], but reserves `count` consecutive timestamps and returns the first.
    fn try_block(&self, count: u32) -> Option<Timestamp>;

    /// Reserves `count` consecutive timestamps for the caller, above all issued before the call, and returns
    /// the first.
    fn block(&self, count: u32) -> BoxFuture<'_, Result<Timestamp, Error>>;

    /// Like [`Self::now`], for a catalog change: every later timestamp reports it, whether or not the commit
    /// takes effect.
    fn announce(&self) -> BoxFuture<'_, Result<Timestamp, Error>>;

    /// [`Self::try_moment`], returning only the timestamp.
    fn try_now(&self) -> Option<Timestamp> {
        self.try_moment().map(|moment| moment.at)
    }
}

impl dyn TimestampSource {
    /// [`Self::moment`], without the cost of a boxed future where none is needed.
    pub async fn next(&self) -> Result<Moment, Error> {
        match self.try_moment() {
            Some(moment) => Ok(moment),
            None => self.moment().await,
        }
    }

    /// [`Self::next`], returning only the timestamp.
    pub async fn now(&self) -> Result<Timestamp, Error> {
        self.next().map(|moment| Ok(moment?.at)).await
    }
}
