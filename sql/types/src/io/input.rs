//! Text input: parses a text into a value. Type modifiers are applied by [`crate::typmod`].

use pontoon_base::error::SqlError;

use super::scalar::{parse_bool, parse_bytea, parse_float, parse_integer, parse_uuid};
use crate::datum::Datum;
use crate::defined::{composite, enumeration};
use crate::io::array_io;
use crate::kinds::money::MONEY;
use crate::locale::check_monetary;
use crate::numeric::Numeric;
use crate::oid::{Oid, PgType};
use crate::registry::{EvalContext, registry};
use crate::xml::{self, XmlForm};
use crate::{RangeType, TypeOps, datetime, json, regclass, search};

/// The value of a text; `22P02`, `22007`, `22003` ... with PostgreSQL's wording.
pub fn input(text: &str, ty: PgType, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
    let int = |name: &str, min: i64, max: i64| parse_integer(text, name, min, max);
    Ok(match ty.oid {
        Oid::TEXT
        | Oid::VARCHAR
        | Oid::UNKNOWN
        | Oid::CSTRING
        | Oid::PG_NODE_TREE
        | Oid::REFCURSOR
        | Oid::ACLITEM => Datum::text(text),
        Oid::BPCHAR if ty.has_blanks() => Datum::text(text),
        Oid::BPCHAR => Datum::text(text.trim_end_matches(' ')),
        Oid::XML => xml::parse(text, XmlForm::of_session(cx))?,
        Oid::NAME => Datum::text(name(text)),
        Oid::CHAR => Datum::text(single_char(text)),
        Oid::INT2 => Datum::Int2(int("smallint", i64::from(i16::MIN), i64::from(i16::MAX))? as i16),
        Oid::INT4 => Datum::Int4(int("integer", i64::from(i32::MIN), i64::from(i32::MAX))? as i32),
        Oid::INT8 => Datum::Int8(int("bigint", i64::MIN, i64::MAX)?),
        Oid::OID => Datum::Oid(Oid(
            int("oid", i64::from(i32::MIN), i64::from(u32::MAX))? as u32
        )),
        Oid::XID | Oid::CID => Datum::Oid(Oid(
            int("xid", i64::from(i32::MIN), i64::from(u32::MAX))? as u32,
        )),
        Oid::BOOL => Datum::Bool(parse_bool(text)?),
        Oid::FLOAT4 => Datum::Float4(parse_float(text, "real")? as f32),
        Oid::FLOAT8 => Datum::Float8(parse_float(text, "double precision")?),
        Oid::NUMERIC => Datum::Numeric(Numeric::parse(text)?),
        Oid::BYTEA => Datum::Bytea(parse_bytea(text)?.into()),
        Oid::UUID => Datum::Uuid(parse_uuid(text)?),
        Oid::JSON => {
            json::parse_structure(text)?;
            Datum::Json(text.into())
        }
        Oid::JSONB => Datum::Json(json::parse_value(text)?.to_text().into()),
        Oid::DATE => Datum::Date(datetime::parse_date(text, cx)?),
        Oid::TIME => Datum::Time(datetime::parse_time(text, cx)?),
        Oid::TIMETZ => {
            let (micros, offset) = datetime::parse_timetz(text, cx)?;
            Datum::TimeTz(micros, offset)
        }
        Oid::TIMESTAMP => Datum::Timestamp(datetime::parse_timestamp(text, cx)?),
        Oid::TIMESTAMPTZ => Datum::Timestamptz(datetime::parse_timestamptz(text, cx)?),
        Oid::INTERVAL => {
            let range = crate::typmod::interval_range(ty.typmod);
            Datum::Interval(match cx.interval_style() {
                datetime::IntervalStyle::Standard => {
                    datetime::parse_standard_interval(text, range)?
                }
                _ => datetime::parse_interval(text, range)?,
            })
        }
        Oid::REGCLASS
        | Oid::REGTYPE
        | Oid::REGPROC
        | Oid::REGPROCEDURE
        | Oid::REGNAMESPACE
        | Oid::REGCONFIG
        | Oid::REGDICTIONARY
        | Oid::REGCOLLATION
        | Oid::REGROLE
        | Oid::REGOPER
        | Oid::REGOPERATOR => regclass::input(text, ty.oid, cx)?,
        Oid::INT2VECTOR | Oid::OIDVECTOR => array_io::parse_vector(text, ty.oid, cx)?,
        Oid::TSVECTOR => search::Vector::parse(text)?.value(),
        Oid::TSQUERY => search::parse_query(text, None)?,
        Oid::MONEY => check_monetary(cx).and_then(|()| (MONEY.input)(text))?,
        Oid::VOID => Datum::void(),
        other if other.is_composite() => composite::input(text, other, cx)?,
        other if other.is_enum() => enumeration::input(text, other, cx.types())?,
        other if let Some(ops) = TypeOps::of(other) => (ops.input)(text)?,
        other if let Some(types) = RangeType::of(other) => types.input(text, other, cx)?,
        other => match registry().type_info(other) {
            Some(info) if info.category == 'A' || other == Oid::RECORD_ARRAY => {
                array_io::parse(text, &info, ty.typmod, cx)?
            }
            Some(info) if info.kind == 'p' => {
                return Err(SqlError::new(
                    pontoon_base::error::SqlState::FEATURE_NOT_SUPPORTED,
                    format!("cannot accept a value of type {}", info.sql_name),
                ));
            }
            _ => {
                crate::errors::check_type_exists(other)?;
                return Err(SqlError::unsupported(format!("input of type {}", other.0)));
            }
        },
    })
}

/// Truncates a text to the 63 bytes of the type `name`.
pub(crate) fn name(text: &str) -> &str {
    let mut end = text.len().min(63);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or("")
}

/// The one byte of a "char" (a character beyond ASCII stays whole).
pub(crate) fn single_char(text: &str) -> String {
    text.chars().next().map_or_else(String::new, String::from)
}
