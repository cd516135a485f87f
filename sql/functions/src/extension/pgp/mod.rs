//! pgcrypto's encryption with a password, in the format of OpenPGP (RFC 4880).
//!
//! * `options`: the third argument. `keys`: ciphers, and the key of a password. `message`: the packets.
//! * `armor`: their text form.

mod armor;
mod keys;
mod message;
mod options;

use pontoon_base::error::{SqlError, SqlState};

pub(super) use armor::{SET_FUNCTIONS, armor, dearmor};
pub(super) use message::{decrypt_bytes, decrypt_text, encrypt};

/// pgcrypto has one SQLSTATE for all its errors.
fn failure(message: &'static str) -> SqlError {
    SqlError::new(SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, message)
}

fn corrupt() -> SqlError {
    failure("Wrong key or corrupt data")
}
