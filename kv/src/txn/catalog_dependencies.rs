//! [`CatalogDependencies`]: the catalog rows that a transaction depends on, with their read timestamps.
//!
//! At every isolation level, a writing transaction fails if the definition of a table it uses changes before
//! it commits. Changes of other catalog rows do not conflict, nor do those that the caller finds harmless.

use futures::future::BoxFuture;
use smallvec::SmallVec;

use crate::concurrency::ReadSpan;
use crate::error::Error;
use crate::keys::Key;
use crate::range::ReadEntry;
use crate::timestamp::Timestamp;
use crate::txn::Txn;

/// The catalog dependencies of a transaction.
#[derive(Clone, Debug)]
pub(super) struct CatalogDependencies {
    /// The earliest timestamp at which the transaction used the catalog.
    pub(super) at: Timestamp,
    /// Each row with the earliest timestamp of its uses, in key order.
    rows: SmallVec<(Key, Timestamp), 2>,
}

impl CatalogDependencies {
    /// No rows yet.
    pub(super) fn new(at: Timestamp) -> Self {
        Self {
            at,
            rows: SmallVec::new(),
        }
    }

    /// Records a use of these rows as of `at`.
    pub(super) fn add(&mut self, rows: &[Key], at: Timestamp) {
        self.at = self.at.min(at);
        for row in rows {
            let position = self.rows.partition_point(|(known, _)| known < row);
            match self.rows.get_mut(position) {
                Some((known, earliest)) if known == row => *earliest = at.min(*earliest),
                _ => self.rows.insert(position, (row.clone(), at)),
            }
        }
    }

    /// Advances the timestamps after validation up to `at`.
    pub(super) fn move_to(&mut self, at: Timestamp) {
        let rows = self.rows.iter_mut().map(|(_, timestamp)| timestamp);
        for timestamp in rows.chain([&mut self.at]) {
            *timestamp = at.max(*timestamp);
        }
    }

    /// The reads to validate.
    pub(super) fn reads(&self) -> Vec<ReadEntry> {
        let read = |(key, at)| ReadEntry {
            span: ReadSpan::Point(key),
            at,
        };
        self.rows.iter().cloned().map(read).collect()
    }
}

/// Whether the change of a catalog row, given by its key and both values, leaves a transaction valid.
type IsHarmless<'a> = &'a (dyn Fn(&[u8], &[u8], &[u8]) -> bool + Sync);

impl Txn {
    /// Whether this node knows of a catalog change since the transaction began.
    #[inline]
    pub fn is_older_than_catalog(&self) -> bool {
        self.txn_context().last_catalog_change() > self.start_timestamp()
    }

    /// Moves the catalog dependencies to the present, if all of their changes so far are harmless. Otherwise it
    /// leaves them, and the commit fails.
    pub fn accept_catalog_changes<'a>(
        &'a self,
        is_harmless: IsHarmless<'a>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(dependencies) = self.inner.state.lock().dependencies.clone() else {
                return Ok(());
            };
            let context = self.txn_context();
            let now = context.router.timestamps.now().await?;
            for (key, at) in &dependencies.rows {
                let old = Self::begin_at(context, *at, false).get(key).await?;
                let new = Self::begin_at(context, now, false).get(key).await?;
                let changed = old.as_ref().zip(new.as_ref());
                if old != new && !changed.is_some_and(|(old, new)| is_harmless(key, old, new)) {
                    return Ok(());
                }
            }
            if let Some(dependencies) = &mut self.inner.state.lock().dependencies {
                dependencies.move_to(now);
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_keeps_its_earliest_timestamp() {
        let mut dependencies = CatalogDependencies::new(Timestamp(5));
        dependencies.add(&["b".into(), "c".into()], Timestamp(5));
        dependencies.add(&["b".into(), "a".into()], Timestamp(7));
        dependencies.add(&["c".into()], Timestamp(3));
        let times = Vec::from_iter(dependencies.reads().iter().map(|read| read.at.0));
        assert_eq!((times, dependencies.at), (vec![7, 5, 3], Timestamp(3)));
    }
}
