//! The client side of a metadata watch, which outlasts changes of the coordinator.

use std::time::Duration;

use crate::cluster::{Topic, WatchRequest, WatchResponse};
use crate::db::Db;
use crate::error::Error;
use crate::metadata::WAIT_MAX;
use crate::range::into_error;
use crate::timestamp::Timestamp;

/// The retry delay when no coordinator is found.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Db {
    /// Returns the changes to the cluster metadata after `since`; zero requests a snapshot. Waits
    /// up to `wait` for a change, which may take several requests to the coordinator.
    ///
    /// Cancellation: dropping the future only discards the response.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no coordinator is found within `request_timeout_ms`.
    pub async fn watch(
        &self,
        topics: &[Topic],
        mut since: Timestamp,
        wait: Duration,
    ) -> Result<WatchResponse, Error> {
        let node = self.node();
        let time_limit = Duration::from_millis(node.router.config.request_timeout_ms.max(1));
        let until = node.router.runtime.monotonic() + wait;
        let mut deadline = node.router.runtime.monotonic() + time_limit;
        loop {
            let left = until.saturating_sub(node.router.runtime.monotonic());
            let asked = WatchRequest {
                topics: topics.to_vec(),
                since,
                wait_ms: u32::try_from(left.min(WAIT_MAX).as_millis()).unwrap_or(u32::MAX),
            };
            match node.metadata.watch(asked).await {
                Ok(watched) => {
                    let now = node.router.runtime.monotonic();
                    if watched.has_events() || now >= until {
                        return Ok(watched);
                    }
                    since = watched.revision;
                    deadline = now + time_limit;
                }
                Err(refusal) => match into_error(refusal) {
                    error @ Error::Unavailable { .. }
                        if node.router.runtime.monotonic() < deadline =>
                    {
                        tracing::debug!(%error, "a watch looks for the coordinator");
                        node.router.runtime.sleep(RETRY_DELAY).await;
                    }
                    error => return Err(error),
                },
            }
        }
    }
}
