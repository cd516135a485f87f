//! Numerics in Arrow columns. A column is a `BinaryView`: 16 bytes for each value, which hold up to 12 bytes inline.
//!
//! ```text
//! short: length 12 | 0, 0 | scale, 2 bytes | unscaled, 8 bytes        little endian
//! other: the full form of `bytes`, whose first byte is never 0
//! ```
//! Each value has its own scale, so declared and undeclared columns, and any expression over them, share one
//! type. Kernels compute on [`ShortNumeric`] and use [`Numeric`] for the values and results that do not fit it.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryViewArray, NullBufferBuilder, make_view};
use arrow::buffer::{Buffer, NullBuffer};
use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;

use super::value::{MAX_SCALE, Numeric};
use crate::column_builder::column_too_large;
use crate::io::row_format::damaged;

/// The bytes that a view holds inline.
const INLINE_BYTES: usize = 12;
/// The bits of a view that identify the short form: the length and the two zeros.
const FORM_MASK: u128 = (1 << 48) - 1;

/// The powers of ten that fit 64 bits.
const POWERS: [i64; 19] = {
    let (mut powers, mut at) = ([1; 19], 1);
    #[expect(clippy::indexing_slicing, reason = "evaluated by the compiler")]
    while at < powers.len() {
        powers[at] = powers[at - 1] * 10;
        at += 1;
    }
    powers
};

/// `unscaled / 10^scale`. An operation returns `None` if its result does not fit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShortNumeric {
    /// The digits as an integer.
    pub unscaled: i64,
    /// Digits after the point.
    pub scale: u16,
}

impl ShortNumeric {
    /// An integer.
    #[inline]
    pub fn integer(unscaled: i64) -> Self {
        Self { unscaled, scale: 0 }
    }

    /// The value of a view in the short form.
    #[inline]
    pub fn of_view(view: u128) -> Option<Self> {
        (view & FORM_MASK == INLINE_BYTES as u128).then_some(Self {
            unscaled: (view >> 64) as i64,
            scale: (view >> 48) as u16,
        })
    }

    #[inline]
    fn view(self) -> u128 {
        u128::from(self.unscaled.cast_unsigned()) << 64
            | u128::from(self.scale) << 48
            | INLINE_BYTES as u128
    }

    /// The same value, if it fits.
    #[inline]
    pub fn of(value: &Numeric) -> Option<Self> {
        match value {
            Numeric::Small { unscaled, scale } => Some(Self {
                unscaled: i64::try_from(*unscaled).ok()?,
                scale: *scale,
            }),
            _ => None,
        }
    }

    /// `self * 10^digits`, unscaled.
    #[inline]
    pub(super) fn shifted(unscaled: i64, digits: usize) -> Option<i64> {
        unscaled.checked_mul(*POWERS.get(digits)?)
    }

    /// The digits of both values at the larger scale, and that scale.
    #[inline]
    fn aligned(self, other: Self) -> Option<(i64, i64, u16)> {
        let digits = usize::from(self.scale.abs_diff(other.scale));
        Some(match self.scale.cmp(&other.scale) {
            Ordering::Equal => (self.unscaled, other.unscaled, self.scale),
            Ordering::Less => (
                Self::shifted(self.unscaled, digits)?,
                other.unscaled,
                other.scale,
            ),
            Ordering::Greater => (
                self.unscaled,
                Self::shifted(other.unscaled, digits)?,
                self.scale,
            ),
        })
    }

    /// `self + other`
    #[inline]
    pub fn checked_add(self, other: Self) -> Option<Self> {
        let (a, b, scale) = self.aligned(other)?;
        Some(Self {
            unscaled: a.checked_add(b)?,
            scale,
        })
    }

    /// `self - other`
    #[inline]
    pub fn checked_sub(self, other: Self) -> Option<Self> {
        let (a, b, scale) = self.aligned(other)?;
        Some(Self {
            unscaled: a.checked_sub(b)?,
            scale,
        })
    }

    /// `self * other`
    #[inline]
    pub fn checked_mul(self, other: Self) -> Option<Self> {
        let scale = self
            .scale
            .checked_add(other.scale)
            .filter(|scale| u32::from(*scale) <= MAX_SCALE)?;
        Some(Self {
            unscaled: self.unscaled.checked_mul(other.unscaled)?,
            scale,
        })
    }

    /// The order of the values.
    #[inline]
    pub fn checked_cmp(self, other: Self) -> Option<Ordering> {
        self.aligned(other).map(|(a, b, _)| a.cmp(&b))
    }

    /// The value without trailing zeros after the point.
    #[inline]
    fn normalized(mut self) -> Self {
        while self.scale > 0 && self.unscaled % 10 == 0 {
            (self.unscaled, self.scale) = (self.unscaled / 10, self.scale - 1);
        }
        self
    }
}

impl From<ShortNumeric> for Numeric {
    #[inline]
    fn from(short: ShortNumeric) -> Self {
        Self::new(i128::from(short.unscaled), short.scale)
    }
}

/// The value at a row; `None` for NULL.
#[inline]
pub fn numeric_at(column: &BinaryViewArray, row: usize) -> Option<Numeric> {
    let view = column.views().get(row).filter(|_| column.is_valid(row))?;
    match ShortNumeric::of_view(*view) {
        Some(short) => Some(short.into()),
        None => Numeric::from_bytes(column.value(row)),
    }
}

/// An operand of a kernel: a value for each row, or one for all.
#[derive(Clone, Copy)]
pub struct NumericOperand<'a> {
    column: &'a BinaryViewArray,
    views: &'a [u128],
    /// Turns a row number into an index: 0 for a column of one value.
    row_mask: usize,
}

impl<'a> NumericOperand<'a> {
    /// A column of one row stands for all rows.
    pub fn new(column: &'a BinaryViewArray) -> Self {
        Self {
            column,
            views: column.views(),
            row_mask: if column.len() == 1 { 0 } else { usize::MAX },
        }
    }

    /// The value of a row, if it is short. For NULL the result is arbitrary.
    #[inline]
    pub fn short(self, row: usize) -> Option<ShortNumeric> {
        ShortNumeric::of_view(*self.views.get(row & self.row_mask)?)
    }

    /// The value of a row; `None` for NULL.
    pub fn value(self, row: usize) -> Option<Numeric> {
        numeric_at(self.column, row & self.row_mask)
    }
}

/// Builds a column of numerics.
pub struct NumericBuilder {
    views: Vec<u128>,
    /// The rows that are NULL.
    nulls: Vec<usize>,
    /// The full forms that do not fit a view.
    long: Vec<u8>,
}

impl NumericBuilder {
    /// An empty column with capacity for `rows` rows.
    pub fn new(rows: usize) -> Self {
        Self {
            views: Vec::with_capacity(rows),
            nulls: Vec::new(),
            long: Vec::new(),
        }
    }

    /// Appends a short value.
    #[inline]
    pub fn push_short(&mut self, value: ShortNumeric) {
        self.views.push(value.view());
    }

    /// Appends a value, or NULL. A value that fits the short form gets it.
    ///
    /// # Errors
    /// `53200` when the column gets too large.
    pub fn push(&mut self, value: Option<&Numeric>) -> Result<(), SqlError> {
        let Some(value) = value else {
            self.nulls.push(self.views.len());
            self.views.push(0);
            return Ok(());
        };
        if let Some(short) = ShortNumeric::of(value) {
            self.push_short(short);
            return Ok(());
        }
        let start = self.long.len();
        let offset = i32::try_from(start).map_err(|_| column_too_large(start))?;
        value.append_bytes(&mut self.long);
        let bytes = self.long.get(start..).unwrap_or_default();
        memory_limit::track_allocation(bytes.len())?;
        self.views.push(make_view(bytes, 0, offset.cast_unsigned()));
        if bytes.len() <= INLINE_BYTES {
            self.long.truncate(start);
        }
        Ok(())
    }

    /// Appends a value in the form of stored rows, or NULL.
    #[inline]
    pub fn push_stored(&mut self, bytes: Option<&[u8]>) -> Result<(), SqlError> {
        match bytes.and_then(ShortNumeric::of_bytes) {
            Some(short) => self.push_short(short),
            None => self.push(
                bytes
                    .map(|bytes| Numeric::from_bytes(bytes).ok_or_else(damaged))
                    .transpose()?
                    .as_ref(),
            )?,
        }
        Ok(())
    }

    /// The column.
    pub fn finish(self) -> Result<ArrayRef, SqlError> {
        self.finish_with(None)
    }

    /// The column, in which the rows of `nulls` are NULL too.
    pub fn finish_with(self, nulls: Option<&NullBuffer>) -> Result<ArrayRef, SqlError> {
        let mut own = NullBufferBuilder::new(self.views.len());
        for row in self.nulls {
            own.append_n_non_nulls(row - own.len());
            own.append_null();
        }
        own.append_n_non_nulls(self.views.len() - own.len());
        let buffers = Vec::from_iter((!self.long.is_empty()).then(|| Buffer::from_vec(self.long)));
        let column = BinaryViewArray::try_new(
            self.views.into(),
            buffers,
            NullBuffer::union(own.finish().as_ref(), nulls),
        );
        Ok(Arc::new(column.map_err(SqlError::internal)?))
    }
}

/// The values without trailing zeros, so that equal ones have equal bytes.
pub fn normalized(column: &BinaryViewArray) -> Result<ArrayRef, SqlError> {
    let mut built = NumericBuilder::new(column.len());
    for (row, view) in column.views().iter().enumerate() {
        match ShortNumeric::of_view(*view) {
            Some(short) => built.push_short(short.normalized()),
            None => built.push(
                numeric_at(column, row)
                    .map(|value| value.normalized())
                    .as_ref(),
            )?,
        }
    }
    built.finish_with(column.nulls())
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use proptest::prelude::*;

    use super::*;

    fn number() -> impl Strategy<Value = Numeric> {
        let digits = prop_oneof![
            (-1_000..1_000_i128),
            any::<i64>().prop_map(i128::from),
            any::<i128>(),
            (-20..20_i128, 0..36_u32).prop_map(|(n, zeros)| n * 10_i128.pow(zeros)),
            (-2..2_i128).prop_map(|n| i128::from(i64::MAX) + n),
            (-2..2_i128).prop_map(|n| i128::from(i64::MIN) + n),
        ];
        prop_oneof![
            20 => (digits, 0..24_u16).prop_map(|(digits, scale)| Numeric::new(digits, scale)),
            1 => prop_oneof![Just(Numeric::NaN), Just(Numeric::PosInfinity), Just(Numeric::NegInfinity)],
        ]
    }

    proptest! {
        #[test]
        fn a_column_keeps_values_and_scales(values in prop::collection::vec(prop::option::of(number()), 0..20)) {
            let (mut direct, mut stored) = (NumericBuilder::new(0), NumericBuilder::new(0));
            for value in &values {
                direct.push(value.as_ref()).unwrap();
                stored.push_stored(value.as_ref().map(Numeric::to_bytes).as_deref()).unwrap();
            }
            let (direct, stored) = (direct.finish().unwrap(), stored.finish().unwrap());
            prop_assert_eq!(&direct, &stored);
            let keys = normalized(direct.as_binary_view()).unwrap();
            let keys = Vec::from_iter(keys.as_binary_view().iter());
            for (row, value) in values.iter().enumerate() {
                let read = numeric_at(direct.as_binary_view(), row);
                prop_assert_eq!(read.map(|v| v.to_string()), value.as_ref().map(|v| v.to_string()));
                for (other, key) in values.iter().zip(&keys) {
                    prop_assert_eq!(value == other, keys[row] == *key);
                }
            }
        }

        #[test]
        fn short_arithmetic_is_that_of_numeric(a in number(), b in number()) {
            if let (Some(x), Some(y)) = (ShortNumeric::of(&a), ShortNumeric::of(&b)) {
                for (short, exact) in [(x.checked_add(y), a.add(&b)), (x.checked_sub(y), a.sub(&b)), (x.checked_mul(y), a.mul(&b))] {
                    prop_assert!(short.is_none_or(|short| Numeric::from(short).to_string() == exact.unwrap().to_string()));
                }
                prop_assert!(x.checked_cmp(y).is_none_or(|order| order == a.cmp(&b)));
            }
        }
    }
}
