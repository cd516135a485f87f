//! Decides whether the process gets new huge pages, which make statements about a tenth faster.
//!
//! Returned memory leaves holes in the heap. Linux fills each hole beside a live block to make a huge page,
//! and mimalloc does not return that memory again. So a process gets huge pages only while it works, and once
//! it has returned much, only while it is small too.

use std::time::Duration;

use parking_lot::Mutex;

/// So many returned bytes may be filled again.
const HOLES_BYTES_MAX: usize = 512 << 20;
/// A process below this size is small. It holds the caches and memtables of a busy node.
const SMALL_BYTES: usize = 768 << 20;
/// Processor time between two samples above which the process works: 5 % of a core.
const BUSY: Duration = Duration::from_millis(10);
/// Work beyond that adds up, and counts from this sum on. The periodic jobs of an idle node stay below.
const WORK_MIN: Duration = Duration::from_millis(100);
/// The largest sum, which lasts for 15 idle seconds.
const WORK_MAX: Duration = Duration::from_millis(850);
/// The first replicas open beside the most used memory of a new node, which needs huge pages most.
const FIRST_REPLICAS: u64 = 4;
/// Samples without huge pages after a later replica opens.
const OPENING_SAMPLES: u32 = 10;

static POLICY: Mutex<Policy> = Mutex::new(Policy::NEW);

/// Sets what the process may use. Huge pages fill holes only up to a third of it.
pub(super) fn limit(bytes: usize) {
    update(|policy| policy.small_bytes = SMALL_BYTES.min(bytes / 3));
}

/// Notes the memory that the process uses now, and its processor time so far.
pub(super) fn sample(used: usize, processor_time: Duration) {
    update(|policy| policy.sample(used, processor_time));
}

/// Pauses huge pages: openraft allocates 1.5 MB of queues for a replica, and touches little of them.
pub(crate) fn before_replica() {
    update(Policy::note_replica);
}

fn update(change: impl FnOnce(&mut Policy)) {
    let mut policy = POLICY.lock();
    let allowed_before = policy.allows();
    change(&mut policy);
    if policy.allows() != allowed_before {
        allow(policy.allows());
    }
}

#[cfg(target_os = "linux")]
fn allow(are_allowed: bool) {
    // An error says that the system has no huge pages.
    let _ = rustix::thread::disable_transparent_huge_pages(!are_allowed);
}

#[cfg(not(target_os = "linux"))]
fn allow(_: bool) {}

struct Policy {
    small_bytes: usize,
    used: usize,
    peak: usize,
    has_holes: bool,
    processor_time: Duration,
    /// Recent processor time beyond [`BUSY`].
    work: Duration,
    /// Replicas opened since the start.
    replicas: u64,
    /// Samples for which the last of them still counts as opening.
    opening_for: u32,
}

impl Policy {
    const NEW: Self = Self {
        small_bytes: SMALL_BYTES,
        used: 0,
        peak: 0,
        has_holes: false,
        processor_time: Duration::ZERO,
        work: WORK_MAX,
        replicas: 0,
        opening_for: 0,
    };

    fn sample(&mut self, used: usize, processor_time: Duration) {
        self.used = used;
        self.peak = used.max(self.peak);
        self.has_holes |= self.peak - used > HOLES_BYTES_MAX;
        let work = self.work + processor_time.saturating_sub(self.processor_time);
        self.work = work.saturating_sub(BUSY).min(WORK_MAX);
        self.processor_time = processor_time;
        self.opening_for = self.opening_for.saturating_sub(1);
    }

    fn note_replica(&mut self) {
        self.replicas += 1;
        if self.replicas > FIRST_REPLICAS {
            self.opening_for = OPENING_SAMPLES;
        }
    }

    fn allows(&self) -> bool {
        let may_grow = !self.has_holes || self.used < self.small_bytes;
        self.work >= WORK_MIN && self.opening_for == 0 && may_grow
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
    fn huge_pages_come_back_after_a_bulk_load_but_fill_no_large_or_idle_heap() {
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
