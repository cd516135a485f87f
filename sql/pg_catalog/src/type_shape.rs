//! How information_schema describes a type: its name, length and precision.

use pontoon_types::context::catalog::TypeProperty;
use pontoon_types::registry::registry;
use pontoon_types::{Datum, NoUserTypes, Oid, PgType, format_type};

use crate::row::NULL;

/// What information_schema derives from a type and its modifier.
pub(crate) struct Shape {
    pub(crate) data_type: String,
    pub(crate) length: Datum,
    /// `character_octet_length`.
    pub(crate) octets: Datum,
    pub(crate) precision: Datum,
    pub(crate) radix: Datum,
    pub(crate) scale: Datum,
    /// `datetime_precision`.
    pub(crate) datetime: Datum,
}

pub(crate) fn shape(ty: PgType) -> Shape {
    let info = registry().type_info(ty.oid);
    let array = info.is_some_and(|i| i.category == 'A');
    let mut s = Shape {
        data_type: match info {
            _ if array => "ARRAY".to_owned(),
            Some(i) if ty.oid.defining_object().is_none() => i.sql_name.to_owned(),
            _ => "USER-DEFINED".to_owned(),
        },
        length: NULL,
        octets: NULL,
        precision: NULL,
        radix: NULL,
        scale: NULL,
        datetime: NULL,
    };
    match ty.oid {
        Oid::TEXT => s.octets = Datum::Int4(1 << 30),
        Oid::VARCHAR | Oid::BPCHAR if ty.typmod >= 4 => {
            s.length = Datum::Int4(ty.typmod - 4);
            s.octets = Datum::Int4((ty.typmod - 4).saturating_mul(4));
        }
        Oid::VARCHAR | Oid::BPCHAR => s.octets = Datum::Int4(1 << 30),
        Oid::BIT | Oid::VARBIT if ty.typmod >= 0 => s.length = Datum::Int4(ty.typmod),
        Oid::INT2 => {
            (s.precision, s.radix, s.scale) = (Datum::Int4(16), Datum::Int4(2), Datum::Int4(0))
        }
        Oid::INT4 => {
            (s.precision, s.radix, s.scale) = (Datum::Int4(32), Datum::Int4(2), Datum::Int4(0))
        }
        Oid::INT8 => {
            (s.precision, s.radix, s.scale) = (Datum::Int4(64), Datum::Int4(2), Datum::Int4(0))
        }
        Oid::FLOAT4 => (s.precision, s.radix) = (Datum::Int4(24), Datum::Int4(2)),
        Oid::FLOAT8 => (s.precision, s.radix) = (Datum::Int4(53), Datum::Int4(2)),
        Oid::NUMERIC => {
            s.radix = Datum::Int4(10);
            if ty.typmod >= 4 {
                let packed = ty.typmod - 4;
                s.precision = Datum::Int4(packed >> 16 & 0xffff);
                // The scale is an 11-bit two's complement number.
                s.scale = Datum::Int4(((packed & 0x7ff) ^ 1024) - 1024);
            }
        }
        Oid::DATE => s.datetime = Datum::Int4(0),
        Oid::TIME | Oid::TIMETZ | Oid::TIMESTAMP | Oid::TIMESTAMPTZ => {
            s.datetime = Datum::Int4(if ty.typmod < 0 { 6 } else { ty.typmod });
        }
        Oid::INTERVAL => {
            let precision = ty.typmod & 0xffff;
            s.datetime = Datum::Int4(if ty.typmod < 0 || precision == 0xffff {
                6
            } else {
                precision
            });
        }
        _ => {}
    }
    s
}

/// Evaluates one of the functions `_pg_*`, which take a type and its modifier, or a column's rows of pg_attribute
/// and pg_type.
pub(crate) fn type_property(function: TypeProperty, args: &[Datum]) -> Option<Datum> {
    let field = |at: usize, table, name| {
        let position = crate::find("pg_catalog", table)?
            .columns
            .iter()
            .position(|(own, _)| *own == name)?;
        match args.get(at)? {
            Datum::Record(fields) => fields.get(position).map(|(_, value)| value.clone()),
            _ => None,
        }
    };
    let of_base = |own, of_domain| match field(1, "pg_type", "typtype")?.as_str()? {
        "d" => field(1, "pg_type", of_domain),
        _ => field(0, "pg_attribute", own),
    };
    let ty = match (function, args) {
        (TypeProperty::BaseType, _) => {
            return of_base("atttypid", "typbasetype")
                .filter(|found| matches!(found, Datum::Oid(_)));
        }
        (TypeProperty::BaseTypmod, _) => {
            return of_base("atttypmod", "typtypmod")
                .filter(|found| matches!(found, Datum::Int4(_)));
        }
        (_, [Datum::Oid(oid), Datum::Int4(typmod)]) => PgType::with_typmod(*oid, *typmod),
        _ => return None,
    };
    Some(match function {
        TypeProperty::CharMaxLength => shape(ty).length,
        TypeProperty::CharOctetLength => shape(ty).octets,
        TypeProperty::NumericPrecision => shape(ty).precision,
        TypeProperty::NumericPrecisionRadix => shape(ty).radix,
        TypeProperty::NumericScale => shape(ty).scale,
        TypeProperty::DatetimePrecision => shape(ty).datetime,
        TypeProperty::BaseType | TypeProperty::BaseTypmod => return None,
        TypeProperty::IntervalType => Datum::text(
            format_type(ty, &NoUserTypes)
                .strip_prefix("interval ")?
                .to_uppercase(),
        ),
    })
}
