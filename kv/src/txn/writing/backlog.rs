//! Backpressure: large transactions wait while compaction is behind.
//!
//! With too many uncompacted SSTables, the engine stalls all writes for seconds. Large writers pause before
//! that point, so that small ones can proceed.

use std::time::Duration;

use crate::shell::Runtime;
use crate::storage::Engine;

/// Bytes that a transaction writes between checks of the compaction backlog.
pub(in crate::txn) const BYTES_PER_CHECK: usize = 256 << 10;
/// Polling interval while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum wait, after which the transaction proceeds regardless.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until compaction has caught up.
pub(in crate::txn) async fn wait_for_compaction(engine: &dyn Engine, runtime: &Runtime) {
    let since = runtime.monotonic();
    while engine.is_behind() && runtime.monotonic().saturating_sub(since) < TIMEOUT {
        runtime.sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::storage::MemoryEngine;

    #[tokio::test(start_paused = true)]
    #[expect(clippy::disallowed_methods, reason = "the paused clock of the runtime")]
    async fn a_bulk_writer_waits_for_compaction_until_the_timeout() {
        let (engine, runtime) = (MemoryEngine::new(), Runtime::current().unwrap());
        let since = tokio::time::Instant::now();
        wait_for_compaction(&engine, &runtime).await;
        assert_eq!(since.elapsed(), Duration::ZERO);
        engine.stalls.store(true, Ordering::Relaxed);
        let compaction = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            engine.stalls.store(false, Ordering::Relaxed);
        };
        tokio::join!(wait_for_compaction(&engine, &runtime), compaction);
        let waited = since.elapsed();
        assert!(
            waited >= Duration::from_secs(3) && waited < TIMEOUT,
            "{waited:?}"
        );
        engine.stalls.store(true, Ordering::Relaxed);
        wait_for_compaction(&engine, &runtime).await;
        assert!(since.elapsed() > TIMEOUT, "not for ever");
    }
}
