//! pg_locks: all advisory locks and all row locks with waiters, across the cluster. The lock of LOCK TABLE is
//! an advisory lock internally, and is shown as a `relation` lock.
//!
//! Uncontended row locks are omitted: there may be one for each row that an open transaction has written.

use pontoon_base::error::SqlError;
use pontoon_catalog::advisory::decode_key;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_kv::concurrency::LockInfo;
use pontoon_kv::{LockMode, LockStrength};
use pontoon_types::Datum;
use pontoon_types::context::advisory::AdvisoryLock;
use pontoon_types::registry::EvalContext;

use super::key_text::TablesByStorage;
use crate::row::*;

/// The mode in which PostgreSQL locks a tuple for a row lock of this strength.
fn mode(strength: LockStrength) -> &'static str {
    match strength {
        LockStrength::Presence | LockStrength::KeyShare => "AccessShareLock",
        LockStrength::Share => "RowShareLock",
        LockStrength::NoKeyUpdate => "ExclusiveLock",
        LockStrength::Exclusive | LockStrength::Update => "AccessExclusiveLock",
        LockStrength::Object(mode) => object_mode(mode),
    }
}

fn object_mode(mode: LockMode) -> &'static str {
    match mode {
        LockMode::AccessShare => "AccessShareLock",
        LockMode::RowShare => "RowShareLock",
        LockMode::RowExclusive => "RowExclusiveLock",
        LockMode::ShareUpdateExclusive => "ShareUpdateExclusiveLock",
        LockMode::Share => "ShareLock",
        LockMode::ShareRowExclusive => "ShareRowExclusiveLock",
        LockMode::Exclusive => "ExclusiveLock",
        LockMode::AccessExclusive => "AccessExclusiveLock",
    }
}

/// The mode of an advisory lock.
fn advisory_mode(strength: LockStrength) -> &'static str {
    match strength {
        LockStrength::Presence | LockStrength::KeyShare | LockStrength::Share => "ShareLock",
        LockStrength::NoKeyUpdate | LockStrength::Exclusive | LockStrength::Update => {
            "ExclusiveLock"
        }
        LockStrength::Object(mode) => object_mode(mode),
    }
}

/// The `mode` column for a lock on `key`: an advisory lock if `decode_key` accepts the key, else a row lock.
pub fn lock_mode(key: &[u8], strength: LockStrength) -> &'static str {
    match decode_key(key) {
        Some((lock, _)) if lock.table().map(AdvisoryLock::of_object) == Some(lock) => {
            object_mode(strength.mode())
        }
        Some(_) => advisory_mode(strength),
        None => mode(strength),
    }
}

pub(crate) fn pg_locks(
    locks: &[LockInfo],
    catalog: &CatalogSnapshot,
    _: &dyn EvalContext,
) -> Result<Vec<Row>, SqlError> {
    let storages = TablesByStorage::of(catalog);
    let row = |lock: &LockInfo| {
        let owner = &lock.owner;
        let (advisory, database) = decode_key(&lock.key).unzip();
        let table = storages.table(&lock.key);
        let locked_table = advisory.and_then(AdvisoryLock::table);
        let advisory = advisory.filter(|_| locked_table.is_none());
        let kind = locked_table.map_or(advisory.map_or("tuple", |_| "advisory"), |_| "relation");
        let advisory_field =
            |part: fn(&AdvisoryLock) -> Datum| advisory.as_ref().map_or(NULL, part);
        vec![
            Datum::text(kind),
            database
                .or(table.map(|_| catalog.database))
                .map_or(NULL, Datum::Oid),
            locked_table
                .or(table.map(|table| table.oid))
                .map_or(NULL, Datum::Oid),
            NULL,
            NULL,
            NULL,
            NULL,
            advisory_field(|lock| fixed_oid(lock.class)),
            advisory_field(|lock| fixed_oid(lock.object)),
            advisory_field(|lock| Datum::Int2(lock.key_count.into())),
            Datum::text(format!("{}/{}", owner.node.0, owner.txn.0)),
            Datum::Int4(owner.session),
            Datum::text(lock_mode(&lock.key, lock.strength)),
            Datum::Bool(lock.granted),
            Datum::Bool(false),
            NULL,
        ]
    };
    Ok(locks.iter().map(row).collect())
}

#[cfg(test)]
pub(crate) mod tests {
    use pontoon_kv::concurrency::Owner;
    use pontoon_kv::{NodeId, Timestamp};

    use super::*;

    /// A row lock with one holder and one waiter.
    pub(crate) fn two_on_one_row() -> Vec<LockInfo> {
        let lock = |session: i32| LockInfo {
            key: vec![1].into(),
            owner: Owner {
                txn: Timestamp(7),
                node: NodeId(1),
                session,
            },
            strength: LockStrength::Update,
            granted: session == 1,
        };
        vec![lock(1), lock(2)]
    }
}
