//! The ciphers of OpenPGP in its feedback mode, and [`KeyRecipe`], which turns a password into a key.

use aes::cipher::{Block, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes192, Aes256};
use md5::{Digest, Md5};
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::{self, InterruptCounter};
use sha1::Sha1;
use sha2::{Sha256, Sha384, Sha512};

use super::options::PgpOptions;
use super::{corrupt, failure};

const SALT_BYTES: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Encrypt,
    Decrypt,
}

/// Takes the key, the first block of feedback and the data.
type FeedbackFn = fn(&[u8], &[u8], &mut [u8], Direction) -> Result<(), SqlError>;

pub(super) struct Cipher {
    pub(super) id: u8,
    pub(super) name: &'static str,
    pub(super) key_bytes: usize,
    pub(super) block_bytes: usize,
    feedback: FeedbackFn,
}

const fn cipher(
    id: u8,
    name: &'static str,
    [key_bytes, block_bytes]: [usize; 2],
    feedback: FeedbackFn,
) -> Cipher {
    Cipher {
        id,
        name,
        key_bytes,
        block_bytes,
        feedback,
    }
}

pub(super) const CIPHERS: &[Cipher] = &[
    cipher(2, "3des", [24, 8], feedback::<des::TdesEde3>),
    cipher(3, "cast5", [16, 8], feedback::<cast5::Cast5>),
    cipher(4, "bf", [16, 8], feedback::<blowfish::Blowfish>),
    cipher(7, "aes128", [16, 16], feedback::<Aes128>),
    cipher(8, "aes192", [24, 16], feedback::<Aes192>),
    cipher(9, "aes256", [32, 16], feedback::<Aes256>),
];

fn feedback<C: BlockCipherEncrypt + KeyInit>(
    key: &[u8],
    first: &[u8],
    data: &mut [u8],
    direction: Direction,
) -> Result<(), SqlError> {
    let cipher = C::new_from_slice(key).map_err(|_| corrupt())?;
    let (mut register, mut steps) = (Block::<C>::default(), InterruptCounter::default());
    register
        .iter_mut()
        .zip(first)
        .for_each(|(place, byte)| *place = *byte);
    for block in data.chunks_mut(register.len()) {
        steps.step()?;
        cipher.encrypt_block(&mut register);
        for (mask, byte) in register.iter_mut().zip(block) {
            let input = *byte;
            *byte ^= *mask;
            *mask = if direction == Direction::Encrypt {
                *byte
            } else {
                input
            };
        }
    }
    Ok(())
}

impl Cipher {
    pub(super) fn with_id(id: u8) -> Result<&'static Self, SqlError> {
        CIPHERS.iter().find(|own| own.id == id).ok_or_else(corrupt)
    }

    /// Runs over the data in place. An empty `first` stands for zeros.
    pub(super) fn apply(
        &self,
        key: &[u8],
        first: &[u8],
        data: &mut [u8],
        direction: Direction,
    ) -> Result<(), SqlError> {
        (self.feedback)(key, first, data, direction)
    }
}

/// Hashes some zeros, and then the input over and over up to a count of bytes.
type StretchFn = fn(usize, &[u8], usize) -> Result<Vec<u8>, SqlError>;

pub(super) const DIGESTS: [(u8, &str, StretchFn); 5] = [
    (1, "md5", stretched::<Md5>),
    (2, "sha1", stretched::<Sha1>),
    (8, "sha256", stretched::<Sha256>),
    (9, "sha384", stretched::<Sha384>),
    (10, "sha512", stretched::<Sha512>),
];

fn stretched<D: Digest>(zeros: usize, input: &[u8], bytes: usize) -> Result<Vec<u8>, SqlError> {
    let mut hash = D::new_with_prefix(vec![0; zeros]);
    let (repeated, mut left) = (
        input.repeat(4_096 / input.len().max(1) + 1),
        bytes.max(input.len()),
    );
    while left > 0 {
        interrupt::check()?;
        let piece = repeated.get(..left).unwrap_or(&repeated);
        hash.update(piece);
        left -= piece.len();
    }
    Ok(hash.finalize().to_vec())
}

/// The bytes that an encoded count stands for.
fn decoded_count(code: u8) -> usize {
    (16 + usize::from(code & 15)) << ((code >> 4) + 6)
}

/// A string-to-key specifier, as a message has it: the mode, the digest, and by the mode a salt and a count.
pub(super) struct KeyRecipe(pub(super) Vec<u8>);

impl KeyRecipe {
    pub(super) fn new(options: &PgpOptions) -> Self {
        let mut bytes = vec![options.key_mode, options.key_digest];
        if options.key_mode > 0 {
            bytes.extend(rand::random::<[u8; SALT_BYTES]>());
        }
        if options.key_mode == 3 {
            bytes.push(match options.key_bytes_min {
                Some(least) => (0..=u8::MAX)
                    .find(|code| decoded_count(*code) >= least)
                    .unwrap_or(u8::MAX),
                // From 65,536 to 253,952 bytes, as in pgcrypto.
                None => 96 + rand::random::<u8>() % 32,
            });
        }
        Self(bytes)
    }

    /// The recipe at the start of the bytes, and the rest.
    pub(super) fn split(bytes: &[u8]) -> Result<(Self, &[u8]), SqlError> {
        let length = match bytes.first() {
            Some(0) => 2,
            Some(1) => 2 + SALT_BYTES,
            Some(3) => 3 + SALT_BYTES,
            _ => return Err(failure("Bad S2K mode")),
        };
        let (own, rest) = bytes.split_at_checked(length).ok_or_else(corrupt)?;
        Ok((Self(own.to_vec()), rest))
    }

    pub(super) fn key(&self, password: &[u8], cipher: &Cipher) -> Result<Vec<u8>, SqlError> {
        let digest = DIGESTS.iter().find(|(id, ..)| Some(id) == self.0.get(1));
        let (_, _, stretch) = digest.ok_or_else(|| failure("Unsupported digest algorithm"))?;
        let input = [self.0.get(2..2 + SALT_BYTES).unwrap_or_default(), password].concat();
        let bytes = self
            .0
            .get(2 + SALT_BYTES)
            .map_or(0, |code| decoded_count(*code));
        let (mut key, mut zeros) = (Vec::new(), 0);
        while key.len() < cipher.key_bytes {
            key.extend(stretch(zeros, &input, bytes)?);
            zeros += 1;
        }
        key.truncate(cipher.key_bytes);
        Ok(key)
    }
}
