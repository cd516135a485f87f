//! The extension pgcrypto: digests, HMAC and random bytes, and the list of all its implemented functions.
//! Random bytes come from the thread's ChaCha generator, which the operating system seeds.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::call::call_built_in;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::registry::EvalContext;

use super::{cipher, crypt};
use crate::text::sha;
use md5::{Digest, Md5};

const RANDOM_BYTES_MAX: usize = 1_024;

type HashFn = fn(&[u8]) -> Vec<u8>;

pub(super) fn md5(message: &[u8]) -> Vec<u8> {
    Md5::digest(message).to_vec()
}

pub(super) fn sha1(message: &[u8]) -> Vec<u8> {
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, message);
    digest.as_ref().to_vec()
}

/// A hash function and its block size in bytes.
fn hash_named(name: &str) -> Result<(HashFn, usize), SqlError> {
    const OTHERS_OF_OPENSSL: [&str; 5] = ["sha3-", "sha512-", "ripemd", "blake2", "sm3"];
    Ok(match name.to_ascii_lowercase().as_str() {
        "md5" => (md5, 64),
        "sha1" | "sha-1" => (sha1, 64),
        "sha224" | "sha-224" => (sha::sha224, 64),
        "sha256" | "sha-256" => (sha::sha256, 64),
        "sha384" | "sha-384" => (sha::sha384, 128),
        "sha512" | "sha-512" => (sha::sha512, 128),
        other
            if OTHERS_OF_OPENSSL
                .iter()
                .any(|start| other.starts_with(start)) =>
        {
            return Err(SqlError::unsupported(format!("hash algorithm \"{other}\"")));
        }
        other => {
            let message = format!("Cannot use \"{other}\": No such hash algorithm");
            return Err(invalid_parameter(message));
        }
    })
}

/// An argument of type text or bytea.
fn data(a: &[Datum], i: usize) -> Result<&[u8], SqlError> {
    a.datum(i)
        .as_str()
        .map_or_else(|| a.bytes(i), |text| Ok(text.as_bytes()))
}

fn digest(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (hash, _) = hash_named(a.text(1)?)?;
    Ok(Datum::Bytea(hash(data(a, 0)?).into()))
}

/// RFC 2104.
fn hmac(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (hash, block_bytes) = hash_named(a.text(2)?)?;
    let mut key = data(a, 1)?.to_vec();
    if key.len() > block_bytes {
        key = hash(&key);
    }
    key.resize(block_bytes, 0);
    let keyed = |pad: u8, message: &[u8]| {
        let mut input: Vec<u8> = key.iter().map(|byte| byte ^ pad).collect();
        input.extend_from_slice(message);
        hash(&input)
    };
    Ok(Datum::Bytea(keyed(0x5c, &keyed(0x36, data(a, 0)?)).into()))
}

fn random_bytes(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    match usize::try_from(a.int(0)?) {
        Ok(count @ 1..=RANDOM_BYTES_MAX) => Ok(Datum::Bytea(
            rand::random_iter::<u8>().take(count).collect(),
        )),
        _ => Err(SqlError::new(
            SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION,
            "Length not in range",
        )),
    }
}

pub(super) const SCALARS: &[Scalar] = &[
    ("digest", digest),
    ("hmac", hmac),
    ("gen_random_bytes", random_bytes),
    ("gen_random_uuid", |cx, a| {
        call_built_in("gen_random_uuid", a, cx)
    }),
    ("crypt", crypt::crypt),
    ("gen_salt", crypt::gen_salt),
    ("encrypt", cipher::encrypt),
    ("encrypt_iv", cipher::encrypt),
    ("decrypt", cipher::decrypt),
    ("decrypt_iv", cipher::decrypt),
];
