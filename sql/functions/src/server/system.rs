//! Session and system functions: version, user, schema, settings, sequences, UUIDs, sleep, snapshot
//! export, sizes, type names, NULL counts and encodings; constant results for features that Pontoon lacks.

use std::env::consts::{ARCH, OS};
use std::net::SocketAddr;

use num_traits::ToPrimitive;
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_types::array::ArrayValue;
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::context::catalog::CatalogFunction;
use pontoon_types::datum::Datum;
use pontoon_types::encoding::{self, Encoding};
use pontoon_types::errors::invalid_parameter;
use pontoon_types::numeric::Numeric;
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::registry::EvalContext;
use pontoon_types::{Representation, io};

fn version(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    let system = match OS {
        "linux" if cfg!(target_env = "musl") => "unknown-linux-musl",
        "linux" => "unknown-linux-gnu",
        "macos" => "apple-darwin",
        other => other,
    };
    let (release, bits) = (
        cx.setting("server_version").unwrap_or_default(),
        usize::BITS,
    );
    Ok(Datum::text(format!(
        "PostgreSQL {release} on {ARCH}-{system}, {bits}-bit"
    )))
}
fn current_user(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    cx.catalog()
        .describe(CatalogFunction::RoleName, &[Datum::Oid(cx.current_role())])
}
fn session_user(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    cx.catalog().describe(
        CatalogFunction::RoleName,
        &[Datum::Oid(cx.session()?.session_role())],
    )
}
fn temporary_schema(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    let schema = cx.catalog().schema_oid("pg_temp");
    Ok(Datum::Oid(schema.unwrap_or_default()))
}
fn current_database(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    Ok(Datum::text(cx.session()?.current_database()))
}
fn current_schema(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    Ok(cx
        .catalog()
        .search_path(false)
        .into_iter()
        .next()
        .map_or(Datum::Null, Datum::text))
}
fn current_schemas(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let items = cx
        .catalog()
        .search_path(a.bool(0)?)
        .into_iter()
        .map(Datum::text)
        .collect();
    Ok(Datum::Array(std::sync::Arc::new(ArrayValue::vector(
        Oid::NAME,
        items,
    ))))
}
fn backend_pid(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(cx.session()?.backend_pid()))
}
fn address(cx: &dyn EvalContext, end: Option<SocketAddr>) -> DatumResult {
    end.map_or(Ok(Datum::Null), |end| {
        io::input(
            &end.ip().to_canonical().to_string(),
            PgType::new(Oid::INET),
            cx,
        )
    })
}
fn port(end: Option<SocketAddr>) -> DatumResult {
    Ok(end.map_or(Datum::Null, |end| Datum::Int4(end.port().into())))
}
fn node_start(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    Ok(Datum::Timestamptz(cx.cluster()?.node_start_time()))
}

fn current_setting(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let name = a.text(0)?;
    match cx.setting(name) {
        Some(value) => Ok(Datum::text(value)),
        None if a.len() > 1 && a.bool(1)? => Ok(Datum::Null),
        None => Err(SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("unrecognized configuration parameter \"{name}\""),
        )),
    }
}
fn set_config(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.datum(0).is_null() {
        return Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "SET requires parameter name",
        ));
    }
    let value = a.datum(1).as_str();
    let local = a.datum(2).as_bool().unwrap_or(false);
    cx.session()?
        .set_setting(a.text(0)?, value, local)
        .map(Datum::text)
}

fn nextval(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    cx.sequences()?.sequence_next(a.oid(0)?).map(Datum::Int8)
}
fn currval(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    cx.sequences()?
        .sequence_current(Some(a.oid(0)?))
        .map(Datum::Int8)
}
fn lastval(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    cx.sequences()?.sequence_current(None).map(Datum::Int8)
}
fn setval(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let called = a.len() < 3 || a.bool(2)?;
    cx.sequences()?
        .sequence_set(a.oid(0)?, a.int(1)?, called)
        .map(Datum::Int8)
}

/// A version 4 UUID. It avoids the generator of `random()`, which is predictable and repeats after `setseed`.
fn random_uuid(_: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    let mut bytes: [u8; 16] = rand::random();
    if let Some(version) = bytes.get_mut(6) {
        *version = (*version & 0x0F) | 0x40;
    }
    if let Some(variant) = bytes.get_mut(8) {
        *variant = (*variant & 0x3F) | 0x80;
    }
    Ok(Datum::Uuid(bytes))
}

fn sleep(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let micros = match a.datum(0) {
        Datum::Interval(v) => v.total_micros().clamp(0, i128::from(i64::MAX)) as i64,
        Datum::Timestamptz(v) => v.saturating_sub(cx.clock().clock_time()).max(0),
        _ => (a.float(0)?.max(0.0) * 1_000_000.0) as i64,
    };
    cx.session()?.sleep(micros)?;
    Ok(Datum::void())
}

fn export_snapshot(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    cx.transaction()?.export_snapshot().map(Datum::text)
}

const UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];

fn size_pretty(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let size = a.numeric(0)?;
    let Some(mut value) = size
        .trunc(0)
        .unscaled()
        .to_i128()
        .filter(|_| size.is_finite())
    else {
        return Ok(Datum::text(format!("{size} PB")));
    };
    let mut unit = 0;
    if value.abs() < 10 * 1024 {
        return Ok(Datum::text(format!("{size} bytes")));
    }
    // From here `value` counts half units, so that the result rounds half away from zero, as in PostgreSQL.
    value /= 512;
    unit += 1;
    while value.abs() >= 20 * 1024 - 1 && unit < UNITS.len() - 1 {
        value /= 1024;
        unit += 1;
    }
    let rounded = if value < 0 {
        (value - 1) / 2
    } else {
        (value + 1) / 2
    };
    Ok(Datum::text(format!(
        "{rounded} {}",
        UNITS.get(unit).copied().unwrap_or("PB")
    )))
}
fn size_bytes(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let text = a.text(0)?;
    let bad = || invalid_parameter(format!("invalid size: \"{text}\""));
    let trimmed = text.trim();
    let split = trimmed
        .find(|c: char| c.is_ascii_alphabetic() && c != 'e' && c != 'E')
        .unwrap_or(trimmed.len());
    let (number, unit) = trimmed.split_at_checked(split).ok_or_else(bad)?;
    let factor: i64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" | "bytes" => 1,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        "tb" => 1 << 40,
        "pb" => 1 << 50,
        _ => {
            return Err(bad()
                .with_detail(format!("Invalid size unit: \"{}\".", unit.trim()))
                .with_hint(
                    "Valid units are \"bytes\", \"B\", \"kB\", \"MB\", \"GB\", \"TB\", and \"PB\".",
                ));
        }
    };
    let number = Numeric::parse(number.trim());
    let number = number.map_err(|error| match error.state {
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE => error,
        _ => bad(),
    })?;
    number
        .mul(&Numeric::from_i64(factor))?
        .to_i64()
        .map(Datum::Int8)
        .ok_or_else(|| pontoon_types::errors::out_of_range("bigint"))
}

fn typeof_(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let _ = cx;
    Ok(Datum::Oid(io::type_of(a.datum(0))))
}
fn format_type(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    if a.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let oid = a.oid(0)?;
    Ok(Datum::text(match a.datum(1).as_i64() {
        Some(typmod) => {
            pontoon_types::format_type::exact(PgType::with_typmod(oid, typmod as i32), cx.types())
        }
        None => pontoon_types::format_type::without_typmod(oid, cx.types()),
    }))
}

fn num_nulls(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(a.iter().filter(|v| v.is_null()).count() as i32))
}
fn num_nonnulls(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(a.iter().filter(|v| !v.is_null()).count() as i32))
}

fn encoding_name(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::text(
        encoding::numbered(a.int(0)?).map_or("", |(name, _)| name),
    ))
}
fn encoding_number(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(Datum::Int4(
        encoding::number_of(a.text(0)?).map_or(-1, |number| number as i32),
    ))
}
fn encoding_length(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(encoding::numbered(a.int(0)?).map_or(Datum::Null, |(_, bytes)| Datum::Int4(bytes)))
}
fn utf8(_: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    Ok(Datum::text("UTF8"))
}
fn no(_: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    Ok(Datum::Bool(false))
}
/// Warns and returns false, as PostgreSQL does when it cannot start a reload.
fn reload_configuration(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    let message = "the configuration is not reloaded";
    let hint = "A node reads its options when it starts. ALTER SYSTEM applies to new sessions without a reload.";
    let warning = SqlError::notice(Severity::Warning, SqlState::WARNING, message);
    cx.session()?.notice(warning.with_hint(hint));
    Ok(Datum::Bool(false))
}
fn null(_: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    Ok(Datum::Null)
}

/// The bytes of a value in a stored row, before compression.
fn column_size(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let mut out = Vec::new();
    Representation::of(io::type_of(a.datum(0))).append(a.datum(0), &mut out)?;
    Ok(Datum::Int4(out.len() as i32))
}
fn timeofday(cx: &dyn EvalContext, _: &[Datum]) -> DatumResult {
    let pattern = "Dy Mon DD HH24:MI:SS.US YYYY TZ";
    crate::datetime::timestamp_to_char(cx.clock().clock_time(), Some(cx.time_zone()), pattern)
        .map(Datum::text)
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(crate) const SCALARS: &[Scalar] = &[
    ("pgsql_version", version),
    ("current_user", current_user),
    ("session_user", session_user),
    ("current_database", current_database),
    ("current_schema", current_schema),
    ("current_schemas", current_schemas),
    ("pg_backend_pid", backend_pid),
    ("show_config_by_name", current_setting),
    ("show_config_by_name_missing_ok", current_setting),
    ("set_config_by_name", set_config),
    ("nextval_oid", nextval),
    ("currval_oid", currval),
    ("lastval", lastval),
    ("setval_oid", setval),
    ("setval3_oid", setval),
    ("gen_random_uuid", random_uuid),
    ("pg_export_snapshot", export_snapshot),
    ("pg_sleep", sleep),
    // `pg_sleep_for` and `pg_sleep_until`, which PostgreSQL defines in SQL, by OID.
    ("sql_3935", sleep),
    ("sql_3936", sleep),
    ("pg_size_pretty", size_pretty),
    ("pg_size_pretty_numeric", size_pretty),
    ("pg_size_bytes", size_bytes),
    ("pg_typeof", typeof_),
    ("format_type", format_type),
    ("pg_num_nulls", num_nulls),
    ("pg_num_nonnulls", num_nonnulls),
    ("PG_encoding_to_char", encoding_name),
    ("PG_char_to_encoding", encoding_number),
    ("pg_encoding_max_length_sql", encoding_length),
    ("getdatabaseencoding", utf8),
    ("pg_client_encoding", |cx, _| {
        Ok(Datum::text(
            cx.client_encoding().map_or("UTF8", Encoding::name),
        ))
    }),
    ("pg_is_in_recovery", no),
    ("pg_is_wal_replay_paused", no),
    ("pg_jit_available", no),
    ("pg_is_other_temp_schema", no),
    ("inet_client_addr", |cx, _| {
        address(cx, cx.session()?.endpoints().map(|ends| ends.client))
    }),
    ("inet_server_addr", |cx, _| {
        address(cx, cx.session()?.endpoints().map(|ends| ends.server))
    }),
    ("inet_client_port", |cx, _| {
        port(cx.session()?.endpoints().map(|ends| ends.client))
    }),
    ("inet_server_port", |cx, _| {
        port(cx.session()?.endpoints().map(|ends| ends.server))
    }),
    ("pg_postmaster_start_time", node_start),
    // As on a server that is no standby.
    ("pg_last_wal_receive_lsn", null),
    ("pg_last_wal_replay_lsn", null),
    ("pg_last_xact_replay_timestamp", null),
    ("pg_my_temp_schema", temporary_schema),
    ("timeofday", timeofday),
    ("pg_column_size", column_size),
    ("pg_column_compression", null),
    ("pg_reload_conf", reload_configuration),
    ("pg_current_logfile", null),
    ("pg_conf_load_time", node_start),
];
