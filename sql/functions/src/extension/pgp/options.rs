//! [`PgpOptions`]: the list `name=value, ...` that the functions take.

use pontoon_base::error::SqlError;

use super::failure;
use super::keys::{CIPHERS, DIGESTS};

/// Algorithms are their numbers in OpenPGP.
pub(super) struct PgpOptions {
    pub(super) cipher: u8,
    /// 0 for none.
    pub(super) compression: u8,
    pub(super) compression_level: u32,
    pub(super) converts_line_ends: bool,
    /// The message has no hash that detects a change.
    pub(super) is_unprotected: bool,
    /// The password's key encrypts only a random one, which encrypts the data.
    pub(super) has_session_key: bool,
    pub(super) key_mode: u8,
    /// The least bytes that the hash of the password reads; random by default.
    pub(super) key_bytes_min: Option<usize>,
    pub(super) key_digest: u8,
    pub(super) key_cipher: Option<u8>,
    pub(super) is_unicode: bool,
}

impl PgpOptions {
    pub(super) fn parse(list: &str) -> Result<Self, SqlError> {
        let mut out = Self {
            cipher: 7,
            compression: 0,
            compression_level: 6,
            converts_line_ends: false,
            is_unprotected: false,
            has_session_key: false,
            key_mode: 3,
            key_bytes_min: None,
            key_digest: 2,
            key_cipher: None,
            is_unicode: false,
        };
        let list = list.to_ascii_lowercase();
        for option in list.split(',').filter(|option| !option.trim().is_empty()) {
            let (name, value) = option.split_once('=').ok_or_else(illegal)?;
            out.set(name.trim(), value.trim())?;
        }
        Ok(out)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        let cipher = || {
            let name = if value == "aes" {
                "aes128"
            } else if value == "blowfish" {
                "bf"
            } else {
                value
            };
            let found = CIPHERS.iter().find(|own| own.name == name);
            found
                .map(|own| own.id)
                .ok_or_else(|| failure("Unsupported cipher algorithm"))
        };
        match (name, value.parse::<u32>()) {
            ("cipher-algo", _) => self.cipher = cipher()?,
            ("s2k-cipher-algo", _) => self.key_cipher = Some(cipher()?),
            ("s2k-digest-algo", _) => {
                let found = DIGESTS
                    .iter()
                    .find(|(_, name, _)| *name == value.replace('-', ""));
                self.key_digest = found
                    .ok_or_else(|| failure("Unsupported digest algorithm"))?
                    .0;
            }
            ("compress-algo", Ok(3)) => return Err(failure("Unsupported compression algorithm")),
            ("compress-algo", Ok(number @ 0..=2)) => self.compression = number.to_le_bytes()[0],
            ("compress-level", Ok(level @ 0..=9)) => self.compression_level = level,
            ("convert-crlf", Ok(flag)) => self.converts_line_ends = flag != 0,
            ("disable-mdc", Ok(flag)) => self.is_unprotected = flag != 0,
            ("sess-key", Ok(flag)) => self.has_session_key = flag != 0,
            ("unicode-mode", Ok(flag)) => self.is_unicode = flag != 0,
            ("s2k-mode", Ok(mode @ (0 | 1 | 3))) => self.key_mode = mode.to_le_bytes()[0],
            ("s2k-count", Ok(count @ 1_024..=65_011_712)) if self.key_mode == 3 => {
                self.key_bytes_min = Some(count as usize);
            }
            _ => return Err(illegal()),
        }
        Ok(())
    }
}

fn illegal() -> SqlError {
    failure("Illegal argument to function")
}
