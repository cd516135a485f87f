//! pgcrypto's password hashes: bcrypt (`$2a$`; Provos and Mazières, 1999) and MD5 crypt (`$1$`).
//! The DES variants are refused.

use std::ops::RangeInclusive;

use blowfish::Blowfish;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt;
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult};
use pontoon_types::errors::invalid_parameter;
use pontoon_types::registry::EvalContext;

use super::pgcrypto::md5;

const BCRYPT_DIGITS: &[u8; 64] =
    b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const MD5_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The valid costs of bcrypt. A cost is the binary logarithm of the number of rounds.
const BCRYPT_COSTS: RangeInclusive<i64> = 4..=31;
const BCRYPT_COST_DEFAULT: i64 = 6;
const MD5_ROUNDS: i64 = 1_000;

/// The digit for the low six bits.
fn digit(digits: &[u8; 64], bits: usize) -> char {
    digits
        .get(bits % 64)
        .map_or('.', |digit| char::from(*digit))
}

/// Base 64 with bcrypt's digits and without padding.
fn bcrypt_text(bytes: &[u8]) -> String {
    let groups = bytes.chunks(3).flat_map(|group| {
        let bits = group
            .iter()
            .fold(0, |bits, byte| bits << 8 | usize::from(*byte))
            << (24 - 8 * group.len());
        (0..=group.len()).map(move |at| digit(BCRYPT_DIGITS, bits >> (18 - 6 * at)))
    });
    groups.collect()
}

/// Parses `<cost>$<22 digits>`. Only two bits of the last digit count.
fn bcrypt_cost_and_salt(setting: &str) -> Option<(i64, [u8; 16])> {
    let (cost, digits) = setting
        .split_once('$')
        .filter(|(cost, _)| cost.len() == 2)?;
    let mut salt = 0_u128;
    for (at, digit) in digits.as_bytes().get(..22)?.iter().enumerate() {
        let value = BCRYPT_DIGITS.iter().position(|known| known == digit)? as u128;
        salt = if at < 21 {
            salt << 6 | value
        } else {
            salt << 2 | value >> 4
        };
    }
    let cost = cost
        .parse()
        .ok()
        .filter(|cost| BCRYPT_COSTS.contains(cost))?;
    Some((cost, salt.to_be_bytes()))
}

/// `setting` is the salt argument of `crypt` after its prefix `$2a$`.
///
/// The crate `bcrypt` has the same loop over `blowfish`, but cannot be cancelled, and a cost of 31 takes days.
fn bcrypt(password: &[u8], setting: &str) -> Result<String, SqlError> {
    let (cost, salt) =
        bcrypt_cost_and_salt(setting).ok_or_else(|| invalid_parameter("invalid salt"))?;
    let key: Vec<u8> = password.iter().copied().chain([0]).take(72).collect();
    let mut state = Blowfish::bc_init_state();
    state.salted_expand_key(&salt, &key);
    for _ in 0..1_u64 << cost {
        interrupt::check()?;
        state.bc_expand_key(&key);
        state.bc_expand_key(&salt);
    }
    let blocks = b"OrpheanBeholderScryDoubt"
        .as_chunks()
        .0
        .iter()
        .flat_map(|block| {
            let block = u64::from_be_bytes(*block);
            (0..64).fold([(block >> 32) as u32, block as u32], |halves, _| {
                state.bc_encrypt(halves)
            })
        });
    let hash: Vec<u8> = blocks.flat_map(u32::to_be_bytes).take(23).collect();
    Ok(format!(
        "$2a${cost:02}${}{}",
        bcrypt_text(&salt),
        bcrypt_text(&hash)
    ))
}

/// `setting` is the salt argument of `crypt` after its prefix `$1$`.
fn md5_crypt(password: &[u8], setting: &str) -> Result<String, SqlError> {
    /// The positions of the hash's bytes in each group of digits.
    const GROUPS: [&[usize]; 6] = [
        &[0, 6, 12],
        &[1, 7, 13],
        &[2, 8, 14],
        &[3, 9, 15],
        &[4, 10, 5],
        &[11],
    ];
    let salt = setting.split('$').next().unwrap_or_default();
    let (salt_text, _) = salt.split_at(salt.floor_char_boundary(8));
    let salt = salt_text.as_bytes();
    let mut first = [password, b"$1$", salt].concat();
    first.extend(
        md5(&[password, salt, password].concat())
            .iter()
            .cycle()
            .take(password.len()),
    );
    let mut length_bits = password.len();
    while length_bits > 0 {
        first.extend(if length_bits & 1 == 1 {
            Some(&0)
        } else {
            password.first()
        });
        length_bits >>= 1;
    }
    let mut hash = md5(&first);
    for round in 0..MD5_ROUNDS {
        interrupt::check()?;
        let (head, tail) = if round % 2 == 1 {
            (password, &*hash)
        } else {
            (&*hash, password)
        };
        let salt = if round % 3 == 0 { &[] } else { salt };
        let middle = if round % 7 == 0 { &[] } else { password };
        hash = md5(&[head, salt, middle, tail].concat());
    }
    let mut text = format!("$1${salt_text}$");
    for group in GROUPS {
        let bytes = group.iter().filter_map(|at| hash.get(*at));
        let bits = bytes.fold(0, |bits, byte| bits << 8 | usize::from(*byte));
        text.extend((0..=group.len()).map(|at| digit(MD5_DIGITS, bits >> (6 * at))));
    }
    Ok(text)
}

fn unsupported_algorithm() -> SqlError {
    SqlError::unsupported("a password hash other than \"bf\" ($2a$) and \"md5\" ($1$)")
}

pub(super) fn crypt(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let password = a.text(0)?.as_bytes();
    let hash = match a.text(1)? {
        salt if let Some(setting) = salt.strip_prefix("$2a$") => bcrypt(password, setting),
        salt if let Some(setting) = salt.strip_prefix("$1$") => md5_crypt(password, setting),
        salt if salt.len() < 2 => Err(invalid_parameter("invalid salt")),
        _ => Err(unsupported_algorithm()),
    };
    hash.map(Datum::text)
}

pub(super) fn gen_salt(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let cost = a
        .datum(1)
        .as_i64()
        .filter(|cost| *cost != 0)
        .unwrap_or(BCRYPT_COST_DEFAULT);
    let salt = match a.text(0)?.to_ascii_lowercase().as_str() {
        "bf" if BCRYPT_COSTS.contains(&cost) => {
            format!("$2a${cost:02}${}", bcrypt_text(&rand::random::<[u8; 16]>()))
        }
        "bf" => return Err(invalid_parameter("gen_salt: Incorrect number of rounds")),
        "md5" => format!("$1${}", bcrypt_text(&rand::random::<[u8; 6]>())),
        "des" | "xdes" => return Err(unsupported_algorithm()),
        _ => return Err(invalid_parameter("gen_salt: Unknown salt algorithm")),
    };
    Ok(Datum::text(salt))
}
