//! Hash lookup in an array that is constant across many rows, as in `id IN (1, 2, ...)` and `id = ANY ($1)`.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::InterruptCounter;

use super::sort_key;
use crate::array::ArrayValue;
use crate::datum::Datum;
use crate::oid::Oid;

/// Arrays up to this length are searched linearly.
const LINEAR_SEARCH_MAX: usize = 8;

/// Caches the element set of an array expression. A clone starts empty.
#[derive(Debug, Default)]
pub struct ElementSetCache(Mutex<Option<Arc<ElementSet>>>);

impl Clone for ElementSetCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// The elements of one array, as sort keys: bytes that are equal exactly if the values are.
#[derive(Debug)]
pub struct ElementSet {
    /// The source array, to detect a change of it; `None` for a list of constants, which cannot change.
    array: Option<Arc<ArrayValue>>,
    /// The type of the values that are looked up.
    ty: Oid,
    keys: HashSet<Vec<u8>>,
    has_null: bool,
}

impl ElementSetCache {
    /// The element set of `ARRAY[...]` or an IN list. `items` is called while the cache is empty; it returns
    /// `None`, as does this function, if an item is not a constant.
    ///
    /// # Errors
    /// The statement is interrupted.
    pub fn of_constants<'a>(
        &self,
        ty: Oid,
        items: impl FnOnce() -> Option<Vec<&'a Datum>>,
    ) -> Result<Option<Arc<ElementSet>>, SqlError> {
        let mut cached = self.0.lock();
        if cached.is_none()
            && let Some(items) = items()
        {
            *cached = Some(Arc::new(ElementSet::new(None, ty, items.into_iter())?));
        }
        Ok(cached.clone())
    }

    /// The element set of an array that may differ between executions; `None` if it is too short to hash.
    ///
    /// # Errors
    /// The statement is interrupted.
    pub fn of_array(
        &self,
        ty: Oid,
        array: &Arc<ArrayValue>,
    ) -> Result<Option<Arc<ElementSet>>, SqlError> {
        if array.items.len() <= LINEAR_SEARCH_MAX {
            return Ok(None);
        }
        let mut cached = self.0.lock();
        // The cache keeps its array alive, so the address cannot be reused.
        let is_same = |set: &Arc<ElementSet>| {
            let source = set.array.as_ref();
            source.is_some_and(|source| Arc::ptr_eq(source, array))
        };
        if !cached.as_ref().is_some_and(is_same) {
            let source = Some(Arc::clone(array));
            *cached = Some(Arc::new(ElementSet::new(source, ty, array.items.iter())?));
        }
        Ok(cached.clone())
    }
}

/// Whether a value of one type can be looked up among elements of the other: equal values have equal keys.
pub fn are_hash_compatible(a: Oid, b: Oid) -> bool {
    let is_integer = |ty| matches!(ty, Oid::INT2 | Oid::INT4 | Oid::INT8);
    a == b || is_integer(a) && is_integer(b)
}

/// Whether this many elements justify a hash set.
pub fn is_worth_hashing(elements: usize) -> bool {
    elements > LINEAR_SEARCH_MAX
}

impl ElementSet {
    fn new<'a>(
        array: Option<Arc<ArrayValue>>,
        ty: Oid,
        items: impl Iterator<Item = &'a Datum>,
    ) -> Result<Self, SqlError> {
        let mut steps = InterruptCounter::default();
        let mut set = Self {
            array,
            ty,
            keys: HashSet::with_capacity(items.size_hint().0),
            has_null: false,
        };
        for item in items {
            steps.step()?;
            if item.is_null() {
                set.has_null = true;
            } else {
                set.keys.insert(set.key(item));
            }
        }
        Ok(set)
    }

    fn key(&self, value: &Datum) -> Vec<u8> {
        let mut key = Vec::with_capacity(16);
        match value {
            // Integers of all widths are compared with each other.
            Datum::Int2(n) => sort_key::append(&Datum::Int8((*n).into()), self.ty, &mut key),
            Datum::Int4(n) => sort_key::append(&Datum::Int8((*n).into()), self.ty, &mut key),
            _ => sort_key::append(value, self.ty, &mut key),
        }
        key
    }

    /// Whether the set contains the value; `None` (unknown) if it does not and an element is NULL.
    pub fn has(&self, value: &Datum) -> Option<bool> {
        match self.keys.contains(&self.key(value)) {
            false if self.has_null => None,
            found => Some(found),
        }
    }
}
