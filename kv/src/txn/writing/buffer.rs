//! [`WriteBuffer`]: the writes of a transaction, in layers.
//!
//! Writes that exceed the memory limit spill to files ([`Run`]), which are older than all layers.
//!
//! Single writes enter the top layer, a map; the other layers are sorted arrays, and a batch becomes one at
//! once. A view of the buffer (for a scan that must not see later writes, or for a savepoint) freezes the top
//! layer and shares it; writes go on in a new one. Layers of similar size are merged, so that there are few,
//! and a write is copied a logarithmic number of times however often views are taken.
//!
//! A write does not look for earlier writes of its key: it takes over their `base` when they are merged. Until
//! then a lookup may return a `base` that is too late, but never one that is too early.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::Error;
use crate::keys::Span;
use crate::range::{WriteEntry, Writes};
use crate::txn::writing::newest::MergeNewest;
use crate::txn::writing::run::{Entries, Run};

/// Writes as of one moment. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteView {
    /// From old to new.
    runs: Vec<Arc<Run>>,
    /// From old to new.
    layers: Vec<Arc<Writes>>,
    /// Bytes of the writes in memory, with overhead. Inside a [`WriteBuffer`], its top layer counts too.
    bytes: usize,
}

/// The buffered writes of a transaction.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffer {
    frozen: WriteView,
    top: BTreeMap<Bytes, WriteEntry>,
    /// How many of the oldest layers are being spilled. They are not merged.
    spilling: usize,
}

/// Memory of a write beside its key and value.
const WRITE_OVERHEAD: usize = 64;
/// This many files that have been merged equally often become one.
const MERGED_RUNS: usize = if cfg!(test) { 4 } else { 32 };

impl WriteView {
    /// Whether both are clones of one view.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let runs = [self, other].map(|view| view.runs.iter().map(Arc::as_ptr));
        let layers = [self, other].map(|view| view.layers.iter().map(Arc::as_ptr));
        let ([runs, other_runs], [layers, other_layers]) = (runs, layers);
        runs.eq(other_runs) && layers.eq(other_layers)
    }

    /// The writes of one file.
    pub(in crate::txn) fn of_run(run: Run) -> Self {
        Self {
            runs: vec![Arc::new(run)],
            ..Self::default()
        }
    }

    fn in_memory(&self, key: &[u8]) -> Option<&WriteEntry> {
        self.layers.iter().rev().find_map(|layer| layer.get(key))
    }

    fn in_files(&self, key: &[u8]) -> Result<Option<WriteEntry>, Error> {
        for run in self.runs.iter().rev() {
            if let Some(write) = run.get(key)? {
                return Ok(Some(write));
            }
        }
        Ok(None)
    }

    /// The write of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<WriteEntry>, Error> {
        match self.in_memory(key) {
            Some(write) => Ok(Some(write.clone())),
            None => self.in_files(key),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.layers.is_empty() && self.runs.is_empty()
    }

    /// Whether there is a write in the span. A read error counts as one.
    pub(crate) fn touches(&self, span: &Span) -> bool {
        let (from, to) = (Bound::Included(&span.start), Bound::Excluded(&span.end));
        let in_layer = |layer: &Arc<Writes>| !layer.between(from, to).is_empty();
        span.start < span.end
            && (self.layers.iter().any(in_layer)
                || self
                    .runs
                    .iter()
                    .any(|run| !matches!(run.next(from, to, false), Ok(None))))
    }

    /// The keys written in the span, unsorted and perhaps repeated; `None` when they are more than
    /// `limit`, or some are in files.
    pub(crate) fn keys_in(&self, span: &Span, limit: usize) -> Option<Vec<Bytes>> {
        if !self.runs.is_empty() {
            return None;
        }
        let (from, to) = (Bound::Included(&span.start), Bound::Excluded(&span.end));
        let mut keys = Vec::new();
        if span.start < span.end {
            let layers = self.layers.iter();
            let found = layers.flat_map(|layer| layer.between(from, to));
            keys.extend(found.map(|(key, _)| key.clone()).take(limit + 1));
        }
        (keys.len() <= limit).then_some(keys)
    }

    /// The first write (the last, for `reverse`) between two keys: its key, and its value or `None` for a
    /// delete.
    pub(crate) fn next(
        &self,
        from: Bound<&Bytes>,
        to: Bound<&Bytes>,
        reverse: bool,
    ) -> Result<Option<(Bytes, Option<Bytes>)>, Error> {
        let (Bound::Included(low) | Bound::Excluded(low)) = from else {
            return Ok(None);
        };
        let (Bound::Included(high) | Bound::Excluded(high)) = to else {
            return Ok(None);
        };
        if low > high
            || (low == high && !matches!((from, to), (Bound::Included(_), Bound::Included(_))))
        {
            return Ok(None);
        }
        let mut best: Option<(Bytes, Option<Bytes>)> = None;
        // From new to old: for equal keys the newest wins.
        let mut take = |key: &Bytes, write: &WriteEntry| {
            let better = best
                .as_ref()
                .is_none_or(|(at, _)| if reverse { key > at } else { key < at });
            if better {
                best = Some((key.clone(), write.value.clone()));
            }
        };
        for layer in self.layers.iter().rev() {
            let writes = layer.between(from, to);
            let candidate = if reverse {
                writes.last()
            } else {
                writes.first()
            };
            if let Some((key, write)) = candidate {
                take(key, write);
            }
        }
        for run in self.runs.iter().rev() {
            if let Some((key, write)) = run.next(from, to, reverse)? {
                take(&key, &write);
            }
        }
        Ok(best)
    }

    /// The layers of writes that are in memory.
    pub(crate) fn memory_layers(&self) -> &[Arc<Writes>] {
        &self.layers
    }

    /// All writes in key order. The view must be fully spilled.
    pub(in crate::txn) fn in_order(&self) -> MergeNewest<'static, Bytes, Entries> {
        debug_assert!(self.layers.is_empty(), "Invariant: all of it is in files");
        MergeNewest::of(self.runs.iter().map(Run::entries).collect())
    }
}

impl WriteBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.top.is_empty() && self.frozen.is_empty()
    }

    /// Bytes of the writes in memory, including overwritten ones and the overhead of each.
    pub(crate) fn bytes(&self) -> usize {
        self.frozen.bytes
    }

    /// The write of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<WriteEntry>, Error> {
        // Keys often arrive in ascending order, so one beyond the last skips the search.
        let last = self
            .top
            .last_key_value()
            .filter(|(last, _)| key <= &last[..]);
        let in_memory = last
            .and_then(|_| self.top.get(key))
            .or_else(|| self.frozen.in_memory(key));
        match in_memory {
            Some(write) => Ok(Some(write.clone())),
            None => self.frozen.in_files(key),
        }
    }

    /// The keys of the writes in memory. A key may repeat.
    pub(crate) fn keys_in_memory(&self) -> impl Iterator<Item = &Bytes> {
        let frozen = self.frozen.layers.iter().flat_map(|layer| layer.keys());
        frozen.chain(self.top.keys())
    }

    /// Whether any writes have spilled to files.
    pub(crate) fn is_spilled(&self) -> bool {
        !self.frozen.runs.is_empty()
    }

    /// The writes as of now, whose layers stay as they are until [`Self::replace`] or a rollback.
    pub(crate) fn view_to_spill(&mut self) -> WriteView {
        let view = self.view();
        self.spilling = view.layers.len();
        view
    }

    /// Replaces the layers of `view` with their spill file, unless they have changed meanwhile.
    pub(in crate::txn) fn replace(&mut self, view: &WriteView, run: Arc<Run>) {
        self.spilling = 0;
        let here = self.frozen.layers.get(..view.layers.len());
        let same = here.is_some_and(|here| {
            let pairs = here.iter().zip(&view.layers);
            self.frozen.runs.len() == view.runs.len()
                && pairs.into_iter().all(|(a, b)| Arc::ptr_eq(a, b))
        });
        if same {
            self.frozen.layers.drain(..view.layers.len());
            self.frozen.runs.push(run);
            self.frozen.bytes = self.frozen.bytes.saturating_sub(view.bytes);
        }
    }

    /// Adds a file of writes that are newer than those in files, and older than those in memory.
    pub(in crate::txn) fn push_run(&mut self, run: Arc<Run>) {
        self.frozen.runs.push(run);
    }

    /// The newest files, if they are to be merged.
    pub(in crate::txn) fn runs_to_merge(&self) -> Option<Vec<Arc<Run>>> {
        let newest = self.frozen.runs.last_chunk::<MERGED_RUNS>()?;
        let [first, ..] = newest;
        (newest.iter().all(|run| run.level == first.level)).then(|| newest.to_vec())
    }

    /// Replaces the newest files with their merge, unless they have changed meanwhile.
    pub(in crate::txn) fn replace_runs(&mut self, parts: &[Arc<Run>], merged: Arc<Run>) {
        let runs = &mut self.frozen.runs;
        if let Some(kept) = runs.len().checked_sub(parts.len())
            && (runs.iter().skip(kept).zip(parts)).all(|(a, b)| Arc::ptr_eq(a, b))
        {
            runs.truncate(kept);
            runs.push(merged);
        }
    }

    #[cfg(test)]
    pub(in crate::txn) fn run_count(&self) -> usize {
        self.frozen.runs.len()
    }

    /// Adds a write.
    pub(crate) fn put(&mut self, key: Bytes, mut write: WriteEntry) {
        self.frozen.bytes += Self::cost(&key, write.value.as_ref());
        match self.top.entry(key) {
            Entry::Vacant(place) => drop(place.insert(write)),
            Entry::Occupied(mut earlier) => {
                write.supersede(earlier.get());
                earlier.insert(write);
            }
        }
    }

    /// Adds a batch of writes as a layer.
    pub(crate) fn put_all(&mut self, writes: Writes) {
        let cost = |(key, write): (&Bytes, &WriteEntry)| Self::cost(key, write.value.as_ref());
        self.frozen.bytes += writes.iter().map(cost).sum::<usize>();
        self.freeze_top();
        self.push_layer(writes);
    }

    /// What a write adds to [`Self::bytes`].
    pub(crate) fn cost(key: &Bytes, value: Option<&Bytes>) -> usize {
        key.len() + value.map_or(0, Bytes::len) + WRITE_OVERHEAD
    }

    /// The writes as of now.
    pub(crate) fn view(&mut self) -> WriteView {
        self.freeze_top();
        self.frozen.clone()
    }

    fn take_top(&mut self) -> Writes {
        Writes::from_sorted(std::mem::take(&mut self.top).into_iter().collect())
    }

    fn freeze_top(&mut self) {
        let top = self.take_top();
        self.push_layer(top);
    }

    /// Adds the newest layer. It joins those below while they are of similar size, or while that only appends.
    fn push_layer(&mut self, mut layer: Writes) {
        if layer.is_empty() {
            return;
        }
        let layers = &mut self.frozen.layers;
        while layers.len() > self.spilling
            && let Some(below) = layers.pop_if(|below| {
                below.len() <= layer.len().saturating_mul(2)
                    || Arc::get_mut(below).is_some_and(|below| below.precedes(&layer))
            })
        {
            layer = merge(below, layer);
        }
        layers.push(Arc::new(layer));
    }

    /// Goes back to a view.
    pub(crate) fn restore(&mut self, view: &WriteView) {
        self.top = BTreeMap::new();
        self.frozen = view.clone();
    }

    /// Takes all writes; none may be in files.
    pub(crate) fn take(&mut self) -> Arc<Writes> {
        debug_assert!(!self.is_spilled(), "Invariant: none of it is in files");
        let (top, mut layers) = (self.take_top(), std::mem::take(&mut self.frozen).layers);
        if top.is_empty() && layers.len() == 1 {
            return layers.remove(0);
        }
        Arc::new(
            layers
                .into_iter()
                .rfold(top, |above, below| merge(below, above)),
        )
    }
}

fn merge(below: Arc<Writes>, above: Writes) -> Writes {
    let mut merged = Arc::unwrap_or_clone(below);
    merged.merge(above);
    merged
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::storage::MemoryScratch;
    use crate::timestamp::Timestamp;

    fn key(n: u8) -> Bytes {
        Bytes::from(vec![n])
    }

    fn spill(buffer: &mut WriteBuffer) {
        let view = buffer.view_to_spill();
        let run = Run::write(&MemoryScratch, view.memory_layers()).unwrap();
        buffer.replace(&view, Arc::new(run));
        assert_eq!((buffer.bytes(), buffer.is_spilled()), (0, true));
    }

    #[test]
    fn an_overwritten_key_keeps_its_oldest_base_timestamp() {
        let mut buffer = WriteBuffer::default();
        for base in [5, 9] {
            let write = WriteEntry {
                value: None,
                base: Timestamp(base),
                is_new_key: false,
            };
            buffer.put(key(1), write);
            buffer.view();
        }
        assert_eq!(buffer.take().get(&key(1)).unwrap().base, Timestamp(5));
    }

    proptest! {
        #[test]
        fn views_are_unaffected_by_later_writes_restores_and_spills(
            steps in prop::collection::vec((0u8..20, any::<Option<u8>>(), 0u8..8), 1..80),
            reverse: bool,
        ) {
            let mut buffer = WriteBuffer::default();
            let mut model: BTreeMap<u8, Option<u8>> = BTreeMap::new();
            let mut views = Vec::new();
            for (k, value, action) in steps {
                let write = |v: &Option<u8>| v.map(|v| Bytes::from(vec![v]));
                let entry = WriteEntry { value: write(&value), base: Timestamp(1), is_new_key: false };
                let keys = if action < 6 { vec![k] } else { vec![k, k / 2, 19 - k] };
                match keys.as_slice() {
                    [k] => buffer.put(key(*k), entry),
                    _ => buffer.put_all(Writes::from_unsorted(keys.iter().map(|k| (key(*k), entry.clone())).collect())),
                }
                model.extend(keys.iter().map(|k| (*k, value)));
                match action {
                    0 | 1 => views.push((buffer.view(), model.clone())),
                    2 if !views.is_empty() => {
                        let (view, then) = &views[k as usize % views.len()];
                        buffer.restore(view);
                        model = then.clone();
                    }
                    3 => spill(&mut buffer),
                    _ => {}
                }
                for k in 0..20 {
                    let expected = model.get(&k).map(write);
                    prop_assert_eq!(buffer.get(&key(k)).unwrap().map(|w| w.value), expected);
                }
            }
            for (view, model) in views {
                let (low, high) = (key(2), key(17));
                let mut rows = Vec::new();
                let (mut from, mut to) = (Bound::Included(low.clone()), Bound::Excluded(high.clone()));
                while let Some((k, value)) = view.next(from.as_ref(), to.as_ref(), reverse).unwrap() {
                    rows.push((k[0], value.map(|v| v[0])));
                    *(if reverse { &mut to } else { &mut from }) = Bound::Excluded(k);
                }
                if reverse { rows.reverse(); }
                let expected: Vec<_> = model.range(2..17).map(|(k, v)| (*k, *v)).collect();
                prop_assert_eq!(view.touches(&Span { start: low, end: high }), !expected.is_empty());
                prop_assert_eq!(rows, expected);
            }
            let first_bytes = |(k, w): (&Bytes, &WriteEntry)| (k[0], w.value.as_ref().map(|v| v[0]));
            let taken: BTreeMap<u8, Option<u8>> = if buffer.is_spilled() {
                spill(&mut buffer);
                buffer.view().in_order().map(Result::unwrap).map(|(k, w)| first_bytes((&k, &w))).collect()
            } else {
                buffer.take().iter().map(first_bytes).collect()
            };
            prop_assert_eq!(taken, model);
        }
    }
}
