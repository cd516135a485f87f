//! Explicit range splits and merges, and pins: metadata rows that protect a split from automatic merging.

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::cluster::{Call, ChangeKind, RangeChange};
use crate::db::Db;
use crate::error::Error;
use crate::keys::{self, Span};
use crate::range::{Refusal, into_error};
use crate::txn::{ScanOptions, Txn, TxnOptions};

impl Db {
    /// Splits at `key` and pins the boundary, so that the ranges are not merged however small they are.
    pub fn pin_split<'a>(&'a self, key: &'a Bytes) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.split_at(key).await?;
            let txn = self.begin(TxnOptions::default()).await?;
            let pin_key = Bytes::from(keys::pinned_split_key(key));
            // A transaction that only reads needs no commit.
            if txn.get(&pin_key).await?.is_none() {
                txn.put(pin_key, Bytes::from_static(b"1"))?;
                txn.commit().await?;
            }
            Ok(())
        })
    }

    /// Unpins the split keys within `span`, and returns them.
    pub async fn unpin_splits(&self, span: &Span) -> Result<Vec<Bytes>, Error> {
        self.unpin_splits_if(span, |_| true).await
    }

    /// Like [`Self::unpin_splits`], for the keys that match `should_unpin`.
    pub async fn unpin_splits_if(
        &self,
        span: &Span,
        should_unpin: fn(&Bytes) -> bool,
    ) -> Result<Vec<Bytes>, Error> {
        let txn = self.begin(TxnOptions::default()).await?;
        let mut split_keys = manual_splits(&txn, span).await?;
        split_keys.retain(should_unpin);
        for key in &split_keys {
            txn.delete(keys::pinned_split_key(key).into())?;
        }
        if split_keys.is_empty() {
            txn.rollback();
        } else {
            txn.commit().await?;
        }
        Ok(split_keys)
    }

    /// Splits the range that holds `key`, so that a new one starts there. Does nothing if a range
    /// already starts there.
    ///
    /// # Errors
    /// [`Error::KeyTooLong`]
    pub fn split_at<'a>(&'a self, key: &'a Bytes) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.node().store.split_at(key))
    }

    /// Merges the range that starts at `key` into its left neighbour. Does nothing if no range
    /// starts there.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if they cannot be merged now: their replicas are on different nodes
    /// or being moved, or their combined size is too large.
    pub fn merge_at<'a>(&'a self, key: &'a Bytes) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let node = self.node();
            let before = Span {
                start: keys::user_span().start,
                end: key.clone(),
            };
            if before.start >= before.end {
                return Ok(());
            }
            let try_merge = || async {
                let right = node.router.route(key)?;
                if right.span().start != *key {
                    return Ok(());
                }
                let (left, _) = node.router.route_part(&before, true)?;
                let change = RangeChange {
                    range: left.range(),
                    membership: None,
                    what: ChangeKind::Merge(right.range()),
                };
                let leader = node.router.led_by(&left).or_else(|| left.recipient());
                let leader = leader.unwrap_or(node.id());
                match node
                    .router
                    .call_node(leader, Call::ChangeRange(change))
                    .await
                {
                    Err(Refusal::NotLeader(Some(other))) => {
                        left.try_other_node(other.node_store.node);
                        // The retry goes to that leader.
                        Err(Refusal::NotServed)
                    }
                    done => done.map(|_| ()),
                }
            };
            node.router
                .while_ranges_move(&node.router.deadline(), try_merge)
                .await
                .map_err(into_error)
        })
    }
}

/// The pinned split keys within `span`.
async fn manual_splits(txn: &Txn, span: &Span) -> Result<Vec<Bytes>, Error> {
    let rows = Span {
        start: keys::pinned_split_key(&span.start).into(),
        end: keys::pinned_split_key(&span.end).into(),
    };
    let mut scan = txn.scan(rows, ScanOptions::default());
    let mut found = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        // A pin's key is one prefix byte followed by the split key.
        let keys = batch
            .iter()
            .map(|(key, _)| key.get(1..).unwrap_or_default());
        found.extend(keys.map(Bytes::copy_from_slice));
    }
    Ok(found)
}
