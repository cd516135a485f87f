//! Writes and reads a message: a packet with the recipe of its key, and one with the encrypted data.
//!
//! The data is a literal packet, perhaps within a compressed one, after a random prefix and before a hash of both.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::{DeflateDecoder, ZlibDecoder};
use flate2::write::{DeflateEncoder, ZlibEncoder};
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult};
use pontoon_types::registry::EvalContext;

use super::keys::{Cipher, Direction, KeyRecipe};
use super::options::PgpOptions;
use super::{corrupt, failure};
use crate::extension::pgcrypto::{data, sha1};

/// The kinds of packets.
const PUBLIC_KEY: u32 = 1;
const PASSWORD_KEY: u32 = 3;
const COMPRESSED: u32 = 8;
const UNPROTECTED: u32 = 9;
const MARKER: u32 = 10;
const LITERAL: u32 = 11;
const PROTECTED: u32 = 18;
/// The header of the packet with the hash.
const HASH_HEADER: [u8; 2] = [0xd3, 20];
/// The longest value.
const UNPACKED_BYTES_MAX: usize = 1 << 30;

fn packet(kind: u32, parts: &[&[u8]]) -> Vec<u8> {
    let length =
        u32::try_from(parts.iter().map(|part| part.len()).sum::<usize>()).unwrap_or(u32::MAX);
    let mut out = vec![0xc0 | kind.to_le_bytes()[0]];
    match length {
        0..192 => out.push(length.to_le_bytes()[0]),
        192..8_384 => out.extend((length - 192 + (192 << 8)).to_be_bytes().iter().skip(2)),
        _ => out.extend([0xff].into_iter().chain(length.to_be_bytes())),
    }
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], SqlError> {
    bytes.split_off(..count).ok_or_else(corrupt)
}

fn number(bytes: &mut &[u8], count: usize) -> Result<usize, SqlError> {
    Ok(take(bytes, count)?
        .iter()
        .fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

/// The kind and the body of the next packet, in the old format or the new one.
fn next_packet(bytes: &mut &[u8]) -> Result<(u32, Vec<u8>), SqlError> {
    let header = *bytes
        .split_off_first()
        .filter(|own| **own >= 0x80)
        .ok_or_else(corrupt)?;
    if header < 0xc0 {
        let length = match header & 3 {
            3 => bytes.len(),
            size => number(bytes, 1 << size)?,
        };
        return Ok((u32::from(header >> 2 & 15), take(bytes, length)?.to_vec()));
    }
    let mut body = Vec::new();
    loop {
        let first = number(bytes, 1)?;
        let length = match first {
            0..192 => first,
            192..224 => ((first - 192) << 8) + number(bytes, 1)? + 192,
            255 => number(bytes, 4)?,
            _ => 1 << (first & 31),
        };
        body.extend_from_slice(take(bytes, length)?);
        if !(224..255).contains(&first) {
            return Ok((u32::from(header & 63), body));
        }
    }
}

fn options_of(a: &[Datum]) -> Result<PgpOptions, SqlError> {
    PgpOptions::parse(a.datum(2).as_str().unwrap_or_default())
}

fn compressed(plain: Vec<u8>, options: &PgpOptions) -> std::io::Result<Vec<u8>> {
    let level = Compression::new(options.compression_level);
    let body = match options.compression {
        _ if options.compression_level == 0 => return Ok(plain),
        1 => {
            let mut encoder = DeflateEncoder::new(vec![1], level);
            encoder.write_all(&plain).and_then(|()| encoder.finish())?
        }
        2 => {
            let mut encoder = ZlibEncoder::new(vec![2], level);
            encoder.write_all(&plain).and_then(|()| encoder.finish())?
        }
        _ => return Ok(plain),
    };
    Ok(packet(COMPRESSED, &[&body]))
}

fn unpacked(body: &[u8]) -> Result<Vec<u8>, SqlError> {
    let mut reader: Box<dyn Read> = match body.split_first() {
        Some((0, rest)) => Box::new(rest),
        Some((1, rest)) => Box::new(DeflateDecoder::new(rest)),
        Some((2, rest)) => Box::new(ZlibDecoder::new(rest)),
        _ => return Err(failure("Unsupported compression algorithm")),
    };
    let mut out = Vec::new();
    loop {
        pontoon_base::interrupt::check()?;
        let read = reader
            .by_ref()
            .take(1 << 20)
            .read_to_end(&mut out)
            .map_err(|_| corrupt())?;
        memory_limit::track_retained(read)?;
        if read == 0 {
            return Ok(out);
        } else if out.len() > UNPACKED_BYTES_MAX {
            let message = "the decrypted value is longer than 1 GiB";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
    }
}

/// Without the hash, the feedback begins again after the prefix, with the end of its ciphertext.
fn apply_unprotected(
    cipher: &Cipher,
    key: &[u8],
    data: &mut [u8],
    direction: Direction,
) -> Result<(), SqlError> {
    let (prefix, rest) = data
        .split_at_mut_checked(cipher.block_bytes + 2)
        .ok_or_else(corrupt)?;
    let before = prefix.to_vec();
    cipher.apply(key, &[], prefix, direction)?;
    let encrypted: &[u8] = if direction == Direction::Encrypt {
        prefix
    } else {
        &before
    };
    cipher.apply(key, encrypted.get(2..).unwrap_or_default(), rest, direction)
}

/// `pgp_sym_encrypt` and `pgp_sym_encrypt_bytea`.
pub(in crate::extension) fn encrypt(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (options, text) = (options_of(a)?, a.datum(0).as_str());
    let cipher = Cipher::with_id(options.cipher)?;
    let key_cipher = Cipher::with_id(
        options
            .key_cipher
            .filter(|_| options.has_session_key)
            .unwrap_or(cipher.id),
    )?;
    let recipe = KeyRecipe::new(&options);
    let (mut key, mut session_key) = (recipe.key(data(a, 1)?, key_cipher)?, Vec::new());
    if options.has_session_key {
        let random = Vec::from_iter(rand::random_iter::<u8>().take(cipher.key_bytes));
        session_key = [&[cipher.id], random.as_slice()].concat();
        key_cipher.apply(
            &std::mem::replace(&mut key, random),
            &[],
            &mut session_key,
            Direction::Encrypt,
        )?;
    }
    let converted = text
        .filter(|_| options.converts_line_ends)
        .map(|text| text.replace('\n', "\r\n"));
    let content = converted
        .as_ref()
        .map_or(data(a, 0)?, |text| text.as_bytes());
    let kind = match text {
        Some(_) if options.is_unicode => b'u',
        Some(_) => b't',
        None => b'b',
    };
    let seconds = u32::try_from(cx.clock().clock_time() / 1_000_000).unwrap_or_default();
    let literal = packet(LITERAL, &[&[kind, 0], &seconds.to_be_bytes(), content]);
    let mut body = Vec::from_iter(rand::random_iter::<u8>().take(cipher.block_bytes));
    body.extend_from_within(cipher.block_bytes - 2..);
    body.extend(compressed(literal, &options).map_err(SqlError::internal)?);
    let mut out = packet(
        PASSWORD_KEY,
        &[&[4, key_cipher.id], &recipe.0, &session_key],
    );
    if options.is_unprotected {
        apply_unprotected(cipher, &key, &mut body, Direction::Encrypt)?;
        out.extend(packet(UNPROTECTED, &[&body]));
    } else {
        body.extend(HASH_HEADER);
        body.extend(sha1(&body));
        cipher.apply(&key, &[], &mut body, Direction::Encrypt)?;
        out.extend(packet(PROTECTED, &[&[1], &body]));
    }
    Ok(Datum::Bytea(out.into()))
}

/// The cipher and the key of the data, from the body of the first packet.
fn data_key(body: &[u8], password: &[u8]) -> Result<(&'static Cipher, Vec<u8>), SqlError> {
    let [4, cipher, rest @ ..] = body else {
        return Err(corrupt());
    };
    let (cipher, (recipe, session_key)) = (Cipher::with_id(*cipher)?, KeyRecipe::split(rest)?);
    let (key, mut session_key) = (recipe.key(password, cipher)?, session_key.to_vec());
    cipher.apply(&key, &[], &mut session_key, Direction::Decrypt)?;
    match session_key.split_first() {
        None => Ok((cipher, key)),
        Some((id, key)) => Ok((Cipher::with_id(*id)?, key.to_vec())),
    }
}

/// The packets within an encrypted one.
fn opened(
    kind: u32,
    mut body: Vec<u8>,
    (cipher, key): (&Cipher, &[u8]),
) -> Result<Vec<u8>, SqlError> {
    if kind == UNPROTECTED {
        apply_unprotected(cipher, key, &mut body, Direction::Decrypt)?;
    } else {
        if body.first() != Some(&1) {
            return Err(corrupt());
        }
        body.remove(0);
        cipher.apply(key, &[], &mut body, Direction::Decrypt)?;
        let hash = body.split_off(body.len().saturating_sub(HASH_HEADER[1].into()));
        if hash != sha1(&body) || !body.ends_with(&HASH_HEADER) {
            return Err(corrupt());
        }
        body.truncate(body.len() - HASH_HEADER.len());
    }
    match body.split_at_checked(cipher.block_bytes + 2) {
        Some(([.., a, b, c, d], packets)) if (a, b) == (c, d) => Ok(packets.to_vec()),
        _ => Err(corrupt()),
    }
}

/// The kind of the literal data, and its bytes.
fn decrypted(a: &[Datum]) -> Result<(u8, Vec<u8>), SqlError> {
    let (mut message, mut key) = (a.bytes(0)?, None);
    let packets = loop {
        match (next_packet(&mut message)?, &key) {
            ((MARKER | PUBLIC_KEY, _), _) | ((PASSWORD_KEY, _), Some(_)) => {}
            ((PASSWORD_KEY, body), None) => key = Some(data_key(&body, data(a, 1)?)?),
            ((kind @ (PROTECTED | UNPROTECTED), body), Some((cipher, key)))
                if message.is_empty() =>
            {
                break opened(kind, body, (cipher, key))?;
            }
            _ => return Err(corrupt()),
        }
    };
    let (kind, body) = match next_packet(&mut packets.as_slice())? {
        (COMPRESSED, body) => next_packet(&mut unpacked(&body)?.as_slice())?,
        other => other,
    };
    match body.as_slice() {
        // The name of a file and its time precede the data.
        [form, name_bytes, rest @ ..] if kind == LITERAL => Ok((
            *form,
            rest.get(usize::from(*name_bytes) + 4..)
                .ok_or_else(corrupt)?
                .to_vec(),
        )),
        _ => Err(corrupt()),
    }
}

pub(in crate::extension) fn decrypt_bytes(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    options_of(a)?;
    Ok(Datum::Bytea(decrypted(a)?.1.into()))
}

pub(in crate::extension) fn decrypt_text(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (options, (form, bytes)) = (options_of(a)?, decrypted(a)?);
    if !matches!(form, b't' | b'u') {
        return Err(failure("Not text data"));
    }
    let text = pontoon_types::io::receive(&bytes, pontoon_types::Oid::TEXT, cx)?;
    Ok(match text.as_str().filter(|_| options.converts_line_ends) {
        Some(text) => Datum::text(text.replace("\r\n", "\n")),
        None => text,
    })
}
