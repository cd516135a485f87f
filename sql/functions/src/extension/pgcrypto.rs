//! The extension pgcrypto: digests, HMAC and random bytes, and the list of all its implemented functions.
//! Random bytes come from the thread's ChaCha generator, which the operating system seeds.

use hmac::digest::block_api::BlockSizeUser;
use hmac::{KeyInit, Mac, SimpleHmac};
use md5::{Digest, Md5};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::call::call_built_in;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::registry::EvalContext;
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};

use super::{cipher, crypt, pgp};

const RANDOM_BYTES_MAX: usize = 1_024;

/// The digest of a message, or its HMAC if there is a key.
type HashFn = fn(&[u8], Option<&[u8]>) -> DatumResult;

fn hash<D: Digest + BlockSizeUser>(message: &[u8], key: Option<&[u8]>) -> DatumResult {
    let hash = match key {
        None => D::digest(message),
        Some(key) => {
            let mac = SimpleHmac::<D>::new_from_slice(key).map_err(SqlError::internal)?;
            mac.chain_update(message).finalize().into_bytes()
        }
    };
    Ok(Datum::Bytea(hash.to_vec().into()))
}

pub(super) fn md5(message: &[u8]) -> Vec<u8> {
    Md5::digest(message).to_vec()
}

pub(super) fn sha1(message: &[u8]) -> Vec<u8> {
    Sha1::digest(message).to_vec()
}

fn hash_named(name: &str) -> Result<HashFn, SqlError> {
    const OTHERS_OF_OPENSSL: [&str; 5] = ["sha3-", "sha512-", "ripemd", "blake2", "sm3"];
    Ok(match name.to_ascii_lowercase().as_str() {
        "md5" => hash::<Md5>,
        "sha1" | "sha-1" => hash::<Sha1>,
        "sha224" | "sha-224" => hash::<Sha224>,
        "sha256" | "sha-256" => hash::<Sha256>,
        "sha384" | "sha-384" => hash::<Sha384>,
        "sha512" | "sha-512" => hash::<Sha512>,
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
pub(super) fn data(a: &[Datum], i: usize) -> Result<&[u8], SqlError> {
    a.datum(i)
        .as_str()
        .map_or_else(|| a.bytes(i), |text| Ok(text.as_bytes()))
}

fn digest(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    hash_named(a.text(1)?)?(data(a, 0)?, None)
}

fn hmac(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    hash_named(a.text(2)?)?(data(a, 0)?, Some(data(a, 1)?))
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
    ("pgp_sym_encrypt", pgp::encrypt),
    ("pgp_sym_encrypt_bytea", pgp::encrypt),
    ("pgp_sym_decrypt", pgp::decrypt_text),
    ("pgp_sym_decrypt_bytea", pgp::decrypt_bytes),
    ("armor", pgp::armor),
    ("dearmor", pgp::dearmor),
];
