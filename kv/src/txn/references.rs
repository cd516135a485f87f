//! Enforcement of foreign keys between concurrent transactions, at every isolation level. A *child* is a
//! referencing row, and its *parent* the referenced one.
//!
//! A transaction that adds a child and one that removes its parent write different keys, so neither has a
//! write conflict. Each therefore validates at commit what the other writes:
//!
//! ```text
//!                       writes                              validates
//!  adds a child         its index entry, or a marker of it  the marker of the parent's removal
//!  removes the parent   the marker of the removal           the index entries or markers of new children
//! ```
//!
//! A *marker* is the deletion of a key that never has a value: validation sees it, scans do not, and garbage
//! collection removes it. Validating markers instead of rows avoids false conflicts with updates of the
//! parent and with children of other parents.
//!
//! Invariant: of two such transactions, the one with the larger commit timestamp has either read the
//! other's writes or fails its validation. A transaction that writes the parent's row needs neither marker
//! nor validation for its children, since the removal writes that row too.
//!
//! Row locks make the second transaction wait instead of fail. Correctness does not depend on them.

use futures::FutureExt;
use futures::future::BoxFuture;
use xxhash_rust::xxh3::xxh3_128;

use crate::Feature;
use crate::concurrency::{LockStrength, LockWait};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Key, Span};
use crate::range::{PrefetchLock, PrefetchRow, ReadEntry};
use crate::timestamp::Timestamp;
use crate::txn::locking::lock::NewestVersion;
use crate::txn::reading::reads::ReadSet;
use crate::txn::transaction::Txn;
use crate::txn::writing::private::private_index;

/// Bytes of a key that its marker repeats; a hash stands for the rest.
const MARKER_KEY_BYTES: usize = 64;
/// Parents that a transaction remembers as locked. Others are looked up again.
const REFERENCED_MAX: usize = 32_768;

/// The key prefixes of one foreign key relationship.
#[derive(Clone, Debug)]
pub struct ForeignKeyMarkerPrefixes {
    /// Set if the parent keys are index entries: the key of a row is this prefix and the entry's value.
    pub row_prefix: Option<Key>,
    /// Prefix of the markers of removed parents.
    pub removals: Key,
    /// Prefix of the markers of new children; `None` if an index on the foreign key keeps the children of
    /// each parent in one span, which is validated instead.
    pub additions: Option<Key>,
}

impl ForeignKeyMarkerPrefixes {
    /// What a prefetch requests for the parent with this key.
    pub fn parent_row(&self, key: Key) -> PrefetchRow {
        PrefetchRow {
            key,
            row_key_prefix: self.row_prefix.clone(),
            lock: PrefetchLock::KeyShare,
        }
    }
}

/// The parents that [`Txn::reference_parents`] finds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ParentSnapshot {
    /// Those at the read timestamp.
    Own,
    /// Those that are committed now.
    Latest,
}

/// The result of [`Txn::reference_parents`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParentLookup {
    /// Success if empty; otherwise the keys at these positions of `parents` do not exist. The others exist
    /// until the commit, or the commit fails.
    Missing(Vec<usize>),
    /// A parent was removed after the read timestamp. [`Txn::advance`] moves past that.
    Outdated,
}

/// Spans that have no version above the read timestamp when the guard is created.
#[must_use = "only `validate_at_commit` has the commit validate the spans"]
pub struct SpanGuard {
    txn: Txn,
    spans: Vec<ReadEntry>,
}

impl SpanGuard {
    /// Makes the commit fail if another transaction writes to the spans.
    pub fn validate_at_commit(self) {
        if self
            .txn
            .txn_context()
            .router
            .planted
            .has(Fault::IgnoresChildren)
        {
            return;
        }
        self.txn.keep_for_constraint(self.spans);
    }
}

/// The key of a marker. Preserves the order of the first [`MARKER_KEY_BYTES`] bytes, so that coalesced read
/// spans stay narrow.
fn marker(prefix: &[u8], key: &[u8]) -> Vec<u8> {
    match key.split_at_checked(MARKER_KEY_BYTES) {
        Some((head, rest)) => [prefix, head, &xxh3_128(rest).to_be_bytes()].concat(),
        None => [prefix, key].concat(),
    }
}

impl Txn {
    /// Has the commit validate reads. SERIALIZABLE keeps them after a rollback, since the client has seen their effect.
    fn keep_for_constraint(&self, reads: Vec<ReadEntry>) {
        let mut state = self.inner.state.lock();
        match self.inner.validates {
            true => state.reads.keep(reads),
            false => state.keep_constraint_reads(reads),
        }
    }

    /// A handle whose reads are not validated. The caller must detect or exclude conflicts by other means,
    /// such as a [`SpanGuard`].
    #[must_use]
    pub fn unvalidated(&self) -> Self {
        Self {
            is_validated: false,
            is_provisional: false,
            ..self.clone()
        }
    }

    /// Looks up the parents of new children and keeps other transactions from removing them. The read
    /// timestamp stays.
    ///
    /// # Errors
    /// Those of [`Self::lock`], but no conflict.
    pub async fn reference_parents(
        &self,
        relationship: &ForeignKeyMarkerPrefixes,
        parents: &[Key],
        snapshot: ParentSnapshot,
        wait: LockWait,
    ) -> Result<ParentLookup, Error> {
        let mut reader = self.unvalidated();
        if snapshot == ParentSnapshot::Latest {
            reader.pinned_read = Some(self.txn_context().router.timestamps.now().boxed().await?);
        }
        let (mut locked, mut to_look_up, mut positions) = (Vec::new(), Vec::new(), Vec::new());
        {
            let state = self.inner.state.lock();
            for (position, key) in parents.iter().enumerate() {
                if state.referenced.contains(key) && self.own_write(&state, key)?.is_none() {
                    locked.push(key.clone());
                } else {
                    to_look_up.push(key.clone());
                    positions.push(position);
                }
            }
        }
        if snapshot == ParentSnapshot::Own
            && let Some(prefetch) = self.prefetch_parents(relationship, &to_look_up)
        {
            prefetch.await;
        }
        let values = reader.multi_get(&to_look_up).await?;
        let (mut missing, mut found, mut rows) = (Vec::new(), Vec::new(), Vec::new());
        for ((key, position), value) in to_look_up.into_iter().zip(positions).zip(values) {
            let row = match (value, &relationship.row_prefix) {
                (None, _) => {
                    missing.push(position);
                    continue;
                }
                (Some(_), None) => key.clone(),
                (Some(entry), Some(prefix)) => [&prefix[..], &entry].concat().into(),
            };
            if self.own_write(&self.inner.state.lock(), &row)?.is_none() {
                found.push(key);
                rows.push(row);
            }
        }
        if !found.is_empty() {
            let held = self.hold_parents(relationship, (&found, &rows), reader.pinned_read, wait);
            if !held.boxed().await? {
                return Ok(ParentLookup::Outdated);
            }
        }
        if let Some(additions) = &relationship.additions {
            for parent in locked.iter().chain(&found) {
                // Each transaction has a marker of its own, or children of one parent would conflict.
                let mut key = marker(additions, parent);
                key.extend_from_slice(&self.inner.start.0.to_be_bytes());
                self.delete(key.into())?;
                self.spill_if_full().await?;
            }
        }
        Ok(ParentLookup::Missing(missing))
    }

    /// Reads and locks remote parents in one round of requests.
    fn prefetch_parents(
        &self,
        relationship: &ForeignKeyMarkerPrefixes,
        parents: &[Key],
    ) -> Option<BoxFuture<'_, ()>> {
        let rows = || {
            parents
                .iter()
                .map(|key| relationship.parent_row(key.clone()))
        };
        self.may_prefetch(parents.len())
            .then(|| self.prefetch_all(rows().collect()))?
    }

    /// Locks the rows of parents and has the commit validate that none was removed. False when one was. They were
    /// found at `found_at`, or else at the read timestamp.
    async fn hold_parents(
        &self,
        relationship: &ForeignKeyMarkerPrefixes,
        (parents, rows): (&[Key], &[Key]),
        found_at: Option<Timestamp>,
        wait: LockWait,
    ) -> Result<bool, Error> {
        let (read, held) = self.acquire(rows, LockStrength::KeyShare, wait).await?;
        let (read, mut removals) = (found_at.unwrap_or(read), ReadSet::default());
        for parent in parents {
            removals.add_point(&marker(&relationship.removals, parent), read);
        }
        let removals = removals.take();
        let mut versions = held.iter().map(|(_, newest)| *newest);
        let are_unchanged =
            versions.all(|newest| matches!(newest, NewestVersion::At(at) if at <= read));
        if !are_unchanged {
            // A writer that checks no constraints leaves no marker, and may have ended before this transaction.
            self.require_fresh_start()?;
            if !self.are_current(&removals).await? {
                return Ok(false);
            }
        }
        if self
            .txn_context()
            .router
            .planted
            .has(Fault::IgnoresRemovals)
        {
            return Ok(true);
        }
        self.keep_for_constraint(removals);
        let mut state = self.inner.state.lock();
        if state.referenced.len() >= REFERENCED_MAX {
            state.referenced.clear();
        }
        state.referenced.extend(parents.iter().cloned());
        Ok(true)
    }

    /// Records that this transaction removes parents, and guards against new children. `children` are the
    /// spans of their children, for a relationship without markers of additions. The caller then reads the
    /// children, applies the referential action, and calls [`SpanGuard::validate_at_commit`].
    ///
    /// # Errors
    /// Those of [`Self::guard`].
    pub async fn remove_parents(
        &self,
        relationship: &ForeignKeyMarkerPrefixes,
        parents: &[Key],
        children: &[Span],
    ) -> Result<SpanGuard, Error> {
        for parent in parents {
            self.delete(marker(&relationship.removals, parent).into())?;
            self.spill_if_full().await?;
        }
        let Some(additions) = &relationship.additions else {
            return self.guard(children).await;
        };
        // As for the markers of removals in `hold_parents`.
        self.require_fresh_start()?;
        let markers = parents
            .iter()
            .map(|key| Span::prefix(&marker(additions, key)));
        self.guard(&markers.collect::<Vec<_>>()).await
    }

    /// Returns a guard for `spans`, first moving the read timestamp to now if they have newer versions. What
    /// the current statement has read so far stays validated, as with [`Self::advance`].
    ///
    /// # Errors
    /// Those of [`Self::advance`].
    pub async fn guard(&self, spans: &[Span]) -> Result<SpanGuard, Error> {
        self.inner.state.lock().reads.end_statement();
        let (mut reads, read) = (ReadSet::default(), self.read_timestamp());
        // Private keys hold the session's temporary tables, which no concurrent transaction writes.
        for span in spans.iter().filter(|s| private_index(&s.start).is_none()) {
            reads.add_range(span.clone(), read);
        }
        let mut spans = reads.take();
        // An optimistic statement runs again if the commit finds a newer version.
        let mut checked = spans.clone();
        checked.retain(|read| !self.leave_to_commit(read.span.first_key()));
        if !checked.is_empty() && !self.are_current(&checked).await? {
            self.advance().await?;
            let read = self.read_timestamp();
            spans.iter_mut().for_each(|span| span.at = read);
        }
        let txn = self.clone();
        Ok(SpanGuard { txn, spans })
    }

    /// Moves the read timestamp to now in the middle of a statement. The statement is not rerun, so its reads
    /// so far stay in the read set.
    ///
    /// # Errors
    /// [`Error::Conflict`] when the isolation level forbids it, or something that was read has changed.
    pub async fn advance(&self) -> Result<(), Error> {
        self.inner.state.lock().reads.end_statement();
        self.refresh().await
    }

    /// Whether the reads would return the same results now.
    async fn are_current(&self, reads: &[ReadEntry]) -> Result<bool, Error> {
        let txn_context = self.txn_context();
        // That needs no timestamp, but cannot wait for a commit in flight.
        if txn_context.router.has_peers()
            && self.supports(Feature::CombinedReads)
            && txn_context.router.are_current(reads.to_vec()).await?
        {
            return Ok(true);
        }
        let now = txn_context.router.timestamps.now().await?;
        // `false`: waits for conflicting transactions instead of aborting the younger ones.
        let validated = txn_context
            .router
            .validate(reads, self.inner.start, now, false);
        match validated.boxed().await {
            Ok(()) => Ok(true),
            Err(Error::Conflict { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
