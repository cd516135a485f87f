//! Enum types: their values, input and output.
//!
//! A value is held and stored as a *key*: bytes that sort in the enum's order. The catalog maps keys to labels,
//! so adding or renaming a value rewrites no row.
//!
//! Invariant: a key never changes and never ends in a zero byte, so a new one fits before or after any other.

use pontoon_base::error::{SqlError, SqlState};
use serde::{Deserialize, Serialize};

use super::user::{TypeDefinition, UserTypes};
use crate::body::DatumResult;
use crate::format_type;
use crate::oid::{Oid, PgType};
use crate::other::OtherValue;

const LABEL_BYTES_MAX: usize = 63;

/// One value of an enum.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EnumValue {
    /// Its row in pg_enum.
    pub oid: Oid,
    pub label: String,
    pub key: Vec<u8>,
    /// `pg_enum.enumsortorder`, for display only: comparisons use `key`.
    pub sort_order: f32,
}

/// The values of an enum, in order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EnumValues(Vec<EnumValue>);

/// A short key above `low` and below `high`. An empty `low` or an absent `high` is no bound.
fn key_between(low: &[u8], mut high: Option<&[u8]>) -> Vec<u8> {
    let mut key = Vec::new();
    loop {
        let digit = |bound: &[u8]| bound.get(key.len()).copied().unwrap_or(0);
        let (lower, upper) = (digit(low), high.map(digit));
        // Most values are appended, so without an upper bound step by one, which leaves the most short keys.
        let next = upper.map_or(lower.saturating_add(1), |upper| lower.midpoint(upper));
        key.push(next);
        if next > lower {
            return key;
        }
        high = high.filter(|_| upper == Some(lower));
    }
}

impl EnumValues {
    pub fn all(&self) -> &[EnumValue] {
        &self.0
    }

    /// The position of a label.
    pub fn position(&self, label: &str) -> Result<usize, SqlError> {
        let found = self.0.iter().position(|value| value.label == label);
        found.ok_or_else(|| {
            let message = format!("\"{label}\" is not an existing enum label");
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })
    }

    /// Checks that a label is valid and unused.
    pub fn check_new(&self, label: &str) -> Result<(), SqlError> {
        if label.len() > LABEL_BYTES_MAX {
            let message = format!("invalid enum label \"{label}\"");
            let detail = format!("Labels must be {LABEL_BYTES_MAX} bytes or less.");
            return Err(SqlError::new(SqlState::INVALID_NAME, message).with_detail(detail));
        }
        if self.position(label).is_ok() {
            let message = format!("enum label \"{label}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Ok(())
    }

    /// Inserts a label that has passed [`Self::check_new`].
    pub fn insert(&mut self, position: usize, oid: Oid, label: &str) {
        let low = position.checked_sub(1).and_then(|at| self.0.get(at));
        let high = self.0.get(position);
        let sort_order = match (low, high) {
            (Some(low), Some(high)) => low.sort_order.midpoint(high.sort_order),
            (Some(low), None) => low.sort_order + 1.0,
            (None, Some(high)) => high.sort_order - 1.0,
            (None, None) => 1.0,
        };
        let key = key_between(low.map_or(&[], |low| &low.key), high.map(|high| &*high.key));
        let label = label.to_owned();
        self.0.insert(
            position,
            EnumValue {
                oid,
                label,
                key,
                sort_order,
            },
        );
        // Renumber once repeated midpoints exhaust the precision of `f32` and two sort orders are equal.
        if !self.0.is_sorted_by(|a, b| a.sort_order < b.sort_order) {
            for (number, value) in (1_u32..).zip(&mut self.0) {
                value.sort_order = number as f32;
            }
        }
    }

    pub fn rename(&mut self, old: &str, new: &str) -> Result<(), SqlError> {
        let position = self.position(old)?;
        self.check_new(new)?;
        if let Some(value) = self.0.get_mut(position) {
            new.clone_into(&mut value.label);
        }
        Ok(())
    }
}

pub fn values(ty: Oid, types: &dyn UserTypes) -> &[EnumValue] {
    match types.user_type(ty).map(|ty| &ty.definition) {
        Some(TypeDefinition::Enum(values)) => values.all(),
        _ => &[],
    }
}

/// The value with that label. The label is both the text and the binary format.
pub(crate) fn input(label: &str, ty: Oid, types: &dyn UserTypes) -> DatumResult {
    let found = values(ty, types).iter().find(|value| value.label == label);
    found
        .map(|value| OtherValue::datum(ty, &value.key))
        .ok_or_else(|| {
            let ty = format_type(PgType::new(ty), types);
            let message = format!("invalid input value for enum {ty}: \"{label}\"");
            SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
        })
}

/// The label of a value; `None` if its type was dropped.
pub(crate) fn label<'a>(value: &OtherValue, types: &'a dyn UserTypes) -> Option<&'a str> {
    let values = values(value.ty(), types);
    let found = values.binary_search_by_key(&value.bytes(), |known| &known.key);
    Some(&values.get(found.ok()?)?.label)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_and_sort_orders_follow_the_positions(
            positions in prop::collection::vec(prop_oneof![0..3_usize, 0..2_000_usize], 0..700),
        ) {
            let mut values = EnumValues::default();
            for position in positions {
                values.insert(position.min(values.0.len()), Oid::INVALID, "");
            }
            prop_assert!(values.0.is_sorted_by(|a, b| a.key < b.key && a.sort_order < b.sort_order));
            prop_assert!(values.0.iter().all(|value| value.key.last() > Some(&0)));
        }
    }
}
