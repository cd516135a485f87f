//! The memory budget of the process, and the checks of what statements allocate: strings, arrays, documents, rows.
//!
//! The node sets the [`MemoryLimits`]. Buffers of a fixed size shrink with a small budget ([`scaled`]), and long
//! statements wait for memory before they start ([`crate::admission`]). Memory with a separate limit (the column
//! cache, DataFusion's operators) is not reserved here. Any other allocation that input can make large is checked
//! first:
//!
//! * [`reserve`] reserves a known size until the value is built;
//! * [`track_allocation`] accounts for values, keys and columns built for many rows;
//! * [`push`], [`push_row`] and [`collect_rows`] account for lists of small items;
//! * [`GrowthCheck`] rechecks an allocation that grows in a loop, [`Buffer`] a string, [`OutputCheck`] the
//!   text form of a value while it is written.
//!
//! Usage is the resident set size of the process. A statement that would exceed the limit waits briefly for
//! others to finish and for the caches to shrink ([`shortage`]), then fails with `53200`.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::{SqlError, SqlState};
use crate::{interrupt, scheduling};

/// Allocations from this size on must fit below [`MemoryLimits::values_max`].
pub const LARGE: usize = 16 << 20;
/// Allocations from this size on must fit below [`MemoryLimits::ceiling`]. Smaller ones need no reservation.
pub const MEDIUM: usize = 1 << 20;
/// The budget from which buffers have their full size.
const FULL_BUDGET_BYTES: u64 = 4 << 30;
/// The budget for each task of [`MemoryLimits::parallel`].
const BUDGET_PER_TASK_BYTES: usize = 512 << 20;
/// A buffer shrinks to at most one of this many parts.
const SCALE_PARTS: usize = 16;
/// The pages of the program count up to this size. The kernel can drop those that are not in use.
const PROGRAM_BYTES_MAX: usize = 64 << 20;
/// The caches can give up about one of this many parts of the budget. They stay for a request that lacks more.
const RELEASED_PARTS: usize = 4;
/// How long a reading of the resident size counts as current, and how long while [`AMPLE_BYTES`] are free.
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(1);
const AMPLE_SAMPLE_AGE_MAX: Duration = Duration::from_millis(20);
const AMPLE_BYTES: usize = 1 << 30;
/// Maximum size of a text value, as in PostgreSQL.
pub const TEXT_BYTES_MAX: usize = (1 << 30) - 1;
/// [`track_allocation`] ignores shorter values: [`push_row`] checks the limit as their rows accumulate.
const COUNTED_MIN: usize = 256;
/// Bytes written between two interrupt checks.
const REPEAT_CHUNK_BYTES: usize = 1 << 20;
/// Bytes reserved for the text form of a short value.
const SHORT_VALUE_BYTES: usize = 128;
/// How long a statement waits for memory.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Polling interval during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The limits of the process, in bytes. All but the budget apply to its resident size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryLimits {
    /// The memory by which caches and buffers are sized.
    pub budget: usize,
    /// Above this, allocations of [`LARGE`] bytes are refused.
    pub values_max: usize,
    /// Above this, only a few long statements run at once.
    pub admission_max: usize,
    /// Above this, allocations of [`MEDIUM`] bytes are refused, and no long statement starts or goes on.
    pub ceiling: usize,
}

impl MemoryLimits {
    /// The limits of a process that has set none.
    pub const NONE: Self = Self {
        budget: usize::MAX,
        values_max: usize::MAX,
        admission_max: usize::MAX,
        ceiling: usize::MAX,
    };

    /// What a buffer gets of its `full_bytes`: less in proportion to a budget below 4 GiB.
    pub fn scaled(&self, full_bytes: usize) -> usize {
        let part_bytes = FULL_BUDGET_BYTES / SCALE_PARTS as u64;
        match usize::try_from(self.budget as u64 / part_bytes) {
            Ok(parts @ ..SCALE_PARTS) => full_bytes / SCALE_PARTS * parts.max(1),
            _ => full_bytes,
        }
    }

    /// How many tasks may run at once, up to `tasks_max`, whose memory does not shrink with the budget, such as those
    /// that read the files of a larger node.
    pub fn parallel(&self, tasks_max: usize) -> usize {
        (self.budget / BUDGET_PER_TASK_BYTES).clamp(1, tasks_max.max(1))
    }
}

/// What the process uses, and what it is about to use.
struct MemoryUse {
    /// Bytes reserved but possibly not yet resident.
    reserved: usize,
    /// The last reading of the resident size, and its time.
    sample: Option<(usize, Instant)>,
}

impl MemoryUse {
    /// Resident and reserved bytes, for a comparison with `limit`.
    fn bytes(&mut self, limit: usize) -> Option<usize> {
        let is_current = |(resident, at): &(usize, Instant)| {
            at.elapsed()
                < match limit.saturating_sub(resident + self.reserved) >= AMPLE_BYTES {
                    true => AMPLE_SAMPLE_AGE_MAX,
                    false => SAMPLE_AGE_MAX,
                }
        };
        let fresh = || Some((counted_bytes()?, Instant::now()));
        self.sample = self.sample.filter(is_current).or_else(fresh);
        Some(self.sample?.0.saturating_add(self.reserved))
    }
}

static SHORTAGE: Notify = Notify::const_new();
static LIMITS: OnceLock<MemoryLimits> = OnceLock::new();
static USE: Mutex<MemoryUse> = Mutex::new(MemoryUse {
    reserved: 0,
    sample: None,
});

/// Sets the limits of the process. Only the first call counts.
pub fn set_limits(limits: MemoryLimits) {
    LIMITS.get_or_init(|| limits);
}

/// The limits of the process.
#[inline]
pub fn limits() -> &'static MemoryLimits {
    LIMITS.get().unwrap_or(&MemoryLimits::NONE)
}

/// [`MemoryLimits::scaled`] for the limits of the process.
#[inline]
pub fn scaled(full_bytes: usize) -> usize {
    limits().scaled(full_bytes)
}

/// The resident and the reserved bytes of the process, for a comparison with `limit`; 0 if they are unknown.
pub(crate) fn committed_bytes(limit: usize) -> usize {
    USE.lock().bytes(limit).unwrap_or(0)
}

/// Resident set size of the process, if the operating system reports it.
pub fn used_bytes() -> Option<usize> {
    status_bytes(["VmRSS:"]).map(|[resident]| resident)
}

/// The resident size that the limits apply to.
fn counted_bytes() -> Option<usize> {
    let [resident, program] = status_bytes(["VmRSS:", "RssFile:"])?;
    Some(resident.saturating_sub(program.saturating_sub(PROGRAM_BYTES_MAX)))
}

/// Sizes from the status of the process; 0 for those that the system does not report.
fn status_bytes<const N: usize>(names: [&str; N]) -> Option<[usize; N]> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.split_whitespace().next()?.parse::<usize>().ok()? * 1024)
    };
    Some(names.map(|name| bytes(name).unwrap_or(0)))
}

/// Waits until a statement waits for memory that the caches could give up.
pub async fn shortage() {
    SHORTAGE.notified().await;
}

/// Reports that `needed` bytes are more than `limit`.
pub(crate) fn note_shortage(needed: usize, limit: usize) {
    if needed.saturating_sub(limit) <= limits().budget / RELEASED_PARTS {
        SHORTAGE.notify_waiters();
    }
}

/// A memory reservation, held until the value is built and counts towards the resident set size.
#[derive(Debug)]
pub struct Reservation(usize);

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.0 > 0 {
            let mut memory = USE.lock();
            memory.reserved -= self.0;
            // The last reading lacks the value.
            memory.sample.take_if(|_| self.0 >= LARGE);
        }
    }
}

/// Reserves `bytes` of memory.
///
/// # Errors
/// `53200` if the memory is still unavailable after a short wait; those of [`interrupt::check`].
#[inline]
pub fn reserve(bytes: usize) -> Result<Reservation, SqlError> {
    if bytes < MEDIUM {
        return Ok(Reservation(0));
    }
    reserve_checked(bytes)
}

/// Fails while the process is above its ceiling. Work that holds many small allocations calls it once for a batch.
///
/// # Errors
/// Those of [`reserve`].
pub fn check_ceiling() -> Result<(), SqlError> {
    check_room(MEDIUM)
}

/// Fails unless `bytes` more fit below the ceiling, for memory that a later step allocates without a check.
///
/// # Errors
/// Those of [`reserve`].
pub fn check_room(bytes: usize) -> Result<(), SqlError> {
    reserve_below(bytes, limits().ceiling).map(drop)
}

fn reserve_checked(bytes: usize) -> Result<Reservation, SqlError> {
    if bytes < LARGE {
        return reserve_below(bytes, limits().ceiling);
    }
    // Building a value of this size is slow, so a cancelled statement stops before it.
    interrupt::check()?;
    reserve_below(bytes, limits().values_max)
}

fn reserve_below(bytes: usize, limit: usize) -> Result<Reservation, SqlError> {
    if limit == usize::MAX {
        return Ok(Reservation(0));
    }
    let since = Instant::now();
    loop {
        let mut memory = USE.lock();
        let Some(used) = memory.bytes(limit) else {
            return Ok(Reservation(0));
        };
        if used.saturating_add(bytes) <= limit {
            memory.reserved += bytes;
            return Ok(Reservation(bytes));
        }
        drop(memory);
        note_shortage(used.saturating_add(bytes), limit);
        // A session thread serves the sockets of many sessions; sleeping there would block them all.
        if scheduling::is_on_session_thread() || since.elapsed() > TIMEOUT {
            return Err(out_of_memory(bytes, used, limit));
        }
        interrupt::check()?;
        thread::sleep(POLL_INTERVAL);
    }
}

fn out_of_memory(bytes: usize, used: usize, limit: usize) -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail(format!(
            "Failed on request of size {bytes}: the node uses {used} of {limit} bytes."
        ))
        .with_hint("Use smaller values or run fewer statements at once, or give the node more memory (--memory-bytes).")
}

/// Accounts for a value, key or column built by this thread's statement. Checks the memory limit
/// periodically, because many rows may each hold one.
///
/// # Errors
/// Those of [`reserve`].
#[inline]
pub fn track_allocation(bytes: usize) -> Result<(), SqlError> {
    if bytes < COUNTED_MIN {
        return Ok(());
    }
    track_retained(bytes)
}

/// [`track_allocation`] without the minimum size, for values outside rows: inputs retained by aggregates.
pub fn track_retained(bytes: usize) -> Result<(), SqlError> {
    let before = interrupt::count_allocated(bytes);
    check_growth(before, before + bytes)
}

/// Checks the memory limit when a byte count crosses a multiple of [`MEDIUM`] or of [`LARGE`].
///
/// # Errors
/// Those of [`reserve`].
#[inline]
pub fn check_growth(before: usize, now: usize) -> Result<(), SqlError> {
    if now / MEDIUM > before / MEDIUM {
        let is_large = now / LARGE > before / LARGE;
        reserve_checked(if is_large { LARGE } else { MEDIUM })?;
    }
    Ok(())
}

/// Appends an item to a list that input can make long. Each item owns about `owned` bytes.
///
/// # Errors
/// Those of [`reserve`].
#[inline]
pub fn push<T>(items: &mut Vec<T>, item: T, owned: usize) -> Result<(), SqlError> {
    let each = size_of::<T>() + owned;
    check_growth(items.len() * each, (items.len() + 1) * each)?;
    if items.len() == items.capacity() {
        // The allocator copies a list that grows.
        let _reservation = reserve(size_of_val(items.as_slice()))?;
        items.reserve(1);
    }
    items.push(item);
    Ok(())
}

/// [`push`] for rows.
#[inline]
pub fn push_row<T>(rows: &mut Vec<Vec<T>>, row: Vec<T>) -> Result<(), SqlError> {
    let owned = row.capacity() * size_of::<T>();
    push(rows, row, owned)
}

/// Collects rows with [`push_row`], checking for interrupts.
pub fn collect_rows<T>(rows: impl Iterator<Item = Vec<T>>) -> Result<Vec<Vec<T>>, SqlError> {
    let mut out = Vec::with_capacity(rows.size_hint().0);
    let mut steps = interrupt::InterruptCounter::default();
    for row in rows {
        steps.steps(row.len())?;
        push_row(&mut out, row)?;
    }
    Ok(out)
}

/// Checks the memory limit whenever an allocation has grown by [`MEDIUM`] bytes. Holds the size at the last
/// check.
#[derive(Debug, Default)]
pub struct GrowthCheck(usize);

impl GrowthCheck {
    /// Records the current size.
    ///
    /// # Errors
    /// Those of [`reserve`].
    #[inline]
    pub fn check_size(&mut self, bytes: usize) -> Result<(), SqlError> {
        if bytes < self.0.saturating_add(MEDIUM) {
            return Ok(());
        }
        let before = std::mem::replace(&mut self.0, bytes);
        check_growth(before, bytes)
    }
}

/// Interrupt and memory checks for writing a value's items to a string inside [`interrupt::catch_interrupt`].
#[derive(Debug)]
pub struct OutputCheck {
    steps: interrupt::InterruptCounter,
    growth: GrowthCheck,
}

impl OutputCheck {
    /// Starts at the current length of `text`.
    pub fn new(text: &str) -> Self {
        Self {
            steps: interrupt::InterruptCounter::default(),
            growth: GrowthCheck(text.len()),
        }
    }

    /// Counts one item. Unwinds on an interrupt or at the memory limit.
    #[inline]
    pub fn checkpoint(&mut self, text: &str) {
        self.steps.checkpoint();
        if let Err(error) = self.growth.check_size(text.len()) {
            interrupt::unwind(error);
        }
    }
}

/// A string builder that enforces PostgreSQL's maximum string length and the memory limit.
#[derive(Debug, Default)]
pub struct Buffer {
    text: String,
}

impl Buffer {
    /// Creates a buffer with capacity for `bytes`.
    ///
    /// # Errors
    /// Those of [`Buffer::push`].
    pub fn with_capacity(bytes: usize) -> Result<Self, SqlError> {
        let mut empty = Self::default();
        empty.reserve(bytes)?;
        Ok(empty)
    }

    /// Appends `part`.
    ///
    /// # Errors
    /// `54000` if the string would exceed the maximum length; those of [`reserve`].
    #[inline]
    pub fn push(&mut self, part: &str) -> Result<(), SqlError> {
        self.reserve(part.len())?;
        // Capacity is not resident until written, so other statements may have used that memory by now.
        check_growth(self.text.len(), self.text.len() + part.len())?;
        let _reservation = reserve(part.len())?;
        self.text.push_str(part);
        Ok(())
    }

    /// Appends `times` copies of `part`, checking for interrupts.
    ///
    /// # Errors
    /// Those of [`Buffer::push`] and [`interrupt::check`].
    pub fn repeat(&mut self, part: &str, mut times: usize) -> Result<(), SqlError> {
        self.reserve(part.len().saturating_mul(times))?;
        let at_once = (REPEAT_CHUNK_BYTES / part.len().max(1)).clamp(1, times.max(1));
        let piece = match at_once {
            1 => Cow::from(part),
            _ => Cow::from(part.repeat(at_once)),
        };
        while times > at_once {
            interrupt::check()?;
            self.push(&piece)?;
            times -= at_once;
        }
        self.push(piece.get(..part.len() * times).unwrap_or_default())
    }

    /// Appends one value, formatted by `write`.
    ///
    /// # Errors
    /// Those of [`Buffer::push`].
    pub fn write(&mut self, write: impl FnOnce(&mut String)) -> Result<(), SqlError> {
        // Most values are short; longer ones are checked below.
        self.reserve(SHORT_VALUE_BYTES)?;
        let (length, capacity) = (self.text.len(), self.text.capacity());
        write(&mut self.text);
        if self.text.capacity() > capacity {
            self.check(0)?;
            reserve(self.text.capacity())?;
        }
        check_growth(length, self.text.len())
    }

    /// Returns the string.
    ///
    /// # Errors
    /// Those of [`reserve`], because the result is a copy.
    pub fn finish(self) -> Result<Arc<str>, SqlError> {
        let _reservation = reserve(self.text.len())?;
        Ok(self.text.into())
    }

    /// Reserves `more` bytes. During reallocation both the old and the new buffer are live.
    #[inline]
    fn reserve(&mut self, more: usize) -> Result<(), SqlError> {
        if more > self.text.capacity() - self.text.len() {
            self.check(more)?;
            self.grow(more)?;
        }
        Ok(())
    }

    fn grow(&mut self, more: usize) -> Result<(), SqlError> {
        let (needed, has) = (self.text.len() + more, self.text.capacity());
        let wanted = needed.max(has + has / 2).clamp(64, TEXT_BYTES_MAX);
        let _reservation = reserve(wanted)?;
        self.text.reserve_exact(wanted - self.text.len());
        Ok(())
    }

    /// Fails if `more` bytes would make the string longer than [`TEXT_BYTES_MAX`].
    fn check(&self, more: usize) -> Result<(), SqlError> {
        let has = self.text.len();
        if has.saturating_add(more) <= TEXT_BYTES_MAX {
            return Ok(());
        }
        let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "out of memory");
        Err(error.with_detail(format!(
            "Cannot enlarge string buffer containing {has} bytes by {more} more bytes."
        )))
    }
}
