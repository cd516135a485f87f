//! The writers' side of table locks, by which a schema change keeps writers out of a table while it reads all
//! rows. [`crate::engine`] has the other side.
//!
//! A lock for each written table would cost every transaction a message. So a session only notes the tables
//! that it writes, and takes their locks only while a schema change has marked them as *contended* on its node.
//!
//! Correctness does not depend on these locks: if a writer gets past one, the schema change fails at commit.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pontoon_kv::{Key, LockStrength, LockWait, Txn, keys};

use crate::catalog::advisory;
use crate::error::SqlError;
use crate::types::Oid;
use crate::types::advisory::AdvisoryLock;

/// How long a table stays contended unless the mark is renewed.
pub(crate) const CONTENDED_FOR: Duration = Duration::from_secs(5);

/// The key that writers lock in shared mode, and a schema change in exclusive mode. It never has a value.
pub(crate) fn table_lock_key(database: Oid, table: Oid) -> Key {
    keys::session_lock_key(&advisory::name(AdvisoryLock::of_writers(table), database)).into()
}

/// Takes a writer's lock on a table, until the end of the transaction.
pub(crate) async fn lock_as_writer(
    txn: &Txn,
    (database, table): (Oid, Oid),
    wait: LockWait,
) -> Result<(), SqlError> {
    let key = [table_lock_key(database, table)];
    txn.lock(&key, LockStrength::KeyShare, wait).await?;
    Ok(())
}

/// The tables whose writers on this node take locks.
#[derive(Default)]
pub struct ContendedTables {
    /// False only if `until` is empty.
    is_any: AtomicBool,
    /// When each mark expires, by database and table.
    until: Mutex<HashMap<(Oid, Oid), Instant>>,
}

impl ContendedTables {
    /// Marks a table or renews its mark. Returns whether the mark is new.
    pub(crate) fn mark(&self, table: (Oid, Oid)) -> bool {
        let (now, mut until) = (Instant::now(), self.until.lock());
        self.is_any.store(true, Ordering::SeqCst);
        let earlier = until.insert(table, now + CONTENDED_FOR);
        earlier.is_none_or(|earlier| earlier <= now)
    }

    /// Whether the table is marked.
    pub(crate) fn contains(&self, table: (Oid, Oid)) -> bool {
        self.is_any.load(Ordering::SeqCst)
            && (self.until.lock().get(&table)).is_some_and(|until| *until > Instant::now())
    }

    /// Removes the expired marks. Returns whether there were any marks, expired or not.
    pub(crate) fn expire(&self) -> bool {
        let (now, mut until) = (Instant::now(), self.until.lock());
        until.retain(|_, until| *until > now);
        self.is_any.swap(!until.is_empty(), Ordering::SeqCst)
    }
}

/// A session's open transaction, if it has written, and the tables that it has written.
#[derive(Default)]
pub struct WrittenTables(Mutex<(Option<Txn>, Vec<Oid>)>);

impl WrittenTables {
    /// Notes a write. A retry of the transaction replaces the earlier attempt.
    pub(super) fn note(&self, txn: &Txn, table: Oid) {
        let (writer, tables) = &mut *self.0.lock();
        if writer.as_ref().map(Txn::start_timestamp) != Some(txn.start_timestamp()) {
            *writer = Some(txn.clone());
        }
        if let Err(at) = tables.binary_search(&table) {
            tables.insert(at, table);
        }
    }

    /// The transaction, if it has written the table.
    pub(crate) fn writer_of(&self, table: Oid) -> Option<Txn> {
        let (writer, tables) = &*self.0.lock();
        tables.binary_search(&table).ok().and(writer.clone())
    }

    /// Called at the end of the transaction.
    pub(crate) fn clear(&self) {
        let (writer, tables) = &mut *self.0.lock();
        *writer = None;
        tables.clear();
    }
}
