//! Encrypts files with AES-256-GCM, under a key that PBKDF2 derives from a passphrase.
//!
//! A file is a random nonce, the encrypted content and the tag. Its path up to the checksum is authenticated with it,
//! so no file can stand in for another.

use std::num::NonZeroU32;

use pontoon_base::error::{SqlError, SqlState};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;
use serde::{Deserialize, Serialize};

/// As OWASP recommends for HMAC-SHA-256.
const ITERATIONS: u32 = if cfg!(test) { 10 } else { 600_000 };
/// A damaged marker must not occupy a thread for hours.
const ITERATIONS_MAX: u32 = 100_000_000;

/// What derives the key of a target from its passphrase. It is stored in the target.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KeyDerivation {
    salt: [u8; 16],
    iterations: u32,
    /// An empty file under the key, which tells a wrong passphrase from a damaged file.
    check: Vec<u8>,
}

/// The key of a target.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct FileKey([u8; 32]);

impl KeyDerivation {
    pub(super) fn new(passphrase: &str) -> Result<Self, SqlError> {
        let mut new = Self {
            salt: rand::random(),
            iterations: ITERATIONS,
            check: Vec::new(),
        };
        new.check = new.derive(passphrase).seal("", Vec::new())?;
        Ok(new)
    }

    fn derive(&self, passphrase: &str) -> FileKey {
        let iterations =
            NonZeroU32::new(self.iterations.min(ITERATIONS_MAX)).unwrap_or(NonZeroU32::MIN);
        let (mut key, secret) = ([0; 32], passphrase.as_bytes());
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            iterations,
            &self.salt,
            secret,
            &mut key,
        );
        FileKey(key)
    }

    /// The key, if the passphrase is the right one.
    pub(super) fn key(&self, passphrase: &str) -> Option<FileKey> {
        let key = self.derive(passphrase);
        key.open("", self.check.clone()).map(|_| key)
    }
}

impl FileKey {
    fn cipher(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, &self.0)
            .ok()
            .map(LessSafeKey::new)
    }

    pub(super) fn seal(&self, stem: &str, mut content: Vec<u8>) -> Result<Vec<u8>, SqlError> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let sealed = self.cipher().and_then(|cipher| {
            let nonce = Nonce::assume_unique_for_key(nonce);
            cipher
                .seal_in_place_append_tag(nonce, Aad::from(stem), &mut content)
                .ok()
        });
        sealed.ok_or_else(|| SqlError::new(SqlState::IO_ERROR, "could not encrypt a file"))?;
        Ok([&nonce[..], &content].concat())
    }

    /// The content; `None` if the file was not sealed so.
    pub(super) fn open(&self, stem: &str, mut file: Vec<u8>) -> Option<Vec<u8>> {
        let nonce = Nonce::assume_unique_for_key(*file.first_chunk()?);
        let content = self
            .cipher()?
            .open_within(nonce, Aad::from(stem), &mut file, NONCE_LEN..);
        let length = content.ok()?.len();
        file.truncate(length);
        Some(file)
    }
}
