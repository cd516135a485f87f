//! Key length limits.
//!
//! The engine accepts keys of up to [`ENGINE_KEY_BYTES_MAX`] bytes. The store derives longer keys from a user
//! key: for its replaced versions (the keyspace `history`), an intent, a transaction record, and the routing
//! entry of a range that starts there. Most of these escape zeros ([`super::encode_bytes`]), at one extra byte
//! per zero.
//!
//! Invariant: every written key satisfies [`is_within_limit`]. Stores written by older releases may contain longer
//! keys: these have no versions in `history` and can only be deleted.

use crate::keys::space::USER_MIN;

/// Maximum key length of the engine, in bytes.
pub const ENGINE_KEY_BYTES_MAX: usize = 65_535;
/// Maximum bytes that a derived key adds to a system key, one below `USER_MIN`. The longest is the record of
/// a range merge: a prefix byte, a terminator, a range id and a generation.
const SYSTEM_KEY_HEADROOM: usize = 32;
/// The same for user keys. It is twice that, since the location of a range embeds a user key in a system key.
const USER_KEY_HEADROOM: usize = 64;

/// Length of a key with its zeros escaped.
fn escaped_bytes(key: &[u8]) -> usize {
    key.len() + key.iter().filter(|byte| **byte == 0).count()
}

fn limit(key: &[u8]) -> usize {
    let room = if key < USER_MIN {
        SYSTEM_KEY_HEADROOM
    } else {
        USER_KEY_HEADROOM
    };
    ENGINE_KEY_BYTES_MAX - room
}

/// Whether every key derived from `key` fits the engine's limit.
pub fn is_within_limit(key: &[u8]) -> bool {
    let limit = limit(key);
    // Most keys are so short that their zeros need not be counted.
    key.len() <= limit / 2 || escaped_bytes(key) <= limit
}

/// A key exceeds the length limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TooLong {
    /// Its length, including escape bytes.
    pub bytes: usize,
    /// Bytes allowed.
    pub limit: usize,
}

/// Refuses a key for which [`is_within_limit`] does not hold.
pub fn check_key_length(key: &[u8]) -> Result<(), TooLong> {
    if is_within_limit(key) {
        return Ok(());
    }
    Err(TooLong {
        bytes: escaped_bytes(key),
        limit: limit(key),
    })
}

/// Whether a key and its intent key, which is one byte longer, fit the engine's limit. That is enough to delete
/// an overlong key of an older release.
pub(crate) fn fits_with_intent_key(key: &[u8]) -> bool {
    key.len() < ENGINE_KEY_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{location_key, meta};
    use crate::mvcc::history_key;
    use crate::timestamp::Timestamp;

    #[test]
    fn keys_derived_from_the_longest_allowed_key_fit_the_engine() {
        for (filler, most) in [(b'x', ENGINE_KEY_BYTES_MAX), (0, ENGINE_KEY_BYTES_MAX / 2)] {
            let mut keys = (0..=most)
                .rev()
                .map(|bytes| [USER_MIN, &vec![filler; bytes][..]].concat());
            let key = keys.find(|key| is_within_limit(key)).unwrap();
            let refused = [&key[..], &[filler]].concat();
            let TooLong { bytes, limit } = check_key_length(&refused).unwrap_err();
            assert!(bytes > limit && bytes <= limit + 2, "{bytes} {limit}");
            let location = location_key(&key);
            assert!(is_within_limit(&location), "a range may begin there");
            let forms = |key: &[u8]| {
                [
                    history_key(key, Timestamp::ZERO).len() + 1,
                    meta::intent(key).len(),
                    meta::record(key, Timestamp::ZERO).len(),
                    meta::merge_outcome(key, 1, 1).len(),
                ]
            };
            let longest = forms(&key).into_iter().chain(forms(&location)).max();
            assert!(longest.unwrap() <= ENGINE_KEY_BYTES_MAX, "{longest:?}");
        }
    }
}
