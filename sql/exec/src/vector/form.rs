//! [`Form`]: the representations of a column in which Arrow compares its values as PostgreSQL does.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use arrow::compute::{cast, prep_null_mask_filter};
use arrow::datatypes::{DataType, Float32Type, Float64Type};
use pontoon_base::error::SqlError;
use pontoon_plan::node::JoinKey;
use pontoon_types::arrow::{arrow_type, datum_at};
use pontoon_types::column_builder::BytesBuilder;
use pontoon_types::order::sort_key;
use pontoon_types::{Datum, Oid, PgType, numeric};
use serde::{Deserialize, Serialize};

use crate::error::from_arrow;

/// The output representation of an expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Form {
    /// The values.
    Plain,
    /// Each value encoded as bytes that compare as the value does in PostgreSQL.
    SortKey,
    /// Integers as int8.
    Widened,
    /// Booleans with NULL turned into false, for filters.
    Mask,
    /// One spelling for equal values: numerics without trailing zeros, floats without -0 and with one NaN.
    Normalized,
}

impl Form {
    /// The form in which Arrow orders the values of a type.
    pub fn for_order(ty: PgType) -> Self {
        match ty.oid {
            Oid::FLOAT4 | Oid::FLOAT8 => Self::Normalized,
            _ if sort_key::needs_key(ty.oid) || ty.has_blanks() => Self::SortKey,
            _ => Self::Plain,
        }
    }

    /// The form in which equal values of a type have equal bytes.
    pub fn for_equality(ty: PgType) -> Self {
        if ty.oid == Oid::NUMERIC {
            Self::Normalized
        } else {
            Self::for_order(ty)
        }
    }

    /// [`Self::for_equality`] for both sides of a join.
    pub fn for_join(key: &JoinKey) -> Self {
        let (left, right) = (key.left.ty(), key.right.ty());
        match Self::for_equality(left) {
            _ if left.oid != right.oid && is_integer(left.oid) && is_integer(right.oid) => {
                Self::Widened
            }
            form if form == Self::for_equality(right)
                && arrow_type(left.oid) == arrow_type(right.oid) =>
            {
                form
            }
            _ => Self::SortKey,
        }
    }

    /// The Arrow type of values of type `oid` in this form.
    pub(crate) fn data_type(self, oid: Oid) -> DataType {
        match self {
            Self::Plain | Self::Normalized => arrow_type(oid),
            Self::SortKey => DataType::Binary,
            Self::Widened => DataType::Int64,
            Self::Mask => DataType::Boolean,
        }
    }

    /// Converts values of type `oid`.
    pub(crate) fn apply(self, values: ArrayRef, oid: Oid) -> Result<ArrayRef, SqlError> {
        match self {
            Self::Plain => Ok(values),
            Self::SortKey => sort_keys(&values, oid),
            Self::Widened => cast(&values, &DataType::Int64).map_err(from_arrow),
            Self::Mask => Ok(Arc::new(mask_of(booleans(&values)?))),
            Self::Normalized => match values.as_binary_view_opt() {
                Some(numerics) => numeric::normalized(numerics),
                None => Ok(canonical_floats(&values)),
            },
        }
    }
}

pub(super) fn is_integer(oid: Oid) -> bool {
    matches!(oid, Oid::INT2 | Oid::INT4 | Oid::INT8)
}

pub(super) fn booleans(array: &ArrayRef) -> Result<&BooleanArray, SqlError> {
    array
        .as_boolean_opt()
        .ok_or_else(|| SqlError::internal("a condition is not boolean"))
}

/// The truths with false for NULL.
pub(super) fn mask_of(truths: &BooleanArray) -> BooleanArray {
    match truths.null_count() {
        0 => truths.clone(),
        _ => prep_null_mask_filter(truths),
    }
}

fn sort_keys(values: &ArrayRef, oid: Oid) -> Result<ArrayRef, SqlError> {
    let (mut out, mut bytes) = (BytesBuilder::new(values.len()), Vec::new());
    for row in 0..values.len() {
        match datum_at(values.as_ref(), row, oid) {
            Datum::Null => out.push(None)?,
            value => {
                bytes.clear();
                sort_key::append(&value, oid, &mut bytes);
                out.push(Some(&bytes))?;
            }
        }
    }
    out.finish()
}

/// In PostgreSQL -0 equals 0 and every NaN is the largest value; Arrow orders both by their sign.
pub(super) fn canonical_floats(array: &ArrayRef) -> ArrayRef {
    // Adding zero turns -0 into +0.
    if let Some(floats) = array.as_primitive_opt::<Float64Type>() {
        Arc::new(
            floats.unary::<_, Float64Type>(|v| if v.is_nan() { f64::NAN.abs() } else { v + 0.0 }),
        )
    } else if let Some(floats) = array.as_primitive_opt::<Float32Type>() {
        Arc::new(
            floats.unary::<_, Float32Type>(|v| if v.is_nan() { f32::NAN.abs() } else { v + 0.0 }),
        )
    } else {
        Arc::clone(array)
    }
}
