//! [`Line`] and [`Segment`]: where they meet, and their closest points.

use super::point::{Closest, Computed, Point, are_same, checked, fuzzy, hypotenuse};

/// The points with `a * x + b * y + c = 0`.
#[derive(Clone, Copy)]
pub struct Line {
    pub(super) a: f64,
    pub(super) b: f64,
    pub c: f64,
}

/// The message for coefficients that describe no line.
pub(super) const NO_DIRECTION: &str = "invalid line specification: A and B cannot both be zero";
/// The message for two points that describe no line.
pub const SAME_POINTS: &str = "invalid line specification: must be two distinct points";

/// Turns -0 into 0.
fn unsigned_zero(value: f64) -> f64 {
    value + 0.0
}

impl Line {
    pub(super) fn through(point: Point, slope: f64) -> Computed<Self> {
        let (a, b, c) = match slope {
            _ if slope.is_infinite() => (-1.0, 0.0, point.x),
            0.0 => (0.0, -1.0, point.y),
            _ => {
                let intercept = (checked(point.y) - checked(slope) * point.x).value()?;
                (slope, -1.0, unsigned_zero(intercept))
            }
        };
        Ok(Self { a, b, c })
    }

    pub fn is_horizontal(self) -> bool {
        fuzzy::is_zero(self.a)
    }

    pub fn is_vertical(self) -> bool {
        fuzzy::is_zero(self.b)
    }

    /// Whether the coefficients describe a line: `a` and `b` are not both zero.
    pub(super) fn has_direction(self) -> bool {
        !(self.is_horizontal() && self.is_vertical())
    }

    pub fn slope(self) -> Computed<f64> {
        match (self.is_horizontal(), self.is_vertical()) {
            (true, _) => Ok(0.0),
            (_, true) => Ok(f64::INFINITY),
            _ => (checked(self.a) / -self.b).value(),
        }
    }

    fn normal_slope(self) -> Computed<f64> {
        match (self.is_horizontal(), self.is_vertical()) {
            (true, _) => Ok(f64::INFINITY),
            (_, true) => Ok(0.0),
            _ => (checked(self.b) / self.a).value(),
        }
    }

    pub fn is_perpendicular(self, other: Self) -> Computed<bool> {
        Ok(match (self.is_horizontal(), other.is_horizontal()) {
            (true, _) => other.is_vertical(),
            (_, true) => self.is_vertical(),
            _ if self.is_vertical() || other.is_vertical() => false,
            _ => {
                let product = checked(self.a) * other.a / (checked(self.b) * other.b);
                fuzzy::eq(product.value()?, -1.0)
            }
        })
    }

    /// Whether the coefficients are proportional.
    pub fn is_same(self, other: Self) -> Computed<bool> {
        let pairs = [(self.a, other.a), (self.b, other.b), (self.c, other.c)];
        if let Some(are_identical) = are_same(&pairs) {
            return Ok(are_identical);
        }
        let scaled = pairs.iter().find(|(_, theirs)| !fuzzy::is_zero(*theirs));
        let ratio = scaled.map_or(checked(1.0), |(own, theirs)| checked(*own) / *theirs);
        for (own, theirs) in pairs {
            if !fuzzy::eq(own, (ratio * theirs).value()?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub fn contains(self, point: Point) -> Computed<bool> {
        let residue = checked(self.a) * point.x + checked(self.b) * point.y + self.c;
        residue.value().map(fuzzy::is_zero)
    }

    /// `None` for parallel lines, also for identical ones.
    pub fn crossing(self, other: Self) -> Computed<Option<Point>> {
        let (one, two) = match (self.is_vertical(), other.is_vertical()) {
            (false, _) => (self, other),
            (true, false) => (other, self),
            (true, true) => return Ok(None),
        };
        if fuzzy::eq(two.a, (checked(one.a) * (checked(two.b) / one.b)).value()?) {
            return Ok(None);
        }
        let x = (checked(one.b) * two.c - checked(two.b) * one.c)
            / (checked(one.a) * two.b - checked(two.a) * one.b);
        let Point { x, y } = Point::of(x, (x * one.a + one.c) / -one.b)?;
        Ok(Some(Point {
            x: unsigned_zero(x),
            y: unsigned_zero(y),
        }))
    }

    pub fn distance(self, other: Self) -> Computed<f64> {
        if self.crossing(other)?.is_some() {
            return Ok(0.0);
        }
        let is_usable = |value: f64| !fuzzy::is_zero(value) && !value.is_nan();
        let mut pairs = [(self.a, other.a), (self.b, other.b)].into_iter();
        let scaled = pairs.find(|(own, theirs)| is_usable(*own) && is_usable(*theirs));
        let ratio = scaled.map_or(checked(1.0), |(own, theirs)| checked(own) / theirs);
        let gap = (checked(self.c) - ratio * other.c).value()?.abs();
        (checked(gap) / hypotenuse(self.a, self.b)?).value()
    }

    pub fn closest_to(self, target: Point) -> Computed<Closest> {
        let normal = Self::through(target, self.normal_slope()?)?;
        let (point, distance) = match normal.crossing(self)? {
            Some(foot) => (foot, foot.distance(target)?),
            None => (target, f64::NAN),
        };
        Ok(Closest { point, distance })
    }
}

/// An `lseg`.
#[derive(Clone, Copy)]
pub struct Segment(pub Point, pub Point);

impl Segment {
    pub fn length(self) -> Computed<f64> {
        self.0.distance(self.1)
    }

    pub fn slope(self) -> Computed<f64> {
        self.0.slope(self.1)
    }

    pub fn line(self) -> Computed<Line> {
        Line::through(self.0, self.slope()?)
    }

    pub fn is_same(self, other: Self) -> bool {
        self.0.is_same(other.0) && self.1.is_same(other.1)
    }

    pub fn contains(self, point: Point) -> Computed<bool> {
        let detour = point.distance(self.0)? + point.distance(self.1)?;
        Ok(fuzzy::eq(detour, self.length()?))
    }

    /// A crossing within the tolerance of an end is that end.
    pub fn line_crossing(self, line: Line) -> Computed<Option<Point>> {
        Ok(match self.line()?.crossing(line)? {
            Some(point) if self.contains(point)? => {
                let end = [self.0, self.1].into_iter().find(|end| end.is_same(point));
                end.or(Some(point))
            }
            _ => None,
        })
    }

    pub fn crossing(self, other: Self) -> Computed<Option<Point>> {
        Ok(match self.line_crossing(other.line()?)? {
            Some(point) if other.contains(point)? => Some(point),
            _ => None,
        })
    }

    /// The point of this segment that is nearest to the line, and its distance.
    pub fn closest_to_line(self, line: Line) -> Computed<Closest> {
        if let Some(point) = self.line_crossing(line)? {
            return Ok(Closest::touching(point));
        }
        let end = |point| line.closest_to(point).map(|foot| Closest { point, ..foot });
        let (first, second) = (end(self.0)?, end(self.1)?);
        Ok(if first.distance < second.distance {
            first
        } else {
            second
        })
    }

    pub fn closest_to(self, target: Point) -> Computed<Closest> {
        let normal = Line::through(target, self.0.normal_slope(self.1)?)?;
        let point = self.closest_to_line(normal)?.point;
        let distance = point.distance(target)?;
        Ok(Closest { point, distance })
    }

    /// The point of this segment that is nearest to `other`, and its distance.
    pub fn closest_to_segment(self, other: Self) -> Computed<Closest> {
        if let Some(point) = self.crossing(other)? {
            return Ok(Closest::touching(point));
        }
        let end = |point| {
            other
                .closest_to(point)
                .map(|foot| Closest { point, ..foot })
        };
        let inner = self
            .closest_to(other.0)?
            .or_closer(self.closest_to(other.1)?);
        Ok(inner.or_closer(end(self.0)?).or_closer(end(self.1)?))
    }
}
