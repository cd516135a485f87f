//! Decides whether the process gets new huge pages, which make statements about a tenth faster.
//!
//! Memory that mimalloc returns to the system leaves holes in the heap. To form a transparent huge page
//! around a live block, Linux makes the holes beside it resident again; mimalloc regards them as returned
//! already, so they stay resident. A process therefore gets huge pages only while it is busy and, once it has
//! returned much memory, only while it is also small. Huge pages also pause while Raft replicas open.
//!
//! The inputs are *samples* of memory use and processor time, taken every 200 ms.

use std::time::Duration;

use parking_lot::Mutex;

/// The heap counts as having holes once memory use has fallen this far below its peak.
const HOLES_BYTES_MAX: usize = 512 << 20;
/// A process below this size is small. The caches and memtables of a busy node fit in it.
const SMALL_BYTES: usize = 768 << 20;
/// The least memory limit for huge pages, which keep about 40 MiB resident even in a new process.
const LIMIT_BYTES_MIN: usize = 1 << 30;
/// Processor time between two samples above which the process is busy: 5 % of a core.
const BUSY: Duration = Duration::from_millis(10);
/// Accumulated processor time beyond [`BUSY`] that enables huge pages. An idle node's jobs stay below it.
const WORK_MIN: Duration = Duration::from_millis(100);
/// The cap on that accumulated time; it decays to [`WORK_MIN`] in 15 idle seconds.
const WORK_MAX: Duration = Duration::from_millis(850);
/// The first replicas, up to this number, open without pausing huge pages: they open during startup, when the
/// node also allocates the memory that it accesses most.
const FIRST_REPLICAS: u64 = 4;
/// The length of the pause, in samples, when a replica beyond [`FIRST_REPLICAS`] opens.
const OPENING_SAMPLES: u32 = 10;

static POLICY: Mutex<Policy> = Mutex::new(Policy::NEW);

/// Caps the size below which the process counts as small at a third of its memory limit, `bytes`. Below
/// [`LIMIT_BYTES_MIN`] it gets no huge pages.
pub(super) fn limit(bytes: usize) {
    update(|policy| {
        policy.small_bytes = if bytes < LIMIT_BYTES_MIN {
            0
        } else {
            SMALL_BYTES.min(bytes / 3)
        };
        // A smaller process never returns enough to notice its holes, and has no room for them.
        policy.has_holes |= policy.small_bytes < SMALL_BYTES;
    });
}

/// Notes the memory that the process uses now, and its processor time so far.
pub(super) fn sample(used_bytes: usize, processor_time: Duration) {
    update(|policy| policy.sample(used_bytes, processor_time));
}

/// Pauses huge pages before a replica opens. A replica touches little of its queues; huge pages would make
/// all of them resident.
pub(crate) fn pause_huge_pages() {
    update(Policy::note_replica);
}

fn update(change: impl FnOnce(&mut Policy)) {
    let mut policy = POLICY.lock();
    let allowed_before = policy.allows();
    change(&mut policy);
    if policy.allows() != allowed_before {
        set_allowed(policy.allows());
    }
}

#[cfg(target_os = "linux")]
fn set_allowed(are_allowed: bool) {
    // An error says that the system has no huge pages.
    let _ = rustix::thread::disable_transparent_huge_pages(!are_allowed);
}

#[cfg(not(target_os = "linux"))]
fn set_allowed(_: bool) {}

struct Policy {
    small_bytes: usize,
    used_bytes: usize,
    peak_bytes: usize,
    has_holes: bool,
    /// The total processor time of the process at the last sample.
    processor_time: Duration,
    /// Recent processor time beyond [`BUSY`].
    work: Duration,
    /// Replicas opened since the start.
    replicas: u64,
    /// Samples until huge pages resume after a replica has opened.
    pause_samples_left: u32,
}

impl Policy {
    const NEW: Self = Self {
        small_bytes: SMALL_BYTES,
        used_bytes: 0,
        peak_bytes: 0,
        has_holes: false,
        processor_time: Duration::ZERO,
        work: WORK_MAX,
        replicas: 0,
        pause_samples_left: 0,
    };

    fn sample(&mut self, used_bytes: usize, processor_time: Duration) {
        self.used_bytes = used_bytes;
        self.peak_bytes = used_bytes.max(self.peak_bytes);
        self.has_holes |= self.peak_bytes - used_bytes > HOLES_BYTES_MAX;
        let work = self.work + processor_time.saturating_sub(self.processor_time);
        self.work = work.saturating_sub(BUSY).min(WORK_MAX);
        self.processor_time = processor_time;
        self.pause_samples_left = self.pause_samples_left.saturating_sub(1);
    }

    fn note_replica(&mut self) {
        self.replicas += 1;
        if self.replicas > FIRST_REPLICAS {
            self.pause_samples_left = OPENING_SAMPLES;
        }
    }

    fn allows(&self) -> bool {
        let may_grow = !self.has_holes || self.used_bytes < self.small_bytes;
        self.work >= WORK_MIN && self.pause_samples_left == 0 && may_grow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows_after(policy: &mut Policy, mib: usize, work: Duration) -> bool {
        policy.sample(mib << 20, policy.processor_time + work);
        policy.allows()
    }

    #[test]
    fn huge_pages_are_disabled_for_a_large_or_idle_heap_and_enabled_again() {
        let mut policy = Policy::NEW;
        let allowed = [100, 2_000, 1_600, 1_000, 50, 800, 2_000, 50]
            .map(|mib| allows_after(&mut policy, mib, BUSY));
        assert_eq!(allowed, [true, true, true, false, true, false, false, true]);
        let idle = (0..1_000).take_while(|_| allows_after(&mut policy, 50, Duration::ZERO));
        assert_eq!(idle.count(), 75);
        for sample in 1..1_000 {
            let job = Duration::from_millis(if sample % 25 == 0 { 50 } else { 2 });
            assert!(!allows_after(&mut policy, 50, job));
        }
        assert!(allows_after(&mut policy, 50, Duration::from_millis(200)));
    }

    #[test]
    fn later_replicas_open_in_small_pages() {
        let mut policy = Policy::NEW;
        for replica in 1..=FIRST_REPLICAS + 1 {
            policy.note_replica();
            assert_eq!(policy.allows(), replica <= FIRST_REPLICAS);
        }
        let paused = (0..1_000).take_while(|_| !allows_after(&mut policy, 50, BUSY));
        assert_eq!(paused.count(), OPENING_SAMPLES as usize - 1);
    }
}
