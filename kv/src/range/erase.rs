//! Removal of all versions that a replica holds, without a commit: see [`crate::db::Db::discard`].

use std::sync::atomic::Ordering;

use crate::error::Error;
use crate::range::install::remove_keys;
use crate::range::snapshot::spaces;
use crate::range::state::RangeState;
use crate::storage::{Engine, Space};
use crate::timestamp::Timestamp;
use crate::txn::Span;

/// Where the versions of a span lie. Intents and records end with their transactions.
fn versions(span: &Span) -> impl Iterator<Item = (Space, Vec<u8>, Vec<u8>)> {
    let spaces = spaces(span).into_iter();
    let spaces = spaces.filter(|(space, ..)| *space != Space::Meta);
    spaces.map(|(space, _, from, to)| (space, from, to))
}

/// Whether the versions of a span have `least` bytes or more. It reads no more than that.
pub(crate) fn holds_bytes(engine: &dyn Engine, span: &Span, least: usize) -> Result<bool, Error> {
    let (snapshot, mut bytes) = (engine.snapshot(), 0);
    for (space, from, to) in versions(span) {
        let mut rows = snapshot.scan(space, &from, &to, false);
        rows.for_each(&mut |key, value| {
            bytes += key.len() + value.len();
            bytes < least
        })?;
    }
    Ok(bytes >= least)
}

/// Removes the versions of a replica that lies within `span` and serves no read before `at`. Returns whether
/// there were any. Blocks on the disk.
///
/// Invariant: the safe point is durable before a version is missing, so a read fails or finds all.
pub(crate) fn erase(state: &RangeState, span: &Span, at: Timestamp) -> Result<bool, Error> {
    let _gate = state.writes.lock();
    let (engine, own) = (&*state.engine, state.descriptor());
    let is_ready = own.frozen.is_none() && state.is_placed() && state.safe_point() >= at;
    if !is_ready || !span.covers(&own.span) || !holds_bytes(engine, &own.span, 1)? {
        return Ok(false);
    }
    engine.persist()?;
    // A read that passed the former safe point begins again.
    state.replaced.fetch_add(1, Ordering::SeqCst);
    for (space, from, to) in versions(&own.span) {
        engine.drop_tables(space, &from, &to)?;
        remove_keys(engine, space, &from, &to)?;
    }
    state.written.store(0, Ordering::Relaxed);
    state.bytes.store(0, Ordering::Relaxed);
    Ok(true)
}
