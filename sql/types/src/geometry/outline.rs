//! [`Outline`], which is a `path`, and [`Polygon`]. Operations on two of them take quadratic time.

use std::f64::consts::TAU;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::{self, InterruptCounter};
use pontoon_base::memory_limit;
use pontoon_base::stack::{too_deep, with_stack};

use super::area::{Circle, Rectangle};
use super::line::Segment;
use super::point::{Computed, Point, checked, fuzzy, sorted};
use crate::errors::invalid_parameter;

/// The maximum number of points in a path or polygon, as in PostgreSQL.
pub(super) const POINTS_MAX: usize = (i32::MAX as usize - 40) / size_of::<Point>();
/// How often the test for containment can divide a segment at the edges of a polygon.
const DIVISIONS_MAX: usize = 10_000;

/// A `path`: points joined by edges. Invariant: it has at least one point.
pub struct Outline {
    pub points: Vec<Point>,
    pub is_closed: bool,
}

/// The area within a closed outline.
pub struct Polygon(pub Outline);

/// Whether any item passes a test.
fn any<T>(
    items: impl Iterator<Item = T>,
    mut test: impl FnMut(T) -> Computed<bool>,
) -> Computed<bool> {
    let mut steps = InterruptCounter::default();
    for item in items {
        steps.step()?;
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// `None` if there are no distances.
fn least(distances: impl Iterator<Item = Computed<f64>>) -> Computed<Option<f64>> {
    let (mut least, mut steps) = (None, InterruptCounter::default());
    for distance in distances {
        steps.step()?;
        let distance = distance?;
        least = Some(least.map_or(distance, |least| sorted(least, distance).0));
    }
    Ok(least)
}

/// The half turns that an edge makes around the origin, counted where it meets the positive x axis; `None`
/// if it passes through the origin.
fn half_turns(from: Point, to: Point) -> Computed<Option<i64>> {
    let side = |y: f64| match y {
        _ if fuzzy::is_zero(y) => 0,
        _ if fuzzy::gt(y, 0.0) => 1,
        _ => -1,
    };
    let (is_right, is_left) = (|x| fuzzy::gt(x, 0.0), |x| fuzzy::lt(x, 0.0));
    Ok(match (side(from.y), side(to.y)) {
        (_, 0) if fuzzy::is_zero(to.x) => None,
        (0, 0) if is_right(to.x) => is_right(from.x).then_some(0),
        (0, 0) => is_left(from.x).then_some(0),
        (_, 0) if is_right(to.x) => Some(if is_left(from.y) { 1 } else { -1 }),
        (_, 0) => Some(0),
        (0, after) => Some(if is_left(from.x) { 0 } else { after }),
        (before, after) if before == after && !from.y.is_nan() => Some(0),
        (_, after) if fuzzy::ge(to.x, 0.0) && is_right(from.x) => Some(2 * after),
        _ if is_left(to.x) && fuzzy::le(from.x, 0.0) => Some(0),
        (_, after) => {
            let cross = (checked(to.x) - from.x) * to.y - (checked(to.y) - from.y) * to.x;
            match cross.value()? * after as f64 {
                cross if fuzzy::is_zero(cross) => None,
                cross if is_right(cross) => Some(0),
                _ => Some(2 * after),
            }
        }
    })
}

impl Outline {
    /// The edge that closes the outline comes first.
    fn edges(&self) -> impl Iterator<Item = Segment> + Clone {
        let closing = self
            .points
            .last()
            .zip(self.points.first())
            .filter(|_| self.is_closed);
        let others = self.points.iter().zip(self.points.iter().skip(1));
        closing
            .into_iter()
            .chain(others)
            .map(|(from, to)| Segment(*from, *to))
    }

    fn edge_pairs(&self, other: &Self) -> impl Iterator<Item = (Segment, Segment)> {
        let edges = self.edges();
        edges.flat_map(move |own| other.edges().map(move |theirs| (own, theirs)))
    }

    fn first(&self) -> Point {
        debug_assert!(!self.points.is_empty());
        self.points
            .first()
            .copied()
            .unwrap_or(Point { x: 0.0, y: 0.0 })
    }

    pub fn bounds(&self) -> Rectangle {
        let around = |point: &Point| Rectangle::new(*point, *point);
        let each = self.points.iter().map(around);
        each.fold(around(&self.first()), Rectangle::union)
    }

    pub fn map(self, change: impl Fn(Point) -> Computed<Point>) -> Computed<Self> {
        let points = self
            .points
            .into_iter()
            .map(change)
            .collect::<Computed<_>>()?;
        Ok(Self { points, ..self })
    }

    pub fn length(&self) -> Computed<f64> {
        let mut edges = self.edges();
        edges.try_fold(0.0, |sum, edge| (checked(sum) + edge.length()?).value())
    }

    /// By the shoelace formula; `None` if it is open.
    pub fn area(&self) -> Computed<Option<f64>> {
        if !self.is_closed {
            return Ok(None);
        }
        let edges = self.points.iter().zip(self.points.iter().cycle().skip(1));
        let twice = edges.fold(checked(0.0), |sum, (from, to)| {
            sum + checked(from.x) * to.y - checked(from.y) * to.x
        });
        (checked(twice.value()?.abs()) / 2.0).value().map(Some)
    }

    /// Whether a point is on the outline or, if that is closed, within it.
    pub fn contains(&self, point: Point) -> Computed<bool> {
        if !self.is_closed {
            return any(self.edges(), |edge| edge.contains(point));
        }
        let mut winding = 0;
        let is_on_edge = any(self.edges(), |Segment(from, to)| {
            let turns = half_turns(from.minus(point)?, to.minus(point)?)?;
            winding += turns.unwrap_or(0);
            Ok(turns.is_none())
        })?;
        Ok(is_on_edge || winding != 0)
    }

    pub fn crosses(&self, other: &Self) -> Computed<bool> {
        Ok(self.bounds().overlaps(other.bounds())
            && any(self.edge_pairs(other), |(a, b)| {
                Ok(a.crossing(b)?.is_some())
            })?)
    }

    /// The distance to the closest edge; 0 if there is no edge.
    pub fn point_distance(&self, point: Point) -> Computed<f64> {
        let distances = self
            .edges()
            .map(|edge| Ok(edge.closest_to(point)?.distance));
        Ok(least(distances)?.unwrap_or(0.0))
    }

    /// `None` if either has no edge.
    pub fn distance(&self, other: &Self) -> Computed<Option<f64>> {
        least(
            self.edge_pairs(other)
                .map(|(a, b)| Ok(a.closest_to_segment(b)?.distance)),
        )
    }
}

impl Polygon {
    pub fn new(points: Vec<Point>) -> Self {
        Self(Outline {
            points,
            is_closed: true,
        })
    }

    /// The polygon with that many points evenly on a circle.
    pub fn regular(count: i32, circle: Circle) -> Computed<Self> {
        if fuzzy::is_zero(circle.radius) {
            let message = "cannot convert circle with radius zero to polygon";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        } else if count < 2 {
            return Err(invalid_parameter("must request at least 2 points"));
        } else if count as usize > POINTS_MAX {
            let message = "too many points requested";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        // For the points, their bytes, and the datum.
        let _reservation = memory_limit::reserve(3 * count as usize * size_of::<Point>())?;
        let (angle, mut steps) = (TAU / f64::from(count), InterruptCounter::default());
        let points =
            (0..count).map(|n| steps.step().and_then(|()| circle.rim(angle * f64::from(n))));
        points.collect::<Computed<_>>().map(Self::new)
    }

    /// The circle around the mean of the points, at their mean distance.
    pub fn circle(&self) -> Computed<Circle> {
        let (points, count) = (&self.0.points, self.0.points.len() as f64);
        let origin = Point { x: 0.0, y: 0.0 };
        let sum = points
            .iter()
            .try_fold(origin, |sum, point| sum.plus(*point))?;
        let center = Point::of(checked(sum.x) / count, checked(sum.y) / count)?;
        let mut total = checked(0.0);
        for point in points {
            total = total + point.distance(center)?;
        }
        let radius = (total / count).value()?;
        Ok(Circle { center, radius })
    }

    /// Whether both have the same points, from any start and in either direction.
    pub fn is_same(&self, other: &Self) -> Computed<bool> {
        let (own, theirs) = (&self.0.points, &other.0.points);
        let mut steps = InterruptCounter::default();
        let mut follows = |points: &mut dyn Iterator<Item = &Point>| {
            let same = own
                .iter()
                .zip(points)
                .take_while(|(a, b)| a.is_same(**b))
                .count();
            steps.steps(same).map(|()| same == own.len())
        };
        Ok(own.len() == theirs.len()
            && any(0..theirs.len(), |start| {
                let (before, after) = theirs.split_at(start);
                let rotated = || after.iter().chain(before);
                Ok(follows(&mut rotated())? || follows(&mut rotated().rev())?)
            })?)
    }

    pub fn overlaps(&self, other: &Self) -> Computed<bool> {
        let (a, b) = (&self.0, &other.0);
        Ok(a.bounds().overlaps(b.bounds())
            && (a.crosses(b)? || b.contains(a.first())? || a.contains(b.first())?))
    }

    pub fn encloses(&self, other: &Self) -> Computed<bool> {
        let edges: Vec<Segment> = self.0.edges().collect();
        let leaves = |edge| Ok(!self.covers(edge, &edges, 0)?);
        Ok(self.0.bounds().encloses(other.0.bounds()) && !any(other.0.edges(), leaves)?)
    }

    /// Whether a segment stays within the polygon. It is divided where it meets one of `edges`; it is known
    /// not to cross the others. A part that crosses no edge is on the side of its midpoint.
    fn covers(&self, segment: Segment, mut edges: &[Segment], depth: usize) -> Computed<bool> {
        if depth > DIVISIONS_MAX {
            return Err(too_deep());
        }
        let mut is_divided = false;
        while let Some(edge) = edges.split_off_first() {
            interrupt::check()?;
            let covers = |from, to| with_stack(|| self.covers(Segment(from, to), edges, depth + 1));
            let leaving = match (edge.contains(segment.0)?, edge.contains(segment.1)?) {
                (true, true) => return Ok(true),
                (true, false) => Some(segment),
                (false, true) => Some(Segment(segment.1, segment.0)),
                (false, false) => None,
            };
            let is_covered = match leaving {
                Some(leaving) => match departure(leaving, *edge)? {
                    Some(corner) => covers(leaving.1, corner)?,
                    None => true,
                },
                None => match segment.crossing(*edge)? {
                    Some(crossing) => {
                        is_divided = true;
                        covers(segment.0, crossing)? && covers(segment.1, crossing)?
                    }
                    None => true,
                },
            };
            if !is_covered {
                return Ok(false);
            }
        }
        Ok(is_divided || self.0.contains(segment.0.midpoint(segment.1)?)?)
    }

    pub fn point_distance(&self, point: Point) -> Computed<f64> {
        if self.0.contains(point)? {
            return Ok(0.0);
        }
        // The closing edge is reversed, because its direction affects the last digit of the distance.
        let mut edges = self.0.edges();
        let closing = edges
            .next()
            .map(|Segment(last, first)| Segment(first, last));
        let distances = closing
            .into_iter()
            .chain(edges)
            .map(|edge| Ok(edge.closest_to(point)?.distance));
        Ok(least(distances)?.unwrap_or(0.0))
    }
}

/// For a segment that starts on an edge and runs along it, the end of the edge at which it leaves.
fn departure(segment: Segment, edge: Segment) -> Computed<Option<Point>> {
    let ends: &[Point] = match (segment.0.is_same(edge.0), segment.0.is_same(edge.1)) {
        (true, _) => &[edge.1],
        (_, true) => &[edge.0],
        _ => &[edge.0, edge.1],
    };
    for end in ends {
        if segment.contains(*end)? {
            return Ok(Some(*end));
        }
    }
    Ok(None)
}
