//! sum and avg with a numeric result, as aggregates of DataFusion.
//!
//! DataFusion's own would wrap or give another type: the sum of int8 and the average of integers
//! are numeric in PostgreSQL. The sums are the exact ones of [`NumericSum`].

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, ArrowPrimitiveType, AsArray, BooleanArray, Int64Array};
use arrow::datatypes::{DataType, Field, FieldRef, Int16Type, Int32Type, Int64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use pontoon_base::error::SqlError;
use pontoon_types::numeric::{Numeric, NumericBuilder, NumericSum, ShortNumeric, numeric_at};

use super::states::state_of_each_row;
use crate::error::into_datafusion;

/// Whether the sum or the average is wanted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum SumKind {
    /// The sum.
    Sum,
    /// The average.
    Average,
}

/// sum or avg of integers or numeric, with a numeric result.
pub(crate) fn exact_aggregate(kind: SumKind) -> Arc<AggregateUDF> {
    Arc::new(AggregateUDF::from(ExactAggregate {
        kind,
        signature: Signature::any(1, Volatility::Immutable),
    }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExactAggregate {
    kind: SumKind,
    signature: Signature,
}

impl AggregateUDFImpl for ExactAggregate {
    fn name(&self) -> &str {
        match self.kind {
            SumKind::Sum => "exact_sum",
            SumKind::Average => "exact_avg",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::BinaryView)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field =
            |part: &str, ty| Arc::new(Field::new(format!("{}[{part}]", args.name), ty, true));
        Ok(vec![
            field("sum", DataType::BinaryView),
            field("count", DataType::Int64),
        ])
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Box::new(SingleSum {
            kind: self.kind,
            sum: RunningSum::default(),
        }))
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs) -> bool {
        true
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(GroupedSums {
            kind: self.kind,
            sums: Vec::new(),
        }))
    }
}

/// The sum of one group: in 64 bits, and what has not fitted them.
#[derive(Clone, Debug, Default)]
struct RunningSum {
    short: ShortNumeric,
    count: u64,
    rest: Option<Box<NumericSum>>,
}

impl RunningSum {
    /// Adds the sum of `count` numbers.
    #[inline]
    fn add_short(&mut self, value: ShortNumeric, count: u64) {
        self.count += count;
        match self.short.checked_add(value) {
            Some(sum) => self.short = sum,
            None => self.carry(value),
        }
    }

    #[cold]
    fn carry(&mut self, value: ShortNumeric) {
        self.rest
            .get_or_insert_default()
            .add(&std::mem::replace(&mut self.short, value).into());
    }

    fn add(&mut self, value: &Numeric, count: u64) {
        if let Some(short) = ShortNumeric::of(value) {
            return self.add_short(short, count);
        }
        self.count += count;
        self.rest.get_or_insert_default().add(value);
    }

    fn total(&self) -> Result<Numeric, SqlError> {
        self.rest.as_ref().map_or(Ok(self.short.into()), |rest| {
            rest.total()?.add(&self.short.into())
        })
    }
}

/// A column of sums or averages; NULL for a group without values.
fn results(kind: SumKind, sums: &[RunningSum]) -> Result<ArrayRef> {
    let mut built = NumericBuilder::new(sums.len());
    let pushed = sums.iter().try_for_each(|sum| match kind {
        _ if sum.count == 0 => built.push(None),
        SumKind::Sum => built.push(Some(&sum.total()?)),
        SumKind::Average => built.push(Some(
            &sum.total()?.div(&Numeric::new(i128::from(sum.count), 0))?,
        )),
    });
    pushed
        .and_then(|()| built.finish())
        .map_err(into_datafusion)
}

fn states(sums: &[RunningSum]) -> Result<Vec<ArrayRef>> {
    Ok(vec![
        results(SumKind::Sum, sums)?,
        Arc::new(Int64Array::from_iter_values(
            sums.iter().map(|sum| sum.count.cast_signed()),
        )),
    ])
}

/// Adds each number that is not NULL to the sum that `group` gives for its row, if any.
fn add_numbers(
    numbers: &ArrayRef,
    sums: &mut [RunningSum],
    group: impl Fn(usize) -> Option<usize>,
) {
    fn integers<T: ArrowPrimitiveType<Native: Into<i64>>>(
        numbers: &ArrayRef,
        sums: &mut [RunningSum],
        group: impl Fn(usize) -> Option<usize>,
    ) {
        for (row, value) in numbers.as_primitive::<T>().values().iter().enumerate() {
            if let Some(sum) = group(row).and_then(|group| sums.get_mut(group)) {
                sum.add_short(ShortNumeric::integer((*value).into()), 1);
            }
        }
    }
    let nulls = numbers.nulls();
    let group = |row| group(row).filter(|_| nulls.is_none_or(|nulls| nulls.is_valid(row)));
    match numbers.data_type() {
        DataType::Int16 => integers::<Int16Type>(numbers, sums, group),
        DataType::Int32 => integers::<Int32Type>(numbers, sums, group),
        DataType::Int64 => integers::<Int64Type>(numbers, sums, group),
        _ => {
            let numbers = numbers.as_binary_view();
            for (row, view) in numbers.views().iter().enumerate() {
                match (
                    group(row).and_then(|group| sums.get_mut(group)),
                    ShortNumeric::of_view(*view),
                ) {
                    (Some(sum), Some(short)) => sum.add_short(short, 1),
                    (Some(sum), None) => numeric_at(numbers, row)
                        .iter()
                        .for_each(|value| sum.add(value, 1)),
                    (None, _) => {}
                }
            }
        }
    }
}

/// Adds each partial state to the sum of its group.
fn merge(states: &[ArrayRef], sums: &mut [RunningSum], groups: impl Iterator<Item = usize>) {
    let [totals, counts] = states else { return };
    let (totals, counts) = (
        totals.as_binary_view(),
        counts.as_primitive::<Int64Type>().values(),
    );
    for ((row, count), group) in counts.iter().enumerate().zip(groups) {
        if let Some((sum, total)) = sums.get_mut(group).zip(numeric_at(totals, row)) {
            sum.add(&total, count.cast_unsigned());
        }
    }
}

/// The exact sum. The upper and lower 32 bits are summed separately, without sign or carry, so that the loop
/// vectorizes.
fn total_of(integers: &[i64]) -> i128 {
    /// Added to each integer, by flipping its sign bit, to make it unsigned; subtracted from the total.
    const BIAS: u64 = 1 << 63;
    /// The number of 32-bit halves whose sum cannot overflow 64 bits.
    const HALVES_MAX: usize = u32::MAX as usize;
    let part_total = |part: &[i64]| {
        let (mut upper, mut lower) = (0_u64, 0_u64);
        for integer in part {
            let biased = integer.cast_unsigned() ^ BIAS;
            upper += biased >> 32;
            lower += biased & u64::from(u32::MAX);
        }
        (i128::from(upper) << 32) + i128::from(lower) - i128::from(BIAS) * part.len() as i128
    };
    integers.chunks(HALVES_MAX).map(part_total).sum()
}

/// The accumulator for an ungrouped aggregate.
#[derive(Debug)]
struct SingleSum {
    kind: SumKind,
    sum: RunningSum,
}

impl Accumulator for SingleSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        match values.first() {
            // The sum of a batch cannot overflow 128 bits.
            Some(numbers)
                if numbers.data_type().is_signed_integer() && numbers.null_count() == 0 =>
            {
                let integers = arrow::compute::cast(numbers, &DataType::Int64)?;
                self.sum.add(
                    &Numeric::new(total_of(integers.as_primitive::<Int64Type>().values()), 0),
                    integers.len() as u64,
                );
            }
            Some(numbers) => add_numbers(numbers, std::slice::from_mut(&mut self.sum), |_| Some(0)),
            None => {}
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&results(self.kind, std::slice::from_ref(&self.sum))?, 0)
    }

    fn size(&self) -> usize {
        size_of::<Self>()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        states(std::slice::from_ref(&self.sum))?
            .iter()
            .map(|column| ScalarValue::try_from_array(column, 0))
            .collect()
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        merge(
            states,
            std::slice::from_mut(&mut self.sum),
            std::iter::repeat(0),
        );
        Ok(())
    }
}

/// A sum for each group.
#[derive(Debug)]
struct GroupedSums {
    kind: SumKind,
    sums: Vec<RunningSum>,
}

impl GroupsAccumulator for GroupedSums {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total_groups: usize,
    ) -> Result<()> {
        self.sums.resize_with(total_groups, RunningSum::default);
        match (values.first(), filter) {
            (Some(numbers), None) => {
                add_numbers(numbers, &mut self.sums, |row| groups.get(row).copied())
            }
            (Some(numbers), Some(filter)) => add_numbers(numbers, &mut self.sums, |row| {
                groups
                    .get(row)
                    .copied()
                    .filter(|_| filter.is_valid(row) && filter.value(row))
            }),
            (None, _) => {}
        }
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        results(self.kind, &emit_to.take_needed(&mut self.sums))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        states(&emit_to.take_needed(&mut self.sums))
    }

    fn merge_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        total_groups: usize,
    ) -> Result<()> {
        self.sums.resize_with(total_groups, RunningSum::default);
        merge(values, &mut self.sums, groups.iter().copied());
        Ok(())
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        state_of_each_row(
            Self {
                kind: self.kind,
                sums: Vec::new(),
            },
            values,
            filter,
        )
    }

    fn size(&self) -> usize {
        self.sums.capacity() * size_of::<RunningSum>()
    }
}

#[cfg(test)]
mod tests {
    use super::total_of;

    #[test]
    fn sums_of_extreme_i64_values_are_exact() {
        let edges = [i64::MIN, -(1 << 32), -1, 0, 1, (1 << 32) - 1, i64::MAX];
        for (a, b) in edges.iter().flat_map(|a| edges.map(|b| (*a, b))) {
            for times in [0, 1, 1_001] {
                let integers = [a, a, b].repeat(times);
                let exact: i128 = integers.iter().copied().map(i128::from).sum();
                assert_eq!(total_of(&integers), exact, "{a}, {b}, {times} times");
            }
        }
    }
}
