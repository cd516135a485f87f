//! Computes window frames.
//!
//! The rows of a partition are visited in order and frame bounds never move backwards, so one pass finds all
//! frames.

use std::ops::Range;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_bind::tree::{Expr, FrameBound, FrameUnit, WindowCall};
use pontoon_types::Datum;
use pontoon_types::order::in_range::{Edge, check_offset, in_range};
use pontoon_types::registry::EvalContext;

use super::Partition;
use crate::rows::env::{Env, Slots};
use crate::rows::executor::{Executor, Subqueries};

/// A bound with the value of its offset.
enum Bound {
    /// The first or the last row of the partition.
    Unbounded,
    /// The row itself or its peers.
    Current,
    /// An offset in rows or peer groups.
    Count { count: usize, preceding: bool },
    /// A RANGE offset from the value of the sort key.
    Value { offset: Datum, preceding: bool },
}

/// The frame clause of a call, its offsets computed.
pub(crate) struct Frame {
    unit: FrameUnit,
    start: Bound,
    end: Bound,
    /// This and `nulls_first` describe the first ORDER BY key, to which RANGE offsets apply.
    descending: bool,
    nulls_first: bool,
}

impl Executor {
    /// Computes the offsets of a call's frame, which are the same for all rows. `None`: the call has
    /// PostgreSQL's default frame, up to the last peer of the row.
    pub(crate) async fn frame_of(
        &self,
        call: &WindowCall,
        outer: Option<&Env<'_>>,
    ) -> Result<Option<Frame>, SqlError> {
        let Some((unit, start, end)) = &call.frame else {
            return Ok(None);
        };
        let key = call.order.first();
        Ok(Some(Frame {
            unit: *unit,
            start: self.bound(start, *unit, "starting", outer).await?,
            end: self.bound(end, *unit, "ending", outer).await?,
            descending: key.is_some_and(|k| k.descending),
            nulls_first: key.is_some_and(|k| k.nulls_first),
        }))
    }

    async fn bound(
        &self,
        bound: &FrameBound,
        unit: FrameUnit,
        which: &str,
        outer: Option<&Env<'_>>,
    ) -> Result<Bound, SqlError> {
        let (expr, preceding) = match bound {
            FrameBound::UnboundedPreceding | FrameBound::UnboundedFollowing => {
                return Ok(Bound::Unbounded);
            }
            FrameBound::CurrentRow => return Ok(Bound::Current),
            FrameBound::Preceding(expr) => (expr, true),
            FrameBound::Following(expr) => (expr, false),
        };
        let offset = self.offset(expr, outer).await?;
        if offset.is_null() {
            return Err(SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                format!("frame {which} offset must not be null"),
            ));
        }
        if unit == FrameUnit::Range {
            return Ok(Bound::Value { offset, preceding });
        }
        let count = offset
            .as_i64()
            .and_then(|n| usize::try_from(n).ok())
            .ok_or_else(|| {
                SqlError::new(
                    SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE,
                    format!("frame {which} offset must not be negative"),
                )
            })?;
        Ok(Bound::Count { count, preceding })
    }

    async fn offset(&self, expr: &Expr, outer: Option<&Env<'_>>) -> Result<Datum, SqlError> {
        let slots = Slots::default();
        let env = Env::new(&slots, &[], outer);
        let results = Subqueries::of([expr]).run(self, &env).await?;
        self.eval(expr, &env.with(&results))
    }
}

/// The frames of the rows of one partition.
pub(super) struct Frames<'a> {
    frame: Option<&'a Frame>,
    /// Start and end of the previous RANGE frame.
    head: usize,
    tail: usize,
}

impl<'a> Frames<'a> {
    pub(super) fn new(frame: Option<&'a Frame>) -> Self {
        Self {
            frame,
            head: 0,
            tail: 0,
        }
    }

    /// The frame of the row at `at`, as positions within the partition. Rows are asked for in order.
    pub(super) fn of(
        &mut self,
        partition: &mut Partition,
        at: usize,
        cx: &dyn EvalContext,
    ) -> Result<Range<usize>, SqlError> {
        let Some(frame) = self.frame else {
            return Ok(0..partition.peers_of(at)?.end);
        };
        let start = match &frame.start {
            Bound::Unbounded => 0,
            Bound::Current if frame.unit == FrameUnit::Rows => at,
            Bound::Current => partition.peers_of(at)?.start,
            Bound::Count { count, preceding } => {
                Self::counted(partition, frame.unit, at, *count, *preceding)?.start
            }
            Bound::Value { offset, preceding } => {
                self.head = Self::by_value(
                    partition,
                    frame,
                    at,
                    self.head,
                    (offset, *preceding, true),
                    cx,
                )?;
                self.head
            }
        };
        let end = match &frame.end {
            Bound::Unbounded => partition.len(),
            Bound::Current if frame.unit == FrameUnit::Rows => at + 1,
            Bound::Current => partition.peers_of(at)?.end,
            Bound::Count { count, preceding } => {
                Self::counted(partition, frame.unit, at, *count, *preceding)?.end
            }
            Bound::Value { offset, preceding } => {
                self.tail = Self::by_value(
                    partition,
                    frame,
                    at,
                    self.tail,
                    (offset, *preceding, false),
                    cx,
                )?;
                self.tail
            }
        };
        Ok(start..end.max(start))
    }

    /// The row or peer group at offset `count`; an empty range at the partition's edge if out of bounds.
    fn counted(
        partition: &mut Partition,
        unit: FrameUnit,
        at: usize,
        count: usize,
        preceding: bool,
    ) -> Result<Range<usize>, SqlError> {
        let rows = partition.len();
        let from = if unit == FrameUnit::Rows {
            at
        } else {
            partition.group_of(at)?
        };
        let place = if preceding {
            match from.checked_sub(count) {
                Some(place) => place,
                None => return Ok(0..0),
            }
        } else {
            from.saturating_add(count)
        };
        if unit == FrameUnit::Rows {
            return Ok(place.min(rows)..place.saturating_add(1).min(rows));
        }
        partition.group(place)
    }

    /// Finds a RANGE bound for the row at `at`, searching from `from`: with `start` the frame's first row,
    /// otherwise the first row after the frame.
    fn by_value(
        partition: &mut Partition,
        frame: &Frame,
        at: usize,
        from: usize,
        (offset, preceding, start): (&Datum, bool, bool),
        cx: &dyn EvalContext,
    ) -> Result<usize, SqlError> {
        check_offset(offset)?;
        let current = &partition.key_at(at)?.clone();
        let edge = Edge {
            subtract: preceding != frame.descending,
            less: start == frame.descending,
        };
        for i in from..partition.len() {
            let key = partition.key_at(i)?;
            // NULLs are peers of each other and lie beyond every offset of a value.
            let is_before_edge = match (key.is_null(), current.is_null()) {
                (false, false) => in_range(key, current, offset, edge, cx)? != start,
                (key, current) if frame.nulls_first && start => key && !current,
                (key, _) if frame.nulls_first => key,
                (key, current) if start => !key && current,
                (_, current) => current,
            };
            if !is_before_edge {
                return Ok(i);
            }
        }
        Ok(partition.len())
    }
}
