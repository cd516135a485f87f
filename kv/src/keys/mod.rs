//! The keyspace: one ordered space of bytes, cut into ranges, and the order-preserving encoding of
//! column values.
//!
//! ```text
//! byte 0   what follows                              range   value
//! ------   -----------------------------------------  -----  --------------------------------
//!  0x01    counter id (8)                             1      counter
//!  0x02    node id (8)                                1      node
//!  0x03    name                                       1      cluster setting
//!  0x05    first key of a range                       1      range location: bounds and members
//!  0x06    node id (8)                                1      health check that writes succeed
//!  0x07                                               1      certificate authority of the cluster
//!  0x08    hash of a join token (32)                  1      expiry of the token
//!  0x09    random id of a node's store (8)            1      join token that the node used
//!  0x0a    key                                        1      range boundary of SPLIT AT, which no merge removes
//!  0x0b    table id (4)                               1      placement rule
//!  0x0c    node id (8) ‖ slot (4)                     1      notifications of one transaction
//!  0x0d    node id (8)                                1      upgrade mark
//!  0x0e    'e' ‖ kind ‖ 0 ‖ timestamp (8) ‖ n (4)     1      event
//!  0x0e    'n' ‖ node id (8)                          1      node that the event log calls lost
//!  0x0f                                               1      timeline of the timestamps
//!  0x10    'v'                                        2      version of the catalog
//!  0x10    else chosen by the SQL layer               2..    catalog rows
//!  0x11    chosen by the SQL layer                    2..    jobs
//!  0x12    's' ‖ sequence id (4)                      2..    position of a SQL sequence
//!  0x12    else chosen by the SQL layer               2..    other state of the SQL layer
//!  0x13    name                                       2..    holders of a session lock
//!  0x14    see `prepared`                             2..    prepared transactions
//!  0x20    table id (4) ‖ index id (4) ‖ columns      2..    rows and index entries
//!  0x20    0x7fffffff ‖ part (4) ‖ rest               2..    the stream of changes; see `stream`
//!  0x21    end of the keyspace
//! ```
//!
//! Sizes are in bytes. Range 1 is the system range; `2..` stands for range 2 and the ranges split off it.
//!
//! Except for placement rules and notifications, SQL transactions write only at or above [`USER_MIN`], so in a
//! new cluster they touch one range. Replica-local state (applied position, membership) is stored outside this
//! space, in the storage engine's column family `meta` ([`meta`]).
//!
//! This module is pure and knows neither versions nor SQL types: the SQL layer encodes numerics and intervals
//! as comparable bytes first.
//!
//! * `space`: the prefixes above; `PROBE` is 0x06, `USED_TOKEN` 0x09 and `PINNED_SPLIT` 0x0a.
//! * `after`: the immediate successor of a key.
//! * A *session lock* is an advisory lock.
//! * `next_node_key`, `next_range_key`, `next_replica_key`: the keys of the id counters.
//! * `is_watched`: whether a key is cluster metadata to whose changes nodes can subscribe.
//! * `fits_with_intent_key`: whether a key and its intent key fit the storage engine's key length limit.
//!   `is_within_limit`: the stricter test for new keys, which leaves room for the keys derived from it, such as
//!   that of an old version with its timestamp.
//! * `..._fixed16`: sixteen bytes, a UUID.

mod decode;
mod encode;
mod length;
pub mod meta;
mod packer;
pub(crate) mod prepared;
mod space;
mod span;
pub mod stream;

pub use decode::{
    Malformed, decode_bool, decode_bytes, decode_f32, decode_f64, decode_fixed16, decode_i16,
    decode_i32, decode_i64, decode_is_null, decode_str, skip_bytes,
};
pub use encode::{
    encode_bool, encode_bytes, encode_f32, encode_f64, encode_fixed16, encode_i16, encode_i32,
    encode_i64, encode_not_null, encode_null, encode_str,
};
pub(crate) use length::fits_with_intent_key;
pub use length::{ENGINE_KEY_BYTES_MAX, TooLong, check_key_length, is_within_limit};
pub use packer::Packer;
pub use space::{
    AUTHORITY, CATALOG, CATALOG_VERSION, COUNTER, END, INDEX_PREFIX_LEN, JOBS, JOIN_TOKEN,
    LOCATION, NODE, NOTIFICATION, PINNED_SPLIT, PLACEMENT_RULE, PROBE, SEQUENCE_POSITION,
    SESSION_LOCK, SETTING, SQL_STATE, SYSTEM_MIN, TABLE, USED_TOKEN, USER_MIN, authority_key,
    catalog_prefix, decode_table_prefix, index_span, jobs_prefix, join_token_key, join_token_span,
    location_key, location_span, next_node_key, next_range_key, next_replica_key, node_key,
    node_span, notification_key, notification_span, pinned_split_key, pinned_split_span,
    placement_rule_key, placement_rule_span, probe_key, session_lock_key, session_lock_name,
    session_lock_span, setting_key, setting_span, sql_state_prefix, system_span, table_prefix,
    table_span, used_token_key, used_token_span, user_span,
};
pub(crate) use space::{
    absent_node_key, absent_node_span, event_key, event_kind_span, event_order, event_span,
    index_and_columns, is_watched, key_with_columns, timeline_key, upgrade_mark_key,
};
pub(crate) use span::after;
pub use span::{Key, Span, Value};

#[cfg(test)]
mod tests;
