//! [`RemoteLocks`]: the row locks that a transaction has taken at the leaders on other nodes, and their release before
//! the answer to a rollback or a commit.
//!
//! Invariant: a row is not locked again while its release is under way, which could overtake the new request.

use std::collections::BTreeSet;

use futures::future::join_all;

use crate::cluster::Feature;
use crate::keys::Key;
use crate::range::Unlock;
use crate::requests::ReleaseLocks;
use crate::routing::Route;
use crate::txn::state::{Inner, State};
use crate::txn::transaction::Txn;

/// A transaction that locks more rows keeps all of them until its end.
const LISTED_MAX: usize = 16_384;

#[derive(Default)]
pub(in crate::txn) struct RemoteLocks {
    /// In order of acquisition, with repetitions.
    taken: Vec<Key>,
    /// `taken` is incomplete, so it does not show which locks precede a savepoint.
    has_overflowed: bool,
    /// The locks that a rollback has given up, until their leaders are told.
    undone: BTreeSet<Key>,
}

impl RemoteLocks {
    pub(in crate::txn) fn note(&mut self, key: &Key) {
        match self.taken.len() < LISTED_MAX {
            true => self.taken.push(key.clone()),
            false => self.has_overflowed = true,
        }
    }

    /// The position for [`Self::roll_back_to`].
    pub(in crate::txn) fn count(&self) -> usize {
        self.taken.len()
    }

    /// Gives up the locks after the first `count`, except those of the rows that are `kept` otherwise.
    pub(in crate::txn) fn roll_back_to(&mut self, count: usize, kept: &[Key]) {
        if self.has_overflowed || count >= self.taken.len() {
            return;
        }
        self.undone.extend(self.taken.drain(count..));
        for key in self.taken.iter().chain(kept) {
            self.undone.remove(key);
        }
    }
}

/// The lengths of a transaction's lists of row locks, to release those that it takes afterwards.
#[derive(Clone, Copy)]
pub(in crate::txn) struct LockMark {
    local: usize,
    remote: usize,
    strengths: usize,
}

impl State {
    pub(in crate::txn) fn lock_mark(&self) -> LockMark {
        LockMark {
            local: self.locks.len(),
            remote: self.remote_locks.count(),
            strengths: self.lock_strengths.count(),
        }
    }

    /// Gives up the locks after `mark`. The caller releases the returned local ones.
    pub(in crate::txn) fn give_up_locks_after(&mut self, mark: LockMark) -> Vec<Key> {
        let released = self.locks.split_off(mark.local.min(self.locks.len()));
        self.remote_locks.roll_back_to(mark.remote, &self.locks);
        self.lock_strengths.roll_back_to(mark.strengths);
        released
    }

    /// Whether [`Txn::release_undone_locks`] has anything to tell a leader.
    pub(in crate::txn) fn has_undone_locks(&self) -> bool {
        !self.remote_locks.undone.is_empty() || self.lock_strengths.has_weakened()
    }
}

impl Inner {
    /// Releases locks at remote leaders, and waits briefly for their answers.
    pub(in crate::txn) async fn unlock_remote_now(&self, unlocks: Vec<(Route, Unlock)>) {
        let (router, txn) = (&self.txn_context.router, self.holder);
        let send = |(route, what)| async move {
            let request = ReleaseLocks { txn, what }.into();
            router.send_best_effort(&route, &request).await;
        };
        join_all(unlocks.into_iter().map(send)).await;
    }
}

impl Txn {
    /// Releases the locks after `mark`, on all nodes.
    pub(in crate::txn) async fn release_locks_after(&self, mark: LockMark) {
        let released = self.inner.state.lock().give_up_locks_after(mark);
        self.inner.release(&released);
        self.release_undone_locks().await;
    }

    /// Completes [`Self::rollback_to`] at the leaders on other nodes, and weakens the locks that were upgraded. The next lock does so too.
    pub async fn release_undone_locks(&self) {
        let (undone, weakened) = {
            let state = &mut *self.inner.state.lock();
            if !state.has_undone_locks() {
                return;
            }
            state.prefetched.forget_locks();
            (
                std::mem::take(&mut state.remote_locks.undone),
                state.lock_strengths.take_weakened(),
            )
        };
        let (mut keys, mut unlocks) = (undone.into_iter().peekable(), Vec::new());
        while let Some(first) = keys.next() {
            // Without a route the lock stays until the transaction ends.
            if let Ok(route) = self.txn_context().router.route(&first) {
                let span = route.span();
                let rest = std::iter::from_fn(|| keys.next_if(|key| span.contains(key)));
                let keys = [first].into_iter().chain(rest).collect();
                unlocks.push((route, Unlock::Keys(keys)));
            }
        }
        if self.supports(Feature::ObjectLocks) {
            let router = &self.txn_context().router;
            let weaken = |(key, strength): (Key, _)| {
                Some((router.route(&key).ok()?, Unlock::DownTo(key, strength)))
            };
            unlocks.extend(weakened.into_iter().filter_map(weaken));
        }
        Box::pin(self.inner.unlock_remote_now(unlocks)).await;
    }

    /// [`Self::rollback`] that returns once the leaders on other nodes have released the locks.
    pub async fn rollback_and_wait(&self) {
        let mut locks = self.end_for_rollback();
        locks.release_and_wait().await;
    }
}
