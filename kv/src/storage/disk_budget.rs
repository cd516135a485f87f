//! [`DiskBudget`]: admission control for commits by free disk space.
//!
//! After running out of space in mid-write, the engine fails all writes: it is *poisoned*. So commits are
//! rejected *before* they are proposed, while a reserve remains for mandatory writes: flushes and compactions
//! of accepted data, Raft log segments, and the small log entries that reads depend on (the timestamp
//! oracle's upper bound, a new leader's first entry).
//!
//! ```text
//! the file system   | others | data ... | free: floor .............. | ballast |
//!                                         [ soft reserve + headroom ]  ^ a file of ours
//! ```
//! The **reserve** has a hard part, the *ballast*: a preallocated file that is released when a
//! mandatory write hits a full disk. The rest is soft: commits leave it free, but other processes
//! may fill it. The **headroom** is the space that the engine may still need for flushes and
//! compactions. The total that must stay free is the *floor*.
//!
//! Commits that free space are admitted from the reserve ([`ReserveUse`]).
//!
//! This module is synchronous and driven by disk samples, which `crate::store` takes. Rationale:
//! `docs/internals/full-disk.md`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::error::Error;

/// Bytes of disk that a byte of a commit may take: in the Raft log, in the engine's journal, in a
/// table, and as an older version once it is replaced.
pub const COMMIT_AMPLIFICATION: u64 = 4;

/// The lower bound of the default reserve, before [`RESERVE_CAP_DIVISOR`] applies.
const RESERVE_BYTES_MIN: u64 = 256 << 20;
/// The default reserve is `1 / RESERVE_DIVISOR` of the file system.
const RESERVE_DIVISOR: u64 = 100;
/// The reserve is at most `1 / RESERVE_CAP_DIVISOR` of the file system.
const RESERVE_CAP_DIVISOR: u64 = 4;
/// The maximum ballast: enough for a few concurrent flushes and log segments.
const BALLAST_BYTES_MAX: u64 = 256 << 20;
/// Writes resume when free space exceeds the floor by `1 / REOPEN_DIVISOR` of the reserve.
const REOPEN_DIVISOR: u64 = 16;
/// After a rejection, space is short until the commit fits with `1 / RECOVERY_MARGIN_DIVISOR` of the reserve to
/// spare.
const RECOVERY_MARGIN_DIVISOR: u64 = 4;
/// The reserve budget for metadata commits, after amplification: descriptors of thousands of tables.
const METADATA_BYTES_MAX: u64 = 16 << 20;
/// Bytes of disk that a byte of a deleted row takes: its older version, in the journal and in a table.
const DELETE_AMPLIFICATION: u64 = 2;
/// The amount drawn from the reserve decays by `1 / DECAY_DIVISOR` per sample. The decay is slow
/// because a large transaction's intents take their space only at commit, many samples later.
const DECAY_DIVISOR: u64 = 256;
/// Less free space means that another process has filled the disk: the node's own writes stop far
/// earlier.
const EXHAUSTED_BYTES: u64 = 1 << 20;
/// A process that has filled the disk is assumed to keep writing for this many samples.
const CONTESTED_SAMPLES: u64 = 100;
/// A disk that loses this much between two samples while commits are rejected is still filling.
const FILLING_BYTES_MIN: u64 = 256 << 10;
/// It counts as filling for this many samples, since a writer pauses while the kernel writes its pages back.
const FILLING_SAMPLES: u64 = 20;
/// The reserve counts as exhausted after this many samples have found it used up. One is not enough: until
/// its input is freed, a flush or compaction counts both as used space and as headroom.
const USED_UP_SAMPLES: u64 = 30;

/// A kind of commit that is admitted on a full disk, because it leads to free space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReserveUse {
    /// It changes the catalog or the cluster, and writes no rows.
    Metadata,
    /// It deletes rows of this total size in bytes.
    Deletes(u64),
}

/// The disk space that commits leave free.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Reserve {
    /// The total size, including the ballast.
    pub bytes: u64,
    /// The part of it that is held as ballast.
    pub ballast: u64,
}

impl Reserve {
    /// The reserve on a file system of `volume_bytes`, of the size that was asked for or the
    /// default: the larger of 256 MiB and 1 % of the file system, and never more than a quarter.
    pub fn new(volume_bytes: u64, wanted: Option<u64>) -> Self {
        let usual = RESERVE_BYTES_MIN.max(volume_bytes / RESERVE_DIVISOR);
        let bytes = wanted
            .unwrap_or(usual)
            .min(volume_bytes / RESERVE_CAP_DIVISOR);
        let ballast = (bytes / 2).min(BALLAST_BYTES_MAX);
        Self { bytes, ballast }
    }
}

/// One measurement of the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Sample {
    /// Bytes that are free.
    pub free: u64,
    /// Bytes of ballast that is held.
    pub ballast: u64,
    /// Bytes that the engine may still need for flushes and compactions.
    pub headroom: u64,
    /// A flush or compaction is running.
    pub busy: bool,
    /// A job that frees space is running, or is waiting for space.
    pub reclaims: bool,
    /// A mandatory write is waiting for space.
    pub starved: bool,
}

/// What to do with the ballast.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BallastAction {
    /// Nothing.
    Keep,
    /// Delete the file, to free space for waiting writes.
    Release,
    /// Recreate the file.
    Restore,
}

/// Disk space metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskStats {
    /// Bytes that are free; `None` when that is not known.
    pub free_bytes: Option<u64>,
    /// Bytes that commits leave free, as of the last sample.
    pub floor_bytes: u64,
    /// Bytes of ballast held.
    pub ballast_bytes: u64,
    /// Commits are refused.
    pub refuses: bool,
    /// Commits are rejected, or a rejected one does not fit with a margin yet.
    pub is_nearly_full: bool,
    /// The reserve is used up too, or space is short because another process has filled the disk. Ranges then
    /// continue without this node's replicas if the others are a majority, instead of refusing writes.
    pub is_exhausted: bool,
}

/// Admits commits by free space. All methods are thread-safe, but calls of [`Self::observe`] must
/// not overlap.
#[derive(Debug)]
pub struct DiskBudget {
    reserve: Reserve,
    /// Free bytes at the last sample; `u64::MAX` before the first.
    free: AtomicU64,
    floor: AtomicU64,
    /// The part of the floor that the engine may yet need.
    headroom: AtomicU64,
    ballast: AtomicU64,
    /// The admission budget until the next sample.
    limit: AtomicU64,
    /// Bytes admitted since the last sample, after amplification.
    admitted: AtomicU64,
    /// Admission is closed: [`Self::admit`] rejects every commit.
    closed: AtomicBool,
    /// Another process has filled the disk, and [`Self::is_low`] has held since. The flag outlasts the little
    /// space that the node frees itself: otherwise the node would next count as full but not exhausted
    /// ([`DiskStats::is_exhausted`]), and the ranges with a replica here would refuse writes.
    overrun: AtomicBool,
    /// Remaining samples for which that process is assumed to keep writing.
    contested_for: AtomicU64,
    /// Remaining samples for which [`Self::is_filling`] holds.
    filling_for: AtomicU64,
    /// Samples in a row that have found the reserve used up, not counting those with a busy engine.
    used_up_for: AtomicU64,
    /// Bytes above the floor that a rejected commit needs (at most the reserve), plus the recovery margin;
    /// reset to 0 once they are free.
    wanted: AtomicU64,
    metadata: Allowance,
    deletes: Allowance,
}

/// A part of the reserve that one kind of [`ReserveUse`] draws on.
#[derive(Debug, Default)]
struct Allowance {
    limit: AtomicU64,
    drawn: AtomicU64,
}

impl Allowance {
    fn draw(&self, cost: u64) -> bool {
        let draw = |drawn: u64| {
            let after = drawn.saturating_add(cost);
            (after <= self.limit.load(Ordering::Relaxed)).then_some(after)
        };
        let order = Ordering::Relaxed;
        self.drawn.try_update(order, order, draw).is_ok()
    }

    /// Runs once per sample: sets the limit, and lets the drawn amount decay.
    fn renew(&self, limit: u64) {
        self.limit.store(limit, Ordering::Relaxed);
        let decay = self.drawn.load(Ordering::Relaxed).div_ceil(DECAY_DIVISOR);
        // Cannot underflow: only this call subtracts.
        self.drawn.fetch_sub(decay, Ordering::Relaxed);
    }
}

impl DiskBudget {
    /// Admits every commit until the first sample.
    pub fn new(reserve: Reserve) -> Self {
        Self {
            reserve,
            free: AtomicU64::new(u64::MAX),
            floor: AtomicU64::new(0),
            headroom: AtomicU64::new(0),
            ballast: AtomicU64::new(0),
            limit: AtomicU64::new(u64::MAX),
            admitted: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            overrun: AtomicBool::new(false),
            contested_for: AtomicU64::new(0),
            filling_for: AtomicU64::new(0),
            used_up_for: AtomicU64::new(0),
            wanted: AtomicU64::new(0),
            metadata: Allowance::default(),
            deletes: Allowance::default(),
        }
    }

    /// Admits or rejects a commit of `bytes` bytes. The budget is not refunded: the next sample
    /// shows the actual usage.
    ///
    /// # Errors
    /// [`Error::LowDiskSpace`].
    pub fn admit(&self, bytes: u64) -> Result<(), Error> {
        let cost = bytes.saturating_mul(COMMIT_AMPLIFICATION);
        let admit = |admitted: u64| {
            let after = admitted.saturating_add(cost);
            (after <= self.limit.load(Ordering::Relaxed)).then_some(after)
        };
        // Check and add atomically, so that concurrent commits cannot exceed the limit together.
        let outcome = self
            .admitted
            .try_update(Ordering::Relaxed, Ordering::Relaxed, admit);
        if outcome.is_ok() && !self.closed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let wanted = cost.min(self.reserve.bytes) + self.reserve.bytes / RECOVERY_MARGIN_DIVISOR;
        self.wanted.fetch_max(wanted, Ordering::Relaxed);
        Err(Error::LowDiskSpace {
            needed_bytes: cost,
            free_bytes: self.free.load(Ordering::Relaxed),
            floor_bytes: self.floor.load(Ordering::Relaxed),
        })
    }

    /// Whether the reserve takes a commit of `bytes` bytes that [`Self::admit`] has refused.
    pub fn admits_from_reserve(&self, bytes: u64, purpose: ReserveUse) -> bool {
        let cost = bytes.saturating_mul(COMMIT_AMPLIFICATION);
        match purpose {
            ReserveUse::Metadata => self.metadata.draw(cost),
            ReserveUse::Deletes(row_bytes) => {
                let history = row_bytes.saturating_mul(DELETE_AMPLIFICATION);
                self.deletes.draw(cost.saturating_add(history))
            }
        }
    }

    /// Deletes must leave the headroom and half of the soft reserve, which garbage collection needs.
    fn renew_allowances(&self, sample: &Sample) {
        let kept = sample.headroom.saturating_add(self.soft_reserve() / 2);
        let for_deletes = sample
            .free
            .saturating_add(sample.ballast)
            .saturating_sub(kept);
        let unless_starved = |bytes| if sample.starved { 0 } else { bytes };
        self.metadata.renew(unless_starved(METADATA_BYTES_MAX));
        self.deletes.renew(unless_starved(for_deletes));
    }

    fn soft_reserve(&self) -> u64 {
        self.reserve.bytes - self.reserve.ballast
    }

    /// The space that must stay free, given the sample's ballast size.
    fn floor(&self, sample: &Sample) -> u64 {
        let missing = self.reserve.ballast.saturating_sub(sample.ballast);
        let reserve = self.soft_reserve().saturating_add(missing);
        if self.reserve.bytes == 0 {
            return 0;
        }
        reserve.saturating_add(sample.headroom)
    }

    /// Processes a sample: opens or closes admission, and returns the action for the ballast.
    pub fn observe(&self, sample: Sample) -> BallastAction {
        let floor = self.floor(&sample);
        let left_before = self.free_with_ballast();
        let admitted = self.admitted.swap(0, Ordering::Relaxed);
        // Recently admitted commits may not have reached the disk yet.
        let above = sample.free.saturating_sub(floor).saturating_sub(admitted);
        self.free.store(sample.free, Ordering::Relaxed);
        self.floor.store(floor, Ordering::Relaxed);
        // Without a reserve the floor is zero, and no headroom is kept.
        let headroom = sample.headroom.min(floor);
        self.headroom.store(headroom, Ordering::Relaxed);
        self.ballast.store(sample.ballast, Ordering::Relaxed);
        let reopens_at = floor.saturating_add(self.reserve.bytes / REOPEN_DIVISOR);
        let closed = if self.closed.load(Ordering::Relaxed) {
            sample.starved || sample.free <= reopens_at
        } else {
            sample.starved || sample.free <= floor
        };
        let limit = if closed { 0 } else { above };
        self.limit.store(limit, Ordering::Relaxed);
        self.note_exhaustion(&sample, closed);
        self.note_loss(left_before.saturating_sub(self.free_with_ballast()), closed);
        self.renew_allowances(&sample);
        if above >= self.wanted.load(Ordering::Relaxed) {
            self.wanted.store(0, Ordering::Relaxed);
        }
        if self.closed.swap(closed, Ordering::Relaxed) != closed {
            tracing::debug!(closed, sample.free, floor, "commit admission changed");
        }
        self.ballast_action(&sample, reopens_at)
    }

    /// The reserve is exhausted once free space and ballast stay below the headroom plus a quarter of the
    /// soft reserve, until they cover the headroom and all of the soft reserve again.
    fn note_exhaustion(&self, sample: &Sample, closed: bool) {
        let order = Ordering::Relaxed;
        let overrun = self.overrun.load(order) || sample.free < EXHAUSTED_BYTES;
        self.overrun.store(overrun && self.is_low(), order);
        let contested_for = match closed {
            true if sample.free < EXHAUSTED_BYTES => CONTESTED_SAMPLES,
            true => self.contested_for.load(order).saturating_sub(1),
            false => 0,
        };
        self.contested_for.store(contested_for, order);
        let samples = self.used_up_for.load(order);
        let kept = self.soft_reserve() / if samples < USED_UP_SAMPLES { 4 } else { 1 };
        let left = sample.free.saturating_add(sample.ballast);
        if !closed || left >= sample.headroom.saturating_add(kept) {
            self.used_up_for.store(0, order);
        } else if !sample.busy {
            // Busy samples do not count: a running compaction uses part of its headroom temporarily.
            self.used_up_for.store(samples + 1, order);
        }
    }

    /// Records the space that the disk has lost since the previous sample.
    fn note_loss(&self, bytes: u64, closed: bool) {
        let filling_for = match closed {
            true if bytes >= FILLING_BYTES_MIN => FILLING_SAMPLES,
            true => self.filling_for.load(Ordering::Relaxed).saturating_sub(1),
            false => 0,
        };
        self.filling_for.store(filling_for, Ordering::Relaxed);
    }

    fn ballast_action(&self, sample: &Sample, reopens_at: u64) -> BallastAction {
        let needed = match sample.reclaims && !self.is_contested() {
            true => sample.headroom.saturating_add(self.soft_reserve() / 2),
            false if sample.busy => self.soft_reserve() / 2,
            false => 0,
        };
        let tight = sample.free < needed;
        if sample.ballast > 0 {
            return if sample.starved || tight {
                BallastAction::Release
            } else {
                BallastAction::Keep
            };
        }
        // The floor includes the missing ballast, so recreating it keeps admission open.
        if self.reserve.ballast > 0 && !sample.starved && sample.free > reopens_at {
            return BallastAction::Restore;
        }
        BallastAction::Keep
    }

    /// Whether the budget of the last sample is no larger than the reserve, or a rejected commit does not fit
    /// with a margin yet.
    pub fn is_low(&self) -> bool {
        self.limit.load(Ordering::Relaxed) <= self.reserve.bytes
            || self.wanted.load(Ordering::Relaxed) > 0
    }

    /// Whether background writes must wait: another process is filling the disk, half of the soft reserve is
    /// gone, or the flushes and compactions that they may trigger do not fit. A failed flush or compaction
    /// poisons the engine.
    pub fn is_tight(&self) -> bool {
        self.is_contested() || self.free.load(Ordering::Relaxed) < self.needed_bytes()
    }

    /// Whether background writes must wait even if the ballast is released.
    pub fn is_tight_after_ballast_release(&self) -> bool {
        self.is_contested() || self.free_with_ballast() < self.needed_bytes()
    }

    /// Whether free space keeps falling although commits are rejected: a compaction runs, or another process
    /// writes. A job cannot count on the space that is free now.
    pub fn is_filling(&self) -> bool {
        self.filling_for.load(Ordering::Relaxed) > 0
    }

    fn free_with_ballast(&self) -> u64 {
        let ballast = self.ballast.load(Ordering::Relaxed);
        self.free.load(Ordering::Relaxed).saturating_add(ballast)
    }

    /// Whether another process is filling the disk, and could take freed space that a flush needs.
    fn is_contested(&self) -> bool {
        self.contested_for.load(Ordering::Relaxed) > 0
    }

    /// The free space that background writes require.
    fn needed_bytes(&self) -> u64 {
        self.headroom
            .load(Ordering::Relaxed)
            .max(self.soft_reserve() / 2)
    }

    /// Bytes that a compaction to reclaim space may write.
    pub fn spare_bytes(&self) -> u64 {
        let free = self.free.load(Ordering::Relaxed);
        free.saturating_sub(self.soft_reserve() / 2)
    }

    /// The reserve.
    pub fn reserve(&self) -> Reserve {
        self.reserve
    }

    /// The current disk space metrics.
    pub fn stats(&self) -> DiskStats {
        let free = self.free.load(Ordering::Relaxed);
        let refuses = self.closed.load(Ordering::Relaxed);
        let is_short = refuses || self.wanted.load(Ordering::Relaxed) > 0;
        DiskStats {
            free_bytes: (free != u64::MAX).then_some(free),
            floor_bytes: self.floor.load(Ordering::Relaxed),
            ballast_bytes: self.ballast.load(Ordering::Relaxed),
            refuses,
            is_exhausted: (is_short && self.overrun.load(Ordering::Relaxed))
                || self.used_up_for.load(Ordering::Relaxed) >= USED_UP_SAMPLES,
            is_nearly_full: is_short,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn disk_budget() -> DiskBudget {
        DiskBudget::new(Reserve {
            bytes: 64 * MIB,
            ballast: 32 * MIB,
        })
    }

    fn sample(free: u64) -> Sample {
        Sample {
            free,
            ballast: 32 * MIB,
            ..Sample::default()
        }
    }

    #[test]
    fn background_work_waits_while_another_process_consumes_freed_space() {
        let disk_budget = disk_budget();
        let reclaiming = Sample {
            reclaims: true,
            ..sample(0)
        };
        assert_eq!(disk_budget.observe(reclaiming), BallastAction::Keep);
        for _ in 0..CONTESTED_SAMPLES {
            assert!(disk_budget.is_tight() && disk_budget.is_tight_after_ballast_release());
            disk_budget.observe(sample(20 * MIB));
        }
        assert!(disk_budget.stats().refuses && !disk_budget.is_tight());
    }

    #[test]
    fn a_disk_is_filling_while_it_loses_space_without_commits() {
        let disk_budget = disk_budget();
        let is_filling_at = |free| {
            disk_budget.observe(sample(free * MIB));
            disk_budget.is_filling()
        };
        assert!(
            !is_filling_at(90) && !is_filling_at(60),
            "commits are admitted"
        );
        assert!(is_filling_at(30));
        assert!((0..FILLING_SAMPLES).all(|_| is_filling_at(29)));
        assert!(!is_filling_at(29) && !is_filling_at(31));
        assert!(is_filling_at(28) && !is_filling_at(60));
    }

    #[test]
    fn the_reserve_fits_the_file_system() {
        let reserve_of = |volume: u64, wanted| Reserve::new(volume, wanted).bytes;
        assert_eq!(reserve_of(400 * MIB, None), 100 * MIB);
        assert_eq!(reserve_of(10_000 * MIB, None), 256 * MIB);
        assert_eq!(reserve_of(100_000 * MIB, None), 1_000 * MIB);
        assert_eq!(reserve_of(100_000 * MIB, Some(7)), 7);
        assert_eq!(reserve_of(400 * MIB, Some(400 * MIB)), 100 * MIB);
        assert_eq!(Reserve::new(10_000 * MIB, None).ballast, 128 * MIB);
        assert_eq!(Reserve::new(u64::MAX, None).ballast, BALLAST_BYTES_MAX);
    }

    #[test]
    fn a_commit_that_would_eat_into_the_reserve_is_refused() {
        let disk_budget = disk_budget();
        assert!(disk_budget.admit(1 << 40).is_ok(), "nothing is known yet");
        disk_budget.observe(sample(u64::MAX / 2));
        disk_budget.observe(sample(40 * MIB));
        // 32 MiB are kept, which leaves 8 for commits, of which each byte counts fourfold.
        assert!(disk_budget.admit(3 * MIB).is_err());
        assert!(disk_budget.admit(MIB).is_ok());
        assert!(disk_budget.admit(MIB).is_ok());
        let Err(Error::LowDiskSpace {
            free_bytes,
            floor_bytes,
            ..
        }) = disk_budget.admit(1)
        else {
            panic!("admitted")
        };
        assert_eq!((free_bytes, floor_bytes), (40 * MIB, 32 * MIB));
        // Admitted commits may not be on disk yet.
        disk_budget.observe(sample(40 * MIB));
        assert!(disk_budget.admit(1).is_err());
        disk_budget.observe(sample(40 * MIB));
        assert!(disk_budget.admit(1).is_ok());
    }

    #[test]
    fn the_reserve_is_exhausted_by_a_full_disk_or_a_lasting_lack_of_headroom() {
        let disk_budget = disk_budget();
        let after = |samples: u64, free: u64, headroom: u64, busy: bool| {
            for _ in 0..samples {
                disk_budget.observe(Sample {
                    headroom: headroom * MIB,
                    busy,
                    ..sample(free * MIB)
                });
            }
            disk_budget.stats().is_exhausted
        };
        assert!(!after(99, 90, 60, false), "it is only full");
        assert!(!after(99, 20, 60, true), "a compaction runs");
        assert!(!after(USED_UP_SAMPLES - 1, 20, 60, false));
        assert!(after(1, 20, 60, false) && after(99, 50, 60, false));
        assert!(!after(1, 60, 60, false), "the soft reserve is back");
        assert!(after(1, 0, 0, true) && after(99, 33, 0, false));
        assert!(!after(99, 50, 0, false), "the node has freed its logs");
        assert!(after(1, 30, 0, false), "the other program's files remain");
        assert!(!after(1, 200, 0, false) && !after(1, 30, 0, false));
    }

    #[test]
    fn the_ballast_is_released_for_the_compactions_of_a_reclaim_job() {
        let (disk_budget, headroom) = (disk_budget(), 60 * MIB);
        let sample = |reclaims| Sample {
            headroom,
            reclaims,
            ..sample(50 * MIB)
        };
        assert_eq!(disk_budget.observe(sample(false)), BallastAction::Keep);
        assert!(disk_budget.is_tight() && !disk_budget.is_tight_after_ballast_release());
        assert_eq!(disk_budget.observe(sample(true)), BallastAction::Release);
    }

    #[test]
    fn the_reserve_admits_deletes_and_metadata_up_to_a_limit() {
        let disk_budget = disk_budget();
        disk_budget.observe(sample(32 * MIB));
        assert!(disk_budget.admit(1).is_err());
        // 32 MiB are free and 32 are ballast; 16 stay.
        assert!(!disk_budget.admits_from_reserve(0, ReserveUse::Deletes(25 * MIB)));
        assert!(disk_budget.admits_from_reserve(0, ReserveUse::Deletes(24 * MIB)));
        disk_budget.observe(sample(32 * MIB));
        assert!(!disk_budget.admits_from_reserve(0, ReserveUse::Deletes(MIB)));
        assert!(
            disk_budget.admits_from_reserve(4 * MIB, ReserveUse::Metadata),
            "metadata has its own allowance"
        );
        assert!(!disk_budget.admits_from_reserve(1, ReserveUse::Metadata));
        for _ in 0..100 {
            disk_budget.observe(sample(32 * MIB));
        }
        assert!(disk_budget.admits_from_reserve(MIB, ReserveUse::Metadata));
        disk_budget.observe(Sample {
            starved: true,
            ..sample(0)
        });
        assert!(!disk_budget.admits_from_reserve(1, ReserveUse::Metadata));
    }

    #[test]
    fn space_is_low_until_a_rejected_commit_fits_with_a_margin() {
        let disk_budget = disk_budget();
        disk_budget.observe(sample(40 * MIB));
        assert!(!disk_budget.stats().is_nearly_full);
        assert!(disk_budget.admit(3 * MIB).is_err());
        disk_budget.observe(sample(59 * MIB));
        assert!(disk_budget.stats().is_nearly_full && !disk_budget.stats().refuses);
        disk_budget.observe(sample(60 * MIB));
        assert!(!disk_budget.stats().is_nearly_full);
    }

    #[test]
    fn the_budget_is_low_before_any_commit_is_rejected() {
        let disk_budget = disk_budget();
        for (free, is_low) in [(97, false), (96, true), (0, true), (97, false)] {
            disk_budget.observe(sample(free * MIB));
            assert_eq!(disk_budget.is_low(), is_low, "{free}");
        }
    }

    #[test]
    fn admission_closes_at_the_floor_and_reopens_above_it() {
        let disk_budget = disk_budget();
        disk_budget.observe(sample(32 * MIB + 1));
        assert!(!disk_budget.stats().refuses);
        disk_budget.observe(sample(32 * MIB));
        assert!(disk_budget.stats().refuses && disk_budget.admit(0).is_err());
        disk_budget.observe(sample(33 * MIB));
        assert!(disk_budget.stats().refuses, "admission does not flap");
        disk_budget.observe(sample(37 * MIB));
        assert!(!disk_budget.stats().refuses && disk_budget.admit(1).is_ok());
        disk_budget.observe(Sample {
            headroom: 5 * MIB,
            ..sample(36 * MIB)
        });
        assert!(disk_budget.stats().refuses, "the engine will need it");
    }

    #[test]
    fn background_work_waits_while_compactions_do_not_fit() {
        let is_tight = |disk_budget: DiskBudget, free, headroom| {
            disk_budget.observe(Sample {
                headroom,
                ..sample(free)
            });
            disk_budget.is_tight()
        };
        assert!(is_tight(disk_budget(), 15 * MIB, 0));
        assert!(!is_tight(disk_budget(), 16 * MIB, 0));
        assert!(is_tight(disk_budget(), 99 * MIB, 100 * MIB));
        assert!(!is_tight(disk_budget(), 100 * MIB, 100 * MIB));
        assert!(!is_tight(DiskBudget::new(Reserve::default()), 1, 100 * MIB));
    }

    #[test]
    fn the_ballast_is_released_under_pressure_and_restored() {
        let disk_budget = disk_budget();
        assert_eq!(disk_budget.observe(sample(0)), BallastAction::Keep);
        let starved = Sample {
            starved: true,
            ..sample(0)
        };
        assert_eq!(disk_budget.observe(starved), BallastAction::Release);
        let without_ballast = |free| Sample {
            ballast: 0,
            ..sample(free)
        };
        assert_eq!(
            disk_budget.observe(without_ballast(32 * MIB)),
            BallastAction::Keep
        );
        assert!(disk_budget.stats().refuses);
        assert_eq!(
            disk_budget.observe(without_ballast(69 * MIB)),
            BallastAction::Restore
        );
        assert!(!disk_budget.stats().refuses);
        assert_eq!(disk_budget.observe(sample(37 * MIB)), BallastAction::Keep);
        assert!(!disk_budget.stats().refuses, "open as it was before");
    }

    #[test]
    fn without_a_reserve_commits_are_refused_only_at_zero_free_bytes() {
        let disk_budget = DiskBudget::new(Reserve::default());
        let without_ballast = |free| Sample {
            free,
            headroom: MIB,
            ..Sample::default()
        };
        disk_budget.observe(without_ballast(1));
        assert!(!disk_budget.stats().refuses);
        for _ in 0..2 {
            disk_budget.observe(without_ballast(0));
            assert!(disk_budget.stats().refuses, "admission does not flap");
        }
        disk_budget.observe(without_ballast(1));
        assert!(!disk_budget.stats().refuses);
    }
}
