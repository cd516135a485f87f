//! Aliases of the `tid` values whose block exceeds 32 bits, for the binary format, which has no room for them.
//!
//! No 48 bits can identify every key. So a node remembers the value behind each alias that it sends, and reads the
//! alias as that value, in either format.
//!
//! Invariant: an alias is read as the value that it was sent for, or refused. The hash is seeded for each process, so
//! an alias of another one is known here only by a chance of 1 in 2^26.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::LazyLock;

use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};

/// The offsets of aliases. In a row's own `ctid` they are the length of a key, whose block would have more bits.
const OFFSETS: Range<u16> = 0x2000..0x4000;
/// The least block of an alias, far above the pages that clients choose as bounds.
const BLOCK_MIN: u32 = 1 << 31;
/// The bytes of values after which the older half of the aliases is forgotten.
const GENERATION_BYTES: usize = 8 << 20;
/// What an entry takes beside its value.
const ENTRY_BYTES: usize = 56;

/// A block and an offset.
pub(super) type Alias = (u32, u16);

#[derive(Default)]
struct SentAliases {
    hasher: RandomState,
    newer: HashMap<Alias, Box<[u8]>>,
    older: HashMap<Alias, Box<[u8]>>,
    newer_bytes: usize,
}

static SENT: LazyLock<Mutex<SentAliases>> = LazyLock::new(Mutex::default);

impl SentAliases {
    fn value(&self, alias: Alias) -> Option<&[u8]> {
        let value = self.newer.get(&alias).or_else(|| self.older.get(&alias));
        value.map(AsRef::as_ref)
    }

    fn alias(&mut self, value: &[u8]) -> Alias {
        let mut attempt = 0_u64;
        let alias = loop {
            let [a, b, c, d, e, f, ..] = self.hasher.hash_one((value, attempt)).to_be_bytes();
            let offset = OFFSETS.start + u16::from_be_bytes([e, f]) % (OFFSETS.end - OFFSETS.start);
            let alias = (BLOCK_MIN | u32::from_be_bytes([a, b, c, d]), offset);
            if self.value(alias).is_none_or(|known| known == value) {
                break alias;
            }
            attempt += 1;
        };
        if self.newer_bytes > GENERATION_BYTES {
            (self.older, self.newer_bytes) = (std::mem::take(&mut self.newer), 0);
        }
        if self.newer.insert(alias, value.into()).is_none() {
            self.newer_bytes += ENTRY_BYTES + value.len();
        }
        alias
    }
}

/// Whether a pair has the form of an alias.
pub(super) fn is_alias(&(block, offset): &Alias) -> bool {
    block >= BLOCK_MIN && OFFSETS.contains(&offset)
}

/// The alias of a stored value.
pub(super) fn alias_of(value: &[u8]) -> Alias {
    SENT.lock().alias(value)
}

/// The stored value behind an alias.
pub(super) fn value_of(alias: Alias) -> Result<Vec<u8>, SqlError> {
    SENT.lock().value(alias).map(Vec::from).ok_or_else(|| {
        let message = format!("tid ({},{}) is not known to this node", alias.0, alias.1);
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail("It stands for a long key, on the node that has sent it in binary, for a limited time.")
            .with_hint("Read the row again, or select ctid::text, which is valid on every node.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_is_kept_until_a_generation_of_others_has_followed_twice() {
        let mut sent = SentAliases::default();
        let first = sent.alias(b"first");
        let mut fill = (0_u64..).map(|number| [number.to_be_bytes(); 1_024].concat());
        for is_kept in [true, false] {
            for value in fill.by_ref().take(GENERATION_BYTES / 8_192) {
                let alias = sent.alias(&value);
                assert_eq!(sent.value(alias), Some(&value[..]));
            }
            assert_eq!(sent.value(first), is_kept.then_some(&b"first"[..]));
        }
        assert_eq!(sent.alias(b"first"), first);
    }
}
