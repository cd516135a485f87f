//! What a replica has written lately, for caches, watches and backups.
//!
//! * `recent`: a cache of recently written keys. `Watch`: records a span's written keys, to invalidate
//!   caches.
//! * `changes`: the change feed, a range's writes after a timestamp. `ChangePage`: one response of that feed.

pub(crate) mod change_log;
pub(crate) mod changes;
pub(crate) mod recent;
pub(crate) mod watch;
