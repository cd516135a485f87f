//! [`Engine`] in memory, for tests and for the simulator.
//!
//! The keyspaces are ordered maps behind shared pointers: a snapshot shares them, and the first
//! write after it copies them. With crash tracking on, [`Engine::persist`] keeps a second pointer
//! to what would survive, and [`MemoryEngine::crash`] goes back to it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::error::Error;
use crate::storage::engine::{Cursor, Engine, EngineSnapshot, Space, WriteBatch};

type Map = BTreeMap<Bytes, Bytes>;

#[derive(Clone, Default)]
struct Maps {
    /// The newest version of each key.
    kv: Arc<Map>,
    /// Replaced versions.
    history: Arc<Map>,
    /// The store's unversioned records, such as range descriptors.
    meta: Arc<Map>,
    intents: Arc<Map>,
}

impl Maps {
    fn of(&self, space: Space) -> &Arc<Map> {
        match space {
            Space::Newest => &self.kv,
            Space::History => &self.history,
            Space::Meta => &self.meta,
            Space::Intents => &self.intents,
        }
    }

    fn of_mut(&mut self, space: Space) -> &mut Map {
        Arc::make_mut(match space {
            Space::Newest => &mut self.kv,
            Space::History => &mut self.history,
            Space::Meta => &mut self.meta,
            Space::Intents => &mut self.intents,
        })
    }
}

#[derive(Default)]
struct State {
    current: Maps,
    durable: Maps,
}

/// An engine in memory.
pub struct MemoryEngine {
    state: Mutex<State>,
    tracks_crashes: bool,
    /// Set by tests to report that flushes and compactions lag, through [`Engine::may_stall`] and
    /// [`Engine::is_behind`]. No write blocks.
    #[cfg(test)]
    pub(crate) stalls: std::sync::atomic::AtomicBool,
}

impl MemoryEngine {
    /// An empty engine without crash tracking.
    pub fn new() -> Self {
        Self {
            state: Mutex::default(),
            tracks_crashes: false,
            #[cfg(test)]
            stalls: std::sync::atomic::AtomicBool::default(),
        }
    }

    /// An empty engine that can [`Self::crash`].
    pub fn with_crashes() -> Self {
        Self {
            state: Mutex::default(),
            tracks_crashes: true,
            #[cfg(test)]
            stalls: std::sync::atomic::AtomicBool::default(),
        }
    }

    /// A new engine with the state that survives a power failure. Writes to `self` by remaining
    /// tasks of the old process do not affect it.
    pub fn after_crash(&self) -> Self {
        let durable = self.state.lock().durable.clone();
        let state = State {
            current: durable.clone(),
            durable,
        };
        Self {
            state: Mutex::new(state),
            tracks_crashes: true,
            #[cfg(test)]
            stalls: std::sync::atomic::AtomicBool::default(),
        }
    }

    /// Forgets everything written since the last [`Engine::persist`].
    pub fn crash(&self) {
        let mut state = self.state.lock();
        state.current = state.durable.clone();
    }
}

impl Default for MemoryEngine {
    fn default() -> Self {
        Self::new()
    }
}

impl Engine for MemoryEngine {
    #[cfg(test)]
    fn is_behind(&self) -> bool {
        self.stalls.load(std::sync::atomic::Ordering::Relaxed)
    }

    #[cfg(test)]
    fn may_stall(&self) -> bool {
        self.stalls.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.state.lock().current.of(space).get(key).cloned())
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        Box::new(Snapshot {
            maps: self.state.lock().current.clone(),
        })
    }

    fn write(&self, batch: WriteBatch) -> Result<(), Error> {
        batch.check()?;
        let mut state = self.state.lock();
        for (space, key, value) in batch.changes {
            let map = state.current.of_mut(space);
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        Ok(())
    }

    /// As on disk, the rows survive a crash that loses the next batch.
    fn ingest(&self, space: Space, rows: &[(Bytes, Bytes)]) -> Result<(), Error> {
        self.write(WriteBatch::of_rows(space, rows))?;
        self.persist()
    }

    fn persist(&self) -> Result<(), Error> {
        if self.tracks_crashes {
            let mut state = self.state.lock();
            state.durable = state.current.clone();
        }
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

struct Snapshot {
    maps: Maps,
}

impl EngineSnapshot for Snapshot {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.maps.of(space).get(key).cloned())
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8], reverse: bool) -> Box<dyn Cursor> {
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        let end = end.max(start.clone());
        Box::new(MemoryCursor {
            map: Arc::clone(self.maps.of(space)),
            from: Bound::Included(start),
            to: Bound::Excluded(end),
            reverse,
        })
    }
}

struct MemoryCursor {
    map: Arc<Map>,
    from: Bound<Bytes>,
    to: Bound<Bytes>,
    reverse: bool,
}

impl Cursor for MemoryCursor {
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        let mut row = None;
        self.for_each(&mut |key, value| {
            row = Some((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            false
        })?;
        Ok(row)
    }

    fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, Error> {
        let (Bound::Included(from) | Bound::Excluded(from)) = &self.from else {
            return Ok(false);
        };
        let (Bound::Included(to) | Bound::Excluded(to)) = &self.to else {
            return Ok(false);
        };
        // The map panics on an empty span between two excluded bounds.
        if from >= to {
            return Ok(false);
        }
        let mut rows = self.map.range((self.from.clone(), self.to.clone()));
        loop {
            let row = if self.reverse {
                rows.next_back()
            } else {
                rows.next()
            };
            let Some((key, value)) = row else {
                self.to = self.from.clone();
                return Ok(false);
            };
            if !visit(key, value) {
                let here = Bound::Excluded(key.clone());
                *(if self.reverse {
                    &mut self.to
                } else {
                    &mut self.from
                }) = here;
                return Ok(true);
            }
        }
    }
}
