//! The memory of a node: its default sizes, and its release when the node is idle.

use std::fs;
use std::sync::Weak;
use std::time::Duration;

use pontoon_kv::db::Node;
use pontoon_sql::engine::EngineConfig;

use crate::allocator;

/// Headroom for values that expressions build, such as long strings and arrays. Neither the column cache
/// (scanned table rows in columnar form) nor the memory for query operators counts them.
const VALUES_BYTES: usize = 2 << 30;
/// The least headroom, even on a small machine.
const VALUES_BYTES_MIN: usize = 256 << 20;

/// The column cache and the query memory each take one of this many parts of the machine's memory.
const MACHINE_PARTS: usize = 5;

/// The size of the column cache, and of the query memory, if the user has set none. A lower `limit` of the process
/// takes the place of the machine's memory. `None` if both are unknown.
pub(super) fn default_share(limit: Option<usize>) -> Option<usize> {
    let bytes = machine_bytes().into_iter().chain(limit).min()?;
    Some(bytes / MACHINE_PARTS)
}

/// The limit if the user has set none: the column cache and the memory for queries, plus [`VALUES_BYTES`]. It
/// is capped at three quarters of the machine's memory, but always leaves [`VALUES_BYTES_MIN`] of headroom.
pub(super) fn default_limit(engine: &EngineConfig) -> usize {
    let budgeted_bytes = engine.columns_bytes.saturating_add(engine.memory_bytes);
    let machine = machine_bytes().unwrap_or(usize::MAX);
    budgeted_bytes
        .saturating_add(VALUES_BYTES)
        .min(machine / 4 * 3)
        .max(budgeted_bytes.saturating_add(VALUES_BYTES_MIN))
}

/// Frees the store's memtables and caches each time the node becomes idle. Runs until the node is dropped,
/// unless the system does not report the processor time of the process.
pub(super) async fn free_caches_when_idle(node: Weak<Node>) {
    const SAMPLE_EVERY: Duration = Duration::from_secs(10);
    /// Processor time between two samples at or above which the node is busy.
    const BUSY: Duration = Duration::from_millis(500);
    /// The node is idle after this many consecutive samples below `BUSY`. The work that follows a release
    /// starts with cold caches, so a short pause does not count.
    const IDLE_SAMPLES: u32 = 6;

    let (mut before, mut idle_samples) = (Duration::ZERO, 0_u32);
    loop {
        tokio::time::sleep(SAMPLE_EVERY).await;
        let (Some(node), Some(now)) = (node.upgrade(), allocator::processor_time()) else {
            return;
        };
        let has_worked = now.saturating_sub(std::mem::replace(&mut before, now)) >= BUSY;
        idle_samples = if has_worked {
            0
        } else {
            idle_samples.saturating_add(1)
        };
        if idle_samples == IDLE_SAMPLES {
            node.store.release_memory().await;
        }
    }
}

/// Memory of the machine or container, where the system tells it.
fn machine_bytes() -> Option<usize> {
    let read = |path| fs::read_to_string(path).ok();
    let info = read("/proc/meminfo");
    let total = info.and_then(|info| {
        let line = info
            .lines()
            .find_map(|line| line.strip_prefix("MemTotal:"))?;
        let kib = line.split_whitespace().next()?.parse::<usize>().ok()?;
        Some(kib * 1024)
    });
    // A container without a limit has the word "max" there, or a number beyond the machine.
    let limits = [
        "/sys/fs/cgroup/memory.max",
        "/sys/fs/cgroup/memory/memory.limit_in_bytes",
    ];
    let limits = limits.into_iter().filter_map(read);
    let limits = limits.filter_map(|limit| limit.trim().parse().ok());
    limits.chain(total).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_and_queries_fit_below_the_limit() {
        let engine = EngineConfig::default();
        let limit = default_limit(&engine);
        assert!(limit >= engine.columns_bytes + engine.memory_bytes + VALUES_BYTES_MIN);
        assert!(limit <= engine.columns_bytes + engine.memory_bytes + VALUES_BYTES);
        let all = EngineConfig {
            memory_bytes: usize::MAX,
            ..engine
        };
        assert_eq!(default_limit(&all), usize::MAX);
    }
}
