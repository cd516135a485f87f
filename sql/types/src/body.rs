//! Support for function implementations: typed argument access and the entry types of the tables
//! that register them.
//!
//! The registry checks types before a body is called, so a value of another type is an internal error.

use std::sync::Arc;

use pontoon_base::error::SqlError;

use crate::array::ArrayValue;
use crate::datum::{Datum, Interval};
use crate::errors::wrong_argument;
use crate::numeric::Numeric;
use crate::oid::Oid;
use crate::registry::{ScalarFn, SetFn, VectorFn};

/// A scalar function's name in `pg_proc.prosrc` and its implementation (its *body*).
pub type Scalar = (&'static str, ScalarFn);
/// A set-returning function's `prosrc`, its body, and its named result columns, if any.
pub type SetReturning = (&'static str, SetFn, &'static [(&'static str, Oid)]);
/// A function's `prosrc` and its kernel: an implementation on whole Arrow columns.
pub type Vector = (&'static str, VectorFn);

/// What a body returns.
pub type DatumResult = Result<Datum, SqlError>;

/// A one-dimensional array.
pub fn array_of(element: Oid, items: impl Iterator<Item = Datum>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::vector(element, items.collect())))
}

/// Typed access to arguments.
pub trait Args {
    /// The value; NULL beyond the end.
    fn datum(&self, i: usize) -> &Datum;
    /// An integer of any width.
    fn int(&self, i: usize) -> Result<i64, SqlError>;
    /// An integer that must fit 32 bits.
    fn int4(&self, i: usize) -> Result<i32, SqlError>;
    /// A float of any width.
    fn float(&self, i: usize) -> Result<f64, SqlError>;
    /// A numeric; integers become numerics.
    fn numeric(&self, i: usize) -> Result<Numeric, SqlError>;
    /// A text.
    fn text(&self, i: usize) -> Result<&str, SqlError>;
    /// A value of a type such as `ltree`, whose stored bytes are its text.
    fn stored_text(&self, i: usize) -> Result<&str, SqlError>;
    /// Bytes.
    fn bytes(&self, i: usize) -> Result<&[u8], SqlError>;
    /// A boolean.
    fn bool(&self, i: usize) -> Result<bool, SqlError>;
    /// An array.
    fn array(&self, i: usize) -> Result<&Arc<ArrayValue>, SqlError>;
    /// An interval.
    fn interval(&self, i: usize) -> Result<Interval, SqlError>;
    /// A date as days since 1970, a timestamp as microseconds since 1970, or a time as microseconds since
    /// midnight, without the offset of a timetz.
    fn temporal(&self, i: usize) -> Result<i64, SqlError>;
    /// An oid.
    fn oid(&self, i: usize) -> Result<Oid, SqlError>;
}

static NULL: Datum = Datum::Null;

impl Args for [Datum] {
    fn datum(&self, i: usize) -> &Datum {
        self.get(i).unwrap_or(&NULL)
    }
    fn int(&self, i: usize) -> Result<i64, SqlError> {
        self.datum(i)
            .as_i64()
            .ok_or_else(|| wrong_argument("integer function"))
    }
    fn int4(&self, i: usize) -> Result<i32, SqlError> {
        i32::try_from(self.int(i)?).map_err(|_| wrong_argument("int4 function"))
    }
    fn float(&self, i: usize) -> Result<f64, SqlError> {
        match self.datum(i) {
            Datum::Float8(v) => Ok(*v),
            Datum::Float4(v) => Ok(f64::from(*v)),
            _ => Err(wrong_argument("float function")),
        }
    }
    fn numeric(&self, i: usize) -> Result<Numeric, SqlError> {
        match self.datum(i) {
            Datum::Numeric(v) => Ok(v.clone()),
            other => other
                .as_i64()
                .map(Numeric::from_i64)
                .ok_or_else(|| wrong_argument("numeric function")),
        }
    }
    fn text(&self, i: usize) -> Result<&str, SqlError> {
        self.datum(i)
            .as_str()
            .ok_or_else(|| wrong_argument("text function"))
    }
    fn stored_text(&self, i: usize) -> Result<&str, SqlError> {
        match self.datum(i) {
            Datum::Other(value) if let Ok(text) = str::from_utf8(value.bytes()) => Ok(text),
            _ => Err(wrong_argument("function of an extension")),
        }
    }
    fn bytes(&self, i: usize) -> Result<&[u8], SqlError> {
        match self.datum(i) {
            Datum::Bytea(v) => Ok(v),
            _ => Err(wrong_argument("bytea function")),
        }
    }
    fn bool(&self, i: usize) -> Result<bool, SqlError> {
        self.datum(i)
            .as_bool()
            .ok_or_else(|| wrong_argument("boolean function"))
    }
    fn array(&self, i: usize) -> Result<&Arc<ArrayValue>, SqlError> {
        match self.datum(i) {
            Datum::Array(v) => Ok(v),
            _ => Err(wrong_argument("array function")),
        }
    }
    fn interval(&self, i: usize) -> Result<Interval, SqlError> {
        match self.datum(i) {
            Datum::Interval(v) => Ok(*v),
            _ => Err(wrong_argument("interval function")),
        }
    }
    fn temporal(&self, i: usize) -> Result<i64, SqlError> {
        match self.datum(i) {
            Datum::Date(v) => Ok(i64::from(*v)),
            Datum::Time(v) | Datum::Timestamp(v) | Datum::Timestamptz(v) | Datum::TimeTz(v, _) => {
                Ok(*v)
            }
            _ => Err(wrong_argument("date/time function")),
        }
    }
    fn oid(&self, i: usize) -> Result<Oid, SqlError> {
        match self.datum(i) {
            Datum::Oid(v) => Ok(*v),
            other => other
                .as_i64()
                .and_then(|v| u32::try_from(v).ok())
                .map(Oid)
                .ok_or_else(|| wrong_argument("oid function")),
        }
    }
}
