//! [`SharedMap`]: an ordered map whose copies share their unchanged parts, so that a new version of the catalog
//! costs little more than its changes.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The most entries of a chunk, which is what a change copies.
const CHUNK_ENTRIES_MAX: usize = 128;

type Chunk<K, V> = Arc<BTreeMap<K, V>>;

/// A map with the interface of [`BTreeMap`]. Its chunks are in key order, and none is empty.
#[derive(Clone, Debug)]
pub struct SharedMap<K, V>(Arc<Vec<Chunk<K, V>>>);

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The position of the chunk that holds or would hold `key`.
    fn chunk_of(&self, key: &K) -> usize {
        let starts_before =
            |chunk: &Chunk<K, V>| chunk.keys().next().is_some_and(|first| first <= key);
        self.0.partition_point(starts_before).saturating_sub(1)
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.get(self.chunk_of(key))?.get(key)
    }

    /// Whether the key has a value.
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Whether it has no entry.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets the value of a key, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (at, chunks) = (self.chunk_of(&key), Arc::make_mut(&mut self.0));
        let Some(chunk) = chunks.get_mut(at).map(Arc::make_mut) else {
            chunks.push(Arc::new([(key, value)].into()));
            return None;
        };
        let previous = chunk.insert(key, value);
        if chunk.len() > CHUNK_ENTRIES_MAX
            && let Some(middle) = chunk.keys().nth(CHUNK_ENTRIES_MAX / 2).cloned()
        {
            let upper = Arc::new(chunk.split_off(&middle));
            chunks.insert(at + 1, upper);
        }
        previous
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.get(key)?;
        let (at, chunks) = (self.chunk_of(key), Arc::make_mut(&mut self.0));
        let chunk = Arc::make_mut(chunks.get_mut(at)?);
        let value = chunk.remove(key);
        if chunk.is_empty() {
            chunks.remove(at);
        }
        value
    }

    /// The entries in key order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + Clone {
        self.0.iter().flat_map(|chunk| chunk.iter())
    }

    /// The keys in order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    /// The keys from `first` on, in order.
    pub fn keys_from<'a>(&'a self, first: &K) -> impl Iterator<Item = &'a K> + use<'a, K, V> {
        let (chunks, first) = (self.0.get(self.chunk_of(first)..), first.clone());
        let chunks = chunks.unwrap_or_default().iter();
        chunks.flat_map(move |chunk| chunk.range(first.clone()..).map(|(key, _)| key))
    }

    /// The values in key order.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn each_copy_behaves_as_a_map_of_its_own(steps in prop::collection::vec((0..700_u16, 0..4_u8), 0..3_000)) {
            let (mut map, mut model, mut copies) = (SharedMap::default(), BTreeMap::new(), Vec::new());
            for (n, (key, action)) in steps.iter().enumerate() {
                // The second half mostly removes, so that chunks become empty.
                match (*action == 0) == (n < steps.len() / 2) {
                    true => prop_assert_eq!(map.remove(key), model.remove(key)),
                    false => prop_assert_eq!(map.insert(*key, n), model.insert(*key, n)),
                }
                if n % 100 == 0 {
                    copies.push((map.clone(), model.clone()));
                }
            }
            for (map, model) in copies {
                prop_assert!(map.iter().eq(&model));
                prop_assert!(map.keys_from(&350).eq(model.range(350..).map(|(key, _)| key)));
                prop_assert!((0..700).all(|key| map.get(&key) == model.get(&key)));
            }
        }
    }
}
