//! The tables that show the state of sessions, nodes and ranges.
//!
//! * `key_text`, `NamedSpan`: keys and key spans of the key-value store, formatted for display.
//! * `statements`: pg_stat_statements. `progress`: the pg_stat_progress views.
//! * `activity`: pg_stat_activity and pg_stat_ssl. `counters`: pg_stat_user_tables and its kin.
//! * `session_views`: pg_settings, pg_cursors and the like.

pub(crate) mod activity;
pub(crate) mod cluster;
pub(crate) mod counters;
pub(crate) mod dropped;
pub(crate) mod events;
pub(crate) mod jobs;
pub(crate) mod key_text;
pub(crate) mod large_objects;
pub(crate) mod locks;
pub(crate) mod prepared;
pub(crate) mod progress;
pub(crate) mod session_views;
pub(crate) mod sizes;
pub(crate) mod statements;
