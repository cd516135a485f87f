//! PostgreSQL's order of two values of one type, with NULLs last, and a test for identical values.

use std::cmp::Ordering;

use pontoon_base::error::SqlError;

use crate::array::ArrayValue;
use crate::datetime::{DATE_INFINITY, DATE_NEG_INFINITY, DAY, INFINITY, NEG_INFINITY};
use crate::datum::Datum;
use crate::geometry::is_geometric;
use crate::kinds::snapshot::{PG_SNAPSHOT, TXID_SNAPSHOT};
use crate::oid::Oid;
use crate::registry::{EvalContext, Function, registry};
use crate::{json, search};

/// Whether a type has no order and no equality by which its values could be sorted, grouped or made a key.
/// Unlike in PostgreSQL, `json[]` has both, for compatibility with earlier releases of Pontoon.
pub fn is_unordered(ty: Oid) -> bool {
    let element = registry().element_of(ty).unwrap_or(ty);
    ty == Oid::JSON
        || matches!(
            element,
            Oid::JSONPATH | Oid::XML | TXID_SNAPSHOT | PG_SNAPSHOT
        )
        || is_geometric(element)
}

/// PostgreSQL's order of floats: NaN is the greatest and equal to itself, -0 equals 0.
pub(crate) fn float(a: f64, b: f64) -> Ordering {
    match a.partial_cmp(&b) {
        Some(order) => order,
        None => a.is_nan().cmp(&b.is_nan()),
    }
}

/// PostgreSQL's order. Integers of different widths compare by value, as do floats of different widths. Any
/// other pair of different types has an arbitrary but total order.
pub fn compare(a: &Datum, b: &Datum) -> Ordering {
    use Datum as D;
    match (a, b) {
        (D::Null, D::Null) => Ordering::Equal,
        (D::Null, _) => Ordering::Greater,
        (_, D::Null) => Ordering::Less,
        (D::Bool(a), D::Bool(b)) => a.cmp(b),
        (D::Float4(a), D::Float4(b)) => float(f64::from(*a), f64::from(*b)),
        (D::Float8(a), D::Float8(b)) => float(*a, *b),
        (D::Float4(a), D::Float8(b)) => float(f64::from(*a), *b),
        (D::Float8(a), D::Float4(b)) => float(*a, f64::from(*b)),
        (D::Numeric(a), D::Numeric(b)) => a.cmp(b),
        (D::Text(a), D::Text(b)) => a.as_bytes().cmp(b.as_bytes()),
        (D::Json(a), D::Json(b)) => json::compare_text(a, b),
        (D::Bytea(a), D::Bytea(b)) => a.cmp(b),
        (D::Date(a), D::Date(b)) => a.cmp(b),
        (D::Time(a), D::Time(b)) => a.cmp(b),
        (D::TimeTz(a, za), D::TimeTz(b, zb)) => {
            let utc = |t: i64, z: i32| t - i64::from(z) * 1_000_000;
            utc(*a, *za).cmp(&utc(*b, *zb)).then(zb.cmp(za))
        }
        (D::Timestamp(a), D::Timestamp(b)) | (D::Timestamptz(a), D::Timestamptz(b)) => a.cmp(b),
        (D::Interval(a), D::Interval(b)) => a.total_micros().cmp(&b.total_micros()),
        (D::Uuid(a), D::Uuid(b)) => a.cmp(b),
        (D::Other(a), D::Other(b)) => a.compared_bytes().cmp(b.compared_bytes()),
        (D::Array(a), D::Array(b)) => arrays(a, b),
        (D::Record(a), D::Record(b)) => a
            .iter()
            .zip(b.iter())
            .map(|((ty, a), (_, b))| compare_as(*ty, a, b))
            .find(|o| o.is_ne())
            .unwrap_or_else(|| a.len().cmp(&b.len())),
        _ => match (a.as_i64(), b.as_i64()) {
            (Some(a), Some(b)) => a.cmp(&b),
            _ => rank(a).cmp(&rank(b)),
        },
    }
}

/// [`compare`] for values of a known type. It differs for `bpchar` and the types of text search, whose datums are
/// texts.
pub fn compare_as(ty: Oid, a: &Datum, b: &Datum) -> Ordering {
    let key = |text| {
        let mut key = Vec::new();
        search::append_key(text, ty, &mut key);
        key
    };
    match (a, b) {
        (Datum::Text(a), Datum::Text(b)) if search::has_key(ty) => key(a).cmp(&key(b)),
        (Datum::Text(a), Datum::Text(b)) if ty == Oid::BPCHAR => {
            a.trim_end_matches(' ').cmp(b.trim_end_matches(' '))
        }
        _ => compare(a, b),
    }
}

/// Whether two values are indistinguishable in any output or computation.
pub fn are_identical(a: &Datum, b: &Datum) -> bool {
    match (a, b) {
        (Datum::Null, Datum::Null) => true,
        (Datum::Bool(x), Datum::Bool(y)) => x == y,
        (Datum::Int2(x), Datum::Int2(y)) => x == y,
        (Datum::Int4(x), Datum::Int4(y)) | (Datum::Date(x), Datum::Date(y)) => x == y,
        (Datum::Int8(x), Datum::Int8(y))
        | (Datum::Time(x), Datum::Time(y))
        | (Datum::Timestamp(x), Datum::Timestamp(y))
        | (Datum::Timestamptz(x), Datum::Timestamptz(y)) => x == y,
        (Datum::Float4(x), Datum::Float4(y)) => x.to_bits() == y.to_bits(),
        (Datum::Float8(x), Datum::Float8(y)) => x.to_bits() == y.to_bits(),
        (Datum::Numeric(x), Datum::Numeric(y)) => x.to_bytes() == y.to_bytes(),
        (Datum::Text(x), Datum::Text(y)) | (Datum::Json(x), Datum::Json(y)) => x == y,
        (Datum::Array(x), Datum::Array(y)) => {
            x.element == y.element
                && x.dims == y.dims
                && x.items.len() == y.items.len()
                && x.items
                    .iter()
                    .zip(&y.items)
                    .all(|(x, y)| are_identical(x, y))
        }
        (Datum::Record(x), Datum::Record(y)) => {
            let same = |((t, x), (u, y)): (&(_, Datum), &(_, Datum))| t == u && are_identical(x, y);
            x.len() == y.len() && x.iter().zip(y.iter()).all(same)
        }
        (Datum::Uuid(x), Datum::Uuid(y)) => x == y,
        (Datum::Bytea(x), Datum::Bytea(y)) => x == y,
        // The `Debug` output of the remaining variants is lossless.
        _ => {
            std::mem::discriminant(a) == std::mem::discriminant(b)
                && format!("{a:?}") == format!("{b:?}")
        }
    }
}

/// Elements first, then their number, then the shape.
fn arrays(a: &ArrayValue, b: &ArrayValue) -> Ordering {
    a.items
        .iter()
        .zip(b.items.iter())
        .map(|(x, y)| compare_as(a.element, x, y))
        .find(|o| o.is_ne())
        .unwrap_or_else(|| a.items.len().cmp(&b.items.len()))
        .then_with(|| a.dims.len().cmp(&b.dims.len()))
        .then_with(|| a.dims.cmp(&b.dims))
}

/// The position of a type in the arbitrary order between different types.
fn rank(value: &Datum) -> u8 {
    match value {
        Datum::Null => 255,
        Datum::Bool(_) => 0,
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) | Datum::Oid(_) => 1,
        Datum::Float4(_) | Datum::Float8(_) => 2,
        Datum::Numeric(_) => 3,
        Datum::Text(_) => 4,
        Datum::Json(_) => 5,
        Datum::Bytea(_) => 6,
        Datum::Date(_) => 7,
        Datum::Time(_) => 8,
        Datum::TimeTz(..) => 9,
        Datum::Timestamp(_) => 10,
        Datum::Timestamptz(_) => 11,
        Datum::Interval(_) => 12,
        Datum::Uuid(_) => 13,
        Datum::Array(_) => 14,
        Datum::Record(_) => 15,
        Datum::Other(_) => 16,
    }
}

/// Order of an operator's operands; dates, timestamps and timestamptzs compare with each other.
pub fn compare_operands(a: &Datum, b: &Datum, cx: &dyn EvalContext) -> Ordering {
    match (a, b) {
        (Datum::Date(_), Datum::Timestamp(_) | Datum::Timestamptz(_))
        | (Datum::Timestamp(_), Datum::Date(_) | Datum::Timestamptz(_))
        | (Datum::Timestamptz(_), Datum::Date(_) | Datum::Timestamp(_)) => {
            let zoned = matches!(a, Datum::Timestamptz(_)) || matches!(b, Datum::Timestamptz(_));
            instant(cx, a, zoned).cmp(&instant(cx, b, zoned))
        }
        _ => compare(a, b),
    }
}

/// The order of two fields in a comparison of rows, whose `operator` is for that pair of fields.
pub fn compare_fields(
    operator: &Function,
    a: &Datum,
    b: &Datum,
    cx: &dyn EvalContext,
) -> Result<Ordering, SqlError> {
    match operator.args {
        [ty, ..] if is_unordered(*ty) => Err(SqlError::unsupported(
            "a row comparison of a type without an order",
        )),
        [ty, ..] if search::has_key(*ty) || *ty == Oid::BPCHAR => Ok(compare_as(*ty, a, b)),
        _ => Ok(compare_operands(a, b, cx)),
    }
}

/// A date or timestamp as microseconds since 1970. `zoned` means that one operand is a timestamptz, so local
/// values are converted from the session time zone to UTC.
fn instant(cx: &dyn EvalContext, value: &Datum, zoned: bool) -> i128 {
    let local = match value {
        // A finite date can exceed `INFINITY` in microseconds, so infinity needs a larger value.
        Datum::Date(DATE_INFINITY) | Datum::Timestamp(INFINITY) | Datum::Timestamptz(INFINITY) => {
            return i128::MAX;
        }
        Datum::Date(DATE_NEG_INFINITY) => return i128::from(NEG_INFINITY),
        Datum::Date(v) => i128::from(*v) * i128::from(DAY),
        Datum::Timestamptz(v) => return i128::from(*v),
        Datum::Timestamp(v) => i128::from(*v),
        _ => return 0,
    };
    match i64::try_from(local) {
        Ok(micros) if zoned && micros != NEG_INFINITY => {
            local - i128::from(cx.time_zone().offset_of_local(micros)) * 1_000_000
        }
        _ => local,
    }
}
