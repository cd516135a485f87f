//! [`CheckedFloat`]: `float8` arithmetic with PostgreSQL's errors, for formulas of several operations.

use std::ops::{Add, Div, Mul, Sub};

use pontoon_base::error::SqlError;

use crate::errors::{division_by_zero, float_overflow, float_underflow};

/// The result of a formula, or its first error.
#[derive(Clone, Copy)]
pub struct CheckedFloat(Result<f64, fn() -> SqlError>);

impl CheckedFloat {
    pub fn of(value: f64) -> Self {
        Self(Ok(value))
    }

    pub fn value(self) -> Result<f64, SqlError> {
        self.0.map_err(|error| error())
    }

    /// Applies `operator`. An infinite result of finite operands is an overflow. A zero result is an underflow
    /// unless `exact_zero` holds for the operands.
    fn combine(
        self,
        other: Self,
        operator: fn(f64, f64) -> f64,
        exact_zero: fn(f64, f64) -> bool,
    ) -> Self {
        Self(match (self.0, other.0) {
            (Ok(a), Ok(b)) => match operator(a, b) {
                result if result.is_infinite() && a.is_finite() && b.is_finite() => {
                    Err(float_overflow)
                }
                result if result == 0.0 && !exact_zero(a, b) => Err(float_underflow),
                result => Ok(result),
            },
            (Err(error), _) | (_, Err(error)) => Err(error),
        })
    }
}

impl From<f64> for CheckedFloat {
    fn from(value: f64) -> Self {
        Self::of(value)
    }
}

impl<T: Into<Self>> Add<T> for CheckedFloat {
    type Output = Self;
    fn add(self, other: T) -> Self {
        self.combine(other.into(), f64::add, |_, _| true)
    }
}

impl<T: Into<Self>> Sub<T> for CheckedFloat {
    type Output = Self;
    fn sub(self, other: T) -> Self {
        self.combine(other.into(), f64::sub, |_, _| true)
    }
}

impl<T: Into<Self>> Mul<T> for CheckedFloat {
    type Output = Self;
    fn mul(self, other: T) -> Self {
        self.combine(other.into(), f64::mul, |a, b| a == 0.0 || b == 0.0)
    }
}

impl<T: Into<Self>> Div<T> for CheckedFloat {
    type Output = Self;
    fn div(self, other: T) -> Self {
        let other = other.into();
        match (self.0, other.0) {
            (Ok(a), Ok(b)) if b == 0.0 && !a.is_nan() => Self(Err(division_by_zero)),
            _ => self.combine(other, f64::div, |a, b| a == 0.0 || b.is_infinite()),
        }
    }
}
