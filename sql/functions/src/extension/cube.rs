//! The functions of the extensions cube and earthdistance. A cube has the bounds 0 in the dimensions that it lacks.
//! A place on earth is a point of three dimensions, in metres from the centre.

use std::f64::consts::PI;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_types::body::{Args, DatumResult, Scalar};
use pontoon_types::call::call_built_in;
use pontoon_types::extension::cube::{Cube, DIMENSIONS_MAX};
use pontoon_types::order::compare::compare;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, io};

/// The radius of the earth in metres, and that of the operator `<@>` in miles.
const EARTH_METRES: f64 = 6_378_168.0;
const EARTH_MILES: f64 = 3_958.747_716;

fn array_error(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message.into())
}

fn cube(a: &[Datum], at: usize) -> Result<Cube, SqlError> {
    Cube::of(a.datum(at))
}

fn present(array: &Datum) -> Result<&[Datum], SqlError> {
    match array.elements().iter().any(Datum::is_null) {
        true => Err(array_error("cannot work with arrays containing NULLs")),
        false => Ok(array.elements()),
    }
}

/// The constructors, which take numbers or arrays for one or two corners, after an optional cube to extend.
fn construct(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (mut new, corners) = match a {
        [old @ Datum::Other(_), rest @ ..] => (Cube::of(old)?, rest),
        all => (Cube(Vec::new()), all),
    };
    let [first, second] = [0, corners.len().saturating_sub(1)].map(|at| match corners.datum(at) {
        array @ Datum::Array(_) => present(array),
        one => Ok(std::slice::from_ref(one)),
    });
    let (first, second) = (first?, second?);
    if first.len() != second.len() {
        return Err(array_error("UR and LL arrays must be of same length"));
    }
    for at in 0..first.len() {
        new.0.push([first.float(at)?, second.float(at)?]);
    }
    new.datum()
}

/// The two ends of a cube in one dimension.
type Bounds = [f64; 2];

/// The bounds of two cubes in each dimension that one of them has.
fn pairs(a: &[Datum]) -> Result<Vec<(Bounds, Bounds)>, SqlError> {
    let (left, right) = (cube(a, 0)?, cube(a, 1)?);
    Ok((0..left.0.len().max(right.0.len()))
        .map(|at| (left.bounds(at), right.bounds(at)))
        .collect())
}

fn combined(a: &[Datum], bounds: fn([f64; 2], [f64; 2]) -> [f64; 2]) -> DatumResult {
    Cube(
        pairs(a)?
            .into_iter()
            .map(|(left, right)| bounds(left, right))
            .collect(),
    )
    .datum()
}

/// The gap between two cubes in each dimension.
fn gaps(a: &[Datum]) -> Result<impl Iterator<Item = f64>, SqlError> {
    Ok(pairs(a)?
        .into_iter()
        .map(|([low, high], [other_low, other_high])| {
            (other_low - high).max(low - other_high).max(0.0)
        }))
}

fn distance(a: &[Datum]) -> Result<f64, SqlError> {
    Ok(gaps(a)?.fold(0.0, |sum, gap| sum + gap * gap).sqrt())
}

/// As in PostgreSQL, only the dimensions of the inner cube count.
fn contains(outer: &Cube, inner: &Cube) -> DatumResult {
    let mut bounds = (0..inner.0.len()).map(|at| (outer.bounds(at), inner.bounds(at)));
    Ok(Datum::Bool(bounds.all(|([low, high], [from, to])| {
        low <= from && to <= high
    })))
}

/// The bounds in the dimension that the second argument numbers from 1.
fn numbered_bounds(a: &[Datum]) -> Result<[f64; 2], SqlError> {
    Ok(cube(a, 0)?.bounds(usize::try_from(a.int(1)? - 1).unwrap_or(usize::MAX)))
}

/// `->`: a coordinate of the corners as they were given.
fn coordinate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (own, number) = (cube(a, 0)?.0, a.int(1)?);
    let mut all = own
        .iter()
        .map(|[first, _]| first)
        .chain(own.iter().map(|[_, second]| second));
    let found = usize::try_from(number - 1).ok().and_then(|at| all.nth(at));
    found
        .map(|value| Datum::Float8(*value))
        .ok_or_else(|| array_error(format!("cube index {number} is out of bounds")))
}

/// `~>`: the lower and the upper bound of each dimension in turn, negated for a negative number.
fn ordered_coordinate(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let number = a.int(1)?;
    let at = usize::try_from(number.abs() - 1)
        .map_err(|_| array_error("zero cube index is not defined"))?;
    let [low, high] = cube(a, 0)?.bounds(at / 2);
    Ok(Datum::Float8(
        if at % 2 == 0 { low } else { high } * if number < 0 { -1.0 } else { 1.0 },
    ))
}

fn subset(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let own = cube(a, 0)?;
    let chosen = present(a.datum(1))?.iter().map(|number| {
        own.0
            .get(usize::try_from(number.as_i64()? - 1).ok()?)
            .copied()
    });
    Cube(
        chosen
            .collect::<Option<_>>()
            .ok_or_else(|| array_error("Index out of bounds"))?,
    )
    .datum()
}

fn enlarged(own: &Cube, radius: f64, dimensions: i64) -> DatumResult {
    let wanted = usize::try_from(dimensions)
        .ok()
        .filter(|_| radius > 0.0)
        .unwrap_or(0);
    let bounds = (0..own.0.len().max(wanted.min(DIMENSIONS_MAX))).map(|at| {
        let [low, high] = own.bounds(at);
        let [low, high] = [low - radius, high + radius];
        if low > high {
            [(low + high) / 2.0; 2]
        } else {
            [low, high]
        }
    });
    Cube(bounds.collect()).datum()
}

fn size(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let lengths = cube(a, 0)?
        .0
        .into_iter()
        .map(|[first, second]| (second - first).abs());
    Ok(Datum::Float8(
        lengths
            .reduce(|volume, length| volume * length)
            .unwrap_or(0.0),
    ))
}

pub(super) const SCALARS: &[Scalar] = &[
    ("cube", construct),
    ("cube_cmp", |_, a| {
        Ok(Datum::Int4(compare(a.datum(0), a.datum(1)) as i32))
    }),
    ("cube_contains", |_, a| contains(&cube(a, 0)?, &cube(a, 1)?)),
    ("cube_contained", |_, a| {
        contains(&cube(a, 1)?, &cube(a, 0)?)
    }),
    ("cube_overlap", |_, a| {
        Ok(Datum::Bool(gaps(a)?.all(|gap| gap == 0.0)))
    }),
    ("cube_union", |_, a| {
        combined(a, |[a, b], [c, d]| [a.min(c), b.max(d)])
    }),
    ("cube_inter", |_, a| {
        combined(a, |[a, b], [c, d]| [a.max(c), b.min(d)])
    }),
    ("cube_distance", |_, a| distance(a).map(Datum::Float8)),
    ("distance_taxicab", |_, a| {
        Ok(Datum::Float8(gaps(a)?.fold(0.0, |sum, gap| sum + gap)))
    }),
    ("distance_chebyshev", |_, a| {
        Ok(Datum::Float8(gaps(a)?.fold(0.0, f64::max)))
    }),
    ("cube_dim", |_, a| {
        Ok(Datum::Int4(
            i32::try_from(cube(a, 0)?.0.len()).unwrap_or(i32::MAX),
        ))
    }),
    ("cube_is_point", |_, a| {
        Ok(Datum::Bool(cube(a, 0)?.is_point()))
    }),
    ("cube_ll_coord", |_, a| {
        numbered_bounds(a).map(|[low, _]| Datum::Float8(low))
    }),
    ("cube_ur_coord", |_, a| {
        numbered_bounds(a).map(|[_, high]| Datum::Float8(high))
    }),
    ("cube_coord", coordinate),
    ("cube_coord_llur", ordered_coordinate),
    ("cube_subset", subset),
    ("cube_size", size),
    ("cube_enlarge", |_, a| {
        enlarged(&cube(a, 0)?, a.float(1)?, a.int(2)?)
    }),
];

/// The distance along the surface between two places that are `chord` apart in a straight line.
fn arc_of(chord: f64) -> f64 {
    2.0 * EARTH_METRES * (chord / (2.0 * EARTH_METRES)).clamp(0.0, 1.0).asin()
}

/// The inverse of [`arc_of`].
fn chord_of(arc: f64) -> f64 {
    match arc / EARTH_METRES > PI {
        true => 2.0 * EARTH_METRES,
        false => 2.0 * EARTH_METRES * (arc.max(0.0) / (2.0 * EARTH_METRES)).sin(),
    }
}

fn place(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let (latitude, longitude) = (a.float(0)?.to_radians(), a.float(1)?.to_radians());
    let from_axis = EARTH_METRES * latitude.cos();
    let point = [
        from_axis * longitude.cos(),
        from_axis * longitude.sin(),
        EARTH_METRES * latitude.sin(),
    ];
    Cube(point.map(|own| [own; 2]).into()).datum()
}

fn position(a: &[Datum]) -> Result<[f64; 3], SqlError> {
    let own = cube(a, 0)?;
    Ok([0, 1, 2].map(|at| own.bounds(at)).map(|[low, _]| low))
}

fn degrees(radians: f64, cx: &dyn EvalContext) -> DatumResult {
    call_built_in("degrees", &[Datum::Float8(radians)], cx)
}

/// `<@>` between two points of longitude and latitude, in miles.
fn miles_between(cx: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    let radians = |at| {
        let text = io::to_text(a.datum(at), Oid::POINT, cx);
        let mut parts = text
            .trim_matches(['(', ')'])
            .split(',')
            .map(|own| own.parse().unwrap_or(f64::NAN));
        [(); 2].map(|()| parts.next().unwrap_or(f64::NAN) / 360.0 * (2.0 * PI))
    };
    let ([east, north], [other_east, other_north]) = (radians(0), radians(1));
    let apart = (east - other_east).abs();
    let [across, along] = [
        (north - other_north).abs(),
        if apart > PI { 2.0 * PI - apart } else { apart },
    ]
    .map(|own| (own / 2.0).sin());
    let sine = (across * across + north.cos() * other_north.cos() * along * along).sqrt();
    Ok(Datum::Float8(2.0 * EARTH_MILES * sine.min(1.0).asin()))
}

pub(super) const EARTH_SCALARS: &[Scalar] = &[
    ("earth", |_, _| Ok(Datum::Float8(EARTH_METRES))),
    ("sec_to_gc", |_, a| Ok(Datum::Float8(arc_of(a.float(0)?)))),
    ("gc_to_sec", |_, a| Ok(Datum::Float8(chord_of(a.float(0)?)))),
    ("ll_to_earth", place),
    ("latitude", |cx, a| {
        position(a).and_then(|[.., z]| degrees((z / EARTH_METRES).clamp(-1.0, 1.0).asin(), cx))
    }),
    ("longitude", |cx, a| {
        position(a).and_then(|[x, y, _]| degrees(y.atan2(x), cx))
    }),
    ("earth_distance", |_, a| {
        Ok(Datum::Float8(arc_of(distance(a)?)))
    }),
    ("earth_box", |_, a| {
        enlarged(&cube(a, 0)?, chord_of(a.float(1)?), 3)
    }),
    ("geo_distance", miles_between),
];
