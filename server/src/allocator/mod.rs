//! The allocator, and the thread that has it return freed memory to the system.
//!
//! [`memory_limit`] admits a statement's allocations by the resident size of the process, so freed memory
//! must be *purged* (returned to the system) promptly. mimalloc's functions that set options and purge need
//! `unsafe`, so this module sets environment variables and triggers a purge by ending a thread.
//!
//! Large blocks stay in mimalloc's arenas. `MIMALLOC_ARENA_MAX_OBJECT_SIZE` would return them at once, but
//! each then gets a new address, and mimalloc's map of all addresses ever used grows to gigabytes.
//!
//! `pause_huge_pages` runs before a replica opens, so that its unused Raft queues do not become resident.

mod huge_pages;

use std::thread;
use std::time::Duration;

use pontoon_sql::memory_limit;
use tokio::sync::Notify;

pub(crate) use huge_pages::pause_huge_pages;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The interval between two purges. Several fit into the time that a statement waits for memory before it
/// fails.
const PURGE_EVERY: Duration = Duration::from_millis(200);
/// The number of purges between two notifications of [`COLLECT`]: 15 seconds.
const PURGES_PER_COLLECTION: u32 = 75;

/// Wakes the tasks of [`collect_thread_heap`]. They have no timer of their own, because a thread with a
/// pending timer sets and cancels a kernel timer whenever it waits, which a session thread does after every
/// statement.
static COLLECT: Notify = Notify::const_new();

/// Sets the memory limit of the process.
pub(crate) fn limit(bytes: usize) {
    memory_limit::set_limit(bytes);
    huge_pages::limit(bytes);
}

/// Sets the allocator's options, which re-executes the program, and starts the purge thread. A failure only
/// costs memory.
pub(crate) fn prepare() {
    #[cfg(unix)]
    restart_with_options();
    let purger = thread::Builder::new().name("pontoon-purge".to_owned());
    let _ = purger.spawn(|| {
        loop {
            for _ in 0..PURGES_PER_COLLECTION {
                thread::sleep(PURGE_EVERY);
                let used = memory_limit::used_bytes().unwrap_or(0);
                huge_pages::sample(used, processor_time().unwrap_or_default());
                purge();
            }
            COLLECT.notify_waiters();
        }
    });
}

/// Re-executes this program in the same process: mimalloc reads the environment before `main`.
#[cfg(unix)]
fn restart_with_options() {
    use std::env;
    use std::os::unix::process::CommandExt;

    const OPTIONS: [(&str, &str); 2] = [
        // Milliseconds for which freed memory is kept for reuse; 1,000 by default.
        ("MIMALLOC_PURGE_DELAY", "200"),
        // A thread that frees a block in a page it has abandoned becomes the page's owner again, up to this
        // many pages per size class; unlimited by default. An idle owner keeps its pages even after other
        // threads have emptied them. 32 is mimalloc's own limit for the threads of a thread pool.
        ("MIMALLOC_PAGE_MAX_RECLAIM", "32"),
    ];
    let mut unset = OPTIONS.to_vec();
    unset.retain(|(name, _)| env::var_os(name).is_none());
    let (Ok(program), false) = (env::current_exe(), unset.is_empty()) else {
        return;
    };
    let mut arguments = env::args_os();
    let program_name = arguments.next().unwrap_or_else(|| "pontoon".into());
    // Returns only when it fails.
    let _ = std::process::Command::new(program)
        .arg0(program_name)
        .args(arguments)
        .envs(unset)
        .exec();
}

/// Returns to the system the memory that has been free for `MIMALLOC_PURGE_DELAY`. mimalloc has no timer for
/// that, but it purges all arenas at the exit of any thread that has allocated.
fn purge() {
    let allocate = || drop(std::hint::black_box(Box::new(0_u8)));
    if let Ok(thread) = thread::Builder::new().spawn(allocate) {
        // It cannot panic.
        let _ = thread.join();
    }
}

/// Has the thread that polls this give up its empty pages, periodically and for ever.
///
/// A page stays with its thread when other threads free its blocks. mimalloc looks for such pages once in
/// `SLOW_ALLOCATIONS` allocations on its slow path, which an idle thread never reaches.
pub(crate) async fn collect_thread_heap() {
    /// The default of mimalloc's option `generic_collect`.
    const SLOW_ALLOCATIONS: usize = 10_000;
    /// Blocks above 1 KiB always take the slow path.
    const SLOW_BYTES: usize = 2 << 10;
    loop {
        COLLECT.notified().await;
        for _ in 0..SLOW_ALLOCATIONS {
            drop(std::hint::black_box(Vec::<u8>::with_capacity(SLOW_BYTES)));
        }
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
