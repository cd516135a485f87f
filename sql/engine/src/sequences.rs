//! Sequences. A node allocates blocks of values in separate short transactions, so `nextval` is not undone by
//! a rollback, does not wait for other transactions, and needs no commit per call.
//!
//! A block starts at PostgreSQL's 32 values and grows under high demand ([`super::sequence_blocks`]). Unused values are
//! lost when the node stops, as in PostgreSQL after a crash.
//!
//! Invariant: a counter that ALTER SEQUENCE has replaced issues no value beyond the position at which its successor
//! begins. Before the commit of the change, a new block makes that commit fail; afterwards the block is refused.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::desc::{CatalogSnapshot, SequenceDesc};
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_catalog::store::rows::{self, RowKind};
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_kv::cluster::DEFAULT_REPLICAS;
use pontoon_kv::{Db, SessionLock, Timestamp, Txn, TxnOptions};
use pontoon_types::Oid;

use super::cancel::wait_blocking;
use super::sequence_blocks::BlockDemand;

/// Maximum retries when block allocation conflicts with other nodes.
const ATTEMPTS_MAX: u32 = 50;

/// The state of a sequence: PostgreSQL's `last_value` and `is_called`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub last: i64,
    pub called: bool,
}

impl Position {
    /// Its bytes in the store.
    pub fn encode(self) -> Bytes {
        let mut bytes = self.last.to_be_bytes().to_vec();
        bytes.push(u8::from(self.called));
        bytes.into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, SqlError> {
        match (bytes.first_chunk::<8>(), bytes.get(8), bytes.len()) {
            (Some(last), Some(called), 9) => Ok(Self {
                last: i64::from_be_bytes(*last),
                called: *called == 1,
            }),
            _ => Err(rows::damaged("position of a sequence")),
        }
    }

    /// Allocates at most `wanted` values from the position `stored`, which is `None` for an unused sequence.
    /// Returns the first value, the count and the new position.
    fn take(
        stored: Option<Self>,
        sequence: &SequenceDesc,
        wanted: i64,
    ) -> Result<(i64, i64, Self), SqlError> {
        let ascends = sequence.increment > 0;
        let first = match stored {
            None => sequence.start,
            Some(Self {
                last,
                called: false,
            }) => last,
            Some(Self { last, called: true }) => {
                let next = last
                    .checked_add(sequence.increment)
                    .filter(|v| (sequence.min..=sequence.max).contains(v));
                match next {
                    Some(next) => next,
                    None if sequence.cycle && ascends => sequence.min,
                    None if sequence.cycle => sequence.max,
                    None => {
                        let (word, limit) = if ascends {
                            ("maximum", sequence.max)
                        } else {
                            ("minimum", sequence.min)
                        };
                        return Err(SqlError::new(
                            SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED,
                            format!(
                                "nextval: reached {word} value of sequence \"{}\" ({limit})",
                                sequence.name
                            ),
                        ));
                    }
                }
            }
        };
        let bound = if ascends { sequence.max } else { sequence.min };
        let room = i128::from(bound).abs_diff(i128::from(first))
            / u128::from(sequence.increment.unsigned_abs().max(1));
        let more = i64::try_from(room)
            .unwrap_or(i64::MAX)
            .min(wanted.max(1) - 1);
        // The product may overflow, but the sum is within the bounds, so wrapping is exact.
        let last = first.wrapping_add(sequence.increment.wrapping_mul(more));
        Ok((first, more + 1, Self { last, called: true }))
    }
}

/// The values of the current block that are not issued yet.
#[derive(Default)]
struct ReservedValues {
    next: i64,
    remaining: i64,
    demand: BlockDemand,
    /// The stored position after this block was taken.
    end: Option<Position>,
}

impl ReservedValues {
    /// The stored position, less these values if they are the newest block.
    fn exact_position(&self, stored: Option<Position>, sequence: &SequenceDesc) -> Position {
        match stored {
            None => Position {
                last: sequence.start,
                called: false,
            },
            Some(_) if self.end == stored && self.remaining > 0 => {
                self.last_issued(sequence.increment)
            }
            Some(stored) => stored,
        }
    }

    /// The position before the remaining values, of which there are some.
    fn last_issued(&self, increment: i64) -> Position {
        Position {
            last: self.next - increment,
            called: true,
        }
    }
}

/// This node's allocation state for one sequence.
#[derive(Default)]
struct Block {
    ready: Mutex<ReservedValues>,
    /// Serializes access to the stored position.
    refill: tokio::sync::Mutex<()>,
    /// The position of a temporary sequence, which the store does not have.
    temporary: Mutex<Option<Position>>,
}

/// The blocks of this node, by storage id: the id of a sequence's counter, which ALTER SEQUENCE replaces.
#[derive(Default)]
pub struct Sequences {
    blocks: Mutex<HashMap<u32, Arc<Block>>>,
}

impl Sequences {
    fn block(&self, storage: u32) -> Arc<Block> {
        Arc::clone(self.blocks.lock().entry(storage).or_default())
    }

    /// The next value of a sequence in the database of `catalog`.
    pub(crate) fn next(
        &self,
        db: &Db,
        catalog: &CatalogSnapshot,
        sequence: &SequenceDesc,
    ) -> Result<i64, SqlError> {
        let block = self.block(sequence.storage);
        // A separate statement, so that `block.ready` is unlocked before `refill` locks it.
        let ready = take_value(&mut block.ready.lock(), sequence);
        match ready {
            Some(value) => Ok(value),
            None => wait_blocking(refill((db, catalog), &block, sequence)),
        }
    }

    /// `setval`: stores the position and drops this node's reserved values.
    pub(crate) fn set(
        &self,
        db: &Db,
        database: Oid,
        sequence: &SequenceDesc,
        position: Position,
        fence: &[Arc<SessionLock>],
    ) -> Result<(), SqlError> {
        if !(sequence.min..=sequence.max).contains(&position.last) {
            return Err(SqlError::new(
                SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
                format!(
                    "setval: value {} is out of bounds for sequence \"{}\" ({}..{})",
                    position.last, sequence.name, sequence.min, sequence.max
                ),
            ));
        }
        let block = self.block(sequence.storage);
        wait_blocking(async {
            let _refill = block.refill.lock().await;
            *block.ready.lock() = ReservedValues::default();
            update_position(db, Some(database), &block, sequence, fence, |_| {
                Ok((position, ()))
            })
            .await
            .map(drop)
        })
    }

    /// An upper bound on the position: no node has issued a later value. Exact if this node holds the newest
    /// block, otherwise the end of that block.
    pub async fn position(&self, db: &Db, sequence: &SequenceDesc) -> Result<Position, SqlError> {
        let block = self.block(sequence.storage);
        let _refill = block.refill.lock().await;
        let stored = match sequence.schema {
            TEMPORARY => *block.temporary.lock(),
            _ => stored(&db.begin(TxnOptions::default()).await?, sequence).await?,
        };
        Ok(block.ready.lock().exact_position(stored, sequence))
    }

    /// The position from which another counter continues. This node returns its reserved values, and `txn` fails if
    /// any node reserves more before its commit.
    pub async fn retire(
        &self,
        db: &Db,
        sequence: &SequenceDesc,
        txn: &Txn,
    ) -> Result<Position, SqlError> {
        let block = self.block(sequence.storage);
        let _refill = block.refill.lock().await;
        let key = rows::sequence_key(sequence.storage);
        let reserved = std::mem::take(&mut *block.ready.lock());
        let (position, at) = update_position(db, None, &block, sequence, &[], |stored| {
            let position = reserved.exact_position(stored, sequence);
            Ok((position, position))
        })
        .await?;
        if let Some(at) = at {
            txn.write_as_of(key, Some(position.encode()), at)?;
        }
        Ok(position)
    }

    /// Drops this node's reserved values. If they are the newest block, the counter will issue them again.
    pub(crate) async fn give_back(
        &self,
        db: &Db,
        storage: u32,
        increment: i64,
    ) -> Result<(), SqlError> {
        let Some(block) = self.blocks.lock().get(&storage).cloned() else {
            return Ok(());
        };
        let _refill = block.refill.lock().await;
        let reserved = std::mem::take(&mut *block.ready.lock());
        if reserved.remaining == 0 {
            return Ok(());
        }
        let (txn, key) = (
            db.begin(TxnOptions::default()).await?,
            rows::sequence_key(storage),
        );
        if txn.get(&key).await? == reserved.end.map(Position::encode) {
            txn.put(key, reserved.last_issued(increment).encode())?;
            txn.commit().await?;
        }
        Ok(())
    }

    /// Writes the first position under a new storage id, outside of the user's transaction. `nextval` runs in
    /// its own transaction: it would not see an uncommitted position, and its write would conflict with it.
    pub async fn initialize(
        &self,
        db: &Db,
        sequence: &SequenceDesc,
        position: Position,
    ) -> Result<(), SqlError> {
        let block = self.block(sequence.storage);
        update_position(db, None, &block, sequence, &[], |_| Ok((position, ())))
            .await
            .map(drop)
    }

    /// Evicts the sequences whose storage is not in use.
    pub(crate) fn retain(&self, is_used: impl Fn(u32) -> bool) {
        self.blocks.lock().retain(|storage, _| is_used(*storage));
    }

    /// Evicts the cached block of a counter that was dropped, replaced, or set on another node.
    pub(crate) fn forget(&self, storage: u32) {
        self.blocks.lock().remove(&storage);
    }
}

fn take_value(ready: &mut ReservedValues, sequence: &SequenceDesc) -> Option<i64> {
    if ready.remaining == 0 || ready.demand.has_expired(Instant::now) {
        return None;
    }
    let value = ready.next;
    ready.remaining -= 1;
    ready.next = value.saturating_add(sequence.increment);
    Some(value)
}

/// Whether lost blocks can exhaust neither a sequence nor the column that owns it.
fn is_vast(sequence: &SequenceDesc, catalog: &CatalogSnapshot) -> bool {
    let values = sequence.max.abs_diff(sequence.min) / sequence.increment.unsigned_abs().max(1);
    let column = (sequence.owned_by)
        .and_then(|(table, position)| catalog.tables.get(&table)?.columns.get(position));
    values > 1 << 52 && column.is_some_and(|column| column.ty.oid == Oid::INT8)
}

/// Reserves a new block of values, unless a concurrent call has just done so, and issues the next value.
async fn refill(
    (db, catalog): (&Db, &CatalogSnapshot),
    block: &Block,
    sequence: &SequenceDesc,
) -> Result<i64, SqlError> {
    let _refill = block.refill.lock().await;
    let (mut demand, previous_end, unused) = {
        let mut ready = block.ready.lock();
        if let Some(value) = take_value(&mut ready, sequence) {
            return Ok(value);
        }
        (ready.demand, ready.end, ready.remaining)
    };
    let gains_by_spreading =
        || db.data_nodes() > DEFAULT_REPLICAS.into() && is_vast(sequence, catalog);
    let wanted = demand.next_size(Instant::now(), unused, gains_by_spreading);
    let wanted = wanted.max(sequence.cache);
    let ((before, (first, count, end)), _) = update_position(
        db,
        Some(catalog.database),
        block,
        sequence,
        &[],
        |position| {
            let taken @ (.., after) = Position::take(position, sequence, wanted)?;
            Ok((after, (position, taken)))
        },
    )
    .await?;
    demand.note_reserved(Instant::now(), wanted, before != previous_end);
    let mut ready = block.ready.lock();
    *ready = ReservedValues {
        next: first,
        remaining: count,
        demand,
        end: Some(end),
    };
    take_value(&mut ready, sequence).ok_or_else(|| SqlError::internal("empty block of a sequence"))
}

async fn stored(txn: &Txn, sequence: &SequenceDesc) -> Result<Option<Position>, SqlError> {
    let bytes = txn.get(&rows::sequence_key(sequence.storage)).await?;
    bytes.map(|bytes| Position::decode(&bytes)).transpose()
}

/// Whether a committed change has replaced or dropped the counter, which has the position `stored`.
async fn is_retired(
    txn: &Txn,
    database: Oid,
    sequence: &SequenceDesc,
    stored: Option<Position>,
) -> Result<bool, SqlError> {
    // The counter is deleted together with its removal marker, and then looks unused.
    if stored.is_none()
        && let Some(row) = txn
            .unvalidated()
            .get(&RowKind::Sequence.key(database, sequence.oid))
            .await?
    {
        return Ok(rows::decode::<SequenceDesc>(&row)?.storage != sequence.storage);
    }
    Ok(txn
        .unvalidated()
        .get(&rows::removal_marker_key(sequence.storage))
        .await?
        .is_some())
}

/// Changes the stored position in a transaction of its own, and returns its commit timestamp too. With the sequence's
/// `database`, it refuses a retired counter.
async fn update_position<T>(
    db: &Db,
    database: Option<Oid>,
    block: &Block,
    sequence: &SequenceDesc,
    fence: &[Arc<SessionLock>],
    change: impl Fn(Option<Position>) -> Result<(Position, T), SqlError>,
) -> Result<(T, Option<Timestamp>), SqlError> {
    if sequence.schema == TEMPORARY {
        let mut position = block.temporary.lock();
        let (after, result) = change(*position)?;
        *position = Some(after);
        return Ok((result, None));
    }
    let key = rows::sequence_key(sequence.storage);
    let mut attempt = 0;
    loop {
        let txn = db.begin(TxnOptions::default()).await?;
        let before = stored(&txn, sequence).await?;
        if let Some(database) = database
            && is_retired(&txn, database, sequence, before).await?
        {
            return Err(schema_conflict());
        }
        let (after, result) = change(before)?;
        txn.put(key.clone(), after.encode())?;
        match txn.commit_under(fence).await {
            Ok(commit) => return Ok((result, Some(commit.timestamp))),
            // After an ambiguous commit, any values it allocated are skipped.
            Err(e) if (e.is_retryable() || e.is_ambiguous()) && attempt < ATTEMPTS_MAX => {
                attempt += 1;
                tokio::task::yield_now().await;
            }
            Err(e) => return Err(e.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pontoon_catalog::database::POSTGRES_DATABASE;

    fn sequence(increment: i64, min: i64, max: i64, cycle: bool) -> SequenceDesc {
        SequenceDesc {
            is_unlogged: false,
            grants: pontoon_types::acl::Grants::default(),
            oid: Oid(1),
            name: "s".into(),
            schema: Oid(2200),
            schema_name: "public".into(),
            ty: Oid::INT8,
            start: if increment > 0 { min } else { max },
            increment,
            min,
            max,
            cache: 1,
            cycle,
            owned_by: None,
            owner: Oid(10),
            storage: 7,
            comment: None,
        }
    }

    #[test]
    fn values_come_in_order_and_end_at_the_limit() {
        let db = Db::in_memory();
        let sequences = Sequences::default();
        let s = sequence(1, 1, 70, false);
        let all: Vec<i64> = (0..70)
            .map(|_| {
                sequences
                    .next(&db, &CatalogSnapshot::default(), &s)
                    .unwrap()
            })
            .collect();
        assert_eq!(all, (1..=70).collect::<Vec<_>>());
        let error = sequences
            .next(&db, &CatalogSnapshot::default(), &s)
            .unwrap_err();
        assert_eq!(
            error.message,
            "nextval: reached maximum value of sequence \"s\" (70)"
        );
        sequences
            .set(
                &db,
                POSTGRES_DATABASE,
                &s,
                Position {
                    last: 5,
                    called: false,
                },
                &[],
            )
            .unwrap();
        assert_eq!(
            sequences
                .next(&db, &CatalogSnapshot::default(), &s)
                .unwrap(),
            5
        );
        assert!(
            sequences
                .set(
                    &db,
                    POSTGRES_DATABASE,
                    &s,
                    Position {
                        last: 0,
                        called: true
                    },
                    &[],
                )
                .is_err()
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_draw_without_the_lock_fails_or_fails_the_change_of_the_sequence() {
        let (db, sequences, s) = (
            Db::in_memory(),
            Sequences::default(),
            sequence(1, 1, 1000, false),
        );
        let next = || {
            sequences
                .next(&db, &CatalogSnapshot::default(), &s)
                .map_err(|error| error.state)
        };
        assert_eq!(next(), Ok(1));
        let change = db.begin(TxnOptions::default()).await.unwrap();
        assert_eq!(sequences.retire(&db, &s, &change).await.unwrap().last, 1);
        assert_eq!(next(), Ok(2));
        assert!(change.commit().await.is_err());

        let change = db.begin(TxnOptions::default()).await.unwrap();
        sequences.retire(&db, &s, &change).await.unwrap();
        let new = rows::encode(&SequenceDesc {
            storage: 8,
            ..s.clone()
        })
        .unwrap();
        change
            .put(RowKind::Sequence.key(POSTGRES_DATABASE, s.oid), new)
            .unwrap();
        change
            .put(rows::removal_marker_key(s.storage), "x".into())
            .unwrap();
        change.commit().await.unwrap();
        assert_eq!(next(), Err(SqlState::SERIALIZATION_FAILURE));

        let removal = db.begin(TxnOptions::default()).await.unwrap();
        removal.delete(rows::removal_marker_key(s.storage)).unwrap();
        removal.delete(rows::sequence_key(s.storage)).unwrap();
        removal.commit().await.unwrap();
        assert_eq!(next(), Err(SqlState::SERIALIZATION_FAILURE));
    }

    #[test]
    fn a_descending_sequence_cycles() {
        let db = Db::in_memory();
        let sequences = Sequences::default();
        let s = sequence(-2, 1, 5, true);
        let all: Vec<i64> = (0..5)
            .map(|_| {
                sequences
                    .next(&db, &CatalogSnapshot::default(), &s)
                    .unwrap()
            })
            .collect();
        assert_eq!(all, vec![5, 3, 1, 5, 3]);
    }

    #[test]
    fn nodes_cache_disjoint_blocks_of_values() {
        let db = Db::in_memory();
        let (a, b) = (Sequences::default(), Sequences::default());
        let s = sequence(1, 1, 1000, false);
        assert_eq!(a.next(&db, &CatalogSnapshot::default(), &s).unwrap(), 1);
        assert_eq!(b.next(&db, &CatalogSnapshot::default(), &s).unwrap(), 33);
        assert_eq!(a.next(&db, &CatalogSnapshot::default(), &s).unwrap(), 2);
    }
}
