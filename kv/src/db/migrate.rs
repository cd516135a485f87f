//! Migration of a store of data format 1, which keeps its intents in [`Space::Meta`].
//!
//! Invariant: each intent is in exactly one keyspace, because one atomic batch moves it. Every start migrates
//! before it opens a replica, so it completes a migration that a crash has interrupted.

use crate::error::Error;
use crate::keys::meta;
use crate::storage::{Engine, Space, WriteBatch};

/// Bytes of intents at which a batch is full.
const BATCH_BYTES: usize = if cfg!(test) { 16 } else { 1 << 20 };

/// Moves all intents to [`Space::Intents`].
pub(super) fn move_intents(engine: &dyn Engine) -> Result<(), Error> {
    let (from, to) = meta::intents();
    let mut intents = engine.snapshot().scan(Space::Meta, from, to, false);
    loop {
        let (mut batch, mut bytes) = (WriteBatch::default(), 0);
        intents.for_each(&mut |key, value| {
            batch.put(Space::Intents, key.to_vec(), value.to_vec());
            batch.remove(Space::Meta, key.to_vec());
            bytes += key.len() + value.len();
            bytes < BATCH_BYTES
        })?;
        if batch.is_empty() {
            return Ok(());
        }
        engine.write(batch)?;
    }
}
