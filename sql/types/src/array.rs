//! Array values (element type, dimensions with lower bounds, elements in row-major order) and their size
//! limits. Also the self-describing byte encoding of arrays, records and the values in them.

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;

use crate::datum::Datum;
use crate::oid::Oid;
use crate::other::OtherValue;
use crate::record::RecordValue;
use crate::registry::registry;

/// Maximum bytes of the elements of an array, or of the fields of a row value.
const ITEMS_BYTES_MAX: usize = 1 << 30;
/// Maximum number of elements in the result of `array_fill`.
pub const ARRAY_FILL_ITEMS_MAX: i64 = (ITEMS_BYTES_MAX / size_of::<Datum>()) as i64;

/// Checks the total size of the items of a new array or record. Items may share one large value in memory,
/// which is copied per item when the whole is stored, compared or sent.
///
/// # Errors
/// `54000` beyond PostgreSQL's limit; those of [`memory_limit::track_allocation`].
pub fn check_items<'a>(items: impl IntoIterator<Item = &'a Datum>) -> Result<(), SqlError> {
    let mut bytes = 0;
    for item in items {
        bytes += item.memory();
        if bytes > ITEMS_BYTES_MAX {
            let most = memory_limit::TEXT_BYTES_MAX;
            let message = format!("array size exceeds the maximum allowed ({most})");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
    }
    memory_limit::track_allocation(bytes)
}

/// Refuses more dimensions than PostgreSQL's arrays have.
pub fn check_dimensions(count: usize) -> Result<(), SqlError> {
    const DIMENSIONS_MAX: usize = 6;
    if count <= DIMENSIONS_MAX {
        return Ok(());
    }
    let message = format!(
        "number of array dimensions ({count}) exceeds the maximum allowed ({DIMENSIONS_MAX})"
    );
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

/// Refuses a dimension whose end does not fit 32 bits. Each of `dims` is a length and a lower bound.
pub fn check_bounds(dims: &[(i32, i32)]) -> Result<(), SqlError> {
    for (length, lower) in dims {
        if lower.checked_add(*length).is_none() {
            let message = format!("array lower bound is too large: {lower}");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
    }
    Ok(())
}

/// An array of up to six dimensions.
#[derive(Clone, Debug)]
pub struct ArrayValue {
    /// Type of the elements.
    pub element: Oid,
    /// Length and lower bound of each dimension; empty for the empty array.
    pub dims: Vec<(i32, i32)>,
    /// Elements in row-major order.
    pub items: Vec<Datum>,
}

impl ArrayValue {
    /// A one-dimensional array with lower bound 1.
    pub fn vector(element: Oid, items: Vec<Datum>) -> Self {
        let dims = match i32::try_from(items.len()) {
            Ok(0) | Err(_) => Vec::new(),
            Ok(n) => vec![(n, 1)],
        };
        Self {
            element,
            dims,
            items,
        }
    }
}

impl ArrayValue {
    /// The empty array.
    pub fn empty(element: Oid) -> Self {
        Self {
            element,
            dims: Vec::new(),
            items: Vec::new(),
        }
    }

    /// `ARRAY[...]` of arrays: one more dimension. NULL counts as an empty array.
    pub fn stacked(element: Oid, parts: &[Datum]) -> Result<Self, SqlError> {
        let (mut out, inner) = (Self::empty(element), parts.first().map_or(&[][..], dims_of));
        for part in parts {
            if dims_of(part) != inner {
                let message =
                    "multidimensional arrays must have array expressions with matching dimensions";
                return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
            }
            if let Datum::Array(part) = part {
                out.items.extend(part.items.iter().cloned());
            }
        }
        if !inner.is_empty() {
            check_dimensions(inner.len() + 1)?;
            out.dims
                .push((i32::try_from(parts.len()).unwrap_or(i32::MAX), 1));
            out.dims.extend(inner);
        }
        Ok(out)
    }

    /// `array_agg` and `ARRAY(SELECT ...)` of values of type `ty`. Arrays get one more dimension.
    pub fn collected(ty: Oid, values: Vec<Datum>) -> Result<Self, SqlError> {
        check_items(&values)?;
        let is_array = registry().type_info(ty).is_some_and(|t| t.category == 'A');
        let Some(element) = registry().element_of(ty).filter(|_| is_array) else {
            return Ok(Self::vector(ty, values));
        };
        let first = values.first().map_or(&[][..], dims_of);
        for value in &values {
            let (state, what) = match value {
                Datum::Null => (SqlState::NULL_VALUE_NOT_ALLOWED, "null arrays"),
                _ if first.is_empty() => (SqlState::ARRAY_SUBSCRIPT_ERROR, "empty arrays"),
                _ if dims_of(value) == first => continue,
                _ => (
                    SqlState::ARRAY_SUBSCRIPT_ERROR,
                    "arrays of different dimensionality",
                ),
            };
            return Err(SqlError::new(state, format!("cannot accumulate {what}")));
        }
        Self::stacked(element, &values)
    }

    /// The element type of the array type `ty`, or else `self.element`. `ty` takes precedence because a
    /// function that builds an all-NULL array cannot infer `element` from the values.
    pub(crate) fn element_type(&self, ty: Oid) -> Oid {
        registry().element_of(ty).unwrap_or(self.element)
    }

    /// Encodes the array for Arrow columns and stored rows.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(16 + self.items.len() * 8);
        write_array(self, &mut out);
        out
    }

    /// Reads [`Self::to_bytes`].
    pub fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        read_array(&mut bytes, 0)
    }
}

/// The dimensions of an array; none for NULL.
fn dims_of(value: &Datum) -> &[(i32, i32)] {
    match value {
        Datum::Array(array) => &array.dims,
        _ => &[],
    }
}

/// Maximum recursion depth of decoding. Each nested record or array adds two.
const DEPTH_MAX: usize = 64;

fn write_array(array: &ArrayValue, out: &mut Vec<u8>) {
    out.extend_from_slice(&array.element.0.to_be_bytes());
    out.push(array.dims.len() as u8);
    for (length, lower) in &array.dims {
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&lower.to_be_bytes());
    }
    out.extend_from_slice(&(array.items.len() as u32).to_be_bytes());
    for item in &array.items {
        write_datum(item, out);
    }
}

fn read_array(from: &mut &[u8], depth: usize) -> Option<ArrayValue> {
    if depth > DEPTH_MAX {
        return None;
    }
    let element = Oid(u32::from_be_bytes(take(from)?));
    let [dims] = take::<1>(from)?;
    let dims = (0..dims)
        .map(|_| {
            Some((
                i32::from_be_bytes(take(from)?),
                i32::from_be_bytes(take(from)?),
            ))
        })
        .collect::<Option<Vec<_>>>()?;
    let count = u32::from_be_bytes(take(from)?);
    let items = (0..count)
        .map(|_| read_datum(from, depth + 1))
        .collect::<Option<Vec<_>>>()?;
    Some(ArrayValue {
        element,
        dims,
        items,
    })
}

fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = from.split_first_chunk::<N>()?;
    *from = rest;
    Some(*head)
}

fn take_slice<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_be_bytes(take(from)?) as usize;
    let (head, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some(head)
}

fn write_slice(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Appends a value of any type in a self-describing encoding.
pub fn write_datum(value: &Datum, out: &mut Vec<u8>) {
    let mut fixed = |tag: u8, bytes: &[u8]| {
        out.push(tag);
        out.extend_from_slice(bytes);
    };
    match value {
        Datum::Null => fixed(0, &[]),
        Datum::Bool(v) => fixed(1, &[u8::from(*v)]),
        Datum::Int2(v) => fixed(2, &v.to_be_bytes()),
        Datum::Int4(v) => fixed(3, &v.to_be_bytes()),
        Datum::Int8(v) => fixed(4, &v.to_be_bytes()),
        Datum::Oid(v) => fixed(5, &v.0.to_be_bytes()),
        Datum::Float4(v) => fixed(6, &v.to_be_bytes()),
        Datum::Float8(v) => fixed(7, &v.to_be_bytes()),
        Datum::Numeric(v) => write_slice(8, &v.to_bytes(), out),
        Datum::Text(v) => write_slice(9, v.as_bytes(), out),
        Datum::Json(v) => write_slice(10, v.as_bytes(), out),
        Datum::Bytea(v) => write_slice(11, v, out),
        Datum::Date(v) => fixed(12, &v.to_be_bytes()),
        Datum::Time(v) => fixed(13, &v.to_be_bytes()),
        Datum::TimeTz(v, zone) => {
            fixed(14, &v.to_be_bytes());
            out.extend_from_slice(&zone.to_be_bytes());
        }
        Datum::Timestamp(v) => fixed(15, &v.to_be_bytes()),
        Datum::Timestamptz(v) => fixed(16, &v.to_be_bytes()),
        Datum::Interval(v) => fixed(17, &v.to_bytes()),
        Datum::Uuid(v) => fixed(18, v),
        Datum::Array(v) => {
            out.push(19);
            write_array(v, out);
        }
        Datum::Record(fields) => {
            out.push(20);
            write_record(fields, out);
        }
        Datum::Other(v) => {
            write_slice(21, v.bytes(), out);
            out.extend_from_slice(&v.ty().0.to_be_bytes());
        }
    }
}

/// Appends the fields of a record. Its column names or its composite type come first, as one extra field.
pub fn write_record(record: &RecordValue, out: &mut Vec<u8>) {
    let header = record.header();
    let count = record.len() + usize::from(header.is_some());
    out.extend_from_slice(&(count as u32).to_be_bytes());
    for (ty, value) in header.iter().chain(record.iter()) {
        out.extend_from_slice(&ty.0.to_be_bytes());
        write_datum(value, out);
    }
}

/// Reads [`write_record`].
pub fn read_record(from: &mut &[u8]) -> Option<Datum> {
    read_fields(from, 0)
}

fn read_fields(from: &mut &[u8], depth: usize) -> Option<Datum> {
    let count = u32::from_be_bytes(take(from)?);
    let fields = (0..count)
        .map(|_| {
            Some((
                Oid(u32::from_be_bytes(take(from)?)),
                read_datum(from, depth + 1)?,
            ))
        })
        .collect::<Option<Vec<_>>>()?;
    Some(Datum::record(fields))
}

/// Decodes the output of [`write_datum`]; `None` if it is malformed or nested too deeply. `depth` is the
/// recursion depth so far.
pub fn read_datum(from: &mut &[u8], depth: usize) -> Option<Datum> {
    if depth > DEPTH_MAX {
        return None;
    }
    let text = |from: &mut &[u8]| Some(std::str::from_utf8(take_slice(from)?).ok()?.to_owned());
    let [tag] = take::<1>(from)?;
    Some(match tag {
        0 => Datum::Null,
        1 => Datum::Bool(take::<1>(from)? != [0]),
        2 => Datum::Int2(i16::from_be_bytes(take(from)?)),
        3 => Datum::Int4(i32::from_be_bytes(take(from)?)),
        4 => Datum::Int8(i64::from_be_bytes(take(from)?)),
        5 => Datum::Oid(Oid(u32::from_be_bytes(take(from)?))),
        6 => Datum::Float4(f32::from_be_bytes(take(from)?)),
        7 => Datum::Float8(f64::from_be_bytes(take(from)?)),
        8 => Datum::Numeric(crate::Numeric::from_bytes(take_slice(from)?)?),
        9 => Datum::text(text(from)?),
        10 => Datum::Json(text(from)?.into()),
        11 => Datum::Bytea(bytes::Bytes::copy_from_slice(take_slice(from)?)),
        12 => Datum::Date(i32::from_be_bytes(take(from)?)),
        13 => Datum::Time(i64::from_be_bytes(take(from)?)),
        14 => Datum::TimeTz(
            i64::from_be_bytes(take(from)?),
            i32::from_be_bytes(take(from)?),
        ),
        15 => Datum::Timestamp(i64::from_be_bytes(take(from)?)),
        16 => Datum::Timestamptz(i64::from_be_bytes(take(from)?)),
        17 => Datum::Interval(crate::Interval::from_bytes(&take::<16>(from)?)?),
        18 => Datum::Uuid(take(from)?),
        19 => Datum::Array(std::sync::Arc::new(read_array(from, depth + 1)?)),
        20 => read_fields(from, depth + 1)?,
        21 => {
            let bytes = take_slice(from)?;
            OtherValue::stored(Oid(u32::from_be_bytes(take(from)?)), bytes)?
        }
        _ => return None,
    })
}
