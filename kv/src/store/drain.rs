//! Drains a node: transfers its leaderships before shutdown, so that no request waits for an election.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_raft::{MembershipError, ReplicaId};

use crate::cluster::Call;
use crate::range::{Replica, Unlock};
use crate::requests::ReleaseLocks;
use crate::routing::Route;
use crate::store::Store;

/// The pause between rounds of transfers.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Store {
    /// Transfers each range that this node leads to the most up-to-date other live voter, if there
    /// is one. Gives up after `time_limit`, and returns the number of ranges that remain to be
    /// transferred.
    pub fn drain(&self, time_limit: Duration) -> BoxFuture<'_, usize> {
        Box::pin(async move {
            self.router.stopping.store(true, Ordering::Relaxed);
            let until = self.runtime.monotonic() + time_limit;
            loop {
                let led: Vec<_> = self
                    .router
                    .replicas()
                    .into_iter()
                    .filter_map(|replica| Some((self.transfer_target(&replica)?, replica)))
                    .collect();
                if led.is_empty() || self.runtime.monotonic() >= until {
                    return led.len();
                }
                let transfers = led.iter().map(|(transfer_target, replica)| async {
                    let transferred = self.transfer_leadership(replica, *transfer_target).await;
                    if let Err(error) = transferred {
                        let range = replica.state().range;
                        tracing::debug!(range, %error, "could not transfer range leadership");
                    }
                });
                let transfers = futures::future::join_all(transfers);
                let left = until.saturating_sub(self.runtime.monotonic());
                self.runtime.timeout(left, transfers).await;
                self.runtime.sleep(RETRY_DELAY).await;
            }
        })
    }

    /// Transfers a range's leadership and row locks to another replica. Locks acquired during the transfer
    /// are lost, as when a leader dies; a transaction that releases all its locks during it has them released
    /// on the new leader too.
    pub(crate) async fn transfer_leadership(
        &self,
        replica: &Arc<Replica>,
        to: ReplicaId,
    ) -> Result<(), MembershipError> {
        let (group, lock_table) = (replica.group(), &replica.state().locks);
        let node_store = group.status().membership.members.get(&to).copied();
        let Some(node_store) = node_store.filter(|_| !lock_table.is_empty()) else {
            return group.transfer_leader(to).await;
        };
        let (range, locks) = (replica.state().range, lock_table.all());
        let sent_owners = locks.owners();
        let inherited = self
            .router
            .try_call_node(node_store.node, Call::TransferLocks { range, locks });
        if inherited.await.is_none() {
            tracing::debug!(node = %node_store.node, "could not transfer row locks");
        }
        group.transfer_leader(to).await?;
        for txn in sent_owners.difference(&lock_table.all().owners()) {
            let (txn, what) = (*txn, Unlock::All);
            let route = Route::Local(Arc::clone(replica));
            self.router
                .send_in_background(&route, ReleaseLocks { txn, what }.into());
        }
        Ok(())
    }

    /// The best target for a leadership transfer, if this node leads the range.
    fn transfer_target(&self, replica: &Arc<Replica>) -> Option<ReplicaId> {
        if !replica.is_presumed_leader() {
            return None;
        }
        let status = replica.group().status();
        let voters = status.membership.voters();
        let others = voters
            .into_iter()
            .filter(|voter| *voter != replica.group().replica());
        let troubled = self.router.troubles.all();
        let alive = others.filter(|voter| {
            let node_store = status.membership.members.get(voter);
            node_store.is_some_and(|at| {
                self.router.view_cache.is_alive(at.node) && !troubled.contains_key(&at.node)
            })
        });
        alive.max_by_key(|voter| {
            let node_store = status.membership.members.get(voter);
            // Replicas are being moved off a node without the `data` role, so it would have to transfer
            // leadership again.
            let has_data_role = node_store
                .is_some_and(|node_store| self.router.view_cache.holds_data(node_store.node));
            (has_data_role, status.matched.get(voter).copied().flatten())
        })
    }
}
