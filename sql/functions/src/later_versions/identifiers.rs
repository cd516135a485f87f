//! UUIDs of version 7 (RFC 9562), and `IS JSON`.

use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::call::call_built_in;
use pontoon_types::errors::wrong_argument;
use pontoon_types::json::{RawKind, parse_raw, parse_structure};
use pontoon_types::registry::EvalContext;

use crate::extension::uuid_ossp::{TICKS_TO_1970, of_version};
use crate::json::has_unique_keys;

/// The bits of version 7 that hold a fraction of its millisecond.
const FRACTION_BITS: u32 = 12;

/// Milliseconds since 1970, followed by the fraction; `None` outside the range of version 7.
fn ticks(micros: i64) -> Option<u64> {
    let micros = u64::try_from(micros)
        .ok()
        .filter(|own| own / 1_000 < 1 << 48)?;
    Some(((micros / 1_000) << FRACTION_BITS) | (((micros % 1_000) << FRACTION_BITS) / 1_000))
}

/// `uuidv7`. Without an interval, the values of one node ascend.
fn version_7(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    static LATEST: AtomicU64 = AtomicU64::new(0);
    let now = cx.clock().clock_time();
    let time = match a.first() {
        Some(shift) => ticks(
            [call_built_in(
                "timestamptz_pl_interval",
                &[Datum::Timestamptz(now), shift.clone()],
                cx,
            )?]
            .temporal(0)?,
        ),
        None => ticks(now).map(|now| {
            let next = |latest: u64| now.max(latest + 1);
            LATEST
                .try_update(Ordering::Relaxed, Ordering::Relaxed, |latest| {
                    Some(next(latest))
                })
                .map_or(now, next)
        }),
    };
    let time = u128::from(time.ok_or_else(|| {
        SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "timestamp out of range")
    })?);
    let (millis, fraction) = (time >> FRACTION_BITS, time % (1 << FRACTION_BITS));
    Ok(of_version(
        7,
        millis << 80 | fraction << 64 | u128::from(rand::random::<u64>()),
    ))
}

/// The version and the bits of a UUID; `None` for another variant than that of RFC 9562.
fn versioned(a: &[Datum]) -> Result<Option<(i16, u128)>, SqlError> {
    let Datum::Uuid(bytes) = a.datum(0) else {
        return Err(wrong_argument("uuid function"));
    };
    let bits = u128::from_be_bytes(*bytes);
    Ok((bits >> 62 & 0b11 == 0b10).then_some(((bits >> 76 & 0xf) as i16, bits)))
}

fn timestamp_of(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let micros = match versioned(a)? {
        Some((7, bits)) => i64::try_from((bits >> 80) * 1_000).ok(),
        Some((1, bits)) => {
            let ticks = (bits >> 64 & 0xfff) << 48 | (bits >> 80 & 0xffff) << 32 | bits >> 96;
            i64::try_from(ticks / 10)
                .ok()
                .zip(i64::try_from(TICKS_TO_1970 / 10).ok())
                .map(|(own, epoch)| own - epoch)
        }
        _ => None,
    };
    Ok(micros.map_or(Datum::Null, Datum::Timestamptz))
}

/// `IS JSON`. The further arguments are the word after it, and whether the keys must be unique.
fn is_json(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (text, is_unique) = (
        a.text(0).or_else(|_| {
            a.bytes(0)
                .map(|own| str::from_utf8(own).unwrap_or_default())
        })?,
        a.bool(2)?,
    );
    let value = match if is_unique {
        parse_raw(text)
    } else {
        parse_structure(text)
    } {
        Err(error) if error.state.0.starts_with(b"22") => return Ok(Datum::Bool(false)),
        parsed => parsed?,
    };
    let kind = match value.kind {
        RawKind::Array(_) => "ARRAY",
        RawKind::Object(_) => "OBJECT",
        _ => "SCALAR",
    };
    Ok(Datum::Bool(
        ["VALUE", kind].contains(&a.text(1)?) && (!is_unique || has_unique_keys(&value)),
    ))
}

pub(super) const SCALARS: &[Scalar] = &[
    ("uuidv7", version_7),
    ("uuid_extract_version", |_, a| {
        Ok(versioned(a)?.map_or(Datum::Null, |(version, _)| Datum::Int2(version)))
    }),
    ("uuid_extract_timestamp", timestamp_of),
    ("pontoon_is_json", is_json),
];
