//! Ordered-set aggregates: percentile_cont, percentile_disc, mode.
//!
//! Rows come in the order of WITHIN GROUP; the arguments are the direct ones, then the ordered
//! value.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::memory_limit;
use pontoon_types::array::ArrayValue;
use pontoon_types::datetime::arith;
use pontoon_types::datum::Datum;
use pontoon_types::oid::{Oid, PgType};
use pontoon_types::order::compare::compare_as;
use pontoon_types::registry::{AggregateImpl, AggregateState, EvalContext};

use super::State;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Continuous,
    Discrete,
    Mode,
}

struct Ordered {
    kind: Kind,
    /// The direct argument: a percentile from 0 to 1, or an array of them. NULL for `mode`.
    fraction: Datum,
    values: Vec<Datum>,
    /// The type of `values`, and so the element type of an array result.
    element: Oid,
}

impl Ordered {
    fn percentile(&self, fraction: &Datum) -> Result<Datum, SqlError> {
        let Datum::Float8(p) = fraction else {
            return Ok(Datum::Null);
        };
        if !(0.0..=1.0).contains(p) {
            return Err(SqlError::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("percentile value {p} is not between 0 and 1"),
            ));
        }
        let n = self.values.len();
        let at = |i: usize| self.values.get(i).cloned().unwrap_or_default();
        if self.kind == Kind::Discrete {
            let row = (p * n as f64).ceil() as usize;
            return Ok(at(row.saturating_sub(1)));
        }
        let position = p * (n as f64 - 1.0);
        let (low, high) = (at(position.floor() as usize), at(position.ceil() as usize));
        let share = position - position.floor();
        Ok(match (&low, &high) {
            (Datum::Float8(a), Datum::Float8(b)) if share > 0.0 => {
                Datum::Float8(a + share * (b - a))
            }
            (Datum::Interval(a), Datum::Interval(b)) if share > 0.0 => {
                let span = arith::add(*b, arith::neg(*a)?)?;
                Datum::Interval(arith::add(*a, arith::multiply(span, share)?)?)
            }
            _ => low,
        })
    }

    /// The most frequent value; the first one on a tie.
    fn mode(&self) -> Datum {
        let mut sorted: Vec<(usize, &Datum)> = self.values.iter().enumerate().collect();
        sorted.sort_by(|(i, a), (j, b)| compare_as(self.element, a, b).then(i.cmp(j)));
        // The count of the most frequent value so far, and its first index in `values`.
        let mut best: Option<(usize, usize)> = None;
        for group in sorted.chunk_by(|(_, a), (_, b)| compare_as(self.element, a, b).is_eq()) {
            let first = group.first().map_or(0, |(i, _)| *i);
            let better = best.is_none_or(|(count, at)| {
                group.len() > count || (group.len() == count && first < at)
            });
            if better {
                best = Some((group.len(), first));
            }
        }
        best.and_then(|(_, at)| self.values.get(at).cloned())
            .unwrap_or_default()
    }
}

impl AggregateState for Ordered {
    fn update(&mut self, args: &[Datum]) -> Result<(), SqlError> {
        if args.len() > 1 && self.fraction.is_null() {
            self.fraction = args.first().cloned().unwrap_or_default();
        }
        if let Some(value) = args.last().filter(|v| !v.is_null()) {
            memory_limit::track_retained(value.memory())?;
            memory_limit::push(&mut self.values, value.clone(), 0)?;
        }
        Ok(())
    }
    fn merge(&mut self, partial: &[Datum]) -> Result<(), SqlError> {
        if let [Datum::Array(state)] = partial {
            for item in &state.items {
                if let Datum::Record(fields) = item {
                    let row: Vec<Datum> = fields.iter().map(|(_, v)| v.clone()).collect();
                    self.update(&row)?;
                }
            }
        }
        Ok(())
    }
    fn partial(&self) -> Result<Vec<Datum>, SqlError> {
        let row = |value: &Datum| {
            let fields: Vec<(Oid, Datum)> = if self.kind == Kind::Mode {
                vec![(Oid::INVALID, value.clone())]
            } else {
                vec![
                    (Oid::INVALID, self.fraction.clone()),
                    (Oid::INVALID, value.clone()),
                ]
            };
            Datum::record(fields)
        };
        let rows = self.values.iter().map(row).collect();
        Ok(vec![Datum::Array(Arc::new(ArrayValue::vector(
            Oid::RECORD,
            rows,
        )))])
    }
    fn finish(&self, _: &dyn EvalContext) -> Result<Datum, SqlError> {
        if self.values.is_empty() {
            return Ok(Datum::Null);
        }
        if self.kind == Kind::Mode {
            return Ok(self.mode());
        }
        match &self.fraction {
            Datum::Array(fractions) => {
                let items = fractions
                    .items
                    .iter()
                    .map(|f| self.percentile(f))
                    .collect::<Result<Vec<_>, _>>()?;
                Ok(Datum::Array(Arc::new(ArrayValue {
                    element: self.element,
                    dims: fractions.dims.clone(),
                    items,
                })))
            }
            one => self.percentile(one),
        }
    }
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.values.len() * size_of::<Datum>()
    }
}

fn start(kind: Kind, args: &[PgType]) -> State {
    Box::new(Ordered {
        kind,
        fraction: Datum::Null,
        values: Vec::new(),
        element: args.last().map_or(Oid::FLOAT8, |t| t.oid),
    })
}

/// The implementation of the aggregate `name`; `None` if this file has none for the call.
pub(super) fn body(name: &str, _: &[Oid]) -> Option<AggregateImpl> {
    let start: fn(&[PgType]) -> State = match name {
        "percentile_cont" => |args| start(Kind::Continuous, args),
        "percentile_disc" => |args| start(Kind::Discrete, args),
        "mode" => |args| start(Kind::Mode, args),
        _ => return None,
    };
    Some(AggregateImpl {
        start,
        partial: &[Oid::RECORD_ARRAY],
        strict: false,
        native: None,
    })
}
