//! Window functions: sorts each partition, computes each row's frame, and evaluates the function over it.
//!
//! `ranking` has all functions that are not aggregates, including `lag`, `lead` and `nth_value`.
//! `partition` holds the sorted rows, in the lists of `paged`. `streamed` returns rows before the end of the input.

mod frame;
mod paged;
mod partition;
mod ranking;
mod streamed;

use std::collections::BTreeMap;
use std::ops::Range;

use pontoon_base::error::SqlError;
use pontoon_base::{interrupt, memory_limit};
use pontoon_bind::tree::{Column, WindowCall};
use pontoon_plan::node::Plan;
use pontoon_types::Datum;
use pontoon_types::registry::{AggregateState, FunctionBody};

use super::Values;
use super::aggregate::{initial_state, skips_nulls};
use super::env::{Env, Slots};
use super::executor::{Executor, Subqueries};
use super::pipeline::Pipeline;
use frame::Frames;

pub(crate) use frame::Frame;
pub(crate) use paged::PagedList;
pub(crate) use partition::Partition;

/// Rows between two interrupt checks.
const PAUSE_ROWS: usize = 1_024;

/// The arguments of a call in each row, `None` where FILTER leaves the row out.
type CallArgs = Vec<Option<Values>>;

/// A row's partition and sort keys.
struct RowKeys {
    /// The encoded PARTITION BY values.
    partition: Vec<u8>,
    /// The ORDER BY values, encoded so that they sort as bytes.
    order: Vec<u8>,
    /// The value of the first key in ORDER BY, to which RANGE offsets apply.
    key: Datum,
    /// Position of the row in the input.
    row: usize,
}

/// How far a call has come in a partition.
struct Progress<'a> {
    /// The first row without a value.
    next: usize,
    frames: Frames<'a>,
    /// The state of an aggregate, and the rows in it.
    state: Option<(Box<dyn AggregateState>, Range<usize>)>,
    /// The latest frame and its value.
    last: Option<(Range<usize>, Datum)>,
}

impl<'a> Progress<'a> {
    fn new(frame: Option<&'a Frame>) -> Self {
        Self {
            next: 0,
            frames: Frames::new(frame),
            state: None,
            last: None,
        }
    }
}

impl Executor {
    pub(super) async fn window(
        &self,
        (plan, input): (&Plan, &Plan),
        calls: &[WindowCall],
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let (rows, early_args) = match plan.is_interleaved {
            true => Box::pin(self.rows_with_window_args(input, calls, outer)).await?,
            false => (self.run(input, outer, None).await?, Vec::new()),
        };
        let mut early_args = early_args.into_iter();
        self.reserve_rows(rows.len(), input.columns.len() + calls.len())?;
        let mut results: Vec<Vec<Datum>> = Vec::with_capacity(calls.len());
        // Emit rows in the first call's window order, to approximate PostgreSQL's output order.
        let mut order = None;
        for call in calls {
            let args = early_args.next();
            let (values, own_order) = self
                .window_call((&rows, args), &input.columns, call, outer)
                .await?;
            results.push(values);
            order.get_or_insert(own_order);
        }
        let order = order.unwrap_or_else(|| (0..rows.len()).collect());
        let mut out = Vec::with_capacity(rows.len());
        let mut rows: Vec<Option<Values>> = rows.into_iter().map(Some).collect();
        for i in order {
            let Some(mut row) = rows.get_mut(i).and_then(Option::take) else {
                continue;
            };
            for column in &mut results {
                row.push(column.get_mut(i).map(std::mem::take).unwrap_or_default());
            }
            memory_limit::push_row(&mut out, row)?;
        }
        Ok(out)
    }

    /// The rows of `input`, and each call's arguments, which are evaluated before the next row is made.
    async fn rows_with_window_args(
        &self,
        input: &Plan,
        calls: &[WindowCall],
        outer: Option<&Env<'_>>,
    ) -> Result<(Vec<Values>, Vec<CallArgs>), SqlError> {
        let (mut rows, mut args) = (Vec::new(), vec![CallArgs::new(); calls.len()]);
        let mut source = Pipeline::new(self, input, outer);
        while let Some(next) = source.next_rows(1).await? {
            for (call, args) in calls.iter().zip(&mut args) {
                args.extend(self.window_args(&next, &input.columns, call, outer).await?);
            }
            next.into_iter()
                .try_for_each(|row| memory_limit::push_row(&mut rows, row))?;
        }
        Ok((rows, args))
    }

    /// Evaluates each row's partition and sort keys for a call.
    async fn window_keys(
        &self,
        rows: &[Values],
        columns: &[Column],
        call: &WindowCall,
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<RowKeys>, SqlError> {
        let slots = Slots::new(columns);
        let order = call.order.iter().map(|k| &k.expr);
        let needed = Subqueries::of(call.partition.iter().chain(order));
        let mut keyed = Vec::with_capacity(rows.len());
        for (i, row) in rows.iter().enumerate() {
            if i % PAUSE_ROWS == 0 {
                self.pause().await?;
            }
            let env = Env::new(&slots, row, outer);
            let results = needed.run(self, &env).await?;
            let env = env.with(&results);
            let mut order = Vec::new();
            let mut first = None;
            for key in &call.order {
                let value = self.eval(&key.expr, &env)?;
                pontoon_catalog::table::key::append_secondary(
                    &value,
                    key.expr.ty().oid,
                    key.descending,
                    key.nulls_first,
                    &mut order,
                );
                first.get_or_insert(value);
            }
            memory_limit::track_allocation(order.len())?;
            let heap_bytes = order.capacity();
            let place = RowKeys {
                partition: self.key_of(&call.partition, &env)?,
                order,
                key: first.unwrap_or_default(),
                row: i,
            };
            memory_limit::push(&mut keyed, place, heap_bytes)?;
        }
        Ok(keyed)
    }

    async fn window_args(
        &self,
        rows: &[Values],
        columns: &[Column],
        call: &WindowCall,
        outer: Option<&Env<'_>>,
    ) -> Result<CallArgs, SqlError> {
        let slots = Slots::new(columns);
        let needed = Subqueries::of(call.filter.iter());
        let arg_subqueries = Subqueries::of(call.args.iter());
        let mut args = Vec::with_capacity(rows.len());
        for (i, row) in rows.iter().enumerate() {
            if i % PAUSE_ROWS == 0 {
                self.pause().await?;
            }
            let env = Env::new(&slots, row, outer);
            let results = needed.run(self, &env).await?;
            let env = env.with(&results);
            let passes_filter = match &call.filter {
                Some(filter) => matches!(self.eval(filter, &env)?, Datum::Bool(true)),
                None => true,
            };
            args.push(if passes_filter {
                let arg_results = arg_subqueries.run(self, &env).await?;
                let env = env.with(&arg_results);
                let values = call.args.iter().map(|a| self.eval(a, &env));
                Some(values.collect::<Result<Values, _>>()?)
            } else {
                None
            });
        }
        Ok(args)
    }

    /// The value of a call for each row, and the indexes of the rows in its order.
    async fn window_call(
        &self,
        (rows, args): (&[Values], Option<CallArgs>),
        columns: &[Column],
        call: &WindowCall,
        outer: Option<&Env<'_>>,
    ) -> Result<(Vec<Datum>, Vec<usize>), SqlError> {
        let frame = self.frame_of(call, outer).await?;
        let mut args = match args {
            Some(args) => args,
            None => self.window_args(rows, columns, call, outer).await?,
        };
        let mut partitions: BTreeMap<Vec<u8>, Vec<RowKeys>> = BTreeMap::new();
        for mut keyed in self.window_keys(rows, columns, call, outer).await? {
            let partition = std::mem::take(&mut keyed.partition);
            partitions.entry(partition).or_default().push(keyed);
        }

        let (mut order, mut partition, mut values) = (
            Vec::with_capacity(rows.len()),
            Partition::default(),
            PagedList::default(),
        );
        for mut members in partitions.into_values() {
            interrupt::sort_by(&mut members, |a, b| a.order.cmp(&b.order))?;
            let mut last = None;
            for member in members {
                let starts_group = last.as_ref() != Some(&member.order);
                partition.push(
                    member.key,
                    args.get_mut(member.row).and_then(Option::take),
                    starts_group,
                )?;
                order.push(member.row);
                last = Some(member.order);
            }
            self.window_values(call, &mut partition, frame.as_ref(), &mut values)
                .await?;
            partition.clear();
        }
        let mut out = vec![Datum::Null; rows.len()];
        for (row, value) in order.iter().zip(values.into_resident()) {
            if let Some(place) = out.get_mut(*row) {
                *place = value;
            }
        }
        Ok((out, order))
    }

    /// Appends the value of a call for each row of a partition to `out`.
    pub(crate) async fn window_values(
        &self,
        call: &WindowCall,
        partition: &mut Partition,
        frame: Option<&Frame>,
        out: &mut PagedList<Datum>,
    ) -> Result<(), SqlError> {
        let rows = (&mut Progress::new(frame), partition.len());
        self.window_values_until(call, partition, rows, out).await
    }

    /// [`Self::window_values`] for the rows before `end` that have no value yet.
    async fn window_values_until(
        &self,
        call: &WindowCall,
        partition: &mut Partition,
        (progress, end): (&mut Progress<'_>, usize),
        out: &mut PagedList<Datum>,
    ) -> Result<(), SqlError> {
        let rows = std::mem::replace(&mut progress.next, end)..end;
        match call.function.built_in().map(|function| &function.body) {
            Some(FunctionBody::Window { native }) => {
                let rows = (rows, &mut progress.frames);
                self.ranking(native, call, partition, rows, out).await
            }
            _ => {
                self.framed_aggregate(call, partition, (rows, progress), out)
                    .await
            }
        }
    }

    async fn framed_aggregate(
        &self,
        call: &WindowCall,
        partition: &mut Partition,
        (rows, progress): (Range<usize>, &mut Progress<'_>),
        out: &mut PagedList<Datum>,
    ) -> Result<(), SqlError> {
        let cx = self.cx.eval.as_ref();
        let is_strict = skips_nulls(&call.function);
        let mut rows_aggregated = 0;
        for at in rows {
            let frame = progress.frames.of(partition, at, cx)?;
            if let Some((before, value)) = &progress.last
                && *before == frame
                && call.exclusion.is_none()
            {
                out.push(value.clone())?;
                continue;
            }
            // A frame that only grows at its end reuses the aggregate state.
            let grown = progress.state.take().filter(|(_, covered)| {
                frame.start == covered.start && frame.end >= covered.end && call.exclusion.is_none()
            });
            let (mut state, covered) = match grown {
                Some(grown) => grown,
                None => (
                    initial_state(&call.function, &call.args, &self.cx.eval)?,
                    frame.start..frame.start,
                ),
            };
            for i in partition.remaining(covered.end..frame.end, at, call.exclusion)? {
                rows_aggregated += 1;
                if rows_aggregated % PAUSE_ROWS == 0 {
                    self.pause().await?;
                }
                if let Some(values) = partition.args_at(i)?
                    && !(is_strict && values.iter().any(Datum::is_null))
                {
                    state.update(values)?;
                }
            }
            let value = state.finish(cx)?;
            out.push(value.clone())?;
            progress.state = Some((state, frame.start..frame.end.max(frame.start)));
            progress.last = Some((frame, value));
        }
        Ok(())
    }
}
