//! Commits of transactions that exceed the memory limit or would delay other commits if applied as one Raft
//! command. Their intents are written in key order, in batches (*pieces*), a few at a time.
//!
//! Until all intents are written, the primary intent, to which all others point, is marked *open*: the
//! transaction has no commit timestamp yet. It will commit above all current readers, so they need not
//! wait.
//!
//! Consecutive pieces that put keys of one index are first offered to their range as a *load*, which writes them
//! once instead of twice. The range declines if a key has a version, and the pieces then become intents.

use std::borrow::Cow;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, TryStreamExt};

use crate::cluster::Feature;
use crate::config::DbConfig;
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{self, decode_table_prefix};
use crate::range::{DecidedBy, LoadRequest, LoadRows, Refusal, WriteEntry, Writes, into_error};
use crate::requests::FinishPrewrites;
use crate::routing::unambiguous;
use crate::timestamp::Timestamp;
use crate::txn::TxnContext;
use crate::txn::multi_range::{Commit, PrewriteMode};
use crate::txn::writing::backlog::wait_for_compaction;
use crate::txn::writing::buffer::WriteBuffer;

/// Maximum keys per batch.
const PIECE_KEYS: usize = if cfg!(test) { 2 } else { 4_096 };
/// Bytes of keys and values at which a batch is full.
const PIECE_BYTES: usize = 1 << 20;
/// Batches written concurrently.
const CONCURRENT_PIECES_MAX: usize = 4;
/// Groups in memory at once: one is read, one is logged and one is applied.
const CONCURRENT_GROUPS_MAX: usize = 3;
/// The memory of a group, as a fraction of that of a transaction.
const GROUPS_PER_LIMIT: usize = if cfg!(test) { 512 } else { 8 };
/// A transaction of several ranges with more keys goes in pieces even if it has not spilled.
pub(super) const UNDIVIDED_KEYS_MAX: usize = if cfg!(test) { 20 } else { 16_384 };
/// After a small commit on its node, a load writes single pieces for this long. A whole group delays other
/// writers by a tenth of a second.
const BUSY_FOR: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 2_000 });

/// The memory of a group.
fn group_bytes_max(config: &DbConfig) -> usize {
    // The size of a memtable is scaled to the disk.
    let table_bytes = usize::try_from(config.engine.memtable_bytes).unwrap_or(usize::MAX);
    let shared_bytes = config.commit_bytes() / (CONCURRENT_GROUPS_MAX + 2);
    (table_bytes.min(shared_bytes)).min(config.txn_bytes_max / GROUPS_PER_LIMIT)
}

/// The most bytes of writes that a commit in pieces has in flight.
pub(super) fn bytes_in_flight(config: &DbConfig) -> usize {
    group_bytes_max(config) * CONCURRENT_GROUPS_MAX
}

/// All writes of a transaction in key order.
pub(super) type SortedWrites =
    Box<dyn Iterator<Item = Result<(Bytes, Cow<'static, WriteEntry>), Error>> + Send>;

/// Iterates over writes in memory.
pub(super) fn in_order(writes: Arc<Writes>) -> SortedWrites {
    let all = (0..).map_while(move |at: usize| writes.as_slice().get(at).cloned());
    Box::new(all.map(|(key, write)| Ok((key, Cow::Owned(write)))))
}

/// Consecutive pieces.
struct PieceGroup {
    pieces: Vec<Writes>,
    /// The table and index of all keys, if the pieces may be loaded.
    index: Option<(u32, u32)>,
    /// Bytes in memory.
    bytes: usize,
}

/// Cuts sorted writes into pieces, and groups those. Blocks on the disk.
struct PieceReader {
    writes: SortedWrites,
    /// The first piece of the next group.
    ahead: Option<PieceGroup>,
}

impl PieceReader {
    fn next_piece(&mut self) -> Result<Option<PieceGroup>, Error> {
        if self.ahead.is_some() {
            return Ok(self.ahead.take());
        }
        let (mut piece, mut bytes, mut memory) = (Vec::with_capacity(PIECE_KEYS), 0, 0);
        let mut is_loadable = true;
        while piece.len() < PIECE_KEYS
            && bytes < PIECE_BYTES
            && let Some((key, write)) = self.writes.next().transpose()?
        {
            bytes += key.len() + write.value.as_ref().map_or(0, Bytes::len);
            memory += WriteBuffer::cost(&key, write.value.as_ref());
            is_loadable &= write.value.is_some() && keys::is_within_limit(&key);
            piece.push((key, write.into_owned()));
        }
        let piece = Writes::from_sorted(piece);
        let [first, last] = [piece.first_key(), piece.last_key()]
            .map(|key| decode_table_prefix(&mut key?.as_ref()).ok());
        Ok((!piece.is_empty()).then(|| PieceGroup {
            pieces: vec![piece],
            index: first.filter(|_| is_loadable && first == last),
            bytes: memory,
        }))
    }

    fn next_group(&mut self, bytes_max: usize) -> Result<Option<PieceGroup>, Error> {
        let Some(mut group) = self.next_piece()? else {
            return Ok(None);
        };
        while let Some(next) = self.next_piece()? {
            if next.index != group.index || group.bytes + next.bytes > bytes_max {
                self.ahead = Some(next);
                break;
            }
            group.bytes += next.bytes;
            group.pieces.extend(next.pieces);
        }
        Ok(Some(group))
    }
}

/// Tracks the small commits that the replicas of this node apply.
struct SmallCommits {
    newest: Timestamp,
    busy_until: Duration,
}

impl SmallCommits {
    fn are_recent(&mut self, txn_context: &TxnContext) -> bool {
        let now = txn_context.runtime.monotonic();
        for replica in txn_context.router.replicas() {
            let newest = replica.state().recent_writes.lock().last_small_commit();
            if newest > self.newest {
                (self.newest, self.busy_until) = (newest, now + BUSY_FOR);
            }
        }
        now < self.busy_until
    }
}

impl Commit {
    /// Whether writes in memory are treated as spilled ones are. The first piece must have the primary key.
    pub(super) fn goes_in_pieces(&self, writes: &Writes) -> bool {
        writes.len() > UNDIVIDED_KEYS_MAX && writes.first_key() == Some(&self.primary)
    }

    /// Writes the intents and pending rows of a large transaction, and clears its open mark.
    pub(super) fn prewrite_in_pieces(
        &self,
        writes: SortedWrites,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let TxnContext {
                router, runtime, ..
            } = &*self.txn_context;
            let mut reader = PieceReader {
                writes,
                ahead: None,
            };
            // The primary intent goes first: requests that find any other intent check it.
            if let Some(first) = reader
                .next_piece()?
                .and_then(|mut group| group.pieces.pop())
            {
                self.prewrite_piece(first).await?;
            }
            let bytes_max = group_bytes_max(&router.config);
            let groups = stream::try_unfold(reader, |mut reader| {
                runtime.try_blocking(move || {
                    Ok(reader.next_group(bytes_max)?.map(|group| (group, reader)))
                })
            });
            let mut small_commits = SmallCommits {
                newest: self.start,
                busy_until: Duration::ZERO,
            };
            let turn = tokio::sync::Mutex::new(());
            let write =
                |group| self.write_group(group, small_commits.are_recent(&self.txn_context), &turn);
            groups
                .try_for_each_concurrent(CONCURRENT_GROUPS_MAX, write)
                .await?;
            if router.planted.has(Fault::KeepsOpenMark) {
                return Ok(());
            }
            let (primary, start) = (self.primary.clone(), self.start);
            router
                .send_to_key(&self.primary, FinishPrewrites { primary, start })
                .await
        })
    }

    /// Groups that go piece by piece take turns, so that the tables of their ascending keys do not overlap.
    async fn write_group(
        &self,
        group: PieceGroup,
        is_busy: bool,
        turn: &tokio::sync::Mutex<()>,
    ) -> Result<(), Error> {
        let TxnContext {
            router,
            runtime,
            engine,
            ..
        } = &*self.txn_context;
        let mut loads =
            group.index.is_some() && router.view_cache.cluster_version().supports(Feature::Loads);
        let mut own_turn = turn.lock().await;
        wait_for_compaction(&**engine, runtime).await;
        if loads && !is_busy {
            drop(own_turn);
            match self.load(&group.pieces).await {
                Ok(true) => return Ok(()),
                Ok(false) => loads = false,
                // Smaller entries may be admitted.
                Err(Error::LowDiskSpace { .. }) => {}
                Err(error) => return Err(error),
            }
            own_turn = turn.lock().await;
        }
        let write = |piece| async move {
            match loads && self.load(std::slice::from_ref(&piece)).await? {
                true => Ok(()),
                false => self.prewrite_piece(piece).await,
            }
        };
        let pieces = stream::iter(group.pieces.into_iter().map(Ok));
        let written = pieces
            .try_for_each_concurrent(CONCURRENT_PIECES_MAX, write)
            .await;
        drop(own_turn);
        written
    }

    /// Writes pieces as pending rows, with one entry per range. Returns false once a range declines.
    async fn load(&self, pieces: &[Writes]) -> Result<bool, Error> {
        let router = &self.txn_context.router;
        let mut next = pieces.first().and_then(Writes::first_key);
        while let Some(from) = next {
            let deadline = &router.deadline();
            let send = || async {
                let route = router.route(from)?;
                let end = route.span().end;
                let request = self
                    .load_request(pieces, from, &end)
                    .ok_or(Refusal::NotServed)?;
                self.record_span(route.range(), request.rows.span());
                Ok(router.send(&route, request, deadline).await?.then_some(end))
            };
            let Some(end) = router
                .while_ranges_move(deadline, send)
                .await
                .map_err(into_error)?
            else {
                return Ok(false);
            };
            let rest = pieces.iter().find_map(|piece| {
                piece
                    .between(Bound::Included(&end), Bound::Unbounded)
                    .first()
            });
            next = rest.map(|(key, _)| key);
        }
        Ok(true)
    }

    /// The request for the writes from `from` to `end`; `None` if there are none.
    fn load_request(&self, pieces: &[Writes], from: &Bytes, end: &Bytes) -> Option<LoadRequest> {
        let writes = pieces
            .iter()
            .flat_map(|piece| piece.between(Bound::Included(from), Bound::Excluded(end)));
        let base = writes.clone().map(|(_, write)| write.base).min()?;
        let rows =
            writes.map(|(key, write)| (&key[..], write.value.as_deref().unwrap_or_default()));
        Some(LoadRequest {
            rows: LoadRows::pack(self.start, &self.primary, rows)?,
            base,
        })
    }

    async fn prewrite_piece(&self, piece: Writes) -> Result<(), Error> {
        let piece = Arc::new(piece);
        let deadline = &self.txn_context.router.deadline();
        let prewritten = || async {
            let parts = self.txn_context.router.group_by_range(&piece)?;
            self.record_spans(&parts);
            for part in &parts {
                self.prewrite(part, PrewriteMode::Plain(&DecidedBy::RecordLater), deadline)
                    .await?;
            }
            Ok(())
        };
        let prewritten = self
            .txn_context
            .router
            .while_ranges_move(deadline, prewritten)
            .await;
        prewritten.map_err(into_error).map_err(unambiguous)
    }
}
