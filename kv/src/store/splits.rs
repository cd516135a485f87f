//! Range splits: requests the split, allocates the new range id, and opens the new range on every node. The
//! task that opens it also handles installed snapshots and applied merges.
//!
//! The *parent* is the range that splits and keeps the lower keys; the *child* is the new range.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::Receiver;

use crate::error::Error;
use crate::keys;
use crate::range::{Descriptor, Replica, ReplicaEvent, into_error};
use crate::requests::SplitRange;
use crate::store::Store;

/// The retry delay after a failure to open or close a range.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long to wait for votes in a range that was split off.
const CAMPAIGN_RETRY_DELAY: Duration = Duration::from_millis(50);
/// The maximum number of campaigns before falling back to the election timeout.
const CAMPAIGNS_MAX: u32 = 10;

/// Handles applied splits, snapshots and merges by opening, registering or closing replicas, until
/// the node is dropped.
pub(super) async fn handle_events(store: Weak<Store>, mut events: Receiver<ReplicaEvent>) {
    while let Some(event) = events.recv().await {
        loop {
            let Some(store) = store.upgrade() else { return };
            let handled = match &event {
                ReplicaEvent::Child(child, locks) => {
                    let opened = store.open_child(child.clone()).await;
                    if let Some(replica) = store.router.ranges.of(child.range) {
                        replica.state().inherit_locks(locks.clone());
                    }
                    opened.map(|()| store.lead_child(child))
                }
                ReplicaEvent::SnapshotInstalled(range) => {
                    store.register_span(*range).await;
                    Ok(())
                }
                ReplicaEvent::Merged(range) => store.close_merged(*range).await,
            };
            let Err(error) = handled else { break };
            tracing::error!("range split or merge failed, will retry: {error}");
            let runtime = store.runtime.clone();
            drop(store);
            runtime.sleep(RETRY_DELAY).await;
        }
    }
}

impl Store {
    /// Splits the range that holds `key`, so that a new one starts there. Does nothing if a range
    /// already starts there.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`]
    pub(crate) async fn split_at(&self, key: &Bytes) -> Result<(), Error> {
        keys::check_key_length(key)?;
        let deadline = &self.router.deadline();
        let split = || async {
            let route = self.router.route(key)?;
            if route.span().start == *key {
                return Ok(());
            }
            // If a concurrent split wins, the id stays unused, which is harmless.
            let initial_ranges = self.router.config.initial_ranges().len() as u64;
            let child = self
                .txn_context
                .next_number(keys::next_range_key(), initial_ranges + 1);
            let (key, child) = (key.clone(), child.await?);
            self.router
                .send(&route, SplitRange { key, child }, deadline)
                .await
        };
        self.router
            .while_ranges_move(deadline, split)
            .await
            .map_err(into_error)
    }

    /// Campaigns in a range that was split off from one that this node leads, so that requests need
    /// not wait for an election timeout. Retries, because the other members apply the split a
    /// little later.
    fn lead_child(&self, child: &Descriptor) {
        let is_parent =
            |left: &Arc<Replica>| left.state().descriptor().span.end == child.span.start;
        let parent = self.router.replicas().into_iter().find(is_parent);
        let (Some(parent), Some(replica)) = (parent, self.router.ranges.of(child.range)) else {
            return;
        };
        let runtime = self.runtime.clone();
        self.runtime.spawn(async move {
            for _ in 0..CAMPAIGNS_MAX {
                let group = replica.group();
                let has_leader = replica.is_presumed_leader() || group.leader_hint().is_some();
                if has_leader || !parent.is_presumed_leader() || group.campaign().await.is_err() {
                    return;
                }
                runtime.sleep(CAMPAIGN_RETRY_DELAY).await;
            }
        });
    }
}
