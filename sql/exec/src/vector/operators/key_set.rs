//! [`KeySet`]: the dynamic filter of a join. It tells a scan on the probe side which keys the build side may have.
//!
//! It is a bitmap, over the range of integer keys or else over hashes. That stays in the processor's cache, which
//! DataFusion's filter, a lookup in the join's table, does not.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{cast, max, min};
use arrow::datatypes::{DataType, Int32Type, Int64Type, Schema};
use datafusion::common::hash_utils::{RandomState, create_hashes};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr::PhysicalExpr;

/// A bitmap of hashes has this many bits for each key, and so passes about 6 % of the others.
const HASH_BITS_PER_KEY: usize = 16;
/// A bitmap of a range has at most this many for each key, unless it is small.
const RANGE_BITS_PER_KEY_MAX: usize = 128;
const SMALL_BITS: usize = 1 << 23;

/// The least and the greatest of integer keys.
pub(super) fn range_of(keys: &[ArrayRef]) -> Option<RangeInclusive<i64>> {
    let mut range: Option<(i64, i64)> = None;
    for part in keys {
        let part = cast(part, &DataType::Int64)
            .ok()
            .filter(|_| part.data_type().is_signed_integer())?;
        if let Some((low, high)) =
            min(part.as_primitive::<Int64Type>()).zip(max(part.as_primitive::<Int64Type>()))
        {
            range = Some(range.map_or((low, high), |(a, b)| (a.min(low), b.max(high))));
        }
    }
    range.map(|(low, high)| low..=high)
}

struct Bitmap {
    words: Vec<u64>,
    /// The integer of the first bit; `None` for hashes.
    first: Option<i64>,
    hasher: RandomState,
}

impl Bitmap {
    fn of(keys: &[ArrayRef]) -> Result<Self> {
        let count: usize = keys.iter().map(Array::len).sum();
        let exact = range_of(keys).and_then(|range| {
            Some((
                *range.start(),
                usize::try_from(range.end().abs_diff(*range.start())).ok()?,
            ))
        });
        let exact =
            exact.filter(|(_, last)| *last < SMALL_BITS.max(count * RANGE_BITS_PER_KEY_MAX));
        let words = exact.map_or(
            (count * HASH_BITS_PER_KEY / 64).next_power_of_two(),
            |(_, last)| last / 64 + 1,
        );
        let mut own = Self {
            words: vec![0; words],
            first: exact.map(|(first, _)| first),
            hasher: RandomState::default(),
        };
        for part in keys {
            for bit in own.bits(part)? {
                // The place of a NULL may hold any integer.
                if let Some(word) = usize::try_from(bit / 64)
                    .ok()
                    .and_then(|at| own.words.get_mut(at))
                {
                    *word |= 1 << (bit % 64);
                }
            }
        }
        Ok(own)
    }

    /// The bit of each key.
    fn bits(&self, keys: &ArrayRef) -> Result<Vec<u64>> {
        let Some(first) = self.first else {
            let (mut hashes, mask) = (vec![0; keys.len()], self.words.len() as u64 * 64 - 1);
            create_hashes([keys], &self.hasher, &mut hashes)?;
            hashes
                .iter_mut()
                .for_each(|hash| *hash = (*hash >> 24) & mask);
            return Ok(hashes);
        };
        let bit = |key: i64| key.wrapping_sub(first).cast_unsigned();
        Ok(match keys.as_primitive_opt::<Int32Type>() {
            Some(keys) => keys
                .values()
                .iter()
                .map(|key| bit(i64::from(*key)))
                .collect(),
            None => cast(keys, &DataType::Int64)?
                .as_primitive::<Int64Type>()
                .values()
                .iter()
                .copied()
                .map(bit)
                .collect(),
        })
    }

    fn may_have(&self, keys: &ArrayRef) -> Result<BooleanArray> {
        let bits = self.bits(keys)?;
        let word = |bit: u64| {
            usize::try_from(bit / 64)
                .ok()
                .and_then(|at| self.words.get(at))
                .map_or(0, |word| word >> (bit % 64) & 1)
        };
        let truths = bits.chunks(64).map(|bits| {
            bits.iter()
                .rev()
                .fold(0_u64, |truths, bit| truths << 1 | word(*bit))
        });
        Ok(BooleanArray::new(
            BooleanBuffer::new(Vec::from_iter(truths.map(u64::to_le)).into(), 0, bits.len()),
            keys.nulls().cloned(),
        ))
    }
}

/// True for all rows until [`Self::fill`]. Its copies share the keys.
#[derive(Clone)]
pub(super) struct KeySet {
    operand: Arc<dyn PhysicalExpr>,
    keys: Arc<OnceLock<Bitmap>>,
}

impl KeySet {
    pub(super) fn new(operand: Arc<dyn PhysicalExpr>) -> Self {
        Self {
            operand,
            keys: Arc::default(),
        }
    }

    /// Sets the keys, if a scan has taken the filter.
    pub(super) fn fill(&self, keys: &[ArrayRef]) -> Result<()> {
        if Arc::strong_count(&self.keys) > 1 {
            let bitmap = Bitmap::of(keys)?;
            self.keys.get_or_init(|| bitmap);
        }
        Ok(())
    }
}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeySet({})", self.operand)
    }
}

impl PartialEq for KeySet {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.keys, &other.keys) && self.operand.eq(&other.operand)
    }
}

impl Eq for KeySet {}

impl Hash for KeySet {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.operand.hash(state);
    }
}

impl PhysicalExpr for KeySet {
    fn data_type(&self, _: &Schema) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn nullable(&self, _: &Schema) -> Result<bool> {
        Ok(true)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        let Some(keys) = self.keys.get() else {
            return Ok(ColumnarValue::Scalar(ScalarValue::from(true)));
        };
        Ok(ColumnarValue::Array(Arc::new(keys.may_have(
            &self.operand.evaluate(batch)?.into_array(batch.num_rows())?,
        )?)))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.operand]
    }

    fn with_new_children(
        self: Arc<Self>,
        mut operands: Vec<Arc<dyn PhysicalExpr>>,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(Arc::new(Self {
            operand: operands.pop().unwrap_or_else(|| Arc::clone(&self.operand)),
            keys: Arc::clone(&self.keys),
        }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int16Array, Int64Array, StringArray};

    use super::*;

    #[test]
    fn a_bitmap_has_all_its_keys_and_few_others() {
        type Make = fn(std::ops::Range<i16>) -> ArrayRef;
        let kinds: [Make; 4] = [
            |keys| Arc::new(Int16Array::from_iter_values(keys)),
            |keys| {
                Arc::new(Int64Array::from_iter_values(
                    keys.map(|key| i64::from(key) << 48),
                ))
            },
            |keys| {
                Arc::new(Int64Array::from_iter_values(
                    keys.map(|key| i64::MIN.wrapping_add(i64::from(key))),
                ))
            },
            |keys| {
                Arc::new(StringArray::from_iter_values(
                    keys.map(|key| key.to_string()),
                ))
            },
        ];
        for make in kinds {
            let bitmap = Bitmap::of(&[make(-300..0), make(0..701)]).unwrap();
            assert_eq!(
                bitmap.may_have(&make(-300..701)).unwrap().true_count(),
                1_001
            );
            for others in [-1_301..-300, 701..1_702] {
                assert!(bitmap.may_have(&make(others)).unwrap().true_count() < 200);
            }
        }
    }
}
