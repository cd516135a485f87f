//! Checks a foreign key: each new child (referencing row) has a parent (referenced row).

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::relations::foreign_key::ForeignKeyDesc;
use pontoon_catalog::table::key;
use pontoon_kv::{IsolationLevel, Key, ParentLookup, ParentSnapshot, PrefetchRow, ScanOptions};
use pontoon_types::{Datum, Oid};

use super::events::{Event, equality_key, new_children};
use super::link::{Link, key_to};
use super::run::{ATTEMPTS_MAX, conflict};
use crate::context::ExecContext;
use crate::write::{RowChange, lock_wait, values_at};

/// Children whose parents are looked up together.
const BATCH_ROWS: usize = 16_384;

/// Whether a child with these values needs a parent.
pub(super) fn needs_parent(foreign_key: &ForeignKeyDesc, values: &[Datum]) -> bool {
    match foreign_key.match_full {
        true => !values.iter().all(Datum::is_null),
        false => !values.iter().any(Datum::is_null),
    }
}

/// The parents that the end of the statement will read and lock. The check itself reports any error.
pub(crate) fn parents_to_prefetch(
    table: &TableDesc,
    changes: &[RowChange],
    cx: &ExecContext,
) -> Vec<PrefetchRow> {
    let mut parents = Vec::new();
    if cx.changes_to_check.is_none() || cx.eval.is_replica() {
        return parents;
    }
    let is_due =
        |key: &&ForeignKeyDesc| table.enforces(key) && !cx.deferred.defers(key.oid, key.deferral);
    for foreign_key in table.foreign_keys.iter().map(Borrow::borrow).filter(is_due) {
        let mut children = new_children(table, foreign_key, changes).peekable();
        if children.peek().is_some()
            && let Ok(link) = Link::new(table.oid, foreign_key, cx)
            && !link.parent.is_partitioned()
        {
            let keys = children.filter_map(|(_, values)| link.referenced_key(&values).ok()?);
            let keys = BTreeSet::from_iter(keys).into_iter();
            parents.extend(keys.map(|key| link.relationship.parent_row(key)));
        }
    }
    parents
}

/// Returns the orphans, and protects the other children's parents from removal. `None` if a parent was
/// removed after the read timestamp.
async fn look_up<'e>(
    link: &Link<'_>,
    children: &[&'e Event],
    snapshot: ParentSnapshot,
) -> Result<Option<Vec<&'e Event>>, SqlError> {
    match link.parent.is_partitioned() {
        true => {
            look_up_in_partitions(link, children, snapshot)
                .boxed()
                .await
        }
        false => look_up_in_table(link, children, snapshot).await,
    }
}

/// [`look_up`] for a partitioned table. A partitioned table's own storage is empty, so a child without a
/// partition for its parent is found to be an orphan there.
async fn look_up_in_partitions<'e>(
    link: &Link<'_>,
    children: &[&'e Event],
    snapshot: ParentSnapshot,
) -> Result<Option<Vec<&'e Event>>, SqlError> {
    let mut groups = BTreeMap::new();
    for &child in children {
        let table = link.table_of_parent(&child.values)?;
        groups
            .entry(table.oid)
            .or_insert((table, Vec::new()))
            .1
            .push(child);
    }
    let mut orphans = Vec::new();
    for (partition, children) in groups.into_values() {
        let key = key_to(&partition, link.desc, link.cx)?;
        let mut own = Link::new(link.child.oid, &key, link.cx)?;
        own.relationship
            .additions
            .clone_from(&link.relationship.additions);
        match look_up_in_table(&own, &children, snapshot).await? {
            Some(found) => orphans.extend(found),
            None => return Ok(None),
        }
    }
    Ok(Some(orphans))
}

async fn look_up_in_table<'e>(
    link: &Link<'_>,
    children: &[&'e Event],
    snapshot: ParentSnapshot,
) -> Result<Option<Vec<&'e Event>>, SqlError> {
    let keys = children
        .iter()
        .map(|child| link.referenced_key(&child.values));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    let mut parents: Vec<Key> = keys.iter().flatten().cloned().collect();
    parents.sort_unstable();
    parents.dedup();
    link.cx
        .lock_table(link.parent.oid, pontoon_kv::LockMode::RowShare)
        .await?;
    let wait = lock_wait(link.cx.eval.as_ref());
    let lookup = link
        .cx
        .txn
        .reference_parents(&link.relationship, &parents, snapshot, wait);
    let ParentLookup::Missing(missing) = lookup.await? else {
        return Ok(None);
    };
    let missing: HashSet<&Key> = missing.iter().filter_map(|n| parents.get(*n)).collect();
    let orphans = children
        .iter()
        .zip(&keys)
        .filter(|(_, key)| key.as_ref().is_none_or(|key| missing.contains(key)));
    Ok(Some(orphans.map(|(child, _)| *child).collect()))
}

/// Looks parents up before the statement ends. Returns the children to check again at its end: the orphans,
/// whose parents it may yet insert, or all of them if a parent was removed concurrently.
pub(super) async fn pending_children(
    link: &Link<'_>,
    children: Vec<Event>,
) -> Result<Vec<Event>, SqlError> {
    let orphans = look_up(link, &Vec::from_iter(&children), ParentSnapshot::Own).await?;
    let orphans = orphans.map(|orphans| orphans.into_iter().cloned().collect());
    Ok(orphans.unwrap_or(children))
}

/// Whether a parent counts that was committed after the snapshot. In PostgreSQL it does at READ COMMITTED, and at
/// every level in a partitioned table.
fn sees_later_parents(link: &Link<'_>) -> bool {
    link.parent.is_partitioned() || link.cx.txn.options().isolation == IsolationLevel::ReadCommitted
}

/// Fails if one of the children still exists and has no parent.
pub(super) async fn check(link: &Link<'_>, children: &[Event]) -> Result<(), SqlError> {
    let (txn, mut suspects, mut attempts) = (&link.cx.txn, Vec::new(), 1..ATTEMPTS_MAX);
    for batch in children.chunks(BATCH_ROWS) {
        link.cx.eval.check_cancelled()?;
        let batch = Vec::from_iter(batch);
        let mut orphans = loop {
            if let Some(orphans) = look_up(link, &batch, ParentSnapshot::Own).await? {
                break orphans;
            }
            attempts.next().ok_or_else(conflict)?;
            txn.advance().await?;
        };
        while !orphans.is_empty() && sees_later_parents(link) {
            if let Some(left) = look_up(link, &orphans, ParentSnapshot::Latest)
                .boxed()
                .await?
            {
                orphans = left;
                break;
            }
            attempts.next().ok_or_else(conflict)?;
        }
        suspects.extend(orphans);
    }
    if suspects.is_empty() {
        return Ok(());
    }
    let Some(values) = surviving(link, &suspects).boxed().await? else {
        return Ok(());
    };
    // Add the parent's key to the read set: the error reveals that it is missing, and the client may roll
    // back to a savepoint and still commit.
    let key = key_to(&*link.table_of_parent(&values)?, link.desc, link.cx)?;
    let parent = Link::new(link.child.oid, &key, link.cx)?.referenced_key(&values)?;
    if let Some(parent) = parent {
        txn.get(&parent).await?;
    }
    Err(link.orphan_error(&values))
}

/// The values of a suspected orphan that still exists. The transaction may have deleted, changed or moved the
/// row since the event.
async fn surviving(link: &Link<'_>, suspects: &[&Event]) -> Result<Option<Vec<Datum>>, SqlError> {
    let (table, columns) = (link.child, &link.desc.columns);
    let lists: Vec<&[Datum]> = suspects.iter().map(|child| &*child.values).collect();
    let wanted: HashSet<_> = lists
        .iter()
        .map(|values| equality_key(table, columns, values))
        .collect();
    let layout = link.cx.layout(table)?;
    let matching = |stored: &[u8]| {
        let values = values_at(&layout.datums(stored)?, columns);
        Ok::<_, SqlError>(
            wanted
                .contains(&equality_key(table, columns, &values))
                .then_some(values),
        )
    };
    // The first suspect is usually still stored under its original key, `related_key`, which avoids a scan.
    if let Some(first) = suspects.first()
        && let Some(stored) = link
            .cx
            .txn
            .get(&key::row_start(table, &first.related_key)?)
            .await?
        && let Some(values) = matching(&stored)?
    {
        return Ok(Some(values));
    }
    let mut reader = link.read_children(link.child_spans(&lists, false)?);
    while let Some(block) = reader.next().await? {
        link.cx.eval.check_cancelled()?;
        for row in 0..block.len() {
            if let Some(values) = matching(block.value(row))? {
                return Ok(Some(values));
            }
        }
    }
    Ok(None)
}

/// Fails if a row of the table `child` has no parent. The caller must be a schema change that writes the
/// table's descriptor in the same transaction.
pub fn validate_rows<'a>(
    child: Oid,
    foreign_key: &'a ForeignKeyDesc,
    cx: &'a ExecContext,
) -> BoxFuture<'a, Result<(), SqlError>> {
    Box::pin(async move {
        let mut link = Link::new(child, foreign_key, cx)?;
        // Skip the marker keys that make new children conflict with a concurrent removal of their parent: the
        // removing transaction already conflicts with the change of the descriptors.
        link.relationship.additions = None;
        let layout = cx.layout(link.child)?;
        let rows = key::index_span(link.child.storage, key::PRIMARY);
        let mut scan = cx.txn.scan(rows, ScanOptions::default());
        while let Some(batch) = scan.next_batch().await? {
            cx.eval.check_cancelled()?;
            let mut children = Vec::with_capacity(batch.len());
            for (_, stored) in batch.iter() {
                let values = values_at(&layout.datums(stored)?, &foreign_key.columns);
                if needs_parent(foreign_key, &values) {
                    children.push(Event {
                        values,
                        related_key: Vec::new(),
                    });
                }
            }
            let children = Vec::from_iter(&children);
            let orphans = look_up(&link, &children, ParentSnapshot::Own).await?;
            let orphans = orphans.ok_or_else(conflict)?;
            if let Some(orphan) = orphans.first() {
                return Err(link.orphan_error(&orphan.values));
            }
        }
        Ok(())
    })
}
