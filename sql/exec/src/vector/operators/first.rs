//! The aggregate for the first value of each group. It gives a group its key where the rows are grouped by another
//! form of it: 1.0 and 1.00 are one group, which shows one of them.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, UInt64Array, new_empty_array};
use arrow::compute::{concat, take};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, internal_datafusion_err, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};

pub(crate) fn first_value() -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::from(FirstValue(Signature::any(
        1,
        Volatility::Immutable,
    ))))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct FirstValue(Signature);

impl AggregateUDFImpl for FirstValue {
    fn name(&self) -> &'static str {
        "group_value"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        types
            .first()
            .cloned()
            .ok_or_else(|| internal_datafusion_err!("a group lacks its value"))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        Ok(vec![Arc::new(Field::new(
            format!("{}[value]", args.name),
            args.return_type().clone(),
            true,
        ))])
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        internal_err!("a group lacks its key")
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs) -> bool {
        true
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(FirstValues {
            parts: vec![new_empty_array(args.return_type())],
            groups: 0,
            bytes: 0,
        }))
    }
}

struct FirstValues {
    /// The values of all groups, in the order of their numbers.
    parts: Vec<ArrayRef>,
    groups: usize,
    bytes: usize,
}

impl GroupsAccumulator for FirstValues {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        _: Option<&BooleanArray>,
        total_groups: usize,
    ) -> Result<()> {
        let Some(values) = values.first().filter(|_| total_groups > self.groups) else {
            return Ok(());
        };
        let mut rows = vec![0; total_groups - self.groups];
        for (row, group) in groups.iter().enumerate().rev() {
            if let Some(first) = group
                .checked_sub(self.groups)
                .and_then(|new| rows.get_mut(new))
            {
                *first = row as u64;
            }
        }
        let part = take(values, &UInt64Array::from(rows), None)?;
        (self.groups, self.bytes) = (total_groups, self.bytes + part.get_array_memory_size());
        self.parts.push(part);
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        let count = if let EmitTo::First(count) = emit_to {
            count
        } else {
            self.groups
        };
        let all = concat(&Vec::from_iter(self.parts.iter().map(AsRef::as_ref)))?;
        self.groups -= count;
        let rest = if self.groups == 0 {
            new_empty_array(all.data_type())
        } else {
            all.slice(count, self.groups)
        };
        (self.bytes, self.parts) = (rest.get_array_memory_size(), vec![rest]);
        Ok(all.slice(0, count))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(emit_to)?])
    }

    fn merge_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        total_groups: usize,
    ) -> Result<()> {
        self.update_batch(values, groups, None, total_groups)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        _: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        Ok(values.to_vec())
    }

    fn size(&self) -> usize {
        self.bytes
    }
}
