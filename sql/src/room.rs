//! Room for what statements make large: texts, arrays, documents, rows that are held.
//!
//! Memory that a limit of its own bounds (the column cache, DataFusion's operators) is not asked for
//! here. Everything else that input can make larger than [`LARGE`] asks first, so that the process
//! stays below the limit that the node sets with [`limit`]:
//!
//! * [`take`] asks for a size that is known, and keeps it until the value is there;
//! * [`made`] asks for the values, keys and columns that are made for many rows;
//! * [`push`], [`push_row`] and [`rows`] ask for lists of short items;
//! * [`Growth`] asks again and again for what grows in a loop, [`Buffer`] for a text, [`Written`] for
//!   the output of values.
//!
//! The measure is the memory of the process, as the operating system tells it. Who finds no room waits
//! a little while for others to end, and fails with `53200` then.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::error::{SqlError, SqlState};
use crate::interrupt;
use crate::place;

/// What is smaller is not asked for.
pub const LARGE: usize = 16 << 20;
/// What one text may hold, as in PostgreSQL.
pub(crate) const TEXT_BYTES_MAX: usize = (1 << 30) - 1;
/// A shorter value is not counted: the limit on the number of rows bounds those.
const COUNTED_MIN: usize = 256;
/// What is written between two looks.
const PIECE: usize = 1 << 20;
/// The text of a short value.
const SHORT: usize = 128;
/// How long a statement waits for room.
const PATIENCE: Duration = Duration::from_secs(1);
/// How often it looks meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// What the process may use before nothing large is made any more.
static BYTES_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);
/// What was taken and may not be in use yet.
static TAKEN: Mutex<usize> = Mutex::new(0);

/// Sets what the process may use before nothing large is made any more; without it there is no limit.
pub fn limit(bytes: usize) {
    BYTES_MAX.store(bytes, Ordering::Relaxed);
}

/// Memory that the process uses, where the system tells it.
pub fn used_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib = line.split_whitespace().next()?.parse::<usize>().ok()?;
    Some(kib * 1024)
}

/// Bytes that are reserved for a value, until it is made and the memory of the process includes it.
#[derive(Debug)]
pub struct Room(usize);

impl Drop for Room {
    fn drop(&mut self) {
        if self.0 > 0 {
            *TAKEN.lock() -= self.0;
        }
    }
}

/// Finds room for so many bytes more.
///
/// # Errors
/// `53200` when there is none for a while; those of [`interrupt::check`].
#[inline]
pub fn take(bytes: usize) -> Result<Room, SqlError> {
    if bytes < LARGE {
        return Ok(Room(0));
    }
    take_large(bytes)
}

fn take_large(bytes: usize) -> Result<Room, SqlError> {
    // What makes so much takes long.
    interrupt::check()?;
    let most = BYTES_MAX.load(Ordering::Relaxed);
    if most == usize::MAX {
        return Ok(Room(0));
    }
    let since = Instant::now();
    loop {
        let mut taken = TAKEN.lock();
        let Some(used) = used_bytes() else {
            return Ok(Room(0));
        };
        let used = used.saturating_add(*taken);
        if used.saturating_add(bytes) <= most {
            *taken += bytes;
            return Ok(Room(bytes));
        }
        drop(taken);
        // Others wait for this thread at home.
        if place::is_home() || since.elapsed() > PATIENCE {
            return Err(no_room(bytes, used, most));
        }
        interrupt::check()?;
        thread::sleep(LOOK_EVERY);
    }
}

fn no_room(bytes: usize, used: usize, most: usize) -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail(format!(
            "Failed on request of size {bytes}: the node uses {used} of {most} bytes."
        ))
        .with_hint("Make smaller values, or start the node with more --memory-bytes.")
}

/// Counts a value, key or column that the statement of this thread has made, and asks for room now and then:
/// the rows that hold it may be many.
///
/// # Errors
/// Those of [`take`].
#[inline]
pub(crate) fn made(bytes: usize) -> Result<(), SqlError> {
    if bytes < COUNTED_MIN {
        return Ok(());
    }
    kept(bytes)
}

/// [`made`] for any size, where no limit on rows bounds their number: the inputs that aggregates keep.
pub(crate) fn kept(bytes: usize) -> Result<(), SqlError> {
    let before = interrupt::count_made(bytes);
    counted(before, before + bytes)
}

/// Asks for room when a count of bytes passes a multiple of [`LARGE`].
///
/// # Errors
/// Those of [`take`].
#[inline]
pub(crate) fn counted(before: usize, now: usize) -> Result<(), SqlError> {
    if now / LARGE > before / LARGE {
        take(LARGE)?;
    }
    Ok(())
}

/// Appends an item to a list that input can make long. Each item owns about `owned` bytes.
///
/// # Errors
/// Those of [`take`].
#[inline]
pub(crate) fn push<T>(items: &mut Vec<T>, item: T, owned: usize) -> Result<(), SqlError> {
    let each = size_of::<T>() + owned;
    counted(items.len() * each, (items.len() + 1) * each)?;
    if items.len() == items.capacity() {
        // The allocator copies a list that grows.
        let _room = take(size_of_val(items.as_slice()))?;
        items.reserve(1);
    }
    items.push(item);
    Ok(())
}

/// [`push`] for rows.
#[inline]
pub(crate) fn push_row<T>(rows: &mut Vec<Vec<T>>, row: Vec<T>) -> Result<(), SqlError> {
    let owned = row.capacity() * size_of::<T>();
    push(rows, row, owned)
}

/// Collects rows with [`push_row`], and checks meanwhile whether the statement must end.
pub(crate) fn rows<T>(rows: impl Iterator<Item = Vec<T>>) -> Result<Vec<Vec<T>>, SqlError> {
    let mut out = Vec::with_capacity(rows.size_hint().0);
    let mut steps = interrupt::Steps::default();
    for row in rows {
        steps.steps(row.len())?;
        push_row(&mut out, row)?;
    }
    Ok(out)
}

/// What grows in a loop, and asks for room whenever it has grown by [`LARGE`].
#[derive(Debug, Default)]
pub(crate) struct Growth(usize);

impl Growth {
    /// It holds so many bytes now.
    ///
    /// # Errors
    /// Those of [`take`].
    #[inline]
    pub(crate) fn at(&mut self, bytes: usize) -> Result<(), SqlError> {
        if bytes < self.0.saturating_add(LARGE) {
            return Ok(());
        }
        self.0 = bytes;
        take(LARGE).map(drop)
    }
}

/// Watches a text to which the items of a value are written, by code that [`interrupt::caught`] runs.
#[derive(Debug)]
pub(crate) struct Written {
    steps: interrupt::Steps,
    growth: Growth,
}

impl Written {
    /// Begins with what the text holds.
    pub(crate) fn to(text: &str) -> Self {
        Self {
            steps: interrupt::Steps::default(),
            growth: Growth(text.len()),
        }
    }

    /// One more item. Leaves the code where the statement must end, or the text has no room.
    #[inline]
    pub(crate) fn look(&mut self, text: &str) {
        self.steps.look();
        if let Err(error) = self.growth.at(text.len()) {
            interrupt::leave(error);
        }
    }
}

/// A text that is put together from parts: as long as PostgreSQL's string buffers, with room for it.
#[derive(Debug, Default)]
pub(crate) struct Buffer {
    text: String,
}

impl Buffer {
    /// A buffer that will hold so many bytes.
    ///
    /// # Errors
    /// Those of [`Buffer::push`].
    pub(crate) fn with_capacity(bytes: usize) -> Result<Self, SqlError> {
        let mut empty = Self::default();
        empty.reserve(bytes)?;
        Ok(empty)
    }

    /// Adds a part.
    ///
    /// # Errors
    /// `54000` when the text would be longer than it can be; those of [`take`].
    #[inline]
    pub(crate) fn push(&mut self, part: &str) -> Result<(), SqlError> {
        self.reserve(part.len())?;
        // Capacity takes no memory until it is written, so other statements may have its room by now.
        counted(self.text.len(), self.text.len() + part.len())?;
        let _room = take(part.len())?;
        self.text.push_str(part);
        Ok(())
    }

    /// Adds a part so many times, and looks now and then whether the statement must end.
    ///
    /// # Errors
    /// Those of [`Buffer::push`] and [`interrupt::check`].
    pub(crate) fn repeat(&mut self, part: &str, mut times: usize) -> Result<(), SqlError> {
        self.reserve(part.len().saturating_mul(times))?;
        let at_once = (PIECE / part.len().max(1)).clamp(1, times.max(1));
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

    /// Adds what `write` writes, which is one value.
    ///
    /// # Errors
    /// Those of [`Buffer::push`].
    pub(crate) fn write(&mut self, write: impl FnOnce(&mut String)) -> Result<(), SqlError> {
        // Most values are short; others are seen below.
        self.reserve(SHORT)?;
        let (length, capacity) = (self.text.len(), self.text.capacity());
        write(&mut self.text);
        if self.text.capacity() > capacity {
            self.check(0)?;
            take(self.text.capacity())?;
        }
        counted(length, self.text.len())
    }

    /// The text.
    ///
    /// # Errors
    /// Those of [`take`]: a value is a copy.
    pub(crate) fn finish(self) -> Result<Arc<str>, SqlError> {
        let _room = take(self.text.len())?;
        Ok(self.text.into())
    }

    /// Makes room for more: while the text moves to a larger place, both are there.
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
        let _room = take(wanted)?;
        self.text.reserve_exact(wanted - self.text.len());
        Ok(())
    }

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
