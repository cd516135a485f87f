//! GROUP BY with grouping sets, DISTINCT, FILTER and ORDER BY within aggregates.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::memory_limit;
use pontoon_bind::tree::{AggCall, Callee, Expr};
use pontoon_plan::node::{Op, Plan};
use pontoon_types::registry::{AggregateImpl, AggregateState, EvalContext, Function, FunctionBody};
use pontoon_types::{Datum, PgType};

use super::Values;
use super::env::{Env, Slots};
use super::executor::{Executor, Subqueries};
use super::order::append_group_key;
use super::pipeline::Pipeline;
use super::user_aggregate::UserAggregate;

/// Whether an aggregate leaves out the rows with a NULL argument. The state of a user's decides that itself.
pub(super) fn skips_nulls(aggregate: &Callee) -> bool {
    let body = aggregate.built_in().map(|function| &function.body);
    matches!(body, Some(FunctionBody::Aggregate(body)) if body.strict)
}

/// The aggregate implementation of a function.
fn aggregate_impl(function: &'static Function) -> Result<&'static AggregateImpl, SqlError> {
    match &function.body {
        FunctionBody::Aggregate(body) => Ok(body),
        _ => Err(SqlError::internal(format!(
            "{} is not an aggregate",
            function.name
        ))),
    }
}

/// One aggregate of one group.
struct Running {
    state: Box<dyn AggregateState>,
    /// For DISTINCT, the encoded arguments so far.
    seen: Option<HashSet<Vec<u8>>>,
    /// For ORDER BY or DISTINCT, each input's encoded sort key and arguments, aggregated after sorting.
    unsorted: Vec<(Vec<u8>, Values)>,
}

struct Group {
    keys: Values,
    calls: Vec<Running>,
}

/// The groups of an aggregation while its input arrives.
pub struct Grouper {
    /// The grouping sets, as indexes into the plan's keys; a plain GROUP BY has one.
    sets: Vec<Vec<usize>>,
    /// For each set the position of each group by key.
    index: Vec<HashMap<Vec<u8>, usize>>,
    /// The groups of each set.
    groups: Vec<Vec<Group>>,
    slots: Slots,
}

/// The input, keys, arguments of each `GROUPING()` and aggregate calls of an aggregation.
type Parts<'a> = (&'a Plan, &'a [Expr], &'a [Vec<usize>], &'a [AggCall]);

fn parts(plan: &Plan) -> Result<Parts<'_>, SqlError> {
    match &plan.op {
        Op::Aggregate {
            input,
            keys,
            grouping,
            calls,
            ..
        } => Ok((input, keys, grouping, calls)),
        _ => Err(SqlError::internal("not an aggregate")),
    }
}

impl Grouper {
    /// Starts without groups. [`Self::feed`] and [`Self::finish`] must be given the same `plan`.
    pub fn new(plan: &Plan) -> Result<Self, SqlError> {
        let (input, keys, ..) = parts(plan)?;
        let sets = match &plan.op {
            Op::Aggregate {
                sets: Some(sets), ..
            } => sets.clone(),
            _ => vec![(0..keys.len()).collect()],
        };
        Ok(Self {
            index: vec![HashMap::new(); sets.len()],
            groups: sets.iter().map(|_| Vec::new()).collect(),
            slots: Slots::new(&input.columns),
            sets,
        })
    }

    /// Takes rows of the input.
    pub async fn feed(
        &mut self,
        plan: &Plan,
        executor: &Executor,
        rows: &[Values],
        outer: Option<&Env<'_>>,
    ) -> Result<(), SqlError> {
        let (_, keys, _, calls) = parts(plan)?;
        let needed = Subqueries::of(keys.iter().chain(calls.iter().flat_map(|c| &c.filter)));
        // FILTER decides whether the arguments are computed.
        let call_subqueries: Vec<Subqueries<'_>> = calls
            .iter()
            .map(|c| Subqueries::of(c.args.iter().chain(c.order.iter().map(|k| &k.expr))))
            .collect();
        let (mut values, mut inputs, mut bytes) = (Values::new(), Vec::new(), Vec::new());
        for (n, row) in rows.iter().enumerate() {
            if n % 1_024 == 0 {
                executor.pause().await?;
            }
            let env = Env::new(&self.slots, row, outer);
            let results = if needed.is_empty() {
                Vec::new()
            } else {
                needed.run(executor, &env).await?
            };
            let env = env.with(&results);
            values.clear();
            for key in keys {
                values.push(executor.eval(key, &env)?);
            }
            inputs.clear();
            for (call, arg_subqueries) in calls.iter().zip(&call_subqueries) {
                inputs.push(executor.input(call, arg_subqueries, &env).await?);
            }
            for ((set, index), groups) in
                self.sets.iter().zip(&mut self.index).zip(&mut self.groups)
            {
                bytes.clear();
                for at in set {
                    if let (Some(value), Some(key)) = (values.get(*at), keys.get(*at)) {
                        append_group_key(value, key.ty().oid, &mut bytes);
                    }
                }
                let known = if set.is_empty() {
                    groups.first().map(|_| &0)
                } else {
                    index.get(&bytes)
                };
                let at = match known {
                    Some(at) => *at,
                    None => {
                        memory_limit::track_allocation(bytes.len())?;
                        index.insert(bytes.clone(), groups.len());
                        executor.reserve_rows(1, keys.len() + calls.len() * 2)?;
                        groups.push(Group {
                            keys: values.clone(),
                            calls: start(calls, &executor.cx.eval)?,
                        });
                        groups.len() - 1
                    }
                };
                if let Some(group) = groups.get_mut(at) {
                    accumulate(calls, &mut group.calls, &inputs)?;
                }
            }
        }
        Ok(())
    }

    /// The rows of all groups.
    pub fn finish(self, plan: &Plan, cx: &Arc<dyn EvalContext>) -> Result<Vec<Values>, SqlError> {
        let (_, keys, grouping, calls) = parts(plan)?;
        let mut out = Vec::new();
        for (set, mut groups) in self.sets.iter().zip(self.groups) {
            // Without keys there is a group even without rows.
            if groups.is_empty() && set.is_empty() {
                groups.push(Group {
                    keys: vec![Datum::Null; keys.len()],
                    calls: start(calls, cx)?,
                });
            }
            for group in groups {
                let mut row: Values = group
                    .keys
                    .into_iter()
                    .enumerate()
                    .map(|(i, v)| if set.contains(&i) { v } else { Datum::Null })
                    .collect();
                for grouping_args in grouping {
                    let bits = grouping_args
                        .iter()
                        .fold(0, |bits, key| bits << 1 | i32::from(!set.contains(key)));
                    row.push(Datum::Int4(bits));
                }
                for running in group.calls {
                    row.push(running.finish(&**cx)?);
                }
                out.push(row);
            }
        }
        Ok(out)
    }
}

impl Executor {
    pub(super) async fn aggregate(
        &self,
        plan: &Plan,
        outer: Option<&Env<'_>>,
    ) -> Result<Vec<Values>, SqlError> {
        let (input, ..) = parts(plan)?;
        let mut grouper = Grouper::new(plan)?;
        if plan.is_interleaved {
            let mut source = Box::new(Pipeline::new(self, input, outer));
            while let Some(row) = source.next_rows(1).await? {
                grouper.feed(plan, self, &row, outer).await?;
            }
        } else {
            let rows = self.run(input, outer, None).await?;
            grouper.feed(plan, self, &rows, outer).await?;
        }
        grouper.finish(plan, &self.cx.eval)
    }

    /// Evaluates a call's sort key and arguments for one row; `None` if FILTER rejects it.
    async fn input(
        &self,
        call: &AggCall,
        subqueries: &Subqueries<'_>,
        env: &Env<'_>,
    ) -> Result<Option<(Vec<u8>, Values)>, SqlError> {
        if let Some(filter) = &call.filter
            && !matches!(self.eval(filter, env)?, Datum::Bool(true))
        {
            return Ok(None);
        }
        let results = if subqueries.is_empty() {
            Vec::new()
        } else {
            subqueries.run(self, env).await?
        };
        let env = env.with(&results);
        let args = call
            .args
            .iter()
            .map(|a| self.eval(a, &env))
            .collect::<Result<Values, _>>()?;
        let mut order = Vec::new();
        for key in &call.order {
            pontoon_catalog::table::key::append_secondary(
                &self.eval(&key.expr, &env)?,
                key.expr.ty().oid,
                key.descending,
                key.nulls_first,
                &mut order,
            );
        }
        memory_limit::track_allocation(order.len())?;
        Ok(Some((order, args)))
    }
}

/// The state of a call before its first row.
pub(super) fn initial_state(
    function: &Callee,
    args: &[Expr],
    cx: &Arc<dyn EvalContext>,
) -> Result<Box<dyn AggregateState>, SqlError> {
    Ok(match function {
        Callee::User(callee) => Box::new(UserAggregate::start(&callee.signature, cx)?),
        Callee::BuiltIn(function) => {
            (aggregate_impl(function)?.start)(&Vec::<PgType>::from_iter(args.iter().map(Expr::ty)))
        }
    })
}

fn start(calls: &[AggCall], cx: &Arc<dyn EvalContext>) -> Result<Vec<Running>, SqlError> {
    calls
        .iter()
        .map(|call| {
            Ok(Running {
                state: initial_state(&call.function, &call.args, cx)?,
                seen: call.distinct.then(HashSet::new),
                unsorted: Vec::new(),
            })
        })
        .collect()
}

fn accumulate(
    calls: &[AggCall],
    running: &mut [Running],
    inputs: &[Option<(Vec<u8>, Values)>],
) -> Result<(), SqlError> {
    for ((call, running), input) in calls.iter().zip(running).zip(inputs) {
        let Some((order, args)) = input else { continue };
        if skips_nulls(&call.function) && args.iter().any(Datum::is_null) {
            continue;
        }
        if let Some(seen) = &mut running.seen {
            let mut bytes = Vec::new();
            for (value, arg) in args.iter().zip(&call.args) {
                append_group_key(value, arg.ty().oid, &mut bytes);
            }
            memory_limit::track_allocation(bytes.len())?;
            if !seen.insert(bytes.clone()) {
                continue;
            }
            // DISTINCT without ORDER BY comes sorted, as PostgreSQL does it.
            if call.order.is_empty() {
                running.keep(bytes, args)?;
                continue;
            }
        }
        if call.order.is_empty() {
            running.state.update(args)?;
        } else {
            running.keep(order.clone(), args)?;
        }
    }
    Ok(())
}

impl Running {
    /// Buffers an input for sorting.
    fn keep(&mut self, order: Vec<u8>, args: &[Datum]) -> Result<(), SqlError> {
        // Unlike `track_allocation`, this counts small sizes too: they add up over the input rows.
        memory_limit::track_retained(order.len() + size_of_val(args))?;
        memory_limit::push(
            &mut self.unsorted,
            (order, args.to_vec()),
            size_of_val(args),
        )
    }

    fn finish(mut self, cx: &dyn EvalContext) -> Result<Datum, SqlError> {
        super::order::sort_rows(&mut self.unsorted)?;
        for (_, args) in &self.unsorted {
            self.state.update(args)?;
        }
        self.state.finish(cx)
    }
}
