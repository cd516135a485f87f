//! The allocator, and the thread that has it return freed memory to the system.
//!
//! Statements are granted memory by what the process holds ([`room`]), so freed memory must not linger.
//! mimalloc's functions that set options and purge are not safe code, hence the detours here.
//!
//! Large blocks stay in mimalloc's arenas. `MIMALLOC_ARENA_MAX_OBJECT_SIZE` would return them at once, but
//! each then gets a new address, and the map of all addresses ever used grows to gigabytes.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use pontoon_sql::room;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The interval between two purges; a statement waits several times as long for memory.
const PURGE_EVERY: Duration = Duration::from_millis(200);

/// A process below this size is small for [`HugePages`]. It holds the caches and memtables of a busy node.
static SMALL_BYTES: AtomicUsize = AtomicUsize::new(768 << 20);

/// Sets what the process may use. Huge pages fill holes only up to a third of it.
pub(crate) fn limit(bytes: usize) {
    room::limit(bytes);
    SMALL_BYTES.fetch_min(bytes / 3, Ordering::Relaxed);
}

/// A node with so many replicas would fill 100 MB of huge pages with their untouched buffers.
const REPLICAS_MANY: usize = 48;

/// Purges for which huge pages stay off because replicas are being opened.
static OPENING_FOR: AtomicU32 = AtomicU32::new(0);
/// Whether the process has held [`REPLICAS_MANY`], or has freed its caches.
static IS_SPARSE: AtomicBool = AtomicBool::new(false);

/// Notes that the node holds `now` replicas, and held `before` a second ago.
///
/// openraft allocates 2 MB of queues for each and touches little of them, so they must lie in small pages.
pub(crate) fn note_replicas(before: usize, now: usize) {
    if now >= REPLICAS_MANY && now > before {
        IS_SPARSE.store(true, Ordering::Relaxed);
        expect_replicas();
    }
}

/// Notes that an idle node frees its caches, whose place huge pages must not fill.
pub(crate) fn note_release() {
    IS_SPARSE.store(true, Ordering::Relaxed);
}

/// Turns huge pages off for the next seconds, in which many replicas may be opened.
pub(crate) fn expect_replicas() {
    OPENING_FOR.store(HugePages::BUSY_PURGES, Ordering::Relaxed);
    allow_huge_pages(false);
}

/// Sets the allocator's options and starts the purges. The node uses more memory where that fails.
pub(crate) fn prepare() {
    #[cfg(unix)]
    restart_with_options();
    let purger = thread::Builder::new().name("pontoon-purge".to_owned());
    let _ = purger.spawn(|| {
        let (mut huge_pages, mut were_allowed) = (HugePages::default(), true);
        loop {
            thread::sleep(PURGE_EVERY);
            let used = room::used_bytes().unwrap_or(0);
            let (order, less) = (Ordering::Relaxed, |left: u32| left.checked_sub(1));
            let is_opening = OPENING_FOR.fetch_update(order, order, less).is_ok();
            huge_pages.is_sparse = IS_SPARSE.load(order);
            let are_allowed =
                huge_pages.are_allowed(used, processor_time().unwrap_or_default()) && !is_opening;
            if are_allowed != were_allowed {
                allow_huge_pages(are_allowed);
                were_allowed = are_allowed;
            }
            purge();
        }
    });
}

/// Executes this program anew, as the same process: mimalloc reads the environment before `main`.
#[cfg(unix)]
fn restart_with_options() {
    use std::env;
    use std::os::unix::process::CommandExt;

    /// Milliseconds for which freed memory is kept for reuse; 1,000 by default.
    const PURGE_DELAY: (&str, &str) = ("MIMALLOC_PURGE_DELAY", "200");
    let (name, value) = PURGE_DELAY;
    let (Ok(program), None) = (env::current_exe(), env::var_os(name)) else {
        return;
    };
    let mut arguments = env::args_os();
    let itself = arguments.next().unwrap_or_else(|| "pontoon".into());
    // Returns only when it fails.
    let _ = std::process::Command::new(program)
        .arg0(itself)
        .args(arguments)
        .env(name, value)
        .exec();
}

/// Returns the memory whose delay has passed. mimalloc has no timer for that; it purges all arenas when a
/// thread ends that has allocated.
fn purge() {
    let allocate = || drop(std::hint::black_box(Box::new(0_u8)));
    if let Ok(thread) = thread::Builder::new().spawn(allocate) {
        // It cannot panic.
        let _ = thread.join();
    }
}

/// Decides whether the process uses huge pages, which make statements about a tenth faster.
///
/// Returned memory leaves holes in the heap. Linux fills each hole beside a live block to make a huge page,
/// and mimalloc does not return that memory again. So a process that has once returned much uses huge pages
/// only while it works and is small.
#[derive(Default)]
struct HugePages {
    peak: usize,
    has_holes: bool,
    /// Linux would fill unused queues and freed caches, so an idle process has no huge pages.
    is_sparse: bool,
    processor_time: Duration,
    /// Purges for which the process still counts as working.
    busy_for: u32,
}

impl HugePages {
    /// So many returned bytes may be filled again.
    const HOLES_BYTES_MAX: usize = 512 << 20;
    /// Processor time between two purges from which on the process works.
    const BUSY: Duration = Duration::from_millis(20);
    /// It counts as working for so many purges after that: 15 seconds.
    const BUSY_PURGES: u32 = 75;

    /// Notes the memory that the process uses now, and its processor time so far.
    fn are_allowed(&mut self, used: usize, processor_time: Duration) -> bool {
        self.peak = used.max(self.peak);
        self.has_holes |= self.peak - used > Self::HOLES_BYTES_MAX;
        self.busy_for = match processor_time.saturating_sub(self.processor_time) >= Self::BUSY {
            true => Self::BUSY_PURGES,
            false => self.busy_for.saturating_sub(1),
        };
        self.processor_time = processor_time;
        match self.has_holes {
            true => self.busy_for > 0 && used < SMALL_BYTES.load(Ordering::Relaxed),
            false => self.busy_for > 0 || !self.is_sparse,
        }
    }
}

#[cfg(unix)]
pub(crate) fn processor_time() -> Option<Duration> {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.try_into().ok()
}

#[cfg(not(unix))]
pub(crate) fn processor_time() -> Option<Duration> {
    None
}

#[cfg(target_os = "linux")]
fn allow_huge_pages(are_allowed: bool) {
    // An error says that the system has no huge pages.
    let _ = rustix::thread::disable_transparent_huge_pages(!are_allowed);
}

#[cfg(not(target_os = "linux"))]
fn allow_huge_pages(_: bool) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_come_back_after_a_bulk_load_but_fill_no_large_or_idle_heap() {
        let (mut huge_pages, mut time) = (HugePages::default(), Duration::ZERO);
        let allowed = [100, 2_000, 1_600, 1_000, 50, 800, 2_000, 50].map(|mib| {
            time += HugePages::BUSY;
            huge_pages.are_allowed(mib << 20, time)
        });
        assert_eq!(allowed, [true, true, true, false, true, false, false, true]);
        let idle = (0..1_000).take_while(|_| huge_pages.are_allowed(50 << 20, time));
        assert_eq!(idle.count(), HugePages::BUSY_PURGES as usize - 1);
    }
}
