//! Large transactions wait while the store has more to merge than it keeps up with.
//!
//! The store takes whatever comes until it has too many new tables, and then nothing from anybody for as
//! long as it merges, which is seconds. So large writers stop before that, and small ones find room.

use std::time::Duration;

use crate::shell::Runtime;
use crate::storage::Engine;

/// A transaction looks how the store stands each time it has written so much.
pub(super) const PIECE_BYTES: usize = 256 << 10;
/// How often it looks while it waits.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// It goes on after so long, however the store stands.
const PATIENCE: Duration = Duration::from_secs(60);

/// Waits until the store keeps up.
pub(super) async fn wait_for_merges(engine: &dyn Engine, runtime: &Runtime) {
    let since = runtime.monotonic();
    while engine.is_behind() && runtime.monotonic().saturating_sub(since) < PATIENCE {
        runtime.sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::storage::MemoryEngine;

    #[tokio::test(start_paused = true)]
    #[expect(clippy::disallowed_methods, reason = "the paused clock of the runtime")]
    async fn who_writes_much_waits_until_the_store_keeps_up() {
        let (engine, runtime) = (MemoryEngine::new(), Runtime::current().unwrap());
        let since = tokio::time::Instant::now();
        wait_for_merges(&engine, &runtime).await;
        assert_eq!(since.elapsed(), Duration::ZERO);
        engine.stalls.store(true, Ordering::Relaxed);
        let merge = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            engine.stalls.store(false, Ordering::Relaxed);
        };
        tokio::join!(wait_for_merges(&engine, &runtime), merge);
        let waited = since.elapsed();
        assert!(
            waited >= Duration::from_secs(3) && waited < PATIENCE,
            "{waited:?}"
        );
        engine.stalls.store(true, Ordering::Relaxed);
        wait_for_merges(&engine, &runtime).await;
        assert!(since.elapsed() > PATIENCE, "not for ever");
    }
}
