//! [`Lookup`]: looks up sorted keys with a single scan if they are close together.
//!
//! A point lookup costs several times as much as a cursor step, because it probes every table file
//! that may hold the key. So dense keys are found by one scan, and sparse keys by point lookups.
//! After a gap between dense keys, as between two tables, a new scan starts.

use bytes::Bytes;

use crate::error::Error;
use crate::storage::engine::{Cursor, Engine, Space};

/// The minimum number of keys for a scan; opening a cursor costs several point lookups.
const SCAN_KEYS_MIN: usize = if cfg!(test) { 2 } else { 16 };
/// The initial budget of rows that the scan may step over before it is abandoned; each
/// requested key adds `SKIPS_PER_KEY`.
const SKIPS_INITIAL: usize = if cfg!(test) { 2 } else { 16 };
const SKIPS_PER_KEY: usize = if cfg!(test) { 1 } else { 4 };

/// The newest values of keys of one keyspace, as of the lookup's creation or later.
///
/// Invariant: the keys are not written during the lookup.
pub struct Lookup<'a> {
    engine: &'a dyn Engine,
    space: Space,
    /// The number of keys still expected.
    left: usize,
    /// The number of point lookups before the next scan.
    pause: usize,
    /// The last such pause. It doubles with each scan that ends early, so sparse keys start few scans.
    backoff: usize,
    /// The greatest key expected.
    last: &'a [u8],
    pass: Option<Pass>,
}

/// The scan that serves the lookups while their keys are dense.
struct Pass {
    rows: Box<dyn Cursor>,
    /// The row at the cursor.
    next: Option<(Bytes, Bytes)>,
    /// The key that was looked up last.
    at: Vec<u8>,
    /// The remaining budget of rows to skip.
    credit: usize,
    /// The number of lookups that it has served.
    served: usize,
}

impl<'a> Lookup<'a> {
    /// A lookup of about `count` keys, none greater than `last`.
    pub fn new(engine: &'a dyn Engine, space: Space, count: usize, last: &'a [u8]) -> Self {
        Self {
            engine,
            space,
            left: count,
            pause: 0,
            backoff: 0,
            last,
            pass: None,
        }
    }

    /// For one key.
    pub fn single(engine: &'a dyn Engine, space: Space) -> Self {
        Self::new(engine, space, 1, &[])
    }

    /// The value of a key. Cheapest if keys are requested in ascending order.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if self.pass.is_none() && self.pause == 0 && self.left >= SCAN_KEYS_MIN && key <= self.last
        {
            self.pass = Some(self.begin(key)?);
        }
        self.left = self.left.saturating_sub(1);
        self.pause = self.pause.saturating_sub(1);
        if let Some(pass) = &mut self.pass {
            if key >= &*pass.at && key <= self.last && pass.reach(key)? {
                pass.served += 1;
                let found = pass.next.as_ref().filter(|(at, _)| at == key);
                return Ok(found.map(|(_, value)| value.clone()));
            }
            // The keys are sparse or unsorted: fall back to point lookups.
            self.backoff = match pass.served < SCAN_KEYS_MIN {
                true => (self.backoff * 2).max(SCAN_KEYS_MIN),
                false => 0,
            };
            (self.pass, self.pause) = (None, self.backoff);
        }
        self.engine.get(self.space, key)
    }

    fn begin(&self, key: &[u8]) -> Result<Pass, Error> {
        let end = [self.last, &[0]].concat();
        let mut rows = self.engine.snapshot().scan(self.space, key, &end, false);
        Ok(Pass {
            next: rows.next()?,
            rows,
            at: key.to_vec(),
            credit: SKIPS_INITIAL,
            served: 0,
        })
    }
}

impl Pass {
    /// Skips all rows before `key`; false if that exceeds the budget.
    fn reach(&mut self, key: &[u8]) -> Result<bool, Error> {
        self.credit += SKIPS_PER_KEY;
        while let Some((next, _)) = &self.next
            && &**next < key
        {
            let Some(credit) = self.credit.checked_sub(1) else {
                return Ok(false);
            };
            self.credit = credit;
            self.next = self.rows.next()?;
        }
        self.at.clear();
        self.at.extend_from_slice(key);
        Ok(true)
    }
}
