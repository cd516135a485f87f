//! Row locks across ranges: distributed deadlock detection, cleanup of abandoned locks, and lock
//! listings.
//!
//! ```text
//!  T1 (node 1) --waits for row a--> leader of a: held by T2 --node 2: T2 waits for row b--> ...
//! ```
//!
//! A session waits for one lock at a time, in one of its transactions: it has a separate one for each
//! *session lock* (advisory lock). Its node knows the lock, and the range's leader knows the blockers, so
//! each waiter can follow the wait-for graph edge by edge.
//!
//! Invariant: every detected cycle is a real deadlock. The edges are read at different times, but a blocker
//! that is found open and waiting has not ended, so it still holds the lock that led the search to it. A
//! finished transaction does not count as a blocker, even if its session waits: the release of its locks is
//! in flight. The victim is the youngest waiter in the cycle, so all detectors choose the same one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_raft::NodeId;

use crate::cluster::{Blocked, Call, CallAnswer};
use crate::concurrency::{LockInfo, Owner, WaitsFor, deadlock};
use crate::error::Error;
use crate::keys::Key;
use crate::range::Unlock;
use crate::requests::{ListBlockers, ReleaseLocks};
use crate::timestamp::Timestamp;
use crate::txn::TxnContext;

/// Timeout for a request to another node.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of transactions that one deadlock search visits. It does not follow the waits of any
/// further ones.
const VISITED_MAX: usize = 256;
/// The searches during which the waiters of object locks try to end a cycle without an abort.
const PASSING_SEARCHES: u32 = 4;
/// The delay after startup before a node removes the session locks of its earlier runs.
const STARTUP_CLEANUP_DELAY: Duration = Duration::from_secs(30);
/// The maximum number of locked rows listed per range.
const SHOWN_MAX: usize = 1_000;

/// Fails if the first waiter of a cycle is its youngest.
fn abort_youngest(cycle: &[Owner]) -> Result<(), Error> {
    match cycle.split_first() {
        Some((waiter, others)) if others.iter().all(|other| other.txn <= waiter.txn) => {
            Err(deadlock(cycle))
        }
        _ => Ok(()),
    }
}

impl TxnContext {
    /// Searches for a wait-for cycle through a waiting local transaction.
    ///
    /// # Errors
    /// [`Error::Deadlock`] if there is one and `waiter` is its youngest transaction.
    pub(crate) async fn detect_deadlock(&self, waiter: Owner) -> Result<(), Error> {
        match self.cycle_through(waiter).await {
            Some(cycle) => abort_youngest(&cycle),
            None => Ok(()),
        }
    }

    /// [`Self::detect_deadlock`] for the waiter of an object lock. A cycle may run through a request that only waits
    /// behind another. So each such waiter first tries to pass the earlier ones, and the victim leaves them time for it.
    /// `cycles` counts the searches in a row that have found one.
    pub(in crate::txn) async fn resolve_deadlock(
        &self,
        waiter: Owner,
        key: &Key,
        cycles: &mut u32,
    ) -> Result<(), Error> {
        let Some(cycle) = self.cycle_through(waiter).await else {
            *cycles = 0;
            return Ok(());
        };
        *cycles += 1;
        if *cycles > PASSING_SEARCHES {
            abort_youngest(&cycle)?;
        }
        // The oldest has the first turn, whichever search happens to find the cycle.
        if *cycles == 1 && cycle.iter().any(|other| other.txn < waiter.txn) {
            return Ok(());
        }
        let (txn, what) = (waiter.txn, Unlock::PassWaiters(key.clone()));
        // After a failure the next search asks again.
        if let Ok(route) = self.router.route(key) {
            let request = ReleaseLocks { txn, what };
            self.router.send_once(&route, request, RPC_TIMEOUT).await;
        }
        Ok(())
    }

    /// The waiters of a cycle, beginning with `waiter`, if it is in one.
    async fn cycle_through(&self, waiter: Owner) -> Option<Vec<Owner>> {
        let first = self.blockers_of(&waiter).await?;
        let mut seen = BTreeSet::from([waiter.txn]);
        // Depth-first search: the current path, and the unvisited blockers at each step.
        let mut path = vec![waiter];
        let mut unvisited = vec![first.by];
        while let Some(next) = unvisited.last_mut() {
            let Some(blocker) = next.pop() else {
                unvisited.pop();
                path.pop();
                continue;
            };
            // A finished transaction's lock is already being released.
            if blocker.is_same_waiter(&waiter) && self.is_open(blocker.txn) {
                return Some(path);
            }
            if seen.len() < VISITED_MAX
                && seen.insert(blocker.txn)
                && let Some(blocked) = self.blockers_of(&blocker).await
            {
                path.push(blocked.waiter);
                unvisited.push(blocked.by);
            }
        }
        None
    }

    /// The blockers of a transaction, or of another one in its session; `None` if it is not waiting
    /// or the lookup fails.
    async fn blockers_of(&self, owner: &Owner) -> Option<Blocked> {
        if owner.node == self.router.id() {
            return self.blockers_of_own(owner).await;
        }
        match self
            .router
            .try_call_node(owner.node, Call::BlockersOf(*owner))
            .await
        {
            Some(CallAnswer::Blocked(blocked)) => blocked,
            _ => None,
        }
    }

    /// Like `blockers_of`, for a transaction of this node.
    pub(crate) async fn blockers_of_own(&self, owner: &Owner) -> Option<Blocked> {
        let (waiter, what) = self.waits.of(owner).filter(|_| self.is_open(owner.txn))?;
        let key = match what {
            WaitsFor::Row(key) => key,
            WaitsFor::Holders(by) => return Some(Blocked { waiter, by }),
        };
        let route = self.router.route(&key).ok()?;
        let txn = waiter.txn;
        if let Some(replica) = route
            .local_replica()
            .filter(|replica| self.router.is_presumed_leader(replica))
        {
            let by = replica.state().locks.blockers(txn, &key);
            return Some(Blocked { waiter, by });
        }
        let sent = self
            .router
            .send_once(&route, ListBlockers { txn, key }, RPC_TIMEOUT);
        let by = sent.await?;
        Some(Blocked { waiter, by })
    }

    /// Releases the locks of remote transactions that have finished or whose node does not respond,
    /// and all locks in ranges that this node no longer leads. If a live transaction loses a lock,
    /// commit validation detects any resulting conflict.
    pub(in crate::txn) async fn release_abandoned_locks(&self) {
        let mut replicas = self.router.replicas();
        let mut remote_holders: BTreeMap<NodeId, BTreeSet<Timestamp>> = BTreeMap::new();
        replicas.retain(|replica| {
            let locks = &replica.state().locks;
            if !replica.is_presumed_leader() && !locks.is_empty() {
                locks.clear();
            }
            let holders = locks.remote_owners();
            for remote_holder in &holders {
                remote_holders
                    .entry(remote_holder.node)
                    .or_default()
                    .insert(remote_holder.txn);
            }
            !holders.is_empty()
        });
        for (node, mut txns) in remote_holders {
            // Local transactions appear here if they acquired their locks on a previous leader.
            if node == self.router.id() {
                txns.retain(|txn| !self.is_open(*txn));
            }
            let call = Call::OpenTxns(txns.iter().copied().collect());
            if node != self.router.id()
                && let Some(CallAnswer::OpenTxns(open)) =
                    self.router.try_call_node(node, call).await
            {
                for txn in open {
                    txns.remove(&txn);
                }
            }
            for txn in txns {
                for replica in &replicas {
                    replica.state().locks.release_remote(txn);
                }
            }
        }
    }

    /// The contended locks in the ranges that this node leads.
    pub(crate) fn local_locks(&self) -> Vec<LockInfo> {
        let mut led = self.router.replicas();
        led.retain(|replica| self.router.is_presumed_leader(replica));
        let contended =
            |replica: &Arc<crate::range::Replica>| replica.state().locks.contended(SHOWN_MAX);
        led.iter().flat_map(contended).collect()
    }

    /// Lists all session locks, then the cluster's contended row locks, skipping unresponsive nodes.
    pub fn locks(self: &Arc<Self>) -> BoxFuture<'_, Vec<LockInfo>> {
        Box::pin(async move {
            let mut session_locks = self.session_locks().boxed().await.unwrap_or_else(|error| {
                tracing::warn!("pg_locks omits advisory locks: {error}");
                Vec::new()
            });
            let mut locks = self.row_locks().boxed().await;
            // A session lock is held by a row lock too, which is not listed again.
            let held = |lock: &LockInfo| (lock.key.clone(), lock.owner.txn);
            let listed: BTreeSet<_> = session_locks.iter().map(held).collect();
            locks.retain(|lock| !lock.granted || !listed.contains(&held(lock)));
            session_locks.append(&mut locks);
            session_locks
        })
    }

    async fn row_locks(&self) -> Vec<LockInfo> {
        let mut locks = self.local_locks();
        let view = self.router.view();
        let others = view.nodes.iter().filter(|node| node.alive);
        let others = others.map(|node| node.row.node_store.node);
        for node in others.filter(|node| *node != self.router.id()) {
            match self.router.try_call_node(node, Call::Locks).await {
                Some(CallAnswer::Locks(remote_locks)) => locks.extend(remote_locks),
                _ => tracing::warn!("pg_locks omits the row locks on {node}: it does not answer"),
            }
        }
        locks
    }
}

/// Removes the stored records of session locks whose holders no longer exist, once after startup.
pub(crate) async fn remove_stale_session_locks(txn_context: Weak<TxnContext>) {
    loop {
        let Some(strong) = txn_context.upgrade() else {
            return;
        };
        let runtime = strong.runtime.clone();
        drop(strong);
        runtime.sleep(STARTUP_CLEANUP_DELAY).await;
        let Some(strong) = txn_context.upgrade() else {
            return;
        };
        match strong.remove_orphaned_lock_entries().await {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, "could not remove orphaned lock entries"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadlock_has_postgresqls_message() {
        let owner = |txn, session| Owner {
            txn: Timestamp(txn),
            node: NodeId(1),
            session,
        };
        let Err(Error::Deadlock { detail }) = abort_youngest(&[owner(7, 12), owner(5, 11)]) else {
            panic!("the youngest waiter goes on");
        };
        assert_eq!(
            detail,
            "Process 12 waits for ShareLock on transaction 5; blocked by process 11.\n\
             Process 11 waits for ShareLock on transaction 7; blocked by process 12."
        );
    }
}
