//! Runs a built-in aggregate in DataFusion by the [`AggregateState`] of the row engine, so that it has the same result,
//! and still runs in parallel and spills. A partial state is one byte string.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use pontoon_base::error::SqlError;
use pontoon_bind::tree::{AggCall, Expr};
use pontoon_types::array::{read_datum, write_datum};
use pontoon_types::arrow::{arrow_type, build_array, datum_at};
use pontoon_types::column_builder::BytesBuilder;
use pontoon_types::registry::{AggregateImpl, AggregateState, EvalContext};
use pontoon_types::{Datum, Oid, PgType};

use crate::error::into_datafusion;

/// The aggregate for a call, whose result must not depend on the order of its rows.
pub(crate) fn by_states(
    call: &AggCall,
    body: &'static AggregateImpl,
    cx: &Arc<dyn EvalContext>,
) -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::from(StateAggregate {
        name: format!("pg_{}", call.function.name()),
        body,
        types: call.args.iter().map(Expr::ty).collect(),
        result: call.ty.oid,
        cx: Arc::clone(cx),
        signature: Signature::variadic_any(Volatility::Immutable),
    }))
}

#[derive(Clone)]
struct StateAggregate {
    name: String,
    body: &'static AggregateImpl,
    types: Vec<PgType>,
    result: Oid,
    cx: Arc<dyn EvalContext>,
    signature: Signature,
}

impl StateAggregate {
    fn start(&self) -> GroupStates {
        GroupStates {
            aggregate: self.clone(),
            states: Vec::new(),
            bytes: 0,
        }
    }
}

impl fmt::Debug for StateAggregate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl PartialEq for StateAggregate {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.types == other.types
    }
}

impl Eq for StateAggregate {}

impl Hash for StateAggregate {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl AggregateUDFImpl for StateAggregate {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(arrow_type(self.result))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        Ok(vec![Arc::new(Field::new(
            format!("{}[state]", args.name),
            DataType::Binary,
            true,
        ))])
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(OneGroup::new(self.start())))
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs) -> bool {
        true
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(self.start()))
    }
}

struct GroupStates {
    aggregate: StateAggregate,
    states: Vec<Box<dyn AggregateState>>,
    bytes: usize,
}

impl GroupStates {
    fn grow(&mut self, groups: usize) {
        while self.states.len() < groups {
            let state = (self.aggregate.body.start)(&self.aggregate.types);
            self.bytes += state.bytes();
            self.states.push(state);
        }
    }

    fn change(
        &mut self,
        group: usize,
        change: impl FnOnce(&mut dyn AggregateState) -> Result<(), SqlError>,
    ) -> Result<()> {
        if let Some(state) = self.states.get_mut(group) {
            let before = state.bytes();
            change(&mut **state).map_err(into_datafusion)?;
            self.bytes = (self.bytes + state.bytes()).saturating_sub(before);
        }
        Ok(())
    }

    fn take(&mut self, emit_to: EmitTo) -> Vec<Box<dyn AggregateState>> {
        let states = emit_to.take_needed(&mut self.states);
        self.bytes = self
            .bytes
            .saturating_sub(states.iter().map(|state| state.bytes()).sum());
        states
    }
}

impl GroupsAccumulator for GroupStates {
    fn update_batch(
        &mut self,
        columns: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total_groups: usize,
    ) -> Result<()> {
        self.grow(total_groups);
        let mut args = Vec::new();
        for (row, group) in groups.iter().enumerate() {
            args.clear();
            args.extend(
                columns
                    .iter()
                    .zip(&self.aggregate.types)
                    .map(|(column, ty)| datum_at(column.as_ref(), row, ty.oid)),
            );
            if filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row))
                && !(self.aggregate.body.strict && args.iter().any(Datum::is_null))
            {
                self.change(*group, |state| state.update(&args))?;
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let states = self.take(emit_to);
        let values = states
            .iter()
            .map(|state| state.finish(&*self.aggregate.cx))
            .collect::<Result<Vec<_>, _>>();
        values
            .and_then(|values| build_array(self.aggregate.result, values.iter()))
            .map_err(into_datafusion)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        let states = self.take(emit_to);
        let (mut built, mut bytes) = (BytesBuilder::new(states.len()), Vec::new());
        for state in states {
            bytes.clear();
            state
                .partial()
                .map_err(into_datafusion)?
                .iter()
                .for_each(|value| write_datum(value, &mut bytes));
            built.push(Some(&bytes)).map_err(into_datafusion)?;
        }
        Ok(vec![built.finish().map_err(into_datafusion)?])
    }

    fn merge_batch(
        &mut self,
        columns: &[ArrayRef],
        groups: &[usize],
        total_groups: usize,
    ) -> Result<()> {
        self.grow(total_groups);
        for (bytes, group) in columns
            .iter()
            .flat_map(|column| column.as_binary::<i32>())
            .zip(groups)
        {
            let mut rest = bytes.unwrap_or_default();
            let partial = Vec::from_iter(std::iter::from_fn(|| read_datum(&mut rest, 0)));
            self.change(*group, |state| state.merge(&partial))?;
        }
        Ok(())
    }

    fn convert_to_state(
        &self,
        columns: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        state_of_each_row(self.aggregate.start(), columns, filter)
    }

    fn size(&self) -> usize {
        self.bytes + self.states.capacity() * size_of::<Box<dyn AggregateState>>()
    }
}

/// The partial states of groups of one row, by an accumulator without groups.
pub(super) fn state_of_each_row(
    mut empty: impl GroupsAccumulator,
    columns: &[ArrayRef],
    filter: Option<&BooleanArray>,
) -> Result<Vec<ArrayRef>> {
    let rows = columns.first().map_or(0, Array::len);
    empty.update_batch(columns, &Vec::from_iter(0..rows), filter, rows)?;
    empty.state(EmitTo::All)
}

/// An accumulator of groups, for an aggregate without GROUP BY.
struct OneGroup(GroupStates);

impl OneGroup {
    fn new(mut states: GroupStates) -> Self {
        states.grow(1);
        Self(states)
    }
}

impl fmt::Debug for OneGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.aggregate.fmt(f)
    }
}

impl Accumulator for OneGroup {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(
            columns,
            &vec![0; columns.first().map_or(0, Array::len)],
            None,
            1,
        )
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&self.0.evaluate(EmitTo::All)?, 0)
    }

    fn size(&self) -> usize {
        self.0.size()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0
            .state(EmitTo::All)?
            .iter()
            .map(|column| ScalarValue::try_from_array(column, 0))
            .collect()
    }

    fn merge_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        self.0
            .merge_batch(columns, &vec![0; columns.first().map_or(0, Array::len)], 1)
    }
}
