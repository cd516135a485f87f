//! [`Txn::prepare`]: reserves a name, places the claims, and stores the writes.
//!
//! Invariant: a header is marked as prepared only after all claims are in place.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::claiming::Claimant;
use super::header::{ATTEMPTS_MAX, PreparedHeader, PreparedStage, PreparedTxn, Withdrawal};
use crate::cluster::{decode_row, encode_row};
use crate::concurrency::{LockMode, LockStrength, LockWait, Owner, ReadSpan};
use crate::error::{ConflictReason, Error};
use crate::keys::prepared::{header_key, name_key, piece_key};
use crate::keys::{self, Key, Span};
use crate::range::{ClaimSet, ClaimedKey, ReadEntry, WriteEntry};
use crate::routing::unambiguous;
use crate::txn::catalog_dependencies::CatalogDependencies;
use crate::txn::large::{SortedWrites, in_order};
use crate::txn::state::HeldLocks;
use crate::txn::writing::buffer::WriteBuffer;
use crate::txn::{SessionLock, Txn};

/// The most memory that the writes may take. The node that finishes the transaction holds them all, and each replica
/// their keys.
const WRITE_BYTES_MAX: usize = 64 << 20;
/// The size of a stored piece of the writes.
const PIECE_BYTES: usize = if cfg!(test) { 64 } else { 256 << 10 };

/// How a transaction is prepared.
pub struct PrepareOptions<'a> {
    /// See [`PreparedTxn::name`].
    pub name: &'a str,
    /// See [`PreparedTxn::user`].
    pub user: u32,
    /// See [`PreparedTxn::scope`].
    pub scope: u32,
    /// See [`PreparedTxn::time_micros`].
    pub time_micros: i64,
    /// The most prepared transactions in the cluster, with this one.
    pub count_max: usize,
    /// The object locks that it keeps.
    pub object_locks: &'a [(Key, LockMode)],
    /// As for [`Txn::commit_under`]: it is prepared while the session holds these locks, or never.
    pub fence: &'a [Arc<SessionLock>],
}

/// Why a transaction is not prepared. Only [`Self::Store`] can be retryable or ambiguous.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// Another transaction has the name.
    #[error("the name is in use")]
    NameInUse,
    /// [`PrepareOptions::count_max`] is reached.
    #[error("there are too many prepared transactions")]
    TooMany,
    /// The writes take more than this many bytes of memory.
    #[error("the writes exceed {0} bytes")]
    TooLarge(usize),
    /// The transaction has more explicit row locks than it can list.
    #[error("too many rows are locked")]
    TooManyLocks,
    /// It writes the catalog, a job or cluster metadata.
    #[error("the transaction writes metadata")]
    WritesMetadata,
    /// As for a commit.
    #[error(transparent)]
    Store(#[from] Error),
}

/// What a transaction's preparation validates, claims and stores.
struct Footprint {
    set: ClaimSet,
    unchanged: Vec<ReadEntry>,
    /// The encoding of the keys with their values.
    rows: Bytes,
}

/// All writes in key order. Blocks on the disk.
fn collect(sorted: SortedWrites, bytes_max: usize) -> Result<Vec<(Key, WriteEntry)>, PrepareError> {
    let (mut writes, mut bytes) = (Vec::new(), 0);
    for write in sorted {
        let (key, write) = write?;
        bytes += WriteBuffer::cost(&key, write.value.as_ref());
        if bytes > bytes_max {
            return Err(PrepareError::TooLarge(bytes_max));
        }
        if !matches!(key.first(), Some(&(keys::TABLE | keys::SQL_STATE))) {
            return Err(PrepareError::WritesMetadata);
        }
        writes.push((key, write.into_owned()));
    }
    Ok(writes)
}

impl Footprint {
    /// Only reads of tables and of the catalog count. A claim on any other would stop the cluster's own work.
    fn new(
        writes: &[(Key, WriteEntry)],
        reads: &[ReadEntry],
        locks: impl Iterator<Item = (Key, LockStrength)>,
    ) -> Result<Self, Error> {
        let mut unchanged = Vec::new();
        for kept in [keys::CATALOG, keys::TABLE].map(|prefix| Span::prefix(&[prefix])) {
            unchanged.extend(reads.iter().filter_map(|ReadEntry { span, at }| {
                let span = span.within(&kept)?;
                Some(ReadEntry { span, at: *at })
            }));
        }
        let spans = Vec::from_iter(unchanged.iter().map(|read| match &read.span {
            ReadSpan::Point(key) => Span::point(key),
            ReadSpan::Range(span) => span.clone(),
        }));
        let mut claimed = Vec::from_iter(locks.map(|(key, strength)| ClaimedKey {
            key,
            strength,
            is_written: false,
        }));
        for (key, write) in writes {
            let (span, at) = (ReadSpan::Point(key.clone()), write.base);
            unchanged.push(ReadEntry { span, at });
            claimed.push(ClaimedKey {
                key: key.clone(),
                strength: match write.value.is_none() || write.is_new_key {
                    true => LockStrength::Update,
                    false => LockStrength::NoKeyUpdate,
                },
                is_written: true,
            });
        }
        let rows = Vec::from_iter(writes.iter().map(|(key, write)| (key, &write.value)));
        Ok(Self {
            set: ClaimSet::new(spans, claimed),
            unchanged,
            rows: encode_row(&rows)?,
        })
    }
}

impl Txn {
    /// Ends the transaction, and leaves it for [`super::PreparedTxns::finish`] on any node. From then on it can commit
    /// whatever else happens. Needs [`crate::Feature::PreparedTransactions`].
    ///
    /// After a conflict the locks stay, as after one of [`Self::commit`]. Cancellation: the outcome is unknown.
    pub fn prepare<'a>(
        &'a self,
        options: &'a PrepareOptions<'a>,
    ) -> BoxFuture<'a, Result<(), PrepareError>> {
        Box::pin(async move {
            debug_assert!(!self.is_early(), "an early start runs only one statement");
            let mut locks = HeldLocks::none(&self.inner);
            let footprint = self.take_footprint(&mut locks, options).await?;
            let prepared = self.prepare_footprint(&footprint, options).await;
            match prepared {
                Err(PrepareError::Store(Error::Conflict { .. })) => {
                    locks.put_into(&mut self.inner.state.lock());
                }
                Err(_) => {}
                Ok(()) => {
                    self.publish_row_changes();
                    locks.release_and_wait().await;
                }
            }
            prepared
        })
    }

    /// Whether a claim of a prepared transaction has refused its commit.
    pub fn has_claimant(&self) -> bool {
        self.inner.state.lock().claimant.is_some()
    }

    /// Waits until the transaction of that claim has ended.
    ///
    /// # Errors
    /// [`Error::LockNotAvailable`] at the timeout.
    pub async fn wait_for_claimant(&self, wait: LockWait) -> Result<(), Error> {
        let claimant = self.inner.state.lock().claimant.take();
        let (Some(id), LockWait::Wait(timeout_ms)) = (claimant, wait) else {
            return Ok(());
        };
        let txn_context = self.txn_context();
        let until =
            timeout_ms.map(|ms| txn_context.runtime.monotonic() + Duration::from_millis(ms));
        txn_context.wait_for_prepared(id, until).await
    }

    async fn take_footprint<'a>(
        &'a self,
        locks: &mut HeldLocks<'a>,
        options: &PrepareOptions<'_>,
    ) -> Result<Footprint, PrepareError> {
        self.write_record()?;
        let is_spilled = self.inner.state.lock().writes.is_spilled();
        if is_spilled {
            self.spill_to_disk().await?;
        }
        let sorted: SortedWrites = {
            let mut state = self.inner.state.lock();
            *locks = self.finish(&mut state)?;
            match is_spilled {
                true => Box::new(state.writes.view().in_order()),
                false => in_order(state.writes.take()),
            }
        };
        let txn_context = self.txn_context();
        let bytes_max = WRITE_BYTES_MAX.min(txn_context.router.config.txn_spill_bytes());
        let collected = move || Ok(collect(sorted, bytes_max));
        let writes = txn_context.runtime.try_blocking(collected).await??;
        let mut state = self.inner.state.lock();
        state.end();
        let base = |key: &[u8]| {
            let position = writes.binary_search_by(|(own, _)| own[..].cmp(key)).ok()?;
            Some(writes.get(position)?.1.base)
        };
        let (mut reads, dependencies) = state.take_reads(base);
        reads.extend(dependencies.iter().flat_map(CatalogDependencies::reads));
        // As in a commit, a transaction without writes takes its place at its snapshot.
        if writes.is_empty() {
            reads.clear();
        }
        let rows = state.lock_strengths.listed();
        let rows = rows.ok_or(PrepareError::TooManyLocks)?.iter().cloned();
        let objects = options.object_locks.iter();
        let objects = objects.map(|(key, mode)| (key.clone(), LockStrength::Object(*mode)));
        Ok(Footprint::new(&writes, &reads, rows.chain(objects))?)
    }

    async fn prepare_footprint(
        &self,
        footprint: &Footprint,
        options: &PrepareOptions<'_>,
    ) -> Result<(), PrepareError> {
        let txn_context = self.txn_context();
        let id = match self.inner.options.as_of {
            // Other transactions can have that start timestamp too.
            Some(_) => txn_context.router.timestamps.now().await?,
            None => self.inner.start,
        };
        let txn = PreparedTxn {
            id,
            name: options.name.to_owned(),
            user: options.user,
            scope: options.scope,
            time_micros: options.time_micros,
        };
        self.reserve(&txn).await?;
        let mut claimant = Claimant::new(txn_context, id, &footprint.set, &footprint.unchanged);
        let stored = async {
            claimant.claim_all().await.map_err(unambiguous)?;
            let spans = claimant.spans.clone();
            self.store(txn, (spans, &footprint.rows), options).await
        };
        let Err(error) = Box::pin(stored).await else {
            return Ok(());
        };
        let found = Box::pin(txn_context.withdraw_reservation(id)).await;
        if let Ok(Withdrawal::Withdrawn | Withdrawal::Gone) = found {
            txn_context.release_claims(id, &claimant.spans).await;
        }
        match (found, error) {
            (Ok(Withdrawal::Prepared), _) => Ok(()),
            (Ok(Withdrawal::Withdrawn), PrepareError::Store(error)) => {
                Err(unambiguous(error).into())
            }
            (_, error) => Err(error),
        }
    }

    /// Commits the header and the name. A header that stays after an error is withdrawn by the next user of its name.
    async fn reserve(&self, prepared: &PreparedTxn) -> Result<(), PrepareError> {
        let (txn_context, name) = (self.txn_context(), name_key(&prepared.name));
        let header = encode_row(&PreparedHeader {
            txn: prepared.clone(),
            stage: PreparedStage::Reserved(Owner {
                txn: self.inner.start,
                ..self.owner()
            }),
        })?;
        for _ in 0..ATTEMPTS_MAX {
            let txn = txn_context.begin_step().await?;
            if let Some(other) = txn.get(&name).await? {
                match txn_context.has_prepared_ended(decode_row(&other)?).await? {
                    true => continue,
                    false => return Err(PrepareError::NameInUse),
                }
            }
            txn.put(name.clone(), encode_row(&prepared.id)?)?;
            txn.put(header_key(prepared.id), header.clone())?;
            match Box::pin(txn.commit()).await {
                Err(error) if error.is_retryable() => {}
                committed => return Ok(committed.map(drop).map_err(unambiguous)?),
            }
        }
        Err(PrepareError::NameInUse)
    }

    /// Commits the pieces, and marks the header. Of two transactions that exceed the limit together, the later one sees
    /// the other's header here.
    async fn store(
        &self,
        prepared: PreparedTxn,
        (spans, rows): (Vec<Span>, &Bytes),
        options: &PrepareOptions<'_>,
    ) -> Result<(), PrepareError> {
        let (txn_context, id) = (self.txn_context(), prepared.id);
        let txn = txn_context.begin_step().await?;
        let headers = PreparedHeader::read_all(&txn).await?;
        if !headers.iter().any(|header| header.txn.id == id) {
            let reason = ConflictReason::ConcurrentUpdate;
            return Err(Error::Conflict { reason }.into());
        }
        let mut count = headers.len();
        for other in headers.iter().filter(|header| !header.is_prepared()) {
            if count > options.count_max && txn_context.has_prepared_ended(other.txn.id).await? {
                count -= 1;
            }
        }
        if count > options.count_max {
            return Err(PrepareError::TooMany);
        }
        let mut pieces = 0;
        for piece in rows.chunks(PIECE_BYTES) {
            txn.put(piece_key(id, pieces), rows.slice_ref(piece))?;
            pieces += 1;
        }
        let header = PreparedHeader {
            txn: prepared,
            stage: PreparedStage::Prepared { spans, pieces },
        };
        txn.put(header_key(id), encode_row(&header)?)?;
        Box::pin(txn.commit_under(options.fence)).await?;
        Ok(())
    }
}
