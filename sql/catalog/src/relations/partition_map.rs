//! [`PartitionMap`]: finds the partitions of one partitioned table by the values of its key.
//!
//! Range and list partitions are disjoint intervals of *points*. A point is a list of sort keys, compared
//! item by item; a list value `v` is the interval from `[v]` to `[v, Max]`.

use std::collections::{BTreeMap, BTreeSet};

use pontoon_base::error::SqlError;
use pontoon_types::defined::catalog_text;
use pontoon_types::order::sort_key;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid, PgType};

use super::inheritance::{PartitionBound, RangeLimit, Strategy};
use super::partition_hash::hash_of_row;
use crate::desc::{CatalogSnapshot, TableDesc};

/// A place in the order of a key's values. It lies before all points that it is a prefix of.
pub type Point = Vec<RangeLimit<Vec<u8>>>;

/// The partitions of a table by their values.
pub struct PartitionMap {
    pub strategy: Strategy,
    /// The types of the keys.
    pub types: Vec<PgType>,
    /// By its inclusive start: the exclusive end of an interval, and its partition.
    intervals: BTreeMap<Point, (Point, Oid)>,
    /// Hash partitions by modulus and remainder.
    remainders: BTreeMap<u32, BTreeMap<u32, Oid>>,
    /// The list partition that has NULL.
    null: Option<Oid>,
    pub default: Option<Oid>,
}

/// `point`, followed by `Max`: the end of the points that begin with it.
pub fn end_of(mut point: Point) -> Point {
    point.push(RangeLimit::Max);
    point
}

impl PartitionMap {
    /// The map of a partitioned table.
    pub fn of(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        cx: &dyn EvalContext,
    ) -> Result<Self, SqlError> {
        let key = table.inheritance.key.as_ref();
        let key = key.ok_or_else(|| SqlError::internal("a table has no partition key"))?;
        let mut map = Self {
            strategy: key.strategy,
            types: key.types(table),
            intervals: BTreeMap::new(),
            remainders: BTreeMap::new(),
            null: None,
            default: None,
        };
        for child in catalog.children_of(table) {
            if let Some(bound) = &child.inheritance.bound {
                map.add(child.oid, bound, cx)?;
            }
        }
        Ok(map)
    }

    fn add(
        &mut self,
        oid: Oid,
        bound: &PartitionBound,
        cx: &dyn EvalContext,
    ) -> Result<(), SqlError> {
        match bound {
            PartitionBound::Default => self.default = Some(oid),
            PartitionBound::Hash { modulus, remainder } => {
                self.remainders
                    .entry(*modulus)
                    .or_default()
                    .insert(*remainder, oid);
            }
            PartitionBound::List(values) if values.contains(&None) => self.null = Some(oid),
            PartitionBound::List(_) | PartitionBound::Range(..) => {}
        }
        for (start, end) in self.intervals_of(bound, cx)? {
            self.intervals.insert(start, (end, oid));
        }
        Ok(())
    }

    /// One item of a point: the sort key (bytes that compare as the values do) of `value`, for the partition
    /// key column with index `at`. Equal integers of all widths have the same sort key.
    pub fn limit(&self, at: usize, value: &Datum) -> RangeLimit<Vec<u8>> {
        let mut bytes = Vec::new();
        match (
            self.types.get(at).map_or(Oid::INVALID, |ty| ty.oid),
            value.as_i64(),
        ) {
            (Oid::INT2 | Oid::INT4 | Oid::INT8, Some(number)) => {
                sort_key::append(&Datum::Int8(number), Oid::INT8, &mut bytes);
            }
            (ty, _) => sort_key::append(value, ty, &mut bytes),
        }
        RangeLimit::Value(bytes)
    }

    /// The point of these values of the leading keys. None may be NULL.
    pub fn point(&self, values: &[Datum]) -> Point {
        let values = values.iter().enumerate();
        values.map(|(at, value)| self.limit(at, value)).collect()
    }

    /// The point of a bound whose values are text, as the catalog stores them.
    fn stored_point(
        &self,
        limits: &[RangeLimit<String>],
        cx: &dyn EvalContext,
    ) -> Result<Point, SqlError> {
        let mut point = Point::new();
        for (limit, ty) in limits.iter().zip(&self.types) {
            match limit {
                RangeLimit::Min => break,
                RangeLimit::Max => return Ok(end_of(point)),
                RangeLimit::Value(text) => {
                    let value = catalog_text::parse_value(text, *ty, cx)?;
                    point.push(self.limit(point.len(), &value));
                }
            }
        }
        Ok(point)
    }

    /// The start and end of each interval of a bound.
    pub fn intervals_of(
        &self,
        bound: &PartitionBound,
        cx: &dyn EvalContext,
    ) -> Result<Vec<(Point, Point)>, SqlError> {
        match bound {
            PartitionBound::Default | PartitionBound::Hash { .. } => Ok(Vec::new()),
            PartitionBound::Range(from, to) => Ok(vec![(
                self.stored_point(from, cx)?,
                self.stored_point(to, cx)?,
            )]),
            PartitionBound::List(values) => {
                let interval = |text: &String| {
                    let start = self.stored_point(&[RangeLimit::Value(text.clone())], cx)?;
                    Ok((start.clone(), end_of(start)))
                };
                values.iter().flatten().map(interval).collect()
            }
        }
    }

    /// The partition for a row with these values of the keys.
    pub fn find(&self, values: &[Datum]) -> Option<Oid> {
        let own = if self.strategy == Strategy::Hash {
            let hash = hash_of_row(values, &self.types);
            self.remainders.iter().find_map(|(modulus, partitions)| {
                let remainder = hash.checked_rem(u64::from(*modulus))?;
                partitions.get(&u32::try_from(remainder).ok()?).copied()
            })
        } else if values.iter().any(Datum::is_null) {
            self.null
        } else {
            let point = self.point(values);
            let last = self.intervals.range::<Point, _>(..=&point).next_back();
            last.and_then(|(_, (end, oid))| (point < *end).then_some(*oid))
        };
        own.or(self.default)
    }

    /// The intervals that have a point from `start` to before `end`, in order.
    fn overlapping<'a>(
        &'a self,
        start: &'a Point,
        end: &'a Point,
    ) -> impl Iterator<Item = (&'a Point, &'a (Point, Oid))> {
        let before = self.intervals.range::<Point, _>(..start).next_back();
        let before = before.filter(|(_, (until, _))| until > start && start < end);
        let within = self.intervals.range::<Point, _>(start..);
        before
            .into_iter()
            .chain(within.take_while(move |(from, _)| *from < end))
    }

    /// The partitions that may have rows from `start` to before `end`. With `may_be_null`, such a row may have
    /// NULL in a later key, which only the default partition takes.
    pub fn between(&self, start: &Point, end: &Point, may_be_null: bool) -> BTreeSet<Oid> {
        let (mut found, mut covered, mut has_gap) = (BTreeSet::new(), start, false);
        for (from, (until, oid)) in self.overlapping(start, end) {
            has_gap |= from > covered;
            covered = until;
            found.insert(*oid);
        }
        found.extend(
            self.default
                .filter(|_| may_be_null || has_gap || covered < end),
        );
        found
    }

    /// A partition that has values of `bound`, or the default partition if `bound` is DEFAULT.
    pub fn conflict(
        &self,
        bound: &PartitionBound,
        cx: &dyn EvalContext,
    ) -> Result<Option<Oid>, SqlError> {
        for (start, end) in &self.intervals_of(bound, cx)? {
            if let Some((_, (_, oid))) = self.overlapping(start, end).next() {
                return Ok(Some(*oid));
            }
        }
        Ok(match bound {
            PartitionBound::Default => self.default,
            PartitionBound::List(values) => self.null.filter(|_| values.contains(&None)),
            PartitionBound::Range(..) => None,
            PartitionBound::Hash { modulus, remainder } => {
                self.hash_partitions()
                    .find_map(|(other_modulus, other, oid)| {
                        let common = other_modulus.min(*modulus);
                        (other.checked_rem(common) == remainder.checked_rem(common)).then_some(oid)
                    })
            }
        })
    }

    /// The modulus, remainder and OID of each hash partition.
    pub fn hash_partitions(&self) -> impl Iterator<Item = (u32, u32, Oid)> {
        self.remainders.iter().flat_map(|(modulus, partitions)| {
            partitions
                .iter()
                .map(|(remainder, oid)| (*modulus, *remainder, *oid))
        })
    }

    /// All partitions in the order of their bounds, the default one last.
    pub fn in_order(&self) -> Vec<Oid> {
        let ordered = self.intervals.values().map(|(_, oid)| *oid);
        let hashed = self.hash_partitions().map(|(.., oid)| oid);
        let all = ordered.chain(hashed).chain(self.null).chain(self.default);
        let mut seen = BTreeSet::new();
        all.filter(|oid| seen.insert(*oid)).collect()
    }
}
