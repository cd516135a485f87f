//! The client side of a metadata watch: a long poll for changes of the cluster metadata. A watch survives a
//! failover of the coordinator (the leader of range 1), which serves it.

use std::time::Duration;

use futures::future::BoxFuture;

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
    pub fn watch<'a>(
        &'a self,
        topics: &'a [Topic],
        mut since: Timestamp,
        wait: Duration,
    ) -> BoxFuture<'a, Result<WatchResponse, Error>> {
        Box::pin(async move {
            let node = self.node();
            let time_limit = Duration::from_millis(node.router.config.request_timeout_ms.max(1));
            let wait_until = node.router.runtime.monotonic() + wait;
            let mut retry_until = node.router.runtime.monotonic() + time_limit;
            loop {
                let left = wait_until.saturating_sub(node.router.runtime.monotonic());
                let request = WatchRequest {
                    topics: topics.to_vec(),
                    since,
                    wait_ms: u32::try_from(left.min(WAIT_MAX).as_millis()).unwrap_or(u32::MAX),
                };
                match node.metadata.watch(request).await {
                    Ok(response) => {
                        let now = node.router.runtime.monotonic();
                        if response.has_events() || now >= wait_until {
                            return Ok(response);
                        }
                        since = response.revision;
                        retry_until = now + time_limit;
                    }
                    Err(refusal) => match into_error(refusal) {
                        error @ Error::Unavailable { .. }
                            if node.router.runtime.monotonic() < retry_until =>
                        {
                            tracing::debug!(%error, "watch cannot reach the coordinator, will retry");
                            node.router.runtime.sleep(RETRY_DELAY).await;
                        }
                        error => return Err(error),
                    },
                }
            }
        })
    }
}
