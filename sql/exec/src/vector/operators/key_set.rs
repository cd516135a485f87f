//! [`KeySet`]: the dynamic filter of a join. It tells a scan on the probe side which keys the build side may have.
//!
//! It is a bitmap, over the range of integer keys or else over hashes. That stays in the processor's cache, which
//! DataFusion's filter, a lookup in the join's table, does not. It is also small enough to cross an exchange.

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
use datafusion::physical_expr::expressions::{CastExpr, Column};
use serde::{Deserialize, Serialize};

/// A bitmap of hashes has this many bits for each key, and so passes about 6 % of the others.
const HASH_BITS_PER_KEY: usize = 16;
/// A bitmap of a range has at most this many for each key, unless it is small.
const RANGE_BITS_PER_KEY_MAX: usize = 128;
const SMALL_BITS: usize = 1 << 23;
/// A bitmap of more than 8 MiB does not cross an exchange.
const SENT_WORDS_MAX: usize = 1 << 20;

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

#[derive(Clone, Serialize, Deserialize)]
struct Bitmap {
    words: Vec<u64>,
    /// The integer of the first bit, a multiple of 64; `None` for hashes.
    first: Option<i64>,
}

impl Bitmap {
    fn of(keys: &[ArrayRef]) -> Result<Self> {
        let count: usize = keys.iter().map(Array::len).sum();
        let exact = range_of(keys).and_then(|range| {
            let first = range.start() & !63;
            Some((first, usize::try_from(range.end().abs_diff(first)).ok()?))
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

    /// The keys of both; `None` if they are of different kinds, or too far apart.
    fn union(&self, other: &Self) -> Option<Self> {
        let first = self.first.min(other.first);
        // The words of hashes repeat in a longer bitmap.
        let placed = |own: &Self| match own.first.zip(first) {
            Some((from, first)) => {
                let skipped = usize::try_from(from.abs_diff(first) / 64).ok()?;
                Some(skipped..skipped + own.words.len())
            }
            None => own
                .first
                .is_none()
                .then_some(0..self.words.len().max(other.words.len())),
        };
        let parts = [(self, placed(self)?), (other, placed(other)?)];
        let count = parts
            .iter()
            .map(|(_, place)| place.end)
            .max()
            .filter(|count| *count <= SENT_WORDS_MAX)?;
        let mut words = vec![0; count];
        for (own, place) in parts {
            words
                .get_mut(place)?
                .iter_mut()
                .zip(own.words.iter().cycle())
                .for_each(|(word, bits)| *word |= bits);
        }
        Some(Self { words, first })
    }

    /// The bit of each key.
    fn bits(&self, keys: &ArrayRef) -> Result<Vec<u64>> {
        let Some(first) = self.first else {
            let (mut hashes, mask) = (vec![0; keys.len()], self.words.len() as u64 * 64 - 1);
            create_hashes([keys], &RandomState::default(), &mut hashes)?;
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

/// A key set on its way to the stage that computes the rows. DataFusion's hashes have a fixed seed.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WantedKeys {
    /// Among the columns of that stage.
    pub(crate) column: usize,
    /// The keys are the column's integers as int8.
    is_widened: bool,
    keys: Arc<Bitmap>,
}

impl WantedKeys {
    /// Sets that keep the rows that all of `one` keep, and those that all of `other` keep.
    pub(crate) fn either(one: Vec<Self>, mut other: Vec<Self>) -> Vec<Self> {
        let united = one.into_iter().filter_map(|own| {
            let at = other.iter().position(|theirs| {
                (theirs.column, theirs.is_widened) == (own.column, own.is_widened)
            })?;
            Some(Self {
                keys: Arc::new(own.keys.union(&other.remove(at).keys)?),
                ..own
            })
        });
        united.collect()
    }

    /// The dynamic filter for the column `name`.
    pub(super) fn filter(&self, name: &str, schema: &Schema) -> Option<Arc<dyn PhysicalExpr>> {
        let mut operand: Arc<dyn PhysicalExpr> =
            Arc::new(Column::new_with_schema(name, schema).ok()?);
        if self.is_widened {
            operand = Arc::new(CastExpr::new(operand, DataType::Int64, None));
        }
        Some(Arc::new(KeySet {
            operand,
            keys: Arc::new(Arc::clone(&self.keys).into()),
        }))
    }
}

/// True for all rows until [`Self::fill`]. Its copies share the keys.
#[derive(Clone)]
pub(super) struct KeySet {
    operand: Arc<dyn PhysicalExpr>,
    keys: Arc<OnceLock<Arc<Bitmap>>>,
}

impl KeySet {
    pub(super) fn new(operand: Arc<dyn PhysicalExpr>) -> Self {
        Self {
            operand,
            keys: Arc::default(),
        }
    }

    /// Its keys, if it has them and tests a column of an operator that selects `projection` from a stage.
    pub(super) fn wanted(&self, projection: &[usize]) -> Option<WantedKeys> {
        let cast = self
            .operand
            .downcast_ref::<CastExpr>()
            .filter(|cast| *cast.cast_type() == DataType::Int64);
        let column = cast
            .map_or(&self.operand, CastExpr::expr)
            .downcast_ref::<Column>()?;
        Some(WantedKeys {
            column: *projection.get(column.index())?,
            is_widened: cast.is_some(),
            keys: Arc::clone(
                self.keys
                    .get()
                    .filter(|keys| keys.words.len() <= SENT_WORDS_MAX)?,
            ),
        })
    }

    /// Sets the keys, if a scan has taken the filter.
    pub(super) fn fill(&self, keys: &[ArrayRef]) -> Result<()> {
        if Arc::strong_count(&self.keys) > 1 {
            let bitmap = Bitmap::of(keys)?;
            self.keys.get_or_init(|| Arc::new(bitmap));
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
            let [few, many] = [1..38, 500..701].map(|keys| Bitmap::of(&[make(keys)]).unwrap());
            for both in [few.union(&many).unwrap(), many.union(&few).unwrap()] {
                let found = [1..38, 500..701, 38..500]
                    .map(|keys| both.may_have(&make(keys)).unwrap().true_count());
                assert!(matches!(found, [37, 201, ..100]), "{found:?}");
            }
            for others in [-1_301..-300, 701..1_702] {
                assert!(bitmap.may_have(&make(others)).unwrap().true_count() < 200);
            }
        }
    }
}
