//! The text form of a message: Base64 with a checksum, between two lines that mark it.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, SetReturning};
use pontoon_types::errors::invalid_parameter;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use super::failure;
use crate::text::bytes::{base64_decode, base64_encode};

/// CRC-24, as the bytes that follow the data.
fn checksum(bytes: &[u8]) -> [u8; 3] {
    let step = |sum: u32, _| (sum << 1) ^ if sum & 0x80_0000 == 0 { 0 } else { 0x186_4cfb };
    let sum = bytes.iter().fold(0xb7_04ce, |sum, byte| {
        (0..8).fold(sum ^ u32::from(*byte) << 16, step)
    });
    let [_, rest @ ..] = sum.to_be_bytes();
    rest
}

fn header_line(key: &Datum, value: &Datum) -> Result<String, SqlError> {
    let mut texts = [""; 2];
    for ((what, datum), place) in [("key", key), ("value", value)].into_iter().zip(&mut texts) {
        let null = || {
            SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                format!("null value not allowed for header {what}"),
            )
        };
        *place = datum.as_str().ok_or_else(null)?;
        let forbidden = match *place {
            text if !text.is_ascii() => "non-ASCII characters",
            text if what == "key" && text.contains(": ") => "\": \"",
            text if text.contains('\n') => "newlines",
            _ => continue,
        };
        return Err(invalid_parameter(format!(
            "header {what} must not contain {forbidden}"
        )));
    }
    Ok(texts.join(": ") + "\n")
}

pub(in crate::extension) fn armor(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = "-----BEGIN PGP MESSAGE-----\n".to_owned();
    if a.len() > 1 {
        let (keys, values) = (a.array(1)?, a.array(2)?);
        if keys.dims.len() > 1 || keys.dims.len() != values.dims.len() {
            return Err(SqlError::new(
                SqlState::ARRAY_SUBSCRIPT_ERROR,
                "wrong number of array subscripts",
            ));
        } else if keys.items.len() != values.items.len() {
            return Err(SqlError::new(
                SqlState::ARRAY_SUBSCRIPT_ERROR,
                "mismatched array dimensions",
            ));
        }
        for (key, value) in keys.items.iter().zip(&values.items) {
            out += &header_line(key, value)?;
        }
    }
    out.push('\n');
    out += &base64_encode(a.bytes(0)?);
    out.extend((!out.ends_with('\n')).then_some('\n'));
    let sum = base64_encode(&checksum(a.bytes(0)?));
    Ok(Datum::text(format!(
        "{out}={sum}\n-----END PGP MESSAGE-----\n"
    )))
}

fn corrupt_armor() -> SqlError {
    failure("Corrupt ascii-armor")
}

/// The lines of the headers, and those of the data and its checksum.
fn sections(text: &str) -> Result<(Vec<&str>, Vec<&str>), SqlError> {
    let mut lines = text
        .lines()
        .skip_while(|line| !line.starts_with("-----BEGIN "))
        .skip(1);
    let headers = lines
        .by_ref()
        .take_while(|line| !line.trim().is_empty())
        .collect();
    let mut rest = Vec::from_iter(lines);
    let end = rest.iter().position(|line| line.starts_with("-----END "));
    rest.truncate(end.ok_or_else(corrupt_armor)?);
    Ok((headers, rest))
}

pub(in crate::extension) fn dearmor(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let joined = sections(a.text(0)?)?.1.concat();
    let (body, sum) = joined.rsplit_once('=').ok_or_else(corrupt_armor)?;
    match (base64_decode(body), base64_decode(sum)) {
        (Ok(bytes), Ok(sum)) if sum == checksum(&bytes) => Ok(Datum::Bytea(bytes.into())),
        _ => Err(corrupt_armor()),
    }
}

fn headers(_: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    let row = |line: &str| {
        let (key, value) = line.split_once(": ").ok_or_else(corrupt_armor)?;
        Ok(vec![Datum::text(key), Datum::text(value)])
    };
    sections(a.text(0)?)?.0.into_iter().map(row).collect()
}

pub(in crate::extension) const SET_FUNCTIONS: &[SetReturning] = &[(
    "pgp_armor_headers",
    headers,
    &[("key", Oid::TEXT), ("value", Oid::TEXT)],
)];
