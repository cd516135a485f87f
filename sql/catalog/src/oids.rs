//! OID allocation. A node reserves blocks of OIDs in separate transactions, so an OID is never reused, even
//! if the requesting transaction rolls back.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::{Db, FIRST_PRIVATE_TABLE_ID, TxnOptions};
use pontoon_types::Oid;

use crate::desc::FIRST_USER_OID;
use crate::store::rows;

/// OIDs per reserved block.
const BLOCK_SIZE: u32 = 64;
/// Maximum retries of a block reservation under contention from other nodes.
const RETRIES_MAX: u32 = 20;

/// Allocates OIDs.
#[derive(Default)]
pub struct OidAllocator {
    block: Mutex<std::ops::Range<u32>>,
}

impl OidAllocator {
    /// Allocates the next OID that is at least `floor`.
    pub async fn next(&self, db: &Db, floor: u32) -> Result<Oid, SqlError> {
        loop {
            if let Some(oid) = self.block.lock().find(|oid| *oid >= floor) {
                return Ok(Oid(oid));
            }
            let fresh = take_block(db, floor).await?;
            let mut block = self.block.lock();
            if block.is_empty() {
                *block = fresh;
            }
        }
    }
}

/// Makes all later blocks begin above `used`. No node may hold a block.
pub async fn skip_past(db: &Db, used: u32) -> Result<(), SqlError> {
    let (txn, key) = (db.begin(TxnOptions::default()).await?, rows::next_oid_key());
    let stored = txn.get(&key).await?;
    let next = stored.map_or(Ok(FIRST_USER_OID), |bytes| rows::decode_u32(&bytes))?;
    if next <= used {
        txn.put(key, used.saturating_add(1).to_be_bytes().to_vec().into())?;
        txn.commit().await?;
    }
    Ok(())
}

/// Reserves the next block. OIDs also serve as table ids in keys, so they stay below
/// `FIRST_PRIVATE_TABLE_ID`, where the ids of temporary tables start.
fn take_block(db: &Db, floor: u32) -> BoxFuture<'_, Result<std::ops::Range<u32>, SqlError>> {
    Box::pin(async move {
        let key = rows::next_oid_key();
        let mut attempt = 0;
        loop {
            let txn = db.begin(TxnOptions::default()).await?;
            let start = match txn.get(&key).await? {
                Some(bytes) => rows::decode_u32(&bytes)?.max(floor),
                None => FIRST_USER_OID,
            };
            let end = start
                .checked_add(BLOCK_SIZE)
                .filter(|end| *end < FIRST_PRIVATE_TABLE_ID)
                .ok_or_else(|| {
                    SqlError::new(
                        SqlState::PROGRAM_LIMIT_EXCEEDED,
                        "no more OIDs are available",
                    )
                })?;
            txn.put(key.clone(), end.to_be_bytes().to_vec().into())?;
            match txn.commit().await {
                Ok(_) => return Ok(start..end),
                // A block whose commit is ambiguous is abandoned.
                Err(e) if (e.is_retryable() || e.is_ambiguous()) && attempt < RETRIES_MAX => {
                    attempt += 1;
                }
                Err(e) => return Err(e.into()),
            }
        }
    })
}
