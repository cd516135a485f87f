//! What a transaction holds.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::db::Node;
use crate::oracle::Moment;
use crate::range::Unlock;
use crate::routing::Route;
use crate::timestamp::Timestamp;
use crate::txn::ahead::Ahead;
use crate::txn::api::{Key, TxnOptions, Value};
use crate::txn::asked::AskedRanges;
use crate::txn::buffer::{WriteBuffer, WriteView};
use crate::txn::long_wait::WaitObserver;
use crate::txn::numbers::Numbers;
use crate::txn::private::{PrivateBuffers, PrivateRows};
use crate::txn::reads::ReadSet;
use crate::txn::rests::RestsOn;

/// The value of a key, if that is known without looking for it; it may have none.
pub(super) type KnownValue = Option<Option<Value>>;

pub(super) struct Saved {
    pub(super) id: u64,
    pub(super) writes: WriteView,
    pub(super) private: PrivateRows,
    pub(super) locks: usize,
}

pub(super) struct State {
    pub(super) read: Timestamp,
    /// What was announced last when the read timestamp was handed out.
    pub(super) announced: Timestamp,
    /// What it rests on in the catalog.
    pub(super) rests_on: Option<RestsOn>,
    pub(super) writes: WriteBuffer,
    pub(super) private: PrivateBuffers,
    /// How large they were, in pieces, when [`Txn::make_room`](super::Txn::make_room) was called last.
    pub(super) pieces: usize,
    pub(super) saved: Vec<Saved>,
    pub(super) next_savepoint: u64,
    pub(super) reads: ReadSet,
    /// Keys that this transaction has locked in ranges that are led here, in order.
    pub(super) locks: Vec<Bytes>,
    /// It has locked many rows at once in ranges that are led here.
    pub(super) many_locks: bool,
    /// Ranges that are led elsewhere, in which it may have locks.
    pub(super) away: Vec<Route>,
    pub(super) unwritten: Unwritten,
    pub(super) ahead: Ahead,
    /// Parent keys whose rows are locked and whose removal the commit validates.
    pub(super) referenced: BTreeSet<Key>,
    pub(super) numbers: Numbers,
    pub(super) finished: bool,
}

/// Keys that are remembered for not being there: those that were locked last. It only spares looks.
const UNWRITTEN_MAX: usize = 32_768;

/// Keys that had no version at all when they were locked, which is after the read timestamp: so
/// there is nothing to be read, and what is written there replaces nothing.
#[derive(Default)]
pub(super) struct Unwritten {
    /// The read timestamp. When that moves, all this is forgotten.
    pub(super) read: Timestamp,
    pub(super) keys: BTreeSet<Bytes>,
}

impl Unwritten {
    pub(super) fn add(&mut self, read: Timestamp, key: Key) {
        if self.read != read || self.keys.len() >= UNWRITTEN_MAX {
            self.keys.clear();
            self.read = read;
        }
        self.keys.insert(key);
    }

    pub(super) fn holds(&self, read: Timestamp, key: &[u8]) -> bool {
        self.read == read && self.keys.contains(key)
    }
}

impl State {
    /// The read timestamp moves, unless it is there already.
    pub(super) fn move_to(&mut self, moment: Moment) {
        if moment.at > self.read {
            (self.read, self.announced) = (moment.at, moment.announced);
        }
    }

    /// The stored value of a key as of the read timestamp, if that is known.
    pub(super) fn known(&self, key: &[u8]) -> KnownValue {
        match self.unwritten.holds(self.read, key) {
            true => Some(None),
            false => self.ahead.value(self.read, key),
        }
    }

    /// Nothing more is done, and nothing was written.
    pub(super) fn end(&mut self) {
        self.finished = true;
        self.saved.clear();
        self.writes = WriteBuffer::default();
    }

    /// Locks are about to be taken in a range that is led elsewhere.
    pub(super) fn note_away(&mut self, route: &Route) {
        if !self.away.iter().any(|known| known.range() == route.range()) {
            self.away.push(route.clone());
        }
    }

    /// What is done rests on the catalog as of the read timestamp.
    pub(super) fn rest_on_catalog(&mut self) {
        let read = self.read;
        let rests_on = self.rests_on.get_or_insert_with(|| RestsOn::new(read));
        rests_on.use_it(read);
    }
}

pub(super) struct Inner {
    pub(super) node: Arc<Node>,
    pub(super) options: TxnOptions,
    /// Its identity.
    pub(super) start: Timestamp,
    /// By what name it has its locks: its identity, or that of the first of those that it was begun again
    /// for.
    pub(super) holder: Timestamp,
    /// What is entered among the active transactions of the node.
    pub(super) entered: Timestamp,
    /// Whether reads are noted for validation.
    pub(super) validates: bool,
    /// Whether they are for now, though the isolation level does not ask for it.
    pub(super) validates_now: AtomicBool,
    /// It reads what was long enough ago for any replica to have it.
    pub(super) reads_past: bool,
    pub(super) asked: AskedRanges,
    pub(super) wait_observer: OnceLock<Arc<dyn WaitObserver>>,
    pub(super) state: Mutex<State>,
}

impl Inner {
    pub(super) fn notes_reads(&self) -> bool {
        self.validates || self.validates_now.load(Ordering::Relaxed)
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.options.read_only || self.options.as_of.is_some()
    }

    /// Gives back all locks.
    pub(super) fn release_all(&self, keys: &[Bytes], many: bool, away: &[Route]) {
        if many {
            self.disperse();
        }
        self.release(keys);
        for route in away {
            self.unlock_away(route, Unlock::All);
        }
    }
}

/// Locks that are given back when this is dropped, also when a commit is given up.
pub(super) struct HeldLocks<'a> {
    inner: &'a Inner,
    keys: Vec<Bytes>,
    many: bool,
    away: Vec<Route>,
}

impl<'a> HeldLocks<'a> {
    pub(super) fn none(inner: &'a Inner) -> Self {
        Self {
            inner,
            keys: Vec::new(),
            many: false,
            away: Vec::new(),
        }
    }

    /// All locks of a transaction.
    pub(super) fn take(inner: &'a Inner, state: &mut State) -> Self {
        Self {
            inner,
            keys: std::mem::take(&mut state.locks),
            many: std::mem::take(&mut state.many_locks),
            away: std::mem::take(&mut state.away),
        }
    }

    /// The leader of a range has ended those there with the commit.
    pub(super) fn ended_in(&mut self, range: u64) {
        // He knows them by the identity of what has committed.
        if self.inner.holder == self.inner.start {
            self.away.retain(|away| away.range() != range);
        }
    }

    /// Gives them to a transaction that has none yet.
    pub(super) fn put_into(mut self, state: &mut State) {
        state.locks = std::mem::take(&mut self.keys);
        state.many_locks = std::mem::take(&mut self.many);
        state.away = std::mem::take(&mut self.away);
    }
}

impl Drop for HeldLocks<'_> {
    fn drop(&mut self) {
        self.inner.release_all(&self.keys, self.many, &self.away);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        let many = std::mem::take(&mut state.many_locks);
        let (keys, away) = (
            std::mem::take(&mut state.locks),
            std::mem::take(&mut state.away),
        );
        self.release_all(&keys, many, &away);
        if self.holder != self.start {
            self.node.holding.leave(self.holder);
        }
        let open = self.node.open_as(&self.options);
        open.leave(self.entered);
        if let Some(snapshot) = self.options.snapshot {
            open.leave(snapshot);
        }
    }
}
