//! Constructors for the values of catalog rows.

use std::sync::Arc;

use pontoon_types::{ArrayValue, Datum, Oid};

/// A row.
pub(crate) type Row = Vec<Datum>;

/// NULL.
pub(crate) const NULL: Datum = Datum::Null;

/// A text, or NULL.
pub(crate) fn text_or_null(s: Option<impl Into<Arc<str>>>) -> Datum {
    s.map_or(NULL, Datum::text)
}

/// An OID given as a number, such as one that PostgreSQL assigns: 10 is the role `postgres`.
pub(crate) fn fixed_oid(oid: u32) -> Datum {
    Datum::Oid(Oid(oid))
}

/// OID 0, PostgreSQL's `InvalidOid`: no object.
pub(crate) const INVALID_OID: Datum = Datum::Oid(Oid::INVALID);

/// A count, size or id as int8.
pub(crate) fn number(value: u64) -> Datum {
    Datum::Int8(i64::try_from(value).unwrap_or(i64::MAX))
}

/// A count as int4.
pub(crate) fn count_int4(value: usize) -> Datum {
    Datum::Int4(i32::try_from(value).unwrap_or(i32::MAX))
}

/// A count as int2.
pub(crate) fn count_int2(value: usize) -> Datum {
    Datum::Int2(i16::try_from(value).unwrap_or(i16::MAX))
}

/// `YES` or `NO` of information_schema.
pub(crate) fn yes_or_no(value: bool) -> Datum {
    Datum::text(if value { "YES" } else { "NO" })
}

/// A one-dimensional array.
pub(crate) fn array(element: Oid, items: Vec<Datum>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::vector(element, items)))
}

/// int2[].
pub(crate) fn int2s(items: impl IntoIterator<Item = i16>) -> Datum {
    array(Oid::INT2, items.into_iter().map(Datum::Int2).collect())
}

/// An int2vector or oidvector: lower bound 0.
pub(crate) fn vector(element: Oid, items: Vec<Datum>) -> Datum {
    let dims = vec![(i32::try_from(items.len()).unwrap_or(0), 0)];
    Datum::Array(Arc::new(ArrayValue {
        element,
        dims,
        items,
    }))
}
