//! Publishes the locations of the ranges that this node leads. A range's location is its bounds and members,
//! stored in the system range for routing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::lock::Mutex;
use pontoon_raft::{LogPosition, Peer};

use crate::cluster::{RangeLocation, RangeReport, decode_row, encode_row};
use crate::error::{Error, shutting_down};
use crate::keys::{self, Span, after};
use crate::range::Descriptor;
use crate::txn::{ScanOptions, Txn, TxnContext, TxnOptions};

/// A descriptor's generation, and the log position of a membership.
type Version = (u64, Option<LogPosition>);

/// Writes changed locations in the background, one transaction at a time.
#[derive(Default)]
pub(super) struct LocationPublisher {
    /// The last published version by range id. The running transaction holds the lock.
    published: Arc<Mutex<BTreeMap<u64, Version>>>,
}

impl LocationPublisher {
    /// Starts to write the locations in `leads` that have changed, unless an earlier write still runs. The next
    /// call repeats what fails.
    pub(super) fn start(&self, context: &Arc<TxnContext>, leads: &[RangeReport]) {
        let Some(mut published) = self.published.try_lock_owned() else {
            return;
        };
        let has_changed = |report: &&RangeReport| {
            let version = (report.descriptor.generation, report.membership.position);
            report.is_membership_stable && published.get(&report.descriptor.range) != Some(&version)
        };
        let changed = Vec::from_iter(leads.iter().filter(has_changed).map(location_of));
        if changed.is_empty() {
            return;
        }
        let (runtime, context) = (&context.router.runtime, Arc::clone(context));
        runtime.spawn(async move {
            match write(&context, &changed).await {
                Ok(()) => published.extend(changed.iter().map(|location| {
                    let Descriptor {
                        range, generation, ..
                    } = location.descriptor;
                    (range, (generation, location.position))
                })),
                Err(error) => tracing::debug!(%error, "could not publish range locations"),
            }
        });
    }
}

fn location_of(report: &RangeReport) -> RangeLocation {
    let members = report.membership.members.iter();
    let members = members.map(|(replica, node_store)| Peer {
        replica: *replica,
        node_store: *node_store,
    });
    RangeLocation {
        descriptor: report.descriptor.clone(),
        members: members.collect(),
        position: report.membership.position,
    }
}

/// Stores the locations that are newer than the stored ones.
async fn write(context: &Arc<TxnContext>, locations: &[RangeLocation]) -> Result<(), Error> {
    let txn = context.internal_txn(TxnOptions::default()).await?;
    let txn = txn.ok_or_else(shutting_down)?;
    for location in locations {
        let key = keys::location_key(&location.descriptor.span.start);
        let stored = txn.get(&key).await?;
        let stored = stored.map(|stored| decode_row::<RangeLocation>(&stored));
        if stored
            .transpose()?
            .is_none_or(|stored| location.is_newer_than(&stored))
        {
            txn.put(key.into(), encode_row(location)?)?;
        }
        forget_merged(&txn, location).await?;
    }
    if txn.has_writes() {
        txn.commit().await?;
    } else {
        txn.rollback();
    }
    Ok(())
}

/// Deletes the locations of ranges that were merged into `survivor`.
async fn forget_merged(txn: &Txn, survivor: &RangeLocation) -> Result<(), Error> {
    let Descriptor {
        generation, span, ..
    } = &survivor.descriptor;
    let inner = Span {
        start: keys::location_key(&after(&span.start)).into(),
        end: keys::location_key(&span.end).into(),
    };
    let mut scan = txn.scan(inner, ScanOptions::default());
    let mut stale_keys = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        for (key, stored) in batch.iter() {
            // A range that was split off after the merge has the survivor's generation or a later one.
            if decode_row::<RangeLocation>(stored)?.descriptor.generation < *generation {
                stale_keys.push(Bytes::copy_from_slice(key));
            }
        }
    }
    stale_keys.into_iter().try_for_each(|key| txn.delete(key))
}
