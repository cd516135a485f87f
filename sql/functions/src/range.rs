//! The functions, operators and aggregates of ranges and multiranges. One implementation (*body*) serves all
//! combinations of range, multirange and element arguments. It reads each argument as a set of *segments*:
//! contiguous intervals, whose bounds are *cuts* (positions between values).

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::array::{read_datum, write_datum};
use pontoon_types::body::{Args, DatumResult, SetReturning};
use pontoon_types::errors::wrong_argument;
use pontoon_types::io::type_of;
use pontoon_types::range::set::{Cut, RangeSet, RangeType, Segment};
use pontoon_types::registry::{AggregateImpl, AggregateState, EvalContext, ScalarFn};
use pontoon_types::{Datum, Oid, compare};

/// Argument `i` as a set of values.
fn set(a: &[Datum], i: usize) -> Result<RangeSet, SqlError> {
    RangeSet::of(a.datum(i))
}

fn range_type(value: &Datum) -> Result<RangeType, SqlError> {
    RangeType::of(type_of(value)).ok_or_else(|| wrong_argument("range function"))
}

/// The union of ranges and multiranges.
fn union_of(values: &[Datum]) -> Result<RangeSet, SqlError> {
    let sets = values
        .iter()
        .map(RangeSet::of)
        .collect::<Result<Vec<_>, _>>()?;
    Ok(sets.into_iter().flat_map(|set| set.0).collect())
}

/// The constructor of the range or multirange type `ty`.
fn construct(ty: Oid, a: &[Datum]) -> DatumResult {
    let types = RangeType::of(ty).ok_or_else(|| wrong_argument("range constructor"))?;
    if types.multirange == ty {
        if a.iter().any(Datum::is_null) {
            let message = "multirange values cannot contain null members";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        return Ok(union_of(a)?.datum(ty));
    }
    let bounds = match a.get(2).map_or(Some("[)"), Datum::as_str) {
        Some(bounds @ ("[]" | "[)" | "(]" | "()")) => bounds,
        Some(_) => {
            return Err(
                SqlError::new(SqlState::SYNTAX_ERROR, "invalid range bound flags")
                    .with_hint("Valid values are \"[]\", \"[)\", \"(]\", and \"()\"."),
            );
        }
        None => {
            let message = "range constructor flags argument must not be null";
            return Err(SqlError::new(SqlState::DATA_EXCEPTION, message));
        }
    };
    let lower = Cut::lower(a.datum(0).clone(), bounds.starts_with('['));
    let upper = Cut::upper(a.datum(1).clone(), bounds.ends_with(']'));
    Ok(RangeSet::from_iter([types.segment(lower, upper)?]).datum(ty))
}

/// The constructor whose result type is `result`. Any type that is not listed selects the polymorphic
/// `multirange(anyrange)`.
fn constructor(result: Oid) -> ScalarFn {
    macro_rules! for_types {
        ($($oid:literal)*) => {
            match result.0 {
                $($oid => |_, a| construct(Oid($oid), a),)*
                _ => |_, a| Ok(set(a, 0)?.datum(range_type(a.datum(0))?.multirange)),
            }
        };
    }
    for_types!(3904 3906 3908 3910 3912 3926 4451 4532 4533 4534 4535 4536)
}

/// The value of the outer bound that `side` selects; NULL if the argument is empty or unbounded there.
fn bound(a: &[Datum], side: fn(Segment) -> Cut) -> DatumResult {
    let cut = set(a, 0)?.hull().map(side);
    Ok(cut.and_then(|cut| cut.value().cloned()).unwrap_or_default())
}

/// Tests the outer bounds of the argument; false if it is empty.
fn test_hull(a: &[Datum], test: fn(Segment) -> bool) -> DatumResult {
    Ok(Datum::Bool(set(a, 0)?.hull().is_some_and(test)))
}

/// Tests the outer bounds of both arguments; false if one is empty.
fn test_hulls(a: &[Datum], test: fn(Segment, Segment) -> bool) -> DatumResult {
    let hulls = set(a, 0)?.hull().zip(set(a, 1)?.hull());
    Ok(Datum::Bool(
        hulls.is_some_and(|(left, right)| test(left, right)),
    ))
}

/// Applies a set operation to both arguments. A result of a range type must be contiguous; `name` names the
/// operation in that error.
fn combine(a: &[Datum], name: &str, operation: fn(RangeSet, RangeSet) -> RangeSet) -> DatumResult {
    let (result, ty) = (operation(set(a, 0)?, set(a, 1)?), type_of(a.datum(0)));
    if result.0.len() > 1 && range_type(a.datum(0))?.range == ty {
        let message = format!("result of range {name} would not be contiguous");
        return Err(SqlError::new(SqlState::DATA_EXCEPTION, message));
    }
    Ok(result.datum(ty))
}

/// `range_merge`: the smallest range that contains all arguments.
fn merge(_: &dyn EvalContext, a: &[Datum]) -> DatumResult {
    Ok(RangeSet::from_iter(union_of(a)?.hull()).datum(range_type(a.datum(0))?.range))
}

/// The body of a function by its `prosrc`, such as `range_overlaps_multirange`, and its result type.
pub(crate) fn scalar(source: &str, result: Oid) -> Option<ScalarFn> {
    // The first argument is a value of the user-defined type.
    match source {
        "pontoon_range" => {
            return Some(|_, a| construct(type_of(a.datum(0)), a.get(1..).unwrap_or_default()));
        }
        "pontoon_multirange" => {
            return Some(|_, a| construct(type_of(a.datum(0)), &a.array(1)?.items));
        }
        _ => {}
    }
    let is_operand = |word: &&str| matches!(*word, "range" | "multirange" | "elem");
    source.split('_').next().filter(is_operand)?;
    Some(
        match Vec::from_iter(source.split('_').filter(|word| !is_operand(word)))[..] {
            [word] if word.starts_with("constructor") => constructor(result),
            ["lower"] => |_, a| bound(a, |[lower, _]| lower),
            ["upper"] => |_, a| bound(a, |[_, upper]| upper),
            ["empty"] => |_, a| Ok(Datum::Bool(set(a, 0)?.0.is_empty())),
            ["lower", "inc"] => |_, a| test_hull(a, |hull| matches!(hull, [Cut::Before(_), _])),
            ["upper", "inc"] => |_, a| test_hull(a, |hull| matches!(hull, [_, Cut::After(_)])),
            ["lower", "inf"] => |_, a| test_hull(a, |hull| matches!(hull, [Cut::BelowAll, _])),
            ["upper", "inf"] => |_, a| test_hull(a, |hull| matches!(hull, [_, Cut::AboveAll])),
            ["overlaps"] => |_, a| Ok(Datum::Bool(set(a, 0)?.overlaps(&set(a, 1)?))),
            ["contains"] => |_, a| Ok(Datum::Bool(set(a, 0)?.contains(&set(a, 1)?))),
            ["contained", "by"] => |_, a| Ok(Datum::Bool(set(a, 1)?.contains(&set(a, 0)?))),
            ["before"] => |_, a| test_hulls(a, |[_, end], [start, _]| end <= start),
            ["after"] => |_, a| test_hulls(a, |[start, _], [_, end]| end <= start),
            ["overleft"] => |_, a| test_hulls(a, |[_, left], [_, right]| left <= right),
            ["overright"] => |_, a| test_hulls(a, |[left, _], [right, _]| left >= right),
            ["adjacent"] => |_, a| {
                test_hulls(a, |[start, end], [lower, upper]| {
                    end == lower || upper == start
                })
            },
            ["union"] => |_, a| combine(a, "union", RangeSet::union),
            ["minus"] => |_, a| combine(a, "difference", RangeSet::difference),
            ["intersect"] => |_, a| combine(a, "intersection", RangeSet::intersection),
            ["merge"] | ["merge", "from"] => merge,
            ["cmp"] => |_, a| Ok(Datum::Int4(compare(a.datum(0), a.datum(1)) as i32)),
            _ => return None,
        },
    )
}

fn unnest(_: &dyn EvalContext, a: &[Datum]) -> Result<Vec<Vec<Datum>>, SqlError> {
    let ty = range_type(a.datum(0))?.range;
    memory_limit::collect_rows(
        set(a, 0)?
            .0
            .into_iter()
            .map(|segment| vec![RangeSet(vec![segment]).datum(ty)]),
    )
}

pub(crate) const SET_FUNCTIONS: &[SetReturning] = &[("multirange_unnest", unnest, &[])];

/// `range_agg`, or `range_intersect_agg` if `INTERSECTS`.
#[derive(Default)]
struct RangeAggregate<const INTERSECTS: bool> {
    /// `None` before the first row.
    result_type: Option<Oid>,
    /// The result so far. For `range_agg` the segments are unsorted and may overlap.
    segments: Vec<Segment>,
}

impl<const INTERSECTS: bool> RangeAggregate<INTERSECTS> {
    fn value(&self) -> Datum {
        self.result_type.map_or(Datum::Null, |ty| {
            RangeSet::from_iter(self.segments.clone()).datum(ty)
        })
    }
}

impl<const INTERSECTS: bool> AggregateState for RangeAggregate<INTERSECTS> {
    fn update(&mut self, a: &[Datum]) -> Result<(), SqlError> {
        let ty = if INTERSECTS {
            type_of(a.datum(0))
        } else {
            range_type(a.datum(0))?.multirange
        };
        if self.result_type.replace(ty).is_some() && INTERSECTS {
            self.segments = RangeSet(std::mem::take(&mut self.segments))
                .intersection(set(a, 0)?)
                .0;
        } else {
            self.segments.extend(set(a, 0)?.0);
        }
        Ok(())
    }
    fn merge(&mut self, partial: &[Datum]) -> Result<(), SqlError> {
        match read_datum(&mut partial.bytes(0)?, 0).ok_or_else(|| wrong_argument("range_agg"))? {
            Datum::Null => Ok(()),
            value => self.update(&[value]),
        }
    }
    fn partial(&self) -> Result<Vec<Datum>, SqlError> {
        let mut bytes = Vec::new();
        write_datum(&self.value(), &mut bytes);
        Ok(vec![Datum::Bytea(bytes.into())])
    }
    fn finish(&self, _: &dyn EvalContext) -> DatumResult {
        Ok(self.value())
    }
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.segments.capacity() * size_of::<Segment>()
    }
}

pub(crate) fn aggregate(name: &str) -> Option<AggregateImpl> {
    Some(AggregateImpl {
        start: match name {
            "range_agg" => |_| Box::<RangeAggregate<false>>::default(),
            "range_intersect_agg" => |_| Box::<RangeAggregate<true>>::default(),
            _ => return None,
        },
        partial: &[Oid::BYTEA],
        strict: true,
        native: None,
    })
}
