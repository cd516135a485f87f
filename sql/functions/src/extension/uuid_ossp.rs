//! The extension uuid-ossp: UUIDs of versions 1, 3, 4 and 5 (RFC 9562).

use pontoon_types::Datum;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::errors::wrong_argument;
use pontoon_types::registry::EvalContext;

use super::pgcrypto::{md5, sha1};

/// Intervals of 100 ns from 1582-10-15, the epoch of version 1, to 1970-01-01.
pub(crate) const TICKS_TO_1970: u128 = 122_192_928_000_000_000;
const DNS_NAMESPACE: u128 = 0x6ba7_b810_9dad_11d1_80b4_00c0_4fd4_30c8;

/// `bits` with the version and variant fields set.
pub(crate) fn of_version(version: u128, bits: u128) -> Datum {
    let uuid = bits & !(0xf << 76 | 0b11 << 62) | version << 76 | 0b10 << 62;
    Datum::Uuid(uuid.to_be_bytes())
}

/// Version 1. The clock sequence and the node are random, and the multicast bit says so: no hardware
/// address is disclosed.
fn time_based(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    let ticks = u128::try_from(cx.clock().clock_time()).unwrap_or(0) * 10 + TICKS_TO_1970;
    let time = (ticks & 0xffff_ffff) << 32 | (ticks >> 32 & 0xffff) << 16 | ticks >> 48 & 0xfff;
    Ok(of_version(
        1,
        time << 64 | u128::from(rand::random::<u64>()) | 0b11 << 40,
    ))
}

fn name_based(version: u128, hash: fn(&[u8]) -> Vec<u8>, a: &[Datum]) -> DatumResult {
    let Datum::Uuid(namespace) = a.datum(0) else {
        return Err(wrong_argument("uuid function"));
    };
    let digest = hash(&[namespace, a.text(1)?.as_bytes()].concat());
    let bits = digest.first_chunk().copied().unwrap_or_default();
    Ok(of_version(version, u128::from_be_bytes(bits)))
}

/// The predefined namespaces differ from that of DNS by `OFFSET` in their first field.
fn namespace<const OFFSET: u128>(_: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    Ok(Datum::Uuid((DNS_NAMESPACE + (OFFSET << 96)).to_be_bytes()))
}

pub(super) const SCALARS: &[Scalar] = &[
    ("uuid_nil", |_, _| Ok(Datum::Uuid([0; 16]))),
    ("uuid_ns_dns", namespace::<0>),
    ("uuid_ns_url", namespace::<1>),
    ("uuid_ns_oid", namespace::<2>),
    ("uuid_ns_x500", namespace::<4>),
    ("uuid_generate_v1", time_based),
    ("uuid_generate_v1mc", time_based),
    ("uuid_generate_v3", |_, a| name_based(3, md5, a)),
    ("uuid_generate_v4", |_, _| Ok(of_version(4, rand::random()))),
    ("uuid_generate_v5", |_, a| name_based(5, sha1, a)),
];
