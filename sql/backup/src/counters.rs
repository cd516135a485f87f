//! The counters of sequences in a backup.
//!
//! A stored counter is the end of the values that nodes have reserved, so it is safe for every later moment until its
//! next version. If this node knows which of them are unused, a backup also has that *exact* position. It holds only
//! for the backup's own moment, since drawing a reserved value writes nothing.

use pontoon_base::error::SqlError;
use pontoon_catalog::store::rows;
use pontoon_engine::Engine;
use pontoon_kv::{Span, Timestamp, Txn, WrittenVersion, keys};

use super::scope::Scope;

/// Follows the key of a counter in that of its exact position.
const EXACT: &[u8] = b"x";

pub(super) fn sequences_span() -> Span {
    Span::prefix(keys::SEQUENCE_POSITION)
}

/// The exact positions that differ from the counters which `txn` sees. They follow those counters in a file.
pub(super) async fn exact_positions(
    engine: &Engine,
    scope: &Scope,
    txn: &Txn,
) -> Result<Vec<WrittenVersion>, SqlError> {
    let (shared, mut positions) = (engine.catalogs.shared(txn).await?, Vec::new());
    for database in shared
        .databases
        .0
        .keys()
        .filter(|own| scope.has_database(**own))
    {
        let catalog = engine.catalogs.of(*database).load(txn).await?;
        for sequence in catalog.sequences.values() {
            let key = rows::sequence_key(sequence.storage);
            let Some(stored) = txn.get(&key).await? else {
                continue;
            };
            // The position is read later than the backup's moment, but within the same reserved values.
            if let Ok(exact) = engine.sequences.position(&engine.db, sequence).await
                && exact.encode() != stored
                && engine.begin_reading().await?.get(&key).await? == Some(stored)
            {
                positions.push(WrittenVersion {
                    key: [&key, EXACT].concat().into(),
                    commit: txn.read_timestamp(),
                    value: Some(exact.encode()),
                });
            }
        }
    }
    Ok(positions)
}

/// The storage id of the sequence whose counter a version sets for a restore to `moment`.
pub(super) fn counter_of(version: &WrittenVersion, moment: Timestamp) -> Option<u32> {
    let (storage, rest) = version
        .key
        .strip_prefix(keys::SEQUENCE_POSITION)?
        .split_first_chunk()?;
    (rest.is_empty() || (rest == EXACT && version.commit == moment))
        .then_some(u32::from_be_bytes(*storage))
}
