//! Admission control for large allocations by statements: strings, arrays, documents, buffered rows.
//!
//! Memory with a separate limit (the column cache, DataFusion's operators) is not reserved here. Any other
//! allocation that input can make larger than [`LARGE`] is checked first, so that the process stays below the
//! limit that the node sets with [`set_limit`]:
//!
//! * [`reserve`] reserves a known size until the value is built;
//! * [`track_allocation`] accounts for values, keys and columns built for many rows;
//! * [`push`], [`push_row`] and [`collect_rows`] account for lists of small items;
//! * [`GrowthCheck`] rechecks an allocation that grows in a loop, [`Buffer`] a string, [`OutputCheck`] the
//!   text form of a value while it is written.
//!
//! Usage is the resident set size of the process. A statement that would exceed the limit waits briefly for
//! others to finish, then fails with `53200`.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::error::{SqlError, SqlState};
use crate::{interrupt, scheduling};

/// Smaller allocations need no reservation.
pub const LARGE: usize = 16 << 20;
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

/// Process memory above which large allocations are refused.
static BYTES_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);
/// Bytes reserved but possibly not yet resident.
static RESERVED_BYTES: Mutex<usize> = Mutex::new(0);

/// Sets the process memory above which large allocations are refused. The default is unlimited.
pub fn set_limit(bytes: usize) {
    BYTES_MAX.store(bytes, Ordering::Relaxed);
}

/// Resident set size of the process, if the operating system reports it.
pub fn used_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib = line.split_whitespace().next()?.parse::<usize>().ok()?;
    Some(kib * 1024)
}

/// A memory reservation, held until the value is built and counts towards the resident set size.
#[derive(Debug)]
pub struct Reservation(usize);

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.0 > 0 {
            *RESERVED_BYTES.lock() -= self.0;
        }
    }
}

/// Reserves `bytes` of memory.
///
/// # Errors
/// `53200` if the memory is still unavailable after a short wait; those of [`interrupt::check`].
#[inline]
pub fn reserve(bytes: usize) -> Result<Reservation, SqlError> {
    if bytes < LARGE {
        return Ok(Reservation(0));
    }
    reserve_large(bytes)
}

fn reserve_large(bytes: usize) -> Result<Reservation, SqlError> {
    // Building a value of this size is slow, so a cancelled statement stops before it.
    interrupt::check()?;
    let limit = BYTES_MAX.load(Ordering::Relaxed);
    if limit == usize::MAX {
        return Ok(Reservation(0));
    }
    let since = Instant::now();
    loop {
        let mut reserved = RESERVED_BYTES.lock();
        let Some(used) = used_bytes() else {
            return Ok(Reservation(0));
        };
        let used = used.saturating_add(*reserved);
        if used.saturating_add(bytes) <= limit {
            *reserved += bytes;
            return Ok(Reservation(bytes));
        }
        drop(reserved);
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
        .with_hint("Use smaller values, or start the node with more --memory-bytes.")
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

/// Checks the memory limit when a byte count crosses a multiple of [`LARGE`].
///
/// # Errors
/// Those of [`reserve`].
#[inline]
pub fn check_growth(before: usize, now: usize) -> Result<(), SqlError> {
    if now / LARGE > before / LARGE {
        reserve(LARGE)?;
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

/// Checks the memory limit whenever an allocation has grown by [`LARGE`] bytes. Holds the size at the last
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
        if bytes < self.0.saturating_add(LARGE) {
            return Ok(());
        }
        self.0 = bytes;
        reserve(LARGE).map(drop)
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
