//! Prefixes of the keyspace and the functions that write them.

use crate::keys::encode::NOT_NULL;
use crate::keys::{Malformed, Span};
use crate::timestamp::Timestamp;

/// Id counters.
pub const COUNTER: u8 = 0x01;
/// Nodes of the cluster.
pub const NODE: u8 = 0x02;
/// Cluster settings.
pub const SETTING: u8 = 0x03;
/// Range locations (bounds and members), by start key.
pub const LOCATION: u8 = 0x05;
/// Probe rows, which nodes write to check that writes succeed.
pub const PROBE: u8 = 0x06;
/// The certificate authority of the cluster.
pub const AUTHORITY: u8 = 0x07;
/// Join tokens that may be used, by their hashes.
pub const JOIN_TOKEN: u8 = 0x08;
/// Admissions to the cluster: used join tokens, by the random store id of the node that joined.
pub const USED_TOKEN: u8 = 0x09;
/// Manually requested split points.
pub const PINNED_SPLIT: u8 = 0x0a;
/// Placement rules of tables.
pub const PLACEMENT_RULE: u8 = 0x0b;
/// Notifications that SQL transactions send at their commit.
pub const NOTIFICATION: u8 = 0x0c;
/// Upgrade marks: the cluster version for which each node has marked its data directory.
const UPGRADE_MARK: u8 = 0x0d;
/// The event log, and the nodes that it calls lost.
const EVENT: u8 = 0x0e;
/// After [`EVENT`]: an event.
const EVENT_ROW: u8 = b'e';
/// After [`EVENT`]: a lost node.
const EVENT_ABSENT_NODE: u8 = b'n';
/// The timeline, which relates timestamps to real time.
const TIMELINE: u8 = 0x0f;
/// Catalog rows.
pub const CATALOG: u8 = 0x10;
/// The SQL layer's pending background work: markers of dropped tables and indexes whose rows are
/// still to be deleted from the store.
pub const JOBS: u8 = 0x11;
/// Other state of the SQL layer (roles, comments, statistics).
pub const SQL_STATE: u8 = 0x12;
/// Holders of session locks (advisory locks), which outlive transactions.
pub const SESSION_LOCK: u8 = 0x13;
/// Prepared transactions.
pub(super) const PREPARED: u8 = 0x14;
/// Rows and index entries.
pub const TABLE: u8 = 0x20;

/// Start of the keyspace.
pub const SYSTEM_MIN: &[u8] = &[];
/// First key of the user ranges: everything below belongs to the system range.
pub const USER_MIN: &[u8] = &[CATALOG];
/// Exclusive end of the keyspace.
pub const END: &[u8] = &[TABLE + 1];
/// Length of what [`table_prefix`] writes.
pub const INDEX_PREFIX_LEN: usize = 9;

fn with_id(prefix: u8, id: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(9);
    key.push(prefix);
    key.extend_from_slice(&id.to_be_bytes());
    key
}

/// The location of the range that starts at `start`.
pub fn location_key(start: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + start.len());
    key.push(LOCATION);
    key.extend_from_slice(start);
    key
}

/// All range locations.
pub fn location_span() -> Span {
    Span::prefix(&[LOCATION])
}

/// A request for a range boundary at `start`, regardless of range size.
pub fn pinned_split_key(start: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + start.len());
    key.push(PINNED_SPLIT);
    key.extend_from_slice(start);
    key
}

/// The span of every [`pinned_split_key`].
pub fn pinned_split_span() -> Span {
    Span::prefix(&[PINNED_SPLIT])
}

/// The placement rule of a table.
pub fn placement_rule_key(table: u32) -> Vec<u8> {
    let mut key = Vec::with_capacity(5);
    key.push(PLACEMENT_RULE);
    key.extend_from_slice(&table.to_be_bytes());
    key
}

/// The span of every [`placement_rule_key`].
pub fn placement_rule_span() -> Span {
    Span::prefix(&[PLACEMENT_RULE])
}

/// A row through which a node sends notifications, one transaction at a time.
pub fn notification_key(node: u64, slot: u32) -> Vec<u8> {
    let mut key = with_id(NOTIFICATION, node);
    key.extend_from_slice(&slot.to_be_bytes());
    key
}

/// The span of every [`notification_key`].
pub fn notification_span() -> Span {
    Span::prefix(&[NOTIFICATION])
}

/// The holders of the session lock `name`.
pub fn session_lock_key(name: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + name.len());
    key.push(SESSION_LOCK);
    key.extend_from_slice(name);
    key
}

/// Extracts the name from a [`session_lock_key`].
pub fn session_lock_name(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[SESSION_LOCK])
}

/// The span of every [`session_lock_key`].
pub fn session_lock_span() -> Span {
    Span::prefix(&[SESSION_LOCK])
}

/// All nodes.
pub fn node_span() -> Span {
    Span::prefix(&[NODE])
}

/// Whether a key belongs to cluster metadata that can be watched.
pub(crate) fn is_watched(key: &[u8]) -> bool {
    let watched = [NODE, SETTING, LOCATION, PINNED_SPLIT, PLACEMENT_RULE];
    key.first().is_some_and(|first| watched.contains(first))
}

/// The next range id.
pub fn next_range_key() -> Vec<u8> {
    // Counter ids start at the top: older stores have range descriptors under this prefix, by range id.
    with_id(COUNTER, u64::MAX)
}

/// The next replica id, shared by all ranges.
pub fn next_replica_key() -> Vec<u8> {
    with_id(COUNTER, u64::MAX - 1)
}

/// The next node id.
pub fn next_node_key() -> Vec<u8> {
    with_id(COUNTER, u64::MAX - 2)
}

/// A node.
pub fn node_key(node: u64) -> Vec<u8> {
    with_id(NODE, node)
}

/// The timeline of the cluster.
pub(crate) fn timeline_key() -> Vec<u8> {
    vec![TIMELINE]
}

/// The upgrade mark of a node.
pub(crate) fn upgrade_mark_key(node: u64) -> Vec<u8> {
    with_id(UPGRADE_MARK, node)
}

/// An event. `written` is a timestamp of its writer alone, and `position` tells that writer's events apart.
pub(crate) fn event_key(kind: &str, written: Timestamp, position: u32) -> Vec<u8> {
    let mut key = event_kind_span(kind).start.to_vec();
    key.extend_from_slice(&written.0.to_be_bytes());
    key.extend_from_slice(&position.to_be_bytes());
    key
}

/// The end of an [`event_key`], which sorts events of all kinds in the order of their writing.
pub(crate) fn event_order(key: &[u8]) -> &[u8] {
    key.last_chunk::<12>().map_or(key, |order| order)
}

/// The events of one kind.
pub(crate) fn event_kind_span(kind: &str) -> Span {
    Span::prefix(&[&[EVENT, EVENT_ROW], kind.as_bytes(), &[0]].concat())
}

/// All events.
pub(crate) fn event_span() -> Span {
    Span::prefix(&[EVENT, EVENT_ROW])
}

/// Marks a node that the event log calls lost.
pub(crate) fn absent_node_key(node: u64) -> Vec<u8> {
    [&[EVENT, EVENT_ABSENT_NODE][..], &node.to_be_bytes()].concat()
}

/// The span of every [`absent_node_key`].
pub(crate) fn absent_node_span() -> Span {
    Span::prefix(&[EVENT, EVENT_ABSENT_NODE])
}

/// The row that a node writes to check that writes succeed.
pub fn probe_key(node: u64) -> Vec<u8> {
    with_id(PROBE, node)
}

/// The certificate authority of the cluster.
pub fn authority_key() -> Vec<u8> {
    vec![AUTHORITY]
}

/// A join token that may be used.
pub fn join_token_key(hash: &[u8; 32]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + hash.len());
    key.push(JOIN_TOKEN);
    key.extend_from_slice(hash);
    key
}

/// All join tokens that may be used.
pub fn join_token_span() -> Span {
    Span::prefix(&[JOIN_TOKEN])
}

/// The join token that a node used; `store_nonce` is the random id of its store.
pub fn used_token_key(store_nonce: u64) -> Vec<u8> {
    with_id(USED_TOKEN, store_nonce)
}

/// All used join tokens.
pub fn used_token_span() -> Span {
    Span::prefix(&[USED_TOKEN])
}

/// A cluster setting.
pub fn setting_key(name: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + name.len());
    key.push(SETTING);
    key.extend_from_slice(name.as_bytes());
    key
}

/// All cluster settings.
pub fn setting_span() -> Span {
    Span::prefix(&[SETTING])
}

/// Prefix of catalog keys; the SQL layer defines the rest.
pub fn catalog_prefix() -> Vec<u8> {
    vec![CATALOG]
}

/// Every transaction that changes the catalog writes this key. The timestamp oracle ([`crate::oracle`])
/// reports the last such commit with every timestamp, so that nodes notice a stale cached catalog.
pub const CATALOG_VERSION: &[u8] = &[CATALOG, b'v'];

/// Prefix of the counters of SQL sequences. Inserts write them, so on a nearly full disk they are refused
/// like table rows.
pub const SEQUENCE_POSITION: &[u8] = &[SQL_STATE, b's'];

/// Prefix of job keys; the SQL layer defines the rest.
pub fn jobs_prefix() -> Vec<u8> {
    vec![JOBS]
}

/// Prefix of other SQL state; the SQL layer defines the rest.
pub fn sql_state_prefix() -> Vec<u8> {
    vec![SQL_STATE]
}

/// Begins the key of a row (`index` 1 by convention) or of an index entry: [`INDEX_PREFIX_LEN`]
/// bytes, to which the encoded columns are appended.
pub fn table_prefix(table: u32, index: u32) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    key.push(TABLE);
    key.extend_from_slice(&table.to_be_bytes());
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// Decodes a [`table_prefix`] into table id and index id, and advances `from` past it.
pub fn decode_table_prefix(from: &mut &[u8]) -> Result<(u32, u32), Malformed> {
    let Some((&[TABLE, a, b, c, d, e, f, g, h], rest)) = from.split_first_chunk() else {
        return Err(Malformed);
    };
    *from = rest;
    Ok((
        u32::from_be_bytes([a, b, c, d]),
        u32::from_be_bytes([e, f, g, h]),
    ))
}

/// What precedes the first column in the keys of an index: all but the rows mark a value as not NULL.
fn first_column_marker(index: &[u8]) -> &'static [u8] {
    match index.ends_with(&1_u32.to_be_bytes()) {
        true => &[],
        false => &[NOT_NULL],
    }
}

/// Divides a key into its [`table_prefix`] and its columns, whose first is then encoded alike in all indexes. `None`
/// unless it is of a table, or if that column is NULL.
pub(crate) fn index_and_columns(key: &[u8]) -> Option<(&[u8; INDEX_PREFIX_LEN], &[u8])> {
    let (index @ [TABLE, ..], rest) = key.split_first_chunk::<INDEX_PREFIX_LEN>()? else {
        return None;
    };
    match rest {
        [] => Some((index, rest)),
        _ => Some((index, rest.strip_prefix(first_column_marker(index))?)),
    }
}

/// The inverse of [`index_and_columns`].
pub(crate) fn key_with_columns(index: &[u8], columns: &[u8]) -> Vec<u8> {
    match columns {
        [] => index.to_vec(),
        _ => [index, first_column_marker(index), columns].concat(),
    }
}

/// All keys of a table: its rows and all of its indexes.
pub fn table_span(table: u32) -> Span {
    let mut prefix = Vec::with_capacity(5);
    prefix.push(TABLE);
    prefix.extend_from_slice(&table.to_be_bytes());
    Span::prefix(&prefix)
}

/// All keys of one index.
pub fn index_span(table: u32, index: u32) -> Span {
    Span::prefix(&table_prefix(table, index))
}

/// The span of the system range, which holds the cluster metadata.
pub fn system_span() -> Span {
    Span {
        start: SYSTEM_MIN.into(),
        end: USER_MIN.into(),
    }
}

/// The span of the user range in a new cluster.
pub fn user_span() -> Span {
    Span {
        start: USER_MIN.into(),
        end: END.into(),
    }
}
