//! Range splits: requests the split, allocates the new range id, and opens the new range on every node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::db::Db;
use crate::db::node::Node;
use crate::error::Error;
use crate::keys::{self, Span};
use crate::range::{Descriptor, News, Replica, plain};
use crate::txn::{ScanOptions, Txn, TxnOptions};

/// The retry delay after a failure to open or close a range.
const AGAIN: Duration = Duration::from_millis(200);
/// How long to wait for votes in a range that was split off.
const CAMPAIGN_AGAIN: Duration = Duration::from_millis(50);
/// The maximum number of campaigns before falling back to the election timeout.
const CAMPAIGNS_MAX: u32 = 10;

/// Handles applied splits, snapshots and merges by opening, registering or closing replicas, until
/// the node is dropped.
pub(super) async fn hear_news(node: Weak<Node>, mut told: UnboundedReceiver<News>) {
    while let Some(news) = told.recv().await {
        loop {
            let Some(node) = node.upgrade() else { return };
            let heard = match &news {
                News::Child(child, locks) => {
                    let opened = node.open_child(child.clone()).await;
                    if let Some(replica) = node.ranges.of(child.range) {
                        replica.state().inherit(locks.clone());
                    }
                    opened.map(|()| node.lead_child(child))
                }
                News::Placed(range) => {
                    node.place(*range).await;
                    Ok(())
                }
                News::Absorbed(range) => node.close_absorbed(*range).await,
            };
            let Err(error) = heard else { break };
            tracing::error!("the split or merge of a range is tried again: {error}");
            let runtime = node.runtime.clone();
            drop(node);
            runtime.sleep(AGAIN).await;
        }
    }
}

impl Node {
    /// Campaigns in a range that was split off from one that this node leads, so that requests need
    /// not wait for an election timeout. Retries, because the other members apply the split a
    /// little later.
    fn lead_child(&self, child: &Descriptor) {
        let before = |of: &Arc<Replica>| of.state().descriptor().span.end == child.span.start;
        let parent = self.replicas().into_iter().find(before);
        let (Some(parent), Some(replica)) = (parent, self.ranges.of(child.range)) else {
            return;
        };
        let runtime = self.runtime.clone();
        self.runtime.spawn(async move {
            for _ in 0..CAMPAIGNS_MAX {
                let group = replica.group();
                let led = replica.leads() || group.leader_hint().is_some();
                if led || !parent.leads() || group.campaign().await.is_err() {
                    return;
                }
                runtime.sleep(CAMPAIGN_AGAIN).await;
            }
        });
    }
}

impl Db {
    /// Splits at `key` and pins the boundary, so that the ranges are not merged however small they are.
    pub async fn want_split(&self, key: &Bytes) -> Result<(), Error> {
        self.split_at(key).await?;
        let txn = self.begin(TxnOptions::default()).await?;
        let wanted = Bytes::from(keys::wanted_split_key(key));
        // A transaction that only reads needs no commit.
        if txn.get(&wanted).await?.is_none() {
            txn.put(wanted, Bytes::from_static(b"1"))?;
            txn.commit().await?;
        }
        Ok(())
    }

    /// Unpins the split keys within `span`, and returns them.
    pub async fn unwant_splits(&self, span: &Span) -> Result<Vec<Bytes>, Error> {
        self.unwant_splits_if(span, |_| true).await
    }

    /// Like [`Self::unwant_splits`], for the keys that match `ends`.
    pub async fn unwant_splits_if(
        &self,
        span: &Span,
        ends: fn(&Bytes) -> bool,
    ) -> Result<Vec<Bytes>, Error> {
        let txn = self.begin(TxnOptions::default()).await?;
        let mut wanted = wanted_splits(&txn, span).await?;
        wanted.retain(ends);
        for key in &wanted {
            txn.delete(keys::wanted_split_key(key).into())?;
        }
        if wanted.is_empty() {
            txn.rollback();
        } else {
            txn.commit().await?;
        }
        Ok(wanted)
    }

    /// Splits the range that holds `key`, so that a new one starts there. Does nothing if a range
    /// already starts there.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`]
    pub async fn split_at(&self, key: &Bytes) -> Result<(), Error> {
        keys::check_room(key)?;
        let node = self.node();
        let split = || async {
            let route = node.route(key)?;
            if route.span().start == *key {
                return Ok(());
            }
            // If a concurrent split wins, the id stays unused, which is harmless.
            let founded = node.config.founding_ranges().len() as u64;
            let child = node.next_number(keys::next_range_key(), founded + 1);
            let child = child.await?;
            node.split(&route, key, child).await
        };
        node.while_ranges_move(split).await.map_err(plain)
    }
}

/// The pinned split keys within `span`.
async fn wanted_splits(txn: &Txn, span: &Span) -> Result<Vec<Bytes>, Error> {
    let rows = Span {
        start: keys::wanted_split_key(&span.start).into(),
        end: keys::wanted_split_key(&span.end).into(),
    };
    let mut scan = txn.scan(rows, ScanOptions::default());
    let mut found = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        let keys = batch
            .iter()
            .map(|(key, _)| key.get(1..).unwrap_or_default());
        found.extend(keys.map(Bytes::copy_from_slice));
    }
    Ok(found)
}
