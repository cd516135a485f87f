//! [`Point`], and the comparisons with a tolerance that all shapes use.

use pontoon_base::error::SqlError;

use crate::checked_float::CheckedFloat;
use crate::errors::float_overflow;
use crate::order::compare::float as float_order;

/// A result that can overflow or underflow.
pub type Computed<T> = Result<T, SqlError>;

/// Numbers that differ by no more than this are equal.
const TOLERANCE: f64 = 1e-6;

/// Comparisons within [`TOLERANCE`]. All are false for NaN.
pub mod fuzzy {
    use super::TOLERANCE;

    pub(in super::super) fn is_zero(a: f64) -> bool {
        a.abs() <= TOLERANCE
    }
    pub fn eq(a: f64, b: f64) -> bool {
        a == b || is_zero(a - b)
    }
    pub fn ne(a: f64, b: f64) -> bool {
        (a - b).abs() > TOLERANCE
    }
    pub fn lt(a: f64, b: f64) -> bool {
        a + TOLERANCE < b
    }
    pub fn le(a: f64, b: f64) -> bool {
        a <= b + TOLERANCE
    }
    pub fn gt(a: f64, b: f64) -> bool {
        lt(b, a)
    }
    pub fn ge(a: f64, b: f64) -> bool {
        le(b, a)
    }
}

/// Wraps the first operand of a formula, so that its operators check for overflow, underflow and division by
/// zero.
pub fn checked(value: f64) -> CheckedFloat {
    CheckedFloat::of(value)
}

/// The lesser and the greater number; NaN is the greatest.
pub(super) fn sorted(a: f64, b: f64) -> (f64, f64) {
    if float_order(a, b).is_gt() {
        (b, a)
    } else {
        (a, b)
    }
}

/// The length of the vector (x, y), without squaring the longer side.
pub(super) fn hypotenuse(x: f64, y: f64) -> Computed<f64> {
    if x.is_infinite() || y.is_infinite() {
        return Ok(f64::INFINITY);
    }
    let (short, long) = sorted(x.abs(), y.abs());
    if short == 0.0 {
        return Ok(long);
    }
    let ratio = short / long;
    let length = long * (1.0 + ratio * ratio).sqrt();
    if length.is_infinite() {
        Err(float_overflow())
    } else {
        Ok(length)
    }
}

#[derive(Clone, Copy)]
pub struct Point {
    pub x: f64,
    pub y: f64,
}

impl Point {
    pub(super) fn of(x: CheckedFloat, y: CheckedFloat) -> Computed<Self> {
        Ok(Self {
            x: x.value()?,
            y: y.value()?,
        })
    }

    /// Whether the points are equal within the tolerance; exactly equal if any coordinate is NaN.
    pub fn is_same(self, other: Self) -> bool {
        are_same(&[(self.x, other.x), (self.y, other.y)])
            .unwrap_or(fuzzy::eq(self.x, other.x) && fuzzy::eq(self.y, other.y))
    }

    pub fn distance(self, other: Self) -> Computed<f64> {
        self.minus(other)?.length()
    }

    /// The distance from the origin.
    pub fn length(self) -> Computed<f64> {
        hypotenuse(self.x, self.y)
    }

    pub fn slope(self, other: Self) -> Computed<f64> {
        match (fuzzy::eq(self.x, other.x), fuzzy::eq(self.y, other.y)) {
            (true, _) => Ok(f64::INFINITY),
            (_, true) => Ok(0.0),
            _ => ((checked(self.y) - other.y) / (checked(self.x) - other.x)).value(),
        }
    }

    /// The slope at a right angle to [`Self::slope`].
    pub fn normal_slope(self, other: Self) -> Computed<f64> {
        match (fuzzy::eq(self.x, other.x), fuzzy::eq(self.y, other.y)) {
            (true, _) => Ok(0.0),
            (_, true) => Ok(f64::INFINITY),
            _ => ((checked(self.x) - other.x) / (checked(other.y) - self.y)).value(),
        }
    }

    pub fn midpoint(self, other: Self) -> Computed<Self> {
        let Self { x, y } = self.plus(other)?;
        Self::of(checked(x) / 2.0, checked(y) / 2.0)
    }

    pub fn plus(self, other: Self) -> Computed<Self> {
        Self::of(checked(self.x) + other.x, checked(self.y) + other.y)
    }

    pub fn minus(self, other: Self) -> Computed<Self> {
        Self::of(checked(self.x) - other.x, checked(self.y) - other.y)
    }

    /// The product as complex numbers: a rotation and a scaling.
    pub fn times(self, other: Self) -> Computed<Self> {
        let (x, y) = (checked(self.x), checked(self.y));
        Self::of(x * other.x - y * other.y, x * other.y + y * other.x)
    }

    /// The quotient as complex numbers.
    pub fn over(self, other: Self) -> Computed<Self> {
        let (x, y) = (checked(self.x), checked(self.y));
        let norm = (checked(other.x) * other.x + checked(other.y) * other.y).value()?;
        Self::of(
            (x * other.x + y * other.y) / norm,
            (y * other.x - x * other.y) / norm,
        )
    }
}

/// Whether the two numbers of each pair are exactly equal, where NaN equals NaN. `None` if no number is NaN:
/// the caller then compares with the tolerance.
pub(super) fn are_same(pairs: &[(f64, f64)]) -> Option<bool> {
    let has_nan = pairs.iter().any(|(a, b)| a.is_nan() || b.is_nan());
    has_nan.then(|| pairs.iter().all(|(a, b)| float_order(*a, *b).is_eq()))
}

/// The point of a shape that is closest to another shape.
#[derive(Clone, Copy)]
pub struct Closest {
    pub point: Point,
    pub distance: f64,
}

impl Closest {
    /// The shapes meet at the point.
    pub(super) fn touching(point: Point) -> Self {
        Self {
            point,
            distance: 0.0,
        }
    }

    /// The one with the smaller distance; `self` on a tie.
    pub(super) fn or_closer(self, other: Self) -> Self {
        if float_order(other.distance, self.distance).is_lt() {
            other
        } else {
            self
        }
    }

    /// `None` if the distance is not a number.
    pub fn defined_point(self) -> Option<Point> {
        (!self.distance.is_nan()).then_some(self.point)
    }
}
