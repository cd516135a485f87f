//! The functions of `inet` and `cidr`.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::wrong_argument;
use pontoon_types::kinds::inet::{Inet, V4, out_of_range};

fn argument(args: &[Datum], index: usize) -> Result<Inet, SqlError> {
    let value = match args.datum(index) {
        Datum::Other(value) => Inet::decode(value.bytes()),
        _ => None,
    };
    value.ok_or_else(|| wrong_argument("inet function"))
}

fn unary(args: &[Datum], function: fn(Inet) -> Datum) -> DatumResult {
    argument(args, 0).map(function)
}

fn predicate(args: &[Datum], holds: fn(Inet, Inet) -> bool) -> DatumResult {
    Ok(Datum::Bool(holds(argument(args, 0)?, argument(args, 1)?)))
}

/// Two arguments of one family.
fn pair(args: &[Datum], mismatch_message: &'static str) -> Result<(Inet, Inet), SqlError> {
    let (a, b) = (argument(args, 0)?, argument(args, 1)?);
    if a.width != b.width {
        return Err(SqlError::new(
            SqlState::INVALID_PARAMETER_VALUE,
            mismatch_message,
        ));
    }
    Ok((a, b))
}

fn bitwise((a, b): (Inet, Inet), operator: fn(u128, u128) -> u128) -> DatumResult {
    Ok(a.with_address(operator(a.address, b.address))
        .with_prefix(a.prefix.max(b.prefix))
        .inet())
}

fn set_masklen(args: &[Datum]) -> Result<Inet, SqlError> {
    let (value, length) = (argument(args, 0)?, args.int(1)?);
    let prefix = if length == -1 {
        Some(value.width)
    } else {
        u8::try_from(length).ok()
    };
    prefix
        .and_then(|prefix| Inet::new(value.width, prefix, value.address))
        .ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("invalid mask length: {length}"),
            )
        })
}

fn difference(args: &[Datum]) -> DatumResult {
    let (a, b) = pair(args, "cannot subtract inet values of different sizes")?;
    let difference = a.address.wrapping_sub(b.address).cast_signed();
    i64::try_from(difference)
        .map(Datum::Int8)
        .map_err(|_| out_of_range())
}

/// The smallest network that contains both arguments.
fn merge(args: &[Datum]) -> DatumResult {
    let (mut a, b) = pair(args, "cannot merge addresses from different families")?;
    while !a.contains(b) {
        a.prefix -= 1;
    }
    Ok(a.cidr())
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(crate) const FUNCTIONS: &[Scalar] = &[
    ("network_sub", |_, args| {
        predicate(args, |a, b| b.contains_strictly(a))
    }),
    ("network_subeq", |_, args| {
        predicate(args, |a, b| b.contains(a))
    }),
    ("network_sup", |_, args| {
        predicate(args, Inet::contains_strictly)
    }),
    ("network_supeq", |_, args| predicate(args, Inet::contains)),
    ("network_overlap", |_, args| {
        predicate(args, |a, b| a.contains(b) || b.contains(a))
    }),
    ("inet_same_family", |_, args| {
        predicate(args, |a, b| a.width == b.width)
    }),
    ("network_host", |_, args| {
        unary(args, |a| Datum::text(a.host()))
    }),
    ("network_show", |_, args| {
        unary(args, |a| Datum::text(a.text()))
    }),
    ("inet_abbrev", |_, args| {
        unary(args, |a| Datum::text(a.short_text()))
    }),
    ("cidr_abbrev", |_, args| argument(args, 0)?.abbreviated()),
    ("network_family", |_, args| {
        unary(args, |a| Datum::Int4(if a.width == V4 { 4 } else { 6 }))
    }),
    ("network_masklen", |_, args| {
        unary(args, |a| Datum::Int4(a.prefix.into()))
    }),
    ("network_network", |_, args| unary(args, Inet::cidr)),
    ("inet_to_cidr", |_, args| unary(args, Inet::cidr)),
    ("network_netmask", |_, args| {
        unary(args, |a| a.mask(!a.host_mask()))
    }),
    ("network_hostmask", |_, args| {
        unary(args, |a| a.mask(a.host_mask()))
    }),
    ("network_broadcast", |_, args| {
        unary(args, |a| a.with_address(a.address | a.host_mask()).inet())
    }),
    ("inet_set_masklen", |_, args| {
        set_masklen(args).map(Inet::inet)
    }),
    ("cidr_set_masklen", |_, args| {
        set_masklen(args).map(Inet::cidr)
    }),
    ("inetnot", |_, args| {
        unary(args, |a| a.with_address(!a.address).inet())
    }),
    ("inetand", |_, args| {
        bitwise(
            pair(args, "cannot AND inet values of different sizes")?,
            |a, b| a & b,
        )
    }),
    ("inetor", |_, args| {
        bitwise(
            pair(args, "cannot OR inet values of different sizes")?,
            |a, b| a | b,
        )
    }),
    ("inetpl", |_, args| {
        argument(args, 0)?.plus(args.int(1)?.into())
    }),
    // `bigint + inet`, which PostgreSQL defines in SQL, by OID.
    ("sql_2631", |_, args| {
        argument(args, 1)?.plus(args.int(0)?.into())
    }),
    ("inetmi_int8", |_, args| {
        argument(args, 0)?.plus(-i128::from(args.int(1)?))
    }),
    ("inetmi", |_, args| difference(args)),
    ("inet_merge", |_, args| merge(args)),
    ("inet_send", |_, args| {
        unary(args, |a| Datum::Bytea(a.send(false).into()))
    }),
    ("cidr_send", |_, args| {
        unary(args, |a| Datum::Bytea(a.send(true).into()))
    }),
];
