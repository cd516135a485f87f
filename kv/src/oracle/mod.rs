//! Timestamps: strictly increasing, never behind cluster time, from windows whose upper bound is
//! replicated before use.
//!
//! ```text
//!           issued            window: may be issued       replicated bound
//!  -----|xxxxxxxxxxxxxxxxx|------------------------------|----------------->
//!                       last                           limit
//! ```
//!
//! The leader of range 1, the system range, issues timestamps. It checks its leadership after each request
//! arrives and takes the next value from an atomic, without a task switch or lock. A new leader first applies
//! all entries of earlier terms, so it knows the highest bound and starts above it.
//!
//! Invariant: a timestamp is handed out only below a replicated bound.
//! Invariant: a leader begins at or above every bound of earlier leaders.
//!
//! Commits that change the catalog take their timestamps from [`TimestampSource::for_catalog_change`], and
//! every timestamp comes with the timestamp of the last such commit. A node thus learns from its next
//! timestamp whether its cached catalog is current, without an extra request.
//!
//! Invariant: every timestamp above a catalog change reports that commit or a later one.
//!
//! `lease` lets a node start a transaction without a request.
//!
//! *Cluster time* follows the wall clocks, but not their jumps (`clock`). The [`Timeline`] relates it to real time.
//! The order of timestamps depends on neither.

mod clock;
mod lease;
mod timeline;
#[cfg(test)]
mod timeline_tests;
mod window;

pub use clock::{ClockChange, ClockReport, ClockStatus};
pub(crate) use clock::{ClusterClock, WALL_MAX_MS};
pub(crate) use lease::{GrantedLeases, LeaseState, SPARES, Spares};
pub use pontoon_kv_api::clock::{UnknownTime, duration_text, skew_text};
pub(crate) use timeline::{CATCH_UP_MAX_MS, medians, millis_of};
pub use timeline::{SKEW_MAX_MS, Timeline};
pub use window::{WINDOW_MS, Window};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::timestamp::Timestamp;

/// A timestamp, with the last catalog change at the time it was issued.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OracleReading {
    /// The timestamp.
    pub at: Timestamp,
    /// An upper bound on the timestamp of the last catalog change up to [`Self::at`]; [`Timestamp::MAX`] if
    /// unknown.
    pub catalog_changed_at: Timestamp,
}

impl OracleReading {
    /// A timestamp without information about catalog changes: it reports the last one at `Timestamp::MAX`.
    pub const fn with_unknown_catalog(at: Timestamp) -> Self {
        let catalog_changed_at = Timestamp::MAX;
        Self {
            at,
            catalog_changed_at,
        }
    }

    /// Whether it is certain that no catalog change lies after `since` and at or below this timestamp.
    pub fn catalog_unchanged_since(&self, since: Timestamp) -> bool {
        self.catalog_changed_at <= since
    }
}

/// A reading that has been requested.
pub type RequestedReading = Shared<BoxFuture<'static, Result<OracleReading, Error>>>;

/// A timestamp that was issued before the call that has returned it, and that no other caller gets.
pub struct SpareReading {
    /// The timestamp.
    pub spare: OracleReading,
    /// A reading from after that call. `None` if a lease shows that the catalog is unchanged since the spare.
    pub fresh: Option<RequestedReading>,
}

/// Where a node gets its timestamps from.
pub trait TimestampSource: Send + Sync + 'static {
    /// A timestamp, if one is available without waiting or a remote request.
    fn try_reading(&self) -> Option<OracleReading>;

    /// A timestamp above every one handed out before the call.
    fn reading(&self) -> BoxFuture<'_, Result<OracleReading, Error>>;

    /// Like [`Self::try_reading`], but reserves `count` consecutive timestamps and returns the first.
    fn try_block(&self, count: u32) -> Option<OracleReading>;

    /// Reserves `count` consecutive timestamps for the caller, above all issued before the call, and returns
    /// the first.
    fn block(&self, count: u32) -> BoxFuture<'_, Result<OracleReading, Error>>;

    /// A commit timestamp for a catalog change: every later timestamp reports it, whether or not the commit
    /// takes effect.
    fn for_catalog_change(&self) -> BoxFuture<'_, Result<Timestamp, Error>>;

    /// A spare that is not below `known_change`, if this node has one and would have to wait for a new timestamp.
    fn try_spare(&self, _known_change: Timestamp) -> Option<SpareReading> {
        None
    }

    /// [`Self::try_reading`], returning only the timestamp.
    fn try_now(&self) -> Option<Timestamp> {
        self.try_reading().map(|reading| reading.at)
    }
}

impl dyn TimestampSource {
    /// `Self::reading`, without the cost of a boxed future where none is needed.
    pub async fn next_reading(&self) -> Result<OracleReading, Error> {
        match self.try_reading() {
            Some(reading) => Ok(reading),
            None => self.reading().await,
        }
    }

    /// `Self::next_reading`, returning only the timestamp.
    pub async fn now(&self) -> Result<Timestamp, Error> {
        self.next_reading().map(|reading| Ok(reading?.at)).await
    }
}
