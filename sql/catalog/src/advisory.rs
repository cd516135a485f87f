//! The names under which advisory locks are kept in the store.

use pontoon_types::Oid;
use pontoon_types::context::advisory::AdvisoryLock;

use crate::database::POSTGRES_DATABASE;

/// Prefix byte of advisory locks in the store's lock namespace.
const KIND: u8 = b'a';

/// The name of a lock in the store. `class`, `object` and `key_count` are `classid`, `objid` and `objsubid`
/// of pg_locks. The database's OID follows, except for `postgres`.
pub fn name(lock: AdvisoryLock, database: Oid) -> Vec<u8> {
    let mut name = vec![KIND];
    name.extend_from_slice(&lock.class.to_be_bytes());
    name.extend_from_slice(&lock.object.to_be_bytes());
    name.push(lock.key_count);
    if database != POSTGRES_DATABASE {
        name.extend_from_slice(&database.0.to_be_bytes());
    }
    name
}

/// Decodes a store key into its advisory lock and database.
pub fn decode_key(key: &[u8]) -> Option<(AdvisoryLock, Oid)> {
    let name = pontoon_kv::keys::session_lock_name(key)?;
    let (class, rest) = name.strip_prefix(&[KIND])?.split_first_chunk()?;
    let (object, rest) = rest.split_first_chunk()?;
    let (key_count, rest) = rest.split_first()?;
    let database = rest.first_chunk().map(|oid| Oid(u32::from_be_bytes(*oid)));
    let lock = AdvisoryLock {
        class: u32::from_be_bytes(*class),
        object: u32::from_be_bytes(*object),
        key_count: *key_count,
    };
    Some((lock, database.unwrap_or(POSTGRES_DATABASE)))
}
