//! Converts failures inside this crate to [`Error`].

pub use pontoon_kv_api::{ConflictReason, Error};

use crate::keys::{Malformed, TooLong};

impl From<Malformed> for Error {
    fn from(_: Malformed) -> Self {
        Self::Storage {
            message: "a key of the store is damaged".into(),
        }
    }
}

impl From<TooLong> for Error {
    fn from(TooLong { bytes, limit }: TooLong) -> Self {
        Self::KeyTooLong { bytes, limit }
    }
}

pub(crate) fn shutting_down() -> Error {
    Error::Unavailable {
        message: "the node is shutting down".into(),
    }
}
