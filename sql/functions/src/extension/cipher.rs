//! pgcrypto's raw encryption: AES in the modes CBC and ECB. A short key or IV is padded with zeros.

use aes::cipher::{
    BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, InnerIvInit,
    KeyInit,
};
use aes::{Aes128, Aes192, Aes256, Block};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::InterruptCounter;
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult};
use pontoon_types::errors::invalid_parameter;
use pontoon_types::registry::EvalContext;

const BLOCK_BYTES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Encrypt,
    Decrypt,
}

/// The arguments of a call, without the data.
struct Parameters<'a> {
    key: &'a [u8],
    /// `None` in the mode ECB.
    iv: Option<[u8; BLOCK_BYTES]>,
    /// PKCS #7 padding is added and removed.
    is_padded: bool,
}

fn zero_padded<const N: usize>(bytes: &[u8]) -> [u8; N] {
    std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0))
}

impl<'a> Parameters<'a> {
    /// From `(data, key, [iv,] 'algorithm[-mode][/pad:padding]')`.
    fn of(a: &'a [Datum]) -> Result<Self, SqlError> {
        let name = a.text(a.len().saturating_sub(1))?.to_ascii_lowercase();
        let unknown =
            || invalid_parameter(format!("Cannot use \"{name}\": No such cipher algorithm"));
        let (cipher, is_padded) = match name.split_once('/').unwrap_or((&name, "pad:pkcs")) {
            (cipher, "pad:pkcs") => (cipher, true),
            (cipher, "pad:none") => (cipher, false),
            _ => return Err(unknown()),
        };
        let iv = match cipher.split_once('-').unwrap_or((cipher, "cbc")) {
            ("aes" | "rijndael", "cbc") if a.len() == 4 => Some(zero_padded(a.bytes(2)?)),
            ("aes" | "rijndael", "cbc") => Some([0; BLOCK_BYTES]),
            ("aes" | "rijndael", "ecb") => None,
            ("bf" | "blowfish" | "des" | "3des" | "cast5", _) => {
                return Err(
                    SqlError::unsupported(format!("cipher \"{cipher}\"")).with_hint("Use \"aes\".")
                );
            }
            _ => return Err(unknown()),
        };
        Ok(Self {
            key: a.bytes(1)?,
            iv,
            is_padded,
        })
    }

    fn apply(&self, direction: Direction, data: &mut [u8]) -> Result<(), SqlError> {
        match self.key.len() {
            ..=16 => self.apply_with(
                Aes128::new(&zero_padded::<16>(self.key).into()),
                direction,
                data,
            ),
            17..=24 => self.apply_with(
                Aes192::new(&zero_padded::<24>(self.key).into()),
                direction,
                data,
            ),
            _ => self.apply_with(
                Aes256::new(&zero_padded::<32>(self.key).into()),
                direction,
                data,
            ),
        }
    }

    fn apply_with<C>(
        &self,
        cipher: C,
        direction: Direction,
        data: &mut [u8],
    ) -> Result<(), SqlError>
    where
        C: BlockCipherEncrypt<BlockSize = aes::cipher::consts::U16> + BlockCipherDecrypt,
    {
        let (blocks, []) = data.as_chunks_mut::<BLOCK_BYTES>() else {
            return Err(failed(direction));
        };
        let mut steps = InterruptCounter::default();
        let mut each_block = |apply: &mut dyn FnMut(&mut Block)| {
            blocks.iter_mut().try_for_each(|block| {
                apply(block.into());
                steps.step()
            })
        };
        match (direction, self.iv) {
            (Direction::Encrypt, None) => each_block(&mut |block| cipher.encrypt_block(block)),
            (Direction::Decrypt, None) => each_block(&mut |block| cipher.decrypt_block(block)),
            (Direction::Encrypt, Some(iv)) => {
                let mut chain = cbc::Encryptor::inner_iv_init(cipher, &iv.into());
                each_block(&mut |block| chain.encrypt_block(block))
            }
            (Direction::Decrypt, Some(iv)) => {
                let mut chain = cbc::Decryptor::inner_iv_init(cipher, &iv.into());
                each_block(&mut |block| chain.decrypt_block(block))
            }
        }
    }
}

fn failed(direction: Direction) -> SqlError {
    let message = match direction {
        Direction::Encrypt => "encrypt error: Encryption failed",
        Direction::Decrypt => "decrypt error: Decryption failed",
    };
    SqlError::new(SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, message)
}

pub(super) fn encrypt(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (parameters, mut data) = (Parameters::of(a)?, a.bytes(0)?.to_vec());
    if parameters.is_padded {
        let padding = BLOCK_BYTES - data.len() % BLOCK_BYTES;
        data.resize(data.len() + padding, padding as u8);
    }
    parameters.apply(Direction::Encrypt, &mut data)?;
    Ok(Datum::Bytea(data.into()))
}

pub(super) fn decrypt(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (parameters, mut data) = (Parameters::of(a)?, a.bytes(0)?.to_vec());
    parameters.apply(Direction::Decrypt, &mut data)?;
    if parameters.is_padded {
        let last = data.last().copied().unwrap_or(0);
        let padding = vec![last; last.into()];
        if !(1..=BLOCK_BYTES).contains(&padding.len()) || !data.ends_with(&padding) {
            return Err(failed(Direction::Decrypt));
        }
        data.truncate(data.len() - padding.len());
    }
    Ok(Datum::Bytea(data.into()))
}
