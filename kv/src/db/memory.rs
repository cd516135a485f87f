//! The background job that has the engine free the memory of flushed writes.
//!
//! The engine frees it when it begins its next flush. After a large transaction on a node that is then
//! idle there is no next flush.

use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::db::node::Node;

/// The interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Less waits for the next flush.
const STALE_BYTES_MIN: u64 = 8 << 20;
/// An engine whose stale bytes change by more between two checks is written to, and flushes soon.
const STEADY_BYTES_MAX: u64 = 1 << 20;

/// Runs for as long as the node lives.
pub(super) async fn release_stale_memory(node: Weak<Node>) {
    let mut stale_before = 0;
    while let Some(runtime) = node.upgrade().map(|node| node.runtime.clone()) {
        runtime.sleep(CHECK_EVERY).await;
        let Some(node) = node.upgrade() else { return };
        let engine = Arc::clone(&node.engine);
        let check = move || {
            let stale = engine.stale_bytes();
            if stale >= STALE_BYTES_MIN
                && stale.abs_diff(stale_before) < STEADY_BYTES_MAX
                && let Err(error) = engine.release_stale()
            {
                tracing::warn!("could not free the memory of flushed writes: {error}");
            }
            stale
        };
        stale_before = runtime.blocking(check).await.unwrap_or(0);
    }
}
