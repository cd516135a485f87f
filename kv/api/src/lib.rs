//! The values that the key-value store exchanges with its callers: errors, timestamps, lock modes and sizes.
//!
//! `pontoon-kv` re-exports all of them. They have their own crate so that SQL's parser, types and functions
//! compile without the store.

pub mod clock;
mod error;
mod stored;
mod strength;
pub mod timestamp;

pub use error::{ConflictReason, Error};
pub use stored::StoredBytes;
pub use strength::{LockMode, LockStrength};
