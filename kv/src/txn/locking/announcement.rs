//! Makes a transaction wait for an uncommitted value that conflicts with its own, although their keys differ.
//!
//! Writes stay on their gateway until the commit. An *announcement* shows one earlier: it is a row lock on the key
//! `group ‖ transaction ‖ value`, which is never written. Only values of one *group* can conflict.
//!
//! Invariant: a transaction locks its announcement before it lists the group, so of two conflicting ones at least
//! one sees the other. The younger one withdraws while it waits, so two that see each other do not deadlock.
//!
//! Like all row locks, announcements are lost with their leader. The caller validates at commit.

use std::slice::from_ref;

use crate::concurrency::{LockInfo, LockStrength, LockWait};
use crate::error::Error;
use crate::range::Unlock;
use crate::requests::{ListWriters, ReleaseLocks};
use crate::timestamp::Timestamp;
use crate::txn::Txn;
use crate::txn::writing::private::private_index;
use crate::{Feature, Key};

/// The most values that a transaction announces. Each writer of a group reads all of its announcements.
const ANNOUNCED_MAX: usize = 1_000;
/// The longest value that is announced.
const VALUE_BYTES_MAX: usize = 4_096;

impl Txn {
    fn has_shared_locks(&self, key: &Key) -> bool {
        private_index(key).is_none() && self.supports(Feature::Announcements)
    }

    fn announcement(&self, group: &Key, value: &[u8]) -> Key {
        [group.as_ref(), &self.inner.holder.0.to_be_bytes(), value]
            .concat()
            .into()
    }

    async fn other_writers(&self, prefix: &Key) -> Result<Vec<LockInfo>, Error> {
        let request = ListWriters {
            txn: self.inner.holder,
            prefix: prefix.clone(),
        };
        self.txn_context().router.send_to_key(prefix, request).await
    }

    async fn unlock(&self, key: &Key) -> Result<(), Error> {
        self.inner.state.lock().prefetched.forget_locks();
        let request = ReleaseLocks {
            txn: self.inner.holder,
            what: Unlock::Keys(vec![key.clone()]),
        };
        self.txn_context().router.send_to_key(key, request).await
    }

    async fn wait_for_release(&self, key: &Key, wait: LockWait) -> Result<(), Error> {
        self.acquire(from_ref(key), LockStrength::Share, wait)
            .await?;
        self.unlock(key).await
    }

    /// Announces a value, and waits for each transaction that has announced one that `conflicts` with it. Returns
    /// false, and does neither, beyond the limits of announcements.
    ///
    /// # Errors
    /// Those of [`Self::lock`], but no conflict.
    pub async fn announce(
        &self,
        (group, value): (&Key, &[u8]),
        conflicts: &(dyn Fn(&[u8]) -> bool + Sync),
        wait: LockWait,
    ) -> Result<bool, Error> {
        // Other transactions have to see the lock.
        self.end_optimism();
        let own = self.announcement(group, value);
        let count = match &self.inner.state.lock().announced {
            announced if announced.contains(&own) => return Ok(true),
            announced => announced.len(),
        };
        if count >= ANNOUNCED_MAX || value.len() > VALUE_BYTES_MAX || !self.has_shared_locks(group)
        {
            return Ok(false);
        }
        loop {
            self.acquire(from_ref(&own), LockStrength::Update, wait)
                .await?;
            let others = self.other_writers(group).await?.into_iter();
            let rivals = others.filter(|other| {
                other
                    .key
                    .get(group.len() + size_of::<Timestamp>()..)
                    .is_some_and(conflicts)
            });
            let Some(oldest) = rivals.min_by_key(|other| other.owner.txn) else {
                self.inner.state.lock().announced.insert(own);
                return Ok(true);
            };
            if oldest.owner.txn < self.inner.holder {
                self.unlock(&own).await?;
            }
            self.wait_for_release(&oldest.key, wait).await?;
        }
    }

    /// Whether it has announced this value since its last rollback to a savepoint.
    pub fn has_announced(&self, group: &Key, value: &[u8]) -> bool {
        self.inner
            .state
            .lock()
            .announced
            .contains(&self.announcement(group, value))
    }

    /// Ends the announcement of a value that is not written after all.
    pub async fn withdraw(&self, group: &Key, value: &[u8]) -> Result<(), Error> {
        let own = self.announcement(group, value);
        let was_announced = self.inner.state.lock().announced.remove(&own);
        match was_announced {
            true => self.unlock(&own).await,
            false => Ok(()),
        }
    }

    /// Waits for a transaction that has locked a row for writing, and keeps no lock on it. False if there is none.
    pub async fn wait_for_writer(&self, row: &Key, wait: LockWait) -> Result<bool, Error> {
        let is_written = self.has_shared_locks(row) && !self.other_writers(row).await?.is_empty();
        if is_written {
            self.wait_for_release(row, wait).await?;
        }
        Ok(is_written)
    }

    /// Locks groups, so that the transactions that validate them commit in turn.
    pub async fn lock_groups(&self, groups: &[Key], wait: LockWait) -> Result<(), Error> {
        self.end_optimism();
        self.acquire(groups, LockStrength::Update, wait)
            .await
            .map(drop)
    }
}
