//! What a transaction asks for ahead: rows that its next statements read and lock, in one message.
//!
//! A statement that changes one row of a range that is led elsewhere reads the row, and then locks it: two
//! messages. When a client sends many statements at once, what all of them will ask for is known when the
//! first begins. So the leader is asked once: it locks and reads one row after the other, and stops at the
//! first that is not free.
//!
//! Nothing depends on it. What is read is what a read at the same timestamp gives at any time, and a lock
//! that is had early is one that would have been had a moment later. Rows are locked in the order of the
//! statements: whoever locked a later one first could come to wait for somebody who waits for him, who would
//! not have otherwise.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::range::{AheadRequest, RowAhead, RowWanted};
use crate::routing::Route;
use crate::timestamp::Timestamp;
use crate::txn::api::{IsolationLevel, Key, LockStrength, Span, Value};
use crate::txn::state::KnownValue;
use crate::txn::transaction::Txn;

/// Rows that are asked for at once, and remembered, at most.
const ROWS_MAX: usize = 1_024;

/// What was asked for ahead and not used yet.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// As of when the values are.
    read: Timestamp,
    values: BTreeMap<Key, Option<Value>>,
    /// Rows that are locked: how strongly at least, and when they were last written, if ever.
    locked: BTreeMap<Key, (LockStrength, Option<Timestamp>)>,
}

impl Ahead {
    /// The value of a key as of `read`.
    pub(super) fn value(&self, read: Timestamp, key: &[u8]) -> KnownValue {
        let known = self.read == read && !self.values.is_empty();
        known.then(|| self.values.get(key).cloned()).flatten()
    }

    /// When a row was last written that was locked ahead with this strength. It is told once.
    pub(super) fn take_lock(
        &mut self,
        key: &Key,
        strength: LockStrength,
    ) -> Option<Option<Timestamp>> {
        let (held, written) = self.locked.remove(key)?;
        (held >= strength).then_some(written)
    }

    fn note(&mut self, read: Timestamp, weakest: Option<LockStrength>, rows: Vec<RowAhead>) {
        if self.read != read || self.values.len() > ROWS_MAX {
            self.values.clear();
            self.read = read;
        }
        if self.locked.len() > ROWS_MAX {
            self.locked.clear();
        }
        for RowAhead { key, value, locked } in rows {
            if let Some(lock) = weakest.zip(locked) {
                self.locked.insert(key.clone(), lock);
            }
            self.values.insert(key, value);
        }
    }
}

impl Txn {
    /// Asks for rows that statements are about to read and perhaps to lock: those of the current statement,
    /// then those of the next ones in their order. `None` when there is nothing to ask: the first row is
    /// known, or led here. Rows of other ranges than that of the first are not asked for, but when their turn
    /// comes.
    pub fn ask_ahead(
        &self,
        rows: impl IntoIterator<Item = RowWanted>,
    ) -> Option<BoxFuture<'_, ()>> {
        // The past is read where it is near.
        if self.node().peers.is_none() || self.inner.reads_past {
            return None;
        }
        let mut rows = rows.into_iter();
        let first = rows.next()?;
        let node = self.node();
        let route = node.route(&first.key).ok()?;
        if node.led_by(&route) == Some(node.id()) || self.is_known(&first.key) {
            return None;
        }
        let span = route.span();
        // Not under the lock: whoever gives the rows may ask this transaction.
        let next = rows.take_while(|row| span.contains(&row.key) || !row.locks());
        let next: Vec<_> = next.take(ROWS_MAX).collect();
        let request = self.wanted_of(&span, first, next);
        Some(self.ask_for(route, request).boxed())
    }

    fn is_known(&self, key: &Key) -> bool {
        let state = self.inner.state.lock();
        !matches!(self.own_write(&state, key), Ok(None)) || state.known(key).is_some()
    }

    /// What of some rows a range is to be asked for.
    fn wanted_of(&self, span: &Span, first: RowWanted, next: Vec<RowWanted>) -> AheadRequest {
        // Later statements read as of a later time then, but what they lock stays locked.
        let moves = self.inner.options.isolation == IsolationLevel::ReadCommitted;
        let state = self.inner.state.lock();
        let mut seen = BTreeSet::from([first.key.clone()]);
        let mut rows = vec![first];
        for row in next {
            let key = &row.key;
            let is_known = state.known(key).is_some()
                || state.ahead.locked.contains_key(key)
                || !matches!(self.own_write(&state, key), Ok(None));
            let is_useful = span.contains(key) && (row.locks() || !moves) && !is_known;
            if is_useful && seen.insert(key.clone()) {
                rows.push(row);
            }
        }
        AheadRequest {
            owner: self.owner(),
            rows,
            at: state.read,
        }
    }

    async fn ask_for(&self, route: Route, request: AheadRequest) {
        let weakest = request
            .rows
            .iter()
            .filter_map(|row| row.lock.strength())
            .min();
        if weakest.is_some() {
            // Before: whatever becomes of this call, they are given back.
            self.inner.state.lock().note_away(&route);
        }
        let read = request.at;
        // Whoever needs them and does not have them asks again, and hears what is wrong.
        if let Ok(found) = self.node().ask_ahead(&route, request).await {
            self.inner.state.lock().ahead.note(read, weakest, found);
        }
    }
}
