//! [`RangeSet`]: a decoded range or multirange, as a list of *segments* (contiguous intervals).
//!
//! A bound is a *cut* between values, just before or just after one. `[1` and `1)` are the same cut, so
//! comparing cuts decides overlap and adjacency without cases for inclusive and exclusive bounds.
//!
//! Invariant: the segments of a set are not empty, ascend, and neither overlap nor touch. In a discrete type
//! every cut lies before a value, except at an infinite date.
//! The one-value set of [`RangeSet::of`] is exempt; it only serves tests of containment.

use std::cmp::Ordering;

use pontoon_base::error::{SqlError, SqlState};

use crate::array::{read_datum, write_datum};
use crate::datetime::{DATE_INFINITY, DATE_NEG_INFINITY};
use crate::defined::user::RANGE_TAG;
use crate::errors::{out_of_range, wrong_argument};
use crate::order::sort_key;
use crate::other::split_spelling;
use crate::{Datum, Oid, OtherValue, compare};

/// The bits of the subtype, and those of the number, in the OID of a user-defined type.
const PART_BITS: u32 = 13;
const PART_MASK: u32 = (1 << PART_BITS) - 1;

/// A row of pg_range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RangeType {
    pub range: Oid,
    pub multirange: Oid,
    pub subtype: Oid,
}

pub const RANGE_TYPES: [RangeType; 6] = [
    RangeType::new(3904, 4451, Oid::INT4),
    RangeType::new(3906, 4532, Oid::NUMERIC),
    RangeType::new(3908, 4533, Oid::TIMESTAMP),
    RangeType::new(3910, 4534, Oid::TIMESTAMPTZ),
    RangeType::new(3912, 4535, Oid::DATE),
    RangeType::new(3926, 4536, Oid::INT8),
];

impl RangeType {
    const fn new(range: u32, multirange: u32, subtype: Oid) -> Self {
        Self {
            range: Oid(range),
            multirange: Oid(multirange),
            subtype,
        }
    }

    /// Of a range type or a multirange type.
    pub fn of(ty: Oid) -> Option<Self> {
        if ty.0 >> 28 == RANGE_TAG {
            let (range, subtype) = (ty.0 & !3, Oid(ty.0 >> (PART_BITS + 2) & PART_MASK));
            return (ty.0 & 1 == 0).then_some(Self::new(range, range | 2, subtype));
        }
        RANGE_TYPES
            .into_iter()
            .find(|each| each.range == ty || each.multirange == ty)
    }

    /// Whether the OID of a user-defined range type has room for that of this subtype, and tells its values from those
    /// of the subtype.
    pub fn can_have_subtype(ty: Oid) -> bool {
        let scalar = crate::defined::catalog_text::scalar_of(ty);
        ty.0 <= PART_MASK && Self::of(ty).is_none() && !scalar.is_record() && !ty.is_polymorphic()
    }

    /// All user-defined types of a subtype, from the one with the number `start` on.
    pub fn candidates(subtype: Oid, start: u32) -> impl Iterator<Item = Self> {
        let high = RANGE_TAG << 28 | subtype.0 << (PART_BITS + 2);
        let numbers = (0..=PART_MASK).map(move |step| start.wrapping_add(step) & PART_MASK);
        numbers.filter_map(move |number| Self::of(Oid(high | number << 2)))
    }

    /// The segment with these bounds, which may be empty. Only built-in types are discrete.
    pub fn segment(self, lower: Cut, upper: Cut) -> Result<Segment, SqlError> {
        if lower.order_of_values(&upper).is_gt() {
            let message = "range lower bound must be less than or equal to range upper bound";
            return Err(SqlError::new(SqlState::DATA_EXCEPTION, message));
        }
        match lower < upper && self.range.is_stable() {
            true => Ok([lower.canonical()?, upper.canonical()?]),
            false => Ok([lower, upper]),
        }
    }
}

/// A position between the values of a subtype.
#[derive(Clone)]
pub enum Cut {
    BelowAll,
    Before(Datum),
    After(Datum),
    AboveAll,
}

impl Cut {
    /// The cut of a lower bound; NULL is unbounded.
    pub fn lower(value: Datum, is_inclusive: bool) -> Self {
        match value {
            Datum::Null => Self::BelowAll,
            _ if is_inclusive => Self::Before(value),
            _ => Self::After(value),
        }
    }

    /// The cut of an upper bound; NULL is unbounded.
    pub fn upper(value: Datum, is_inclusive: bool) -> Self {
        match value {
            Datum::Null => Self::AboveAll,
            _ => Self::lower(value, !is_inclusive),
        }
    }

    pub fn value(&self) -> Option<&Datum> {
        match self {
            Self::Before(value) | Self::After(value) => Some(value),
            Self::BelowAll | Self::AboveAll => None,
        }
    }

    /// Its stored tag, which also orders cuts unless their values differ.
    fn tag(&self) -> u8 {
        match self {
            Self::BelowAll => 0,
            Self::Before(_) => 1,
            Self::After(_) => 2,
            Self::AboveAll => 3,
        }
    }

    fn read(from: &mut &[u8]) -> Option<Self> {
        match from.split_off_first()? {
            0 => Some(Self::BelowAll),
            1 => read_datum(from, 0).map(Self::Before),
            2 => read_datum(from, 0).map(Self::After),
            3 => Some(Self::AboveAll),
            _ => None,
        }
    }

    /// In a discrete type, replaces the cut after a value by the equivalent cut before the next value.
    fn canonical(self) -> Result<Self, SqlError> {
        let (next, type_name) = match self {
            Self::After(Datum::Date(DATE_INFINITY | DATE_NEG_INFINITY)) => return Ok(self),
            Self::After(Datum::Date(day)) => (day.checked_add(1).map(Datum::Date), "date"),
            Self::After(Datum::Int4(n)) => (n.checked_add(1).map(Datum::Int4), "integer"),
            Self::After(Datum::Int8(n)) => (n.checked_add(1).map(Datum::Int8), "bigint"),
            _ => return Ok(self),
        };
        next.map(Self::Before)
            .ok_or_else(|| out_of_range(type_name))
    }

    fn order_of_values(&self, other: &Self) -> Ordering {
        self.value()
            .zip(other.value())
            .map_or(Ordering::Equal, |(a, b)| compare(a, b))
    }
}

impl Ord for Cut {
    fn cmp(&self, other: &Self) -> Ordering {
        self.order_of_values(other)
            .then(self.tag().cmp(&other.tag()))
    }
}

impl PartialOrd for Cut {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cut {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cut {}

/// The values between a lower and an upper cut.
pub type Segment = [Cut; 2];

/// A set of values of a subtype.
#[derive(Default)]
pub struct RangeSet(pub Vec<Segment>);

impl FromIterator<Segment> for RangeSet {
    /// The union of any segments.
    fn from_iter<I: IntoIterator<Item = Segment>>(segments: I) -> Self {
        let mut segments =
            Vec::from_iter(segments.into_iter().filter(|[lower, upper]| lower < upper));
        segments.sort();
        segments.dedup_by(|[lower, upper], [_, end]| {
            let touches = lower <= end;
            if touches && upper > end {
                std::mem::swap(upper, end);
            }
            touches
        });
        Self(segments)
    }
}

impl RangeSet {
    /// A range or multirange, or the set of one value of the subtype.
    pub fn of(value: &Datum) -> Result<Self, SqlError> {
        match value {
            Datum::Other(value) if RangeType::of(value.ty()).is_some() => {
                Self::decode(value.bytes()).ok_or_else(|| wrong_argument("range function"))
            }
            element => Ok(Self(vec![[
                Cut::Before(element.clone()),
                Cut::After(element.clone()),
            ]])),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let ((_, mut rest), mut segments) = (split_spelling(bytes)?, Vec::new());
        while !rest.is_empty() {
            segments.push([Cut::read(&mut rest)?, Cut::read(&mut rest)?]);
        }
        Some(Self(segments))
    }

    /// The value of type `ty`. It compares by the sort keys of its bounds, and its *spelling*, the stored
    /// bytes that comparisons ignore, has their values.
    pub fn datum(&self, ty: Oid) -> Datum {
        let (mut compared, mut spelling) = (Vec::new(), Vec::new());
        for cut in self.0.iter().flatten() {
            spelling.push(cut.tag());
            if let Some(value) = cut.value() {
                write_datum(value, &mut spelling);
                compared.push(1);
                sort_key::append_value(value, &mut compared);
            }
            compared.push(cut.tag());
        }
        OtherValue::with_spelling(ty, &compared, &spelling)
    }

    /// Its lowest and its highest cut; `None` if it is empty.
    pub fn hull(&self) -> Option<Segment> {
        let ([lower, _], [_, upper]) = (self.0.first()?, self.0.last()?);
        Some([lower.clone(), upper.clone()])
    }

    pub fn union(self, other: Self) -> Self {
        self.0.into_iter().chain(other.0).collect()
    }

    fn complement(self) -> Self {
        let inner = self.0.into_iter().flatten();
        let mut cuts = [Cut::BelowAll]
            .into_iter()
            .chain(inner)
            .chain([Cut::AboveAll]);
        std::iter::from_fn(|| Some([cuts.next()?, cuts.next()?])).collect()
    }

    pub fn difference(self, other: Self) -> Self {
        self.complement().union(other).complement()
    }

    pub fn intersection(self, other: Self) -> Self {
        self.difference(other.complement())
    }

    /// The first segment that ends above a cut.
    fn first_above(&self, cut: &Cut) -> Option<&Segment> {
        self.0.get(self.0.partition_point(|[_, end]| end <= cut))
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        other.0.iter().any(|[lower, upper]| {
            self.first_above(lower)
                .is_some_and(|[start, _]| start < upper)
        })
    }

    pub fn contains(&self, other: &Self) -> bool {
        other.0.iter().all(|[lower, upper]| {
            self.first_above(lower)
                .is_some_and(|[start, end]| start <= lower && upper <= end)
        })
    }
}
