//! The allocator, and the thread that has it return freed memory to the system.
//!
//! [`memory_limit`] admits a statement's allocations by the resident size of the process, so freed memory
//! must be *purged* (returned to the system) promptly. mimalloc has no timer for that, so one thread calls it
//! periodically, through `native`.
//!
//! Large blocks stay in mimalloc's arenas. `MIMALLOC_ARENA_MAX_OBJECT_SIZE` would return them at once, but
//! each then gets a new address, and mimalloc's map of all addresses ever used grows to gigabytes.
//!
//! `pause_huge_pages` runs before a replica opens, so that its unused Raft queues do not become resident.

mod huge_pages;
mod native;

use std::thread;
use std::time::{Duration, Instant};

use pontoon_sql::memory_limit;
use tokio::sync::Notify;

pub(crate) use huge_pages::pause_huge_pages;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The interval between two purges. Several fit into the time that a statement waits for memory before it
/// fails. A longer `MIMALLOC_PURGE_DELAY` skips purges.
const PURGE_EVERY: Duration = Duration::from_millis(200);
/// The number of purges between two notifications of [`COLLECT`]: 15 seconds.
const PURGES_PER_COLLECTION: u32 = 75;

/// Wakes the tasks of [`collect_thread_heap`]. They have no timer of their own, because a thread with a
/// pending timer sets and cancels a kernel timer whenever it waits, which a session thread does after every
/// statement.
static COLLECT: Notify = Notify::const_new();

/// Sets the memory limits of the process.
pub(crate) fn limit(limits: memory_limit::MemoryLimits) {
    memory_limit::set_limits(limits);
    huge_pages::limit(limits.values_max);
}

/// Sets the allocator's options and starts the purge thread. A failure only costs memory.
///
/// Must run before the process starts any other thread.
pub(crate) fn prepare() {
    native::set_options();
    pontoon_sql::threads::set_heap_collector(|| native::collect(false));
    let purger = thread::Builder::new().name("pontoon-purge".to_owned());
    let _ = purger.spawn(|| {
        let mut purged_at = Instant::now();
        loop {
            for _ in 0..PURGES_PER_COLLECTION {
                thread::sleep(PURGE_EVERY);
                let used = memory_limit::used_bytes().unwrap_or(0);
                huge_pages::sample(used, processor_time().unwrap_or_default());
                if purged_at.elapsed() >= native::purge_delay() {
                    native::collect(true);
                    purged_at = Instant::now();
                }
            }
            COLLECT.notify_waiters();
        }
    });
}

/// Has the thread that polls this give up its empty pages, periodically and for ever.
///
/// A page stays with its thread when other threads free its blocks. mimalloc looks for such pages once in
/// 10,000 allocations on its slow path, which an idle thread never reaches.
pub(crate) async fn collect_thread_heap() {
    // Only force releases the last page of each size class at once, but it would cut a long purge delay short.
    let force = native::purge_delay() <= PURGE_EVERY * PURGES_PER_COLLECTION;
    loop {
        COLLECT.notified().await;
        native::collect(force);
    }
}

/// The processor time of this process, where the system tells it.
#[cfg(unix)]
pub(crate) fn processor_time() -> Option<Duration> {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.try_into().ok()
}

#[cfg(not(unix))]
pub(crate) fn processor_time() -> Option<Duration> {
    None
}
