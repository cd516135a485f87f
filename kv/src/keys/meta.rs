//! Keys of the unversioned keyspaces: `intents` has those of the first line, and `meta` store-local state and
//! the records of multi-range transactions.
//!
//! ```text
//! i ‖ key               intent of a transaction on a key
//! t ‖ encoded key ‖ start (8)   record of a transaction at its primary key
//! m ‖ encoded key ‖ range (8) ‖ generation (8)   merge record: whether the range, frozen for a merge at that
//!                       generation, was merged into the range that starts at the key
//! l ‖ key               a run of unresolved rows of a load, which begins at the key
//! f ‖ encoded key ‖ link (8) ‖ number (8)   a link of the range that starts at the key, or a record of its outbox
//! p ‖ encoded key ‖ id (8) ‖ number (4)   claims of a prepared transaction, from the key on
//! c ‖ start (8)         commit timestamp of a load
//! s                     identity of the store
//! n                     cached cluster view: the nodes, and the members of the system range (range 1)
//! o                     the node's entry in the node list (addresses, locality, roles) at its last start
//! v                     the cluster version, as last learned
//! e                     the events that were queued at the last shutdown; absent while the node runs
//! x                     never has a value
//! y                     of a store that was emptied: the highest replica id that it never opens, and the damage
//! r ‖ range id (8) ‖ a  applied position and membership of the replica
//! r ‖ range id (8) ‖ d  descriptor of the range as applied
//! r ‖ range id (8) ‖ f  initial members of the range, if it was split off here
//! r ‖ range id (8) ‖ i  id of a replica added to an existing range, and the range's span at that time
//! r ‖ range id (8) ‖ p  snapshot being installed
//! r ‖ range id (8) ‖ z  highest replica id permanently removed from this store
//! r ‖ range id (8) ‖ g  safe point of garbage collection
//! r ‖ range id (8) ‖ n  timestamp of the last catalog change
//! r ‖ range id (8) ‖ w  upper bound of the timestamps that the oracle may issue
//! ```

use bytes::Bytes;

use crate::keys::{Malformed, decode_bytes, encode_bytes};
use crate::timestamp::Timestamp;

const INTENT: u8 = b'i';
const RECORD: u8 = b't';
const MERGE_OUTCOME: u8 = b'm';
const LOADED_RUN: u8 = b'l';
const LINK: u8 = b'f';
const CLAIM: u8 = b'p';
const LOAD_COMMIT: u8 = b'c';

/// A key that never has a value. The engine removes it where it needs a write that changes no data.
pub const UNUSED: &[u8] = b"x";

/// Length of the prefix that [`intent`] adds.
pub const INTENT_PREFIX_LEN: usize = 1;

/// The intent on a key; also a bound of the intents on a span.
pub fn intent(key: &[u8]) -> Vec<u8> {
    let mut to = Vec::new();
    put_intent(&mut to, key);
    to
}

/// Appends [`intent`] of a key.
pub fn put_intent(to: &mut Vec<u8>, key: &[u8]) {
    to.reserve_exact(INTENT_PREFIX_LEN + key.len());
    to.push(INTENT);
    to.extend_from_slice(key);
}

/// The bounds of all intents.
pub fn intents() -> (&'static [u8], &'static [u8]) {
    (&[INTENT], &[INTENT + 1])
}

/// The user key of an intent.
pub fn user_key_of_intent(meta: &Bytes) -> Bytes {
    meta.slice(meta.len().min(1)..)
}

/// The record of the transaction that began at `start`, at its primary key: the one written key that
/// anchors the transaction, not a table's primary key.
pub fn record(primary: &[u8], start: Timestamp) -> Vec<u8> {
    let mut to = Vec::with_capacity(12 + primary.len());
    to.push(RECORD);
    encode_bytes(&mut to, primary, false);
    to.extend_from_slice(&start.0.to_be_bytes());
    to
}

/// The run of a load that begins at a key; also a bound of the runs in a span.
pub fn loaded_run(key: &[u8]) -> Vec<u8> {
    [&[LOADED_RUN], key].concat()
}

/// The commit timestamp of the load that began at `start`. All replicas of a store share it.
pub fn load_commit(start: Timestamp) -> Vec<u8> {
    [&[LOAD_COMMIT][..], &start.0.to_be_bytes()].concat()
}

/// The record of the attempt to merge range `right`, frozen at `generation`, into the range that starts at
/// `start`.
pub fn merge_outcome(start: &[u8], right: u64, generation: u64) -> Vec<u8> {
    let mut to = Vec::with_capacity(20 + start.len());
    to.push(MERGE_OUTCOME);
    encode_bytes(&mut to, start, false);
    to.extend_from_slice(&right.to_be_bytes());
    to.extend_from_slice(&generation.to_be_bytes());
    to
}

/// A row of a link in the range that starts at `first_key`: the link itself with the number 0, or else a record.
pub fn link_row(first_key: &[u8], link: u64, number: u64) -> Vec<u8> {
    let mut to = Vec::with_capacity(20 + first_key.len());
    to.push(LINK);
    encode_bytes(&mut to, first_key, false);
    to.extend_from_slice([link, number].map(u64::to_be_bytes).as_flattened());
    to
}

/// The link and the number of a [`link_row`].
pub fn decode_link_row(meta: &[u8]) -> Result<(u64, u64), Malformed> {
    let (rest, number) = meta.split_last_chunk().ok_or(Malformed)?;
    let link = rest.last_chunk().ok_or(Malformed)?;
    Ok((u64::from_be_bytes(*link), u64::from_be_bytes(*number)))
}

/// Maps a span bound to a bound for scanning the rows of links.
pub fn link_bound(key: &[u8]) -> Vec<u8> {
    at_key(LINK, key)
}

/// The claims that a request of a prepared transaction has placed in the range that starts at `first_key`.
pub fn claim_row(first_key: &[u8], id: Timestamp, number: u32) -> Vec<u8> {
    let mut to = Vec::with_capacity(16 + first_key.len());
    to.push(CLAIM);
    encode_bytes(&mut to, first_key, false);
    to.extend_from_slice(&id.0.to_be_bytes());
    to.extend_from_slice(&number.to_be_bytes());
    to
}

/// Maps a span bound to a bound for scanning the rows of claims.
pub fn claim_bound(key: &[u8]) -> Vec<u8> {
    at_key(CLAIM, key)
}

/// Maps a span bound to a bound for scanning merge records.
pub fn merge_outcome_bound(key: &[u8]) -> Vec<u8> {
    at_key(MERGE_OUTCOME, key)
}

/// Maps a span bound to a bound for scanning transaction records.
pub fn record_bound(key: &[u8]) -> Vec<u8> {
    at_key(RECORD, key)
}

/// The common prefix of all `kind` entries at `key`.
fn at_key(kind: u8, key: &[u8]) -> Vec<u8> {
    let mut to = Vec::with_capacity(4 + key.len());
    to.push(kind);
    encode_bytes(&mut to, key, false);
    // Drop the two-byte terminator, so that the result for "a" is a prefix of that for "a\0".
    to.truncate(to.len().saturating_sub(2));
    to
}

/// Splits the key of a record into the primary key and the start timestamp.
pub fn decode_record(meta: &[u8]) -> Result<(Bytes, Timestamp), Malformed> {
    let Some((&RECORD, mut rest)) = meta.split_first() else {
        return Err(Malformed);
    };
    let mut primary = Vec::new();
    decode_bytes(&mut rest, false, &mut primary)?;
    let start = rest.try_into().map_err(|_| Malformed)?;
    Ok((primary.into(), Timestamp(u64::from_be_bytes(start))))
}

/// Identity of the store.
pub const STORE: &[u8] = b"s";

/// The node's cached cluster view: the nodes, and the members of the system range.
pub const VIEW_CACHE: &[u8] = b"n";

/// A copy of this node's row in the cluster's node list, from its last start. Directories of format 1 may lack it.
pub const OWN_ROW: &[u8] = b"o";

/// The cluster version that this node has last learned.
pub const CLUSTER_VERSION: &[u8] = b"v";

/// The events that were queued when the node shut down.
pub const SAVED_EVENTS: &[u8] = b"e";

/// The mark of a store that was emptied for a rebuild.
pub const EMPTIED: &[u8] = b"y";

/// The *kind*, or last byte, of the per-range key that holds the applied position.
pub const APPLIED: u8 = b'a';
/// Kind of the key of a descriptor.
pub const DESCRIPTOR: u8 = b'd';
/// Kind of the key of a snapshot that is being installed.
pub const INSTALLING: u8 = b'p';
/// Kind of the key of a replica that was added to an existing range.
pub const JOINED: u8 = b'i';

fn range(range: u64, key_kind: u8) -> Vec<u8> {
    let mut key = Vec::with_capacity(10);
    key.push(b'r');
    key.extend_from_slice(&range.to_be_bytes());
    key.push(key_kind);
    key
}

/// Applied position and membership of a replica.
pub fn applied(range_id: u64) -> Vec<u8> {
    range(range_id, b'a')
}

/// Descriptor of a range as applied.
pub fn descriptor(range_id: u64) -> Vec<u8> {
    range(range_id, b'd')
}

/// The members with which a split creates a range: those of its parent at the split.
pub fn initial_members(range_id: u64) -> Vec<u8> {
    range(range_id, b'f')
}

/// The id of a replica added to an existing range, and the range's descriptor at that time. The replica is
/// identified by this id and descriptor until its first snapshot arrives.
pub fn joined(range_id: u64) -> Vec<u8> {
    range(range_id, b'i')
}

/// The snapshot that a replica is installing.
pub fn installing(range_id: u64) -> Vec<u8> {
    range(range_id, INSTALLING)
}

/// The highest replica id permanently removed from this store.
pub fn removed_replica(range_id: u64) -> Vec<u8> {
    range(range_id, b'z')
}

/// The metadata keys that are deleted with a replica. [`removed_replica`] and [`catalog_changed_at`] are not
/// among them.
pub fn of_replica(range_id: u64) -> [Vec<u8>; 7] {
    [b'a', DESCRIPTOR, b'f', JOINED, b'g', INSTALLING, b'w']
        .map(|key_kind| range(range_id, key_kind))
}

/// Parses a per-range key into range id and kind.
pub fn decode_range_key(meta: &[u8]) -> Option<(u64, u8)> {
    let (b'r', rest) = meta.split_first()? else {
        return None;
    };
    let (id, kind) = rest.split_first_chunk::<8>()?;
    match kind {
        [kind] => Some((u64::from_be_bytes(*id), *kind)),
        _ => None,
    }
}

/// The span of all per-range keys.
pub fn ranges() -> (&'static [u8], &'static [u8]) {
    (b"r", b"s")
}

/// Safe point of garbage collection of a range.
pub fn safe_point(range_id: u64) -> Vec<u8> {
    range(range_id, b'g')
}

/// Timestamp of the last catalog change announced by the oracle (range 1).
pub fn catalog_changed_at(range_id: u64) -> Vec<u8> {
    range(range_id, b'n')
}

/// Replicated upper bound of the timestamps that the oracle may issue (range 1).
pub fn window(range_id: u64) -> Vec<u8> {
    range(range_id, b'w')
}
