//! [`Rectangle`] and [`Circle`].

use std::f64::consts::{PI, SQRT_2};

use super::line::{Line, Segment};
use super::point::{Closest, Computed, Point, checked, fuzzy, sorted};

/// A `box`: its sides are parallel to the axes.
#[derive(Clone, Copy)]
pub struct Rectangle {
    pub high: Point,
    pub low: Point,
}

impl Rectangle {
    /// The rectangle with these opposite corners. If a coordinate is equal in both, such as 0 and -0, the high
    /// corner takes it from `b`.
    pub fn new(a: Point, b: Point) -> Self {
        let (x, y) = (sorted(a.x, b.x), sorted(a.y, b.y));
        Self {
            high: Point { x: x.1, y: y.1 },
            low: Point { x: x.0, y: y.0 },
        }
    }

    /// Moves both corners.
    pub fn map(self, change: impl Fn(Point) -> Computed<Point>) -> Computed<Self> {
        Ok(Self::new(change(self.high)?, change(self.low)?))
    }

    /// The smallest rectangle around both.
    pub fn union(self, other: Self) -> Self {
        Self {
            high: Self::new(self.high, other.high).high,
            low: Self::new(self.low, other.low).low,
        }
    }

    pub fn intersection(self, other: Self) -> Option<Self> {
        self.overlaps(other).then(|| Self {
            high: Self::new(self.high, other.high).low,
            low: Self::new(self.low, other.low).high,
        })
    }

    pub fn width(self) -> Computed<f64> {
        (checked(self.high.x) - self.low.x).value()
    }

    pub fn height(self) -> Computed<f64> {
        (checked(self.high.y) - self.low.y).value()
    }

    pub fn area(self) -> Computed<f64> {
        (checked(self.width()?) * self.height()?).value()
    }

    pub fn center(self) -> Computed<Point> {
        self.high.midpoint(self.low)
    }

    /// Clockwise from the lower left.
    pub fn corners(self) -> [Point; 4] {
        let Self { high, low } = self;
        [
            low,
            Point { y: high.y, ..low },
            high,
            Point { y: low.y, ..high },
        ]
    }

    fn sides(self) -> [Segment; 4] {
        let [low, upper_left, high, lower_right] = self.corners();
        [
            Segment(low, upper_left),
            Segment(high, upper_left),
            Segment(low, lower_right),
            Segment(high, lower_right),
        ]
    }

    pub fn overlaps(self, other: Self) -> bool {
        let reaches =
            |a: Self, b: Self| fuzzy::le(a.low.x, b.high.x) && fuzzy::le(a.low.y, b.high.y);
        reaches(self, other) && reaches(other, self)
    }

    pub fn encloses(self, other: Self) -> bool {
        let is_below = |a: Point, b: Point| fuzzy::le(a.x, b.x) && fuzzy::le(a.y, b.y);
        is_below(self.low, other.low) && is_below(other.high, self.high)
    }

    /// Compares exactly, without the rounding tolerance of `fuzzy`.
    pub fn contains(self, point: Point) -> bool {
        (self.low.x..=self.high.x).contains(&point.x)
            && (self.low.y..=self.high.y).contains(&point.y)
    }

    /// Whether `crossing` finds a point on any side.
    fn is_crossed(self, crossing: impl Fn(Segment) -> Computed<Option<Point>>) -> Computed<bool> {
        let mut crossings = self
            .sides()
            .into_iter()
            .filter_map(|side| crossing(side).transpose());
        Ok(crossings.next().transpose()?.is_some())
    }

    pub fn meets_line(self, line: Line) -> Computed<bool> {
        self.is_crossed(|side| side.line_crossing(line))
    }

    pub fn meets(self, segment: Segment) -> Computed<bool> {
        Ok(Self::new(segment.0, segment.1).overlaps(self)
            && (self.contains(segment.0)
                || self.contains(segment.1)
                || self.is_crossed(|side| side.crossing(segment))?))
    }

    fn closest_side(self, closest: impl Fn(Segment) -> Computed<Closest>) -> Computed<Closest> {
        let [first, others @ ..] = self.sides();
        let mut others = others.into_iter();
        others.try_fold(closest(first)?, |best, side| {
            Ok(best.or_closer(closest(side)?))
        })
    }

    pub fn closest_to(self, point: Point) -> Computed<Closest> {
        match self.contains(point) {
            true => Ok(Closest::touching(point)),
            false => self.closest_side(|side| side.closest_to(point)),
        }
    }

    /// The point of the rectangle that is closest to the segment. If the two meet, the point of the segment
    /// that is closest to the center.
    pub fn closest_to_segment(self, segment: Segment) -> Computed<Closest> {
        match self.meets(segment)? {
            true => Ok(Closest::touching(segment.closest_to(self.center()?)?.point)),
            false => self.closest_side(|side| side.closest_to_segment(segment)),
        }
    }

    pub fn segment_distance(self, segment: Segment) -> Computed<f64> {
        match self.meets(segment)? {
            true => Ok(0.0),
            false => Ok(self.closest_to_segment(segment)?.distance),
        }
    }

    /// The circle through the corners.
    pub fn circle(self) -> Computed<Circle> {
        let center = self.center()?;
        let radius = center.distance(self.high)?;
        Ok(Circle { center, radius })
    }
}

#[derive(Clone, Copy)]
pub struct Circle {
    pub center: Point,
    pub radius: f64,
}

/// The distance of a point from the rim, given its distance from the center; 0 within the circle.
pub fn beyond(distance: f64, radius: f64) -> Computed<f64> {
    let gap = (checked(distance) - radius).value()?;
    Ok(if gap < 0.0 { 0.0 } else { gap })
}

impl Circle {
    pub fn area(self) -> Computed<f64> {
        (checked(self.radius) * self.radius * PI).value()
    }

    pub fn is_same(self, other: Self) -> bool {
        (self.radius.is_nan() && other.radius.is_nan() || fuzzy::eq(self.radius, other.radius))
            && self.center.is_same(other.center)
    }

    pub fn overlaps(self, other: Self) -> Computed<bool> {
        let reach = (checked(self.radius) + other.radius).value()?;
        Ok(fuzzy::le(self.center.distance(other.center)?, reach))
    }

    pub fn encloses(self, other: Self) -> Computed<bool> {
        let slack = (checked(self.radius) - other.radius).value()?;
        Ok(fuzzy::le(self.center.distance(other.center)?, slack))
    }

    /// Compares exactly, without the rounding tolerance of `fuzzy`.
    pub fn contains(self, point: Point) -> Computed<bool> {
        Ok(self.center.distance(point)? <= self.radius)
    }

    /// The square around the center with sides at this distance.
    fn square(self, reach: f64) -> Computed<Rectangle> {
        let reach = Point { x: reach, y: reach };
        Ok(Rectangle {
            high: self.center.plus(reach)?,
            low: self.center.minus(reach)?,
        })
    }

    pub fn outer_square(self) -> Computed<Rectangle> {
        self.square(self.radius)
    }

    pub fn inner_square(self) -> Computed<Rectangle> {
        self.square((checked(self.radius) / SQRT_2).value()?)
    }

    /// The point of the rim at an angle, clockwise from the left.
    pub(super) fn rim(self, angle: f64) -> Computed<Point> {
        let radius = checked(self.radius);
        Point::of(
            checked(self.center.x) - radius * angle.cos(),
            checked(self.center.y) + radius * angle.sin(),
        )
    }
}
