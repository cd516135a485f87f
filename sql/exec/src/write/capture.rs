//! Adds row changes to the transaction's change record, and refuses those that a publication could not carry.
//!
//! Invariant: a subscriber that checks its unique keys and exclusions after each row can apply the changes in their recorded order.
//! Pontoon checks them after a batch, so a change that takes a key is recorded after the one that frees it.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{IndexDesc, TableDesc};
use pontoon_catalog::replication::capture::{RowRecorder, TableCapture};
use pontoon_catalog::replication::record::truncate_event;
use pontoon_catalog::table::key;
use pontoon_kv::Key;
use pontoon_types::{Datum, Oid};

use super::change::RowChange;
use super::entries::indexed_row;
use crate::context::ExecContext;
use crate::integrity::Exclusion;

/// Number of tables at which the cache is cleared.
const CACHED_MAX: usize = 4_096;
/// After this many bytes of events the write buffer may spill.
const SPILL_CHECK_BYTES: usize = 256 << 10;

/// The versions of the catalog and of the table for which a capture holds.
type Versions = (u64, u32);

/// The latest capture of each table, by its storage.
#[derive(Default)]
pub(crate) struct Captures(Mutex<HashMap<u32, (Versions, Arc<TableCapture>)>>);

/// `None` in a database without publications, slots and watches.
#[inline]
pub(super) fn capture_of(
    table: &TableDesc,
    cx: &ExecContext,
) -> Result<Option<Arc<TableCapture>>, SqlError> {
    let catalog = &cx.catalog;
    if catalog.replication.is_empty() && !catalog.recording().is_on() {
        return Ok(None);
    }
    if table.view.is_some() || table.storage >= pontoon_kv::FIRST_PRIVATE_TABLE_ID {
        return Ok(None);
    }
    let (cached, versions) = (
        &cx.node_resources.captures.0,
        (catalog.version, table.version),
    );
    if let Some((_, known)) = cached
        .lock()
        .get(&table.storage)
        .filter(|own| own.0 == versions)
    {
        return Ok(Some(Arc::clone(known)));
    }
    let capture = Arc::new(TableCapture::of(table, catalog, &*cx.eval)?);
    let mut cached = cached.lock();
    if cached.len() >= CACHED_MAX {
        cached.clear();
    }
    cached.insert(table.storage, (versions, Arc::clone(&capture)));
    Ok(Some(capture))
}

/// Fails if a publication forbids one of the changes.
pub(super) fn check(capture: &TableCapture, changes: &[RowChange]) -> Result<(), SqlError> {
    let mut of_old_rows = changes.iter().filter(|change| change.old.is_some());
    of_old_rows.try_for_each(|change| capture.check(change.new.is_some()))
}

/// Fails if a publication forbids a statement's update, or else its delete, also if that finds no row. A partition is
/// checked when a row of it changes.
pub(super) fn check_statement(
    table: &TableDesc,
    is_update: bool,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    match capture_of(table, cx)? {
        Some(capture) if !table.is_partitioned() => capture.check(is_update),
        _ => Ok(()),
    }
}

/// Records a TRUNCATE.
pub fn record_truncate(
    tables: &[Arc<TableDesc>],
    (cascades, restarts_identity): (bool, bool),
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let mut captures = Vec::new();
    for table in tables {
        captures.extend(capture_of(table, cx)?);
    }
    let recorders = captures.iter().flat_map(|capture| &capture.recorder);
    let definitions = Vec::from_iter(recorders.map(|recorder| &recorder.definition));
    if definitions.is_empty() {
        return Ok(());
    }
    let recorded = Vec::from_iter(definitions.iter().map(|own| Oid(own.subject)));
    let event = truncate_event(&recorded, cascades, restarts_identity)?;
    Ok(cx
        .txn
        .record_change(cx.catalog.database.0, &definitions, &event)?)
}

/// The changes with all that is recorded of their old rows. A delete has decoded only the columns that it uses.
async fn with_whole_rows<'a>(
    recorder: &RowRecorder,
    table: &TableDesc,
    changes: &'a [RowChange],
    cx: &ExecContext,
) -> Result<Cow<'a, [RowChange]>, SqlError> {
    let is_delete = |change: &RowChange| change.old.is_some() && change.new.is_none();
    if !changes.iter().any(is_delete)
        || recorder
            .old_positions()
            .all(|at| table.storage_key.contains(&at))
    {
        return Ok(Cow::Borrowed(changes));
    }
    let (mut changes, layout) = (changes.to_vec(), cx.layout(table)?);
    let deleted = changes.iter_mut().filter(|change| is_delete(change));
    let deleted = Vec::from_iter(deleted.flat_map(|change| &mut change.old));
    let keys = deleted.iter().map(|row| key::row_key(table, row));
    let stored = cx
        .txn
        .multi_get(&keys.collect::<Result<Vec<_>, _>>()?)
        .await?;
    for (row, stored) in deleted.into_iter().zip(stored) {
        let stored = stored.ok_or_else(|| SqlError::internal("a deleted row is gone"))?;
        *row = layout.datums(&stored)?;
    }
    Ok(Cow::Owned(changes))
}

/// The keys of a row in the unique indexes.
fn unique_keys(table: &TableDesc, row: &[Datum], cx: &ExecContext) -> Result<Vec<Key>, SqlError> {
    let mut keys = vec![key::row_key(table, row)?];
    for index in &table.indexes {
        if index.is_unique_not_deferrable()
            && !key::is_primary(index)
            && let Some(indexed) = indexed_row(table, index, row, cx)?
            && indexed.omits_row_key()
        {
            keys.push(indexed.prefix(table)?.into());
        }
    }
    Ok(keys)
}

/// Adds to the predecessors of each change the others whose old rows its new one excludes.
fn add_excluded(
    (table, index): (&TableDesc, &IndexDesc),
    changes: &[RowChange],
    predecessors: &mut [Vec<usize>],
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let (exclusion, mut freed, mut taken) =
        (Exclusion::new(table, index, cx), Vec::new(), Vec::new());
    for (at, change) in changes
        .iter()
        .enumerate()
        .filter(|(_, own)| own.affects(table, index))
    {
        for (row, all) in [(&change.old, &mut freed), (&change.new, &mut taken)] {
            let indexed = row.as_ref().map(|row| indexed_row(table, index, row, cx));
            let indexed = indexed
                .transpose()?
                .flatten()
                .filter(key::IndexedRow::can_conflict);
            all.extend(indexed.map(|own| (at, Vec::from_iter(own.values().cloned()))));
        }
    }
    for (at, new) in &taken {
        cx.eval.check_cancelled()?;
        for (holder, old) in freed.iter().filter(|(holder, _)| holder != at) {
            if exclusion.conflict(new, old)?
                && let Some(earlier) = predecessors.get_mut(*at)
            {
                earlier.push(*holder);
            }
        }
    }
    Ok(())
}

/// For each change, the others that free a key or a place which it takes. Empty if no update touches either.
fn predecessors(
    table: &TableDesc,
    changes: &[RowChange],
    cx: &ExecContext,
) -> Result<Vec<Vec<usize>>, SqlError> {
    let moves_key = |change: &RowChange| {
        let mut unique = table
            .indexes
            .iter()
            .filter(|index| index.is_unique() || index.is_exclusion());
        change.old.is_some() && unique.any(|index| change.affects(table, index))
    };
    let has_new_rows = changes.iter().any(|change| change.new.is_some());
    if changes.len() < 2 || !has_new_rows || !changes.iter().any(moves_key) {
        return Ok(Vec::new());
    }
    let keys_of = |row: &Option<Vec<Datum>>| match row {
        Some(row) => unique_keys(table, row, cx),
        None => Ok(Vec::new()),
    };
    let mut holders = HashMap::new();
    for (at, change) in changes.iter().enumerate() {
        holders.extend(keys_of(&change.old)?.into_iter().map(|key| (key, at)));
    }
    let of_change = |(at, change): (usize, &RowChange)| {
        let taken = keys_of(&change.new)?;
        let earlier = taken.iter().filter_map(|key| holders.get(key).copied());
        Ok(earlier.filter(|holder| *holder != at).collect())
    };
    let all: Result<Vec<_>, SqlError> = changes.iter().enumerate().map(of_change).collect();
    let (mut all, indexes) = (all?, table.indexes.iter());
    for index in indexes.filter(|own| own.is_exclusion() && !own.deferral.is_deferrable()) {
        add_excluded((table, index), changes, &mut all, cx)?;
    }
    Ok(all)
}

/// What is recorded of a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Part {
    Whole,
    /// An update in a cycle has no valid place. It becomes a delete, and later an insert.
    Removal,
    Addition,
}

/// Orders the changes so that each follows its predecessors, and otherwise keeps their order.
fn in_valid_order(mut predecessors: Vec<Vec<usize>>) -> Vec<(usize, Part)> {
    // `None` for a change that is not reached yet; otherwise its part that is still to come.
    let mut remaining: Vec<Option<Option<Part>>> = vec![None; predecessors.len()];
    let (mut order, mut path) = (Vec::new(), Vec::new());
    for first in 0..predecessors.len() {
        let mut next = Some(first);
        loop {
            match next.and_then(|at| Some((at, remaining.get_mut(at)?))) {
                Some((at, unreached @ None)) => {
                    *unreached = Some(Some(Part::Whole));
                    path.push(at);
                }
                Some((at, Some(Some(part @ Part::Whole)))) => {
                    *part = Part::Addition;
                    order.push((at, Part::Removal));
                }
                Some(_) => {}
                None => order.extend(
                    path.pop()
                        .and_then(|at| Some((at, remaining.get_mut(at)?.as_mut()?.take()?))),
                ),
            }
            let Some(last) = path.last() else { break };
            next = predecessors.get_mut(*last).and_then(Vec::pop);
        }
    }
    order
}

/// Records changes that are about to be buffered.
pub(super) async fn record(
    recorder: &RowRecorder,
    table: &TableDesc,
    changes: &[RowChange],
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let changes = with_whole_rows(recorder, table, changes, cx).await?;
    let order = in_valid_order(predecessors(table, &changes, cx)?);
    let as_given = (0..changes.len()).filter(|_| order.is_empty());
    let (mut event, mut unchecked_bytes) = (Vec::with_capacity(256), 0);
    for (at, part) in as_given
        .map(|at| (at, Part::Whole))
        .chain(order.iter().copied())
    {
        let rows = changes
            .get(at)
            .map(|own| (own.old.as_deref(), own.new.as_deref()));
        let rows = match (part, rows.unwrap_or_default()) {
            (_, (None, None)) => continue,
            (Part::Whole, (old, new)) => [old, new],
            (Part::Removal, (old, _)) => [old, None],
            (Part::Addition, (_, new)) => [None, new],
        };
        event.clear();
        recorder.encode((rows, part != Part::Whole), &*cx.eval, &mut event)?;
        cx.txn
            .record_change(cx.catalog.database.0, &[&recorder.definition], &event)?;
        unchecked_bytes += event.len();
        if unchecked_bytes >= SPILL_CHECK_BYTES {
            unchecked_bytes = 0;
            cx.txn.spill_if_full().await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Part::{Addition, Removal, Whole};
    use super::*;

    #[test]
    fn a_change_follows_the_one_that_frees_its_key() {
        let chain = vec![vec![1], vec![2], vec![], vec![]];
        assert_eq!(in_valid_order(chain), [2, 1, 0, 3].map(|at| (at, Whole)));
        let swap = vec![vec![1], vec![0]];
        assert_eq!(
            in_valid_order(swap),
            [(0, Removal), (1, Whole), (0, Addition)]
        );
    }
}
