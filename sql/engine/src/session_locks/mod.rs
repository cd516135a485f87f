//! The table locks and advisory locks of a session, and the log of its waits.
//!
//! * `table_lock`: takes table locks. `lock_log`: implements `log_lock_waits`.

pub mod advisory;
pub mod lock_log;
pub mod table_lock;
