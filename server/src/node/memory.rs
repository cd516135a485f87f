//! The memory of a node: its budget and the shares of it, and its release when the node is idle.
//!
//! The *budget* is the memory of the machine, of the container or of `--memory-bytes`, whichever is least. The store
//! sizes its caches and buffers by it ([`pontoon_kv::DbConfig::fit_memory`]), and statements check the resident size
//! of the process against the [`MemoryLimits`]. The rest of the machine is for the kernel and its cache of files.

use std::fs;
use std::sync::Weak;
use std::time::Duration;

use pontoon_kv::db::Node;
use pontoon_sql::engine::EngineConfig;
use pontoon_sql::memory_limit::MemoryLimits;

use super::{NodeConfig, cgroup};
use crate::allocator;

/// Headroom for values that expressions build, such as long strings and arrays. Neither the column cache
/// (scanned table rows in columnar form) nor the memory for query operators counts them.
const VALUES_BYTES: usize = 2 << 30;
/// The least headroom, where the machine has it.
const VALUES_BYTES_MIN: usize = 256 << 20;
/// The ceiling is this far above a given `--memory-bytes`, where the machine has it.
const EXCESS_BYTES: usize = 256 << 20;
/// The part of a small budget that the program, its threads and the batches of statements need.
const BASE_BYTES: usize = 256 << 20;

/// The memory of a node.
pub(super) struct MemoryPlan {
    pub(super) limits: MemoryLimits,
    pub(super) engine: EngineConfig,
}

/// Sets the limits of this process. Call it before threads start, whose heaps would get huge pages.
pub(crate) fn limit_memory(config: &NodeConfig) {
    let MemoryPlan { limits, engine } = MemoryPlan::new(config);
    let wanted = engine.columns_bytes.saturating_add(engine.memory_bytes);
    if let Some(available) = machine_bytes()
        && wanted.max(config.memory_bytes.unwrap_or(0)) > available
    {
        tracing::warn!(
            available,
            "the memory options exceed the memory of the machine or container: statements may fail with 53200"
        );
    }
    allocator::limit(limits);
}

impl MemoryPlan {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let given = [
            config.memory_bytes,
            config.column_cache_bytes,
            config.query_memory_bytes,
        ];
        let mut plan = Self::of(machine_bytes(), given);
        let engine = &mut plan.engine;
        engine.columns_disk_bytes =
            (config.column_cache_disk_bytes).unwrap_or(engine.columns_disk_bytes);
        engine.disk_bytes = config.query_disk_bytes.unwrap_or(engine.disk_bytes);
        plan
    }

    /// The plan for a machine or container of `machine` bytes, if that is known.
    fn of(machine: Option<usize>, [limit, columns, queries]: [Option<usize>; 3]) -> Self {
        let (defaults, budget) = (
            EngineConfig::default(),
            machine.into_iter().chain(limit).min(),
        );
        let share = budget.map(|all| (all.saturating_sub(BASE_BYTES) / 4).clamp(all / 8, all / 5));
        let engine = EngineConfig {
            columns_bytes: columns.or(share).unwrap_or(defaults.columns_bytes),
            memory_bytes: queries.or(share).unwrap_or(defaults.memory_bytes),
            ..defaults
        };
        let machine = machine.unwrap_or(usize::MAX);
        let (usual_max, ceiling) = (machine - machine / 4, machine - machine / 8);
        let shares = engine.columns_bytes.saturating_add(engine.memory_bytes);
        // An operator spills only when its pool is used, so the ceiling must not lie within the pools.
        let limit_or_max = match limit {
            Some(limit) if shares > limit => limit.saturating_add(shares),
            limit => limit.unwrap_or(usize::MAX),
        };
        let default_limit = (shares
            .saturating_add(VALUES_BYTES)
            .min(usual_max.midpoint(ceiling)))
        .max(shares.saturating_add(VALUES_BYTES_MIN));
        let limits = MemoryLimits {
            budget: budget.unwrap_or(usize::MAX),
            values_max: limit.unwrap_or(default_limit).min(ceiling),
            admission_max: limit_or_max.min(usual_max),
            ceiling: limit_or_max.saturating_add(EXCESS_BYTES).min(ceiling),
        };
        Self { limits, engine }
    }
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
    let info = fs::read_to_string("/proc/meminfo").ok();
    let total = info.and_then(|info| {
        let line = info
            .lines()
            .find_map(|line| line.strip_prefix("MemTotal:"))?;
        let kib = line.split_whitespace().next()?.parse::<usize>().ok()?;
        Some(kib * 1024)
    });
    total.into_iter().chain(cgroup::memory_limit_bytes()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// The shares and the limits in MiB.
    fn plan(machine_mib: usize, given_mib: [Option<usize>; 3]) -> [usize; 6] {
        let given = given_mib.map(|mib| mib.map(|mib| mib * MIB));
        let MemoryPlan { limits, engine } = MemoryPlan::of(Some(machine_mib * MIB), given);
        let MemoryLimits {
            budget,
            values_max,
            admission_max,
            ceiling,
        } = limits;
        let (columns, queries) = (engine.columns_bytes, engine.memory_bytes);
        [budget, columns, queries, values_max, admission_max, ceiling].map(|bytes| bytes / MIB)
    }

    #[test]
    fn the_defaults_follow_the_machine() {
        assert_eq!(plan(512, [None; 3]), [512, 64, 64, 416, 384, 448]);
        assert_eq!(
            plan(20_000, [None; 3]),
            [20_000, 4_000, 4_000, 10_048, 15_000, 17_500]
        );
    }

    #[test]
    fn options_count_but_no_limit_exceeds_the_machine() {
        assert_eq!(
            plan(20_000, [Some(512), Some(0), None]),
            [512, 0, 64, 512, 512, 768]
        );
        assert_eq!(
            plan(512, [Some(8_000), None, Some(1_000)]),
            [512, 64, 1_000, 448, 384, 448]
        );
        assert_eq!(
            plan(20_000, [Some(1_000), Some(0), Some(4_000)]),
            [1_000, 0, 4_000, 1_000, 5_000, 5_256]
        );
        let unknown = MemoryPlan::of(None, [None, None, Some(usize::MAX)]);
        assert_eq!(unknown.limits.budget, usize::MAX);
    }
}
