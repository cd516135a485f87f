//! The functions, operators and casts of the geometric types, registered by `pg_proc.prosrc`.

use pontoon_types::body::{Args, Scalar};
use pontoon_types::datum::Datum;
use pontoon_types::errors::invalid_parameter;
use pontoon_types::geometry::area::{Circle, Rectangle, beyond};
use pontoon_types::geometry::line::{Line, SAME_POINTS, Segment};
use pontoon_types::geometry::outline::{Outline, Polygon};
use pontoon_types::geometry::point::{Computed, Point, checked, fuzzy};
use pontoon_types::geometry::value::Shape;

use crate::binary::send_function;

/// The type of a parameter in [`bodies`].
trait Parameter: Sized {
    fn at(args: &[Datum], index: usize) -> Computed<Self>;
}

impl Parameter for f64 {
    fn at(args: &[Datum], index: usize) -> Computed<Self> {
        args.float(index)
    }
}

impl Parameter for i32 {
    fn at(args: &[Datum], index: usize) -> Computed<Self> {
        args.int4(index)
    }
}

/// The type of a result in [`bodies`].
trait Outcome {
    fn into_datum(self) -> Datum;
}

macro_rules! shapes {
    ($($shape:ty),*) => {$(
        impl Parameter for $shape {
            fn at(args: &[Datum], index: usize) -> Computed<Self> {
                Shape::of(args.datum(index))
            }
        }

        impl Outcome for $shape {
            fn into_datum(self) -> Datum {
                self.datum()
            }
        }
    )*};
}

shapes!(Point, Line, Segment, Rectangle, Outline, Polygon, Circle);

impl Outcome for bool {
    fn into_datum(self) -> Datum {
        Datum::Bool(self)
    }
}

impl Outcome for f64 {
    fn into_datum(self) -> Datum {
        Datum::Float8(self)
    }
}

impl Outcome for usize {
    fn into_datum(self) -> Datum {
        Datum::Int4(self as i32)
    }
}

impl<T: Outcome> Outcome for Option<T> {
    fn into_datum(self) -> Datum {
        self.map_or(Datum::Null, T::into_datum)
    }
}

/// A table of bodies from groups of the form `(parameters) { prosrc => result, ... }`, after the send functions.
macro_rules! bodies {
    ([$($send:ident)*] $($parameters:tt { $($name:ident => $result:expr,)* })*) => {
        &[
            $((stringify!($send), send_function),)*
            $($((stringify!($name), bodies!(@body $parameters $result)),)*)*
        ]
    };
    (@body ($a:ident: $first:ty $(, $b:ident: $second:ty)?) $result:expr) => {
        |_, args| {
            let $a = <$first as Parameter>::at(args, 0)?;
            $(let $b = <$second as Parameter>::at(args, 1)?;)?
            Ok(Outcome::into_datum($result))
        }
    };
}

/// The number of points of `polygon(circle)`.
const DEFAULT_POINTS: i32 = 12;

fn line_through(a: Point, b: Point) -> Computed<Line> {
    match a.is_same(b) {
        true => Err(invalid_parameter(SAME_POINTS)),
        false => Segment(a, b).line(),
    }
}

/// Joins two open paths; `None` if either is closed.
fn concatenate(mut first: Outline, second: Outline) -> Option<Outline> {
    first.points.extend(second.points);
    (!first.is_closed && !second.is_closed).then_some(first)
}

fn to_polygon(path: Outline) -> Computed<Polygon> {
    match path.is_closed {
        true => Ok(Polygon(path)),
        false => Err(invalid_parameter(
            "open path cannot be converted to polygon",
        )),
    }
}

/// Implementations by `pg_proc.prosrc`, or by `sql_<OID>` where PostgreSQL defines the function in SQL.
pub(crate) const FUNCTIONS: &[Scalar] = bodies! {
    [point_send line_send lseg_send box_send path_send poly_send circle_send]
    (x: f64, y: f64) {
        construct_point => Point { x, y },
    }
    (p: Point) {
        point_box => Rectangle::new(p, p),
    }
    (center: Point, radius: f64) {
        cr_circle => Circle { center, radius },
    }
    (p: Point, q: Point) {
        point_left => fuzzy::lt(p.x, q.x),
        point_right => fuzzy::gt(p.x, q.x),
        point_below => fuzzy::lt(p.y, q.y),
        point_above => fuzzy::gt(p.y, q.y),
        point_vert => fuzzy::eq(p.x, q.x),
        point_horiz => fuzzy::eq(p.y, q.y),
        point_eq => p.is_same(q),
        point_ne => !p.is_same(q),
        point_distance => p.distance(q)?,
        point_slope => p.slope(q)?,
        point_add => p.plus(q)?,
        point_sub => p.minus(q)?,
        point_mul => p.times(q)?,
        point_div => p.over(q)?,
        points_box => Rectangle::new(p, q),
        lseg_construct => Segment(p, q),
        line_construct_pp => line_through(p, q)?,
    }
    (p: Point, l: Line) {
        on_pl => l.contains(p)?,
        dist_pl => l.closest_to(p)?.distance,
        close_pl => l.closest_to(p)?.defined_point(),
    }
    (p: Point, s: Segment) {
        on_ps => s.contains(p)?,
        dist_ps => s.closest_to(p)?.distance,
        close_ps => s.closest_to(p)?.defined_point(),
    }
    (p: Point, r: Rectangle) {
        on_pb => r.contains(p),
        dist_pb => r.closest_to(p)?.distance,
        close_pb => r.closest_to(p)?.defined_point(),
    }
    (p: Point, path: Outline) {
        on_ppath => path.contains(p)?,
        dist_ppath => path.point_distance(p)?,
    }
    (p: Point, polygon: Polygon) {
        pt_contained_poly => polygon.0.contains(p)?,
        dist_ppoly => polygon.point_distance(p)?,
    }
    (p: Point, c: Circle) {
        pt_contained_circle => c.contains(p)?,
        dist_pc => beyond(p.distance(c.center)?, c.radius)?,
    }

    (l: Line) {
        line_horizontal => l.is_horizontal(),
        line_vertical => l.is_vertical(),
    }
    (l: Line, p: Point) {
        dist_lp => l.closest_to(p)?.distance,
    }
    (l: Line, m: Line) {
        line_eq => l.is_same(m)?,
        line_intersect => l.crossing(m)?.is_some(),
        line_parallel => l.crossing(m)?.is_none(),
        line_perp => l.is_perpendicular(m)?,
        line_interpt => l.crossing(m)?,
        line_distance => l.distance(m)?,
    }
    (l: Line, s: Segment) {
        dist_ls => s.closest_to_line(l)?.distance,
        close_ls => match s.slope()? == l.slope()? {
            true => None,
            false => s.closest_to_line(l)?.defined_point(),
        },
    }
    (l: Line, r: Rectangle) {
        inter_lb => r.meets_line(l)?,
    }

    (s: Segment) {
        lseg_center => s.0.midpoint(s.1)?,
        lseg_length => s.length()?,
        lseg_vertical => fuzzy::eq(s.0.x, s.1.x),
        lseg_horizontal => fuzzy::eq(s.0.y, s.1.y),
    }
    (s: Segment, p: Point) {
        dist_sp => s.closest_to(p)?.distance,
    }
    (s: Segment, l: Line) {
        on_sl => l.contains(s.0)? && l.contains(s.1)?,
        inter_sl => s.line_crossing(l)?.is_some(),
        dist_sl => s.closest_to_line(l)?.distance,
    }
    (s: Segment, t: Segment) {
        lseg_eq => s.is_same(t),
        lseg_ne => !s.is_same(t),
        lseg_lt => fuzzy::lt(s.length()?, t.length()?),
        lseg_le => fuzzy::le(s.length()?, t.length()?),
        lseg_gt => fuzzy::gt(s.length()?, t.length()?),
        lseg_ge => fuzzy::ge(s.length()?, t.length()?),
        lseg_parallel => fuzzy::eq(s.slope()?, t.slope()?),
        lseg_perp => fuzzy::eq(s.slope()?, t.0.normal_slope(t.1)?),
        lseg_intersect => s.crossing(t)?.is_some(),
        lseg_interpt => s.crossing(t)?,
        lseg_distance => s.closest_to_segment(t)?.distance,
        close_lseg => match s.slope()? == t.slope()? {
            true => None,
            false => t.closest_to_segment(s)?.defined_point(),
        },
    }
    (s: Segment, r: Rectangle) {
        on_sb => r.contains(s.0) && r.contains(s.1),
        inter_sb => r.meets(s)?,
        dist_sb => r.segment_distance(s)?,
        close_sb => r.closest_to_segment(s)?.defined_point(),
    }

    (r: Rectangle) {
        box_area => r.area()?,
        box_width => r.width()?,
        box_height => r.height()?,
        box_center => r.center()?,
        box_diagonal => Segment(r.high, r.low),
        box_circle => r.circle()?,
        box_poly => Polygon::new(r.corners().to_vec()),
    }
    (r: Rectangle, p: Point) {
        box_contain_pt => r.contains(p),
        dist_bp => r.closest_to(p)?.distance,
        box_add => Rectangle { high: r.high.plus(p)?, low: r.low.plus(p)? },
        box_sub => Rectangle { high: r.high.minus(p)?, low: r.low.minus(p)? },
        box_mul => r.map(|corner| corner.times(p))?,
        box_div => r.map(|corner| corner.over(p))?,
    }
    (r: Rectangle, s: Segment) {
        dist_bs => r.segment_distance(s)?,
    }
    (a: Rectangle, b: Rectangle) {
        box_same => a.high.is_same(b.high) && a.low.is_same(b.low),
        box_eq => fuzzy::eq(a.area()?, b.area()?),
        box_lt => fuzzy::lt(a.area()?, b.area()?),
        box_le => fuzzy::le(a.area()?, b.area()?),
        box_gt => fuzzy::gt(a.area()?, b.area()?),
        box_ge => fuzzy::ge(a.area()?, b.area()?),
        box_left => fuzzy::lt(a.high.x, b.low.x),
        box_right => fuzzy::gt(a.low.x, b.high.x),
        box_below => fuzzy::lt(a.high.y, b.low.y),
        box_above => fuzzy::gt(a.low.y, b.high.y),
        box_below_eq => fuzzy::le(a.high.y, b.low.y),
        box_above_eq => fuzzy::ge(a.low.y, b.high.y),
        box_overleft => fuzzy::le(a.high.x, b.high.x),
        box_overright => fuzzy::ge(a.low.x, b.low.x),
        box_overbelow => fuzzy::le(a.high.y, b.high.y),
        box_overabove => fuzzy::ge(a.low.y, b.low.y),
        box_overlap => a.overlaps(b),
        box_contain => a.encloses(b),
        box_contained => b.encloses(a),
        box_distance => a.center()?.distance(b.center()?)?,
        box_intersect => a.intersection(b),
        boxes_bound_box => a.union(b),
    }

    (path: Outline) {
        path_isclosed => path.is_closed,
        path_isopen => !path.is_closed,
        path_close => Outline { is_closed: true, ..path },
        path_open => Outline { is_closed: false, ..path },
        path_npoints => path.points.len(),
        path_length => path.length()?,
        path_area => path.area()?,
        path_poly => to_polygon(path)?,
    }
    (path: Outline, p: Point) {
        // `path @> point`
        sql_1426 => path.contains(p)?,
        dist_pathp => path.point_distance(p)?,
        path_add_pt => path.map(|point| point.plus(p))?,
        path_sub_pt => path.map(|point| point.minus(p))?,
        path_mul_pt => path.map(|point| point.times(p))?,
        path_div_pt => path.map(|point| point.over(p))?,
    }
    (a: Outline, b: Outline) {
        path_n_eq => a.points.len() == b.points.len(),
        path_n_lt => a.points.len() < b.points.len(),
        path_n_le => a.points.len() <= b.points.len(),
        path_n_gt => a.points.len() > b.points.len(),
        path_n_ge => a.points.len() >= b.points.len(),
        path_add => concatenate(a, b),
        path_inter => a.crosses(&b)?,
        path_distance => a.distance(&b)?,
    }

    (polygon: Polygon) {
        poly_npoints => polygon.0.points.len(),
        poly_box => polygon.0.bounds(),
        poly_center => polygon.circle()?.center,
        poly_circle => polygon.circle()?,
        poly_path => polygon.0,
    }
    (polygon: Polygon, p: Point) {
        poly_contain_pt => polygon.0.contains(p)?,
        dist_polyp => polygon.point_distance(p)?,
    }
    (polygon: Polygon, c: Circle) {
        dist_polyc => beyond(polygon.point_distance(c.center)?, c.radius)?,
    }
    (a: Polygon, b: Polygon) {
        poly_same => a.is_same(&b)?,
        poly_left => a.0.bounds().high.x < b.0.bounds().low.x,
        poly_right => a.0.bounds().low.x > b.0.bounds().high.x,
        poly_below => a.0.bounds().high.y < b.0.bounds().low.y,
        poly_above => a.0.bounds().low.y > b.0.bounds().high.y,
        poly_overleft => a.0.bounds().high.x <= b.0.bounds().high.x,
        poly_overright => a.0.bounds().low.x >= b.0.bounds().low.x,
        poly_overbelow => a.0.bounds().high.y <= b.0.bounds().high.y,
        poly_overabove => a.0.bounds().low.y >= b.0.bounds().low.y,
        poly_overlap => a.overlaps(&b)?,
        poly_contain => a.encloses(&b)?,
        poly_contained => b.encloses(&a)?,
        poly_distance => if a.overlaps(&b)? { Some(0.0) } else { a.0.distance(&b.0)? },
    }

    (c: Circle) {
        circle_area => c.area()?,
        circle_center => c.center,
        circle_radius => c.radius,
        circle_diameter => (checked(c.radius) * 2.0).value()?,
        circle_box => c.inner_square()?,
        // `polygon(circle)`
        sql_1544 => Polygon::regular(DEFAULT_POINTS, c)?,
    }
    (count: i32, c: Circle) {
        circle_poly => Polygon::regular(count, c)?,
    }
    (c: Circle, p: Point) {
        circle_contain_pt => c.contains(p)?,
        dist_cpoint => beyond(p.distance(c.center)?, c.radius)?,
        circle_add_pt => Circle { center: c.center.plus(p)?, ..c },
        circle_sub_pt => Circle { center: c.center.minus(p)?, ..c },
        circle_mul_pt => Circle {
            center: c.center.times(p)?,
            radius: (checked(c.radius) * p.length()?).value()?,
        },
        circle_div_pt => Circle {
            center: c.center.over(p)?,
            radius: (checked(c.radius) / p.length()?).value()?,
        },
    }
    (c: Circle, polygon: Polygon) {
        dist_cpoly => beyond(polygon.point_distance(c.center)?, c.radius)?,
    }
    (a: Circle, b: Circle) {
        circle_same => a.is_same(b),
        circle_eq => fuzzy::eq(a.area()?, b.area()?),
        circle_ne => fuzzy::ne(a.area()?, b.area()?),
        circle_lt => fuzzy::lt(a.area()?, b.area()?),
        circle_le => fuzzy::le(a.area()?, b.area()?),
        circle_gt => fuzzy::gt(a.area()?, b.area()?),
        circle_ge => fuzzy::ge(a.area()?, b.area()?),
        circle_left => fuzzy::lt(a.outer_square()?.high.x, b.outer_square()?.low.x),
        circle_right => fuzzy::gt(a.outer_square()?.low.x, b.outer_square()?.high.x),
        circle_below => fuzzy::lt(a.outer_square()?.high.y, b.outer_square()?.low.y),
        circle_above => fuzzy::gt(a.outer_square()?.low.y, b.outer_square()?.high.y),
        circle_overleft => fuzzy::le(a.outer_square()?.high.x, b.outer_square()?.high.x),
        circle_overright => fuzzy::ge(a.outer_square()?.low.x, b.outer_square()?.low.x),
        circle_overbelow => fuzzy::le(a.outer_square()?.high.y, b.outer_square()?.high.y),
        circle_overabove => fuzzy::ge(a.outer_square()?.low.y, b.outer_square()?.low.y),
        circle_overlap => a.overlaps(b)?,
        circle_contain => a.encloses(b)?,
        circle_contained => b.encloses(a)?,
        circle_distance => {
            beyond(a.center.distance(b.center)?, (checked(a.radius) + b.radius).value()?)?
        },
    }
};
