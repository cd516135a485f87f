//! The parent side of a foreign key: finds the children of removed keys, and reports a violation or applies
//! the referential action.
//!
//! A *parent* is a referenced row; its *children* are the rows that reference it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::join;
use pontoon_base::error::SqlError;
use pontoon_base::interrupt::InterruptCounter;
use pontoon_base::memory_limit;
use pontoon_bind::tree::RowTests;
use pontoon_catalog::desc::TableDesc;
use pontoon_catalog::relations::foreign_key::ForeignKeyDesc;
use pontoon_catalog::table::key;
use pontoon_kv::{Key, LockStrength, SpanGuard};
use pontoon_parse::ddl::trigger::TriggerEvent;
use pontoon_parse::statement::ReferentialAction;
use pontoon_types::{Datum, Oid};

use super::action::ChildChange;
use super::events::{Cause, Event, Events, Pending};
use super::link::{Link, key_to};
use super::run::{ATTEMPTS_MAX, conflict};
use crate::context::ExecContext;
use crate::error::is_rerun;
use crate::reader::RowReader;
use crate::vector::batch_size;
use crate::write::{RowChange, RowWriter, apply, lock_as, values_at};

/// Children changed per batch; fewer if the rows are wide.
const BATCH_ROWS: usize = 16_384;
/// The memory of one search with a large budget, and what each removed parent takes of it.
const SEARCH_BYTES: usize = 128 << 20;
const SEARCH_BYTES_PER_PARENT: usize = 400;

/// Rows of one table that were deleted or have changed their key.
struct Removed<'a> {
    link: &'a Link<'a>,
    /// Their events, by the old key in the referenced index.
    parents: BTreeMap<Key, &'a Event>,
}

impl<'a> Removed<'a> {
    fn of(link: &'a Link<'a>, events: &'a [Event]) -> Result<Self, SqlError> {
        let bytes = events.len().saturating_mul(SEARCH_BYTES_PER_PARENT);
        if bytes >= memory_limit::MEDIUM {
            memory_limit::check_room(bytes)?;
        }
        let (mut parents, mut steps) = (BTreeMap::new(), InterruptCounter::default());
        for parent in events {
            steps.steps(1)?;
            parents.extend(link.key_of_parent(&parent.values)?.map(|key| (key, parent)));
        }
        Ok(Self { link, parents })
    }
}

/// The action of a foreign key for this cause.
pub(super) fn action_of(foreign_key: &ForeignKeyDesc, cause: Cause) -> ReferentialAction {
    match cause {
        Cause::ParentDeleted => foreign_key.on_delete,
        Cause::ParentUpdated => foreign_key.on_update,
        _ => ReferentialAction::NoAction,
    }
}

/// A running search for the children of removed parents.
struct ChildSearch<'a> {
    removed: &'a Removed<'a>,
    reader: RowReader,
    /// After [`SpanGuard::validate_at_commit`], the commit fails if a concurrent transaction has added a child.
    guard: SpanGuard,
}

impl<'a> ChildSearch<'a> {
    /// With `is_next`, the read timestamp stays until the children are read, so their first block may be read at once.
    async fn start(removed: &'a Removed<'a>, is_next: bool) -> Result<Self, SqlError> {
        let Removed { link, parents } = removed;
        link.cx
            .lock_table(link.child.oid, pontoon_kv::LockMode::RowShare)
            .await?;
        let keys: Vec<Key> = parents.keys().cloned().collect();
        let lists: Vec<&[Datum]> = parents.values().map(|parent| &*parent.values).collect();
        let spans = link.child_spans(&lists, true)?;
        let txn = &link.cx.txn;
        let guard = txn.remove_parents(&link.relationship, &keys, &spans);
        let (guard, reader) = match is_next && txn.may_prefetch(keys.len()) {
            false => (guard.await?, None),
            true => {
                let (at, mut reader) = (txn.read_timestamp(), link.read_children(spans.clone()));
                let (guard, read) = join(guard, RowReader::read_ahead(vec![&mut reader]))
                    .boxed()
                    .await;
                (
                    guard?,
                    (read.is_ok() && txn.read_timestamp() == at).then_some(reader),
                )
            }
        };
        Ok(Self {
            removed,
            reader: reader.unwrap_or_else(|| link.read_children(spans)),
            guard,
        })
    }

    /// The next children, each with its parent's event; perhaps none. `None` at the end.
    async fn next(&mut self) -> Result<Option<Vec<(Vec<Datum>, &'a Event)>>, SqlError> {
        let link = self.removed.link;
        link.cx.eval.check_cancelled()?;
        let Some(block) = self.reader.next().await? else {
            return Ok(None);
        };
        let (layout, mut children) = (link.cx.layout(link.child)?, Vec::new());
        for n in 0..block.len() {
            let row = layout.datums(block.value(n))?;
            let parent = link.referenced_key(&values_at(&row, &link.desc.columns))?;
            if let Some(event) = parent.and_then(|key| self.removed.parents.get(&key)) {
                children.push((row, *event));
            }
        }
        Ok(Some(children))
    }
}

/// Whether the action gives children the new keys of their parents. One of those may be the old key of another, so
/// all searches for children must begin before the first change.
pub(super) fn copies_keys(foreign_key: &ForeignKeyDesc, cause: Cause) -> bool {
    cause == Cause::ParentUpdated && foreign_key.on_update == ReferentialAction::Cascade
}

/// Handles the rows of `child` whose parents were deleted or have changed their key. The events of those are listed by
/// the table that stores them. Returns the events from the action's writes.
pub(super) async fn handle(
    child: Oid,
    foreign_key: &ForeignKeyDesc,
    cause: Cause,
    parents: &[(Oid, Vec<Event>)],
    cx: &ExecContext,
) -> Result<Vec<Pending>, SqlError> {
    let mut keys = Vec::new();
    for (written, events) in parents {
        if let Some(written) = cx.catalog.tables.get(written) {
            keys.push((key_to(written, foreign_key, cx)?, events.as_slice()));
        }
    }
    let mut links = Vec::new();
    for (key, events) in &keys {
        links.push((Link::new(child, key, cx)?, *events));
    }
    let mut caused = Vec::new();
    if copies_keys(foreign_key, cause) || cx.triggers.is_some() {
        let all = links.iter().map(|(link, events)| Removed::of(link, events));
        caused = handle_together(all.collect::<Result<_, _>>()?, cause).await?;
    } else {
        for (link, events) in &links {
            for chunk in events.chunks(memory_limit::scaled(SEARCH_BYTES) / SEARCH_BYTES_PER_PARENT)
            {
                caused.extend(handle_together(vec![Removed::of(link, chunk)?], cause).await?);
            }
        }
    }
    Ok(caused)
}

async fn handle_together(all: Vec<Removed<'_>>, cause: Cause) -> Result<Vec<Pending>, SqlError> {
    let Some(link) = all.first().map(|first| first.link) else {
        return Ok(Vec::new());
    };
    let (action, mut caused) = (action_of(link.desc, cause), Vec::new());
    if action.writes() {
        caused = act(link, &all, &ChildChange::new(link, cause)?).await?;
    }
    for removed in all {
        check_no_child_is_left(removed, action).await?;
    }
    Ok(caused)
}

async fn check_no_child_is_left(
    mut removed: Removed<'_>,
    action: ReferentialAction,
) -> Result<(), SqlError> {
    match action {
        ReferentialAction::Cascade | ReferentialAction::SetNull => return Ok(()),
        ReferentialAction::Restrict => {}
        // A key that another parent row holds by now is no violation. SET DEFAULT is checked too, because the
        // default may equal the removed key.
        ReferentialAction::NoAction | ReferentialAction::SetDefault => {
            let keys: Vec<Key> = removed.parents.keys().cloned().collect();
            let mut stored = removed.link.cx.txn.multi_get(&keys).await?.into_iter();
            removed
                .parents
                .retain(|_, _| stored.next().flatten().is_none());
        }
    }
    match removed.parents.is_empty() {
        true => Ok(()),
        false => refuse_children(&removed).await,
    }
}

/// Fails if a removed parent still has a child. Searches again if another transaction has changed that child.
async fn refuse_children(removed: &Removed<'_>) -> Result<(), SqlError> {
    for _ in 0..ATTEMPTS_MAX {
        match refuse_children_once(removed).await {
            Err(error) if is_rerun(&error) => {}
            outcome => return outcome,
        }
    }
    Err(conflict())
}

async fn refuse_children_once(removed: &Removed<'_>) -> Result<(), SqlError> {
    let (link, mut search) = (removed.link, ChildSearch::start(removed, true).await?);
    while let Some(children) = search.next().await? {
        if let Some((row, parent)) = children.first() {
            // As in PostgreSQL, this waits for a transaction that is deleting the child.
            let child = key::row_key(link.child, row)?;
            lock_as(
                link.cx,
                std::slice::from_ref(&child),
                LockStrength::KeyShare,
            )
            .await?;
            // The search is not in the read set, so add this row: the error reveals that it exists, and the
            // client may roll back to a savepoint and still commit.
            link.cx.txn.get(&child).await?;
            return Err(link.still_referenced(&parent.values));
        }
    }
    search.guard.validate_at_commit();
    Ok(())
}

/// Applies the action to all children. Retries, keeping its locks, if another transaction changed one.
async fn act(
    link: &Link<'_>,
    all: &[Removed<'_>],
    change: &ChildChange,
) -> Result<Vec<Pending>, SqlError> {
    if link.cx.triggers.is_some() {
        let mut caused = Vec::new();
        for removed in all {
            caused.extend(Box::pin(act_with_triggers(removed, change)).await?.take());
        }
        return Ok(caused);
    }
    let txn = &link.cx.txn;
    for _ in 0..ATTEMPTS_MAX {
        let (events, before) = (Arc::<Events>::default(), txn.savepoint());
        let cx = ExecContext {
            changes_to_check: Some(Arc::clone(&events)),
            ..link.cx.clone()
        };
        match act_once(link, all, change, &cx).await {
            Ok(()) => {
                txn.release(before)?;
                return Ok(events.take());
            }
            Err(error) if is_rerun(&error) => txn.undo_writes(before)?,
            Err(error) => return Err(error),
        }
    }
    Err(conflict())
}

async fn act_once(
    link: &Link<'_>,
    all: &[Removed<'_>],
    change: &ChildChange,
    cx: &ExecContext,
) -> Result<(), SqlError> {
    let mut searches = Vec::new();
    for removed in all {
        searches.push(ChildSearch::start(removed, all.len() == 1).await?);
    }
    let (mut batch, mut batch_bytes) = (Vec::new(), 0);
    for search in &mut searches {
        while let Some(children) = search.next().await? {
            for (row, parent) in children {
                let bytes: usize = row.iter().map(Datum::memory).sum();
                batch_bytes += bytes;
                memory_limit::push(&mut batch, change.of(link, row, parent).await?, bytes)?;
            }
            if (batch.len() >= BATCH_ROWS || batch_bytes >= batch_size::batch_bytes())
                && !change.changes_unique_keys
            {
                apply(link.child, &std::mem::take(&mut batch), cx).await?;
                batch_bytes = 0;
            }
        }
    }
    apply(link.child, &batch, cx).await?;
    for search in searches {
        search.guard.validate_at_commit();
    }
    Ok(())
}

/// The table on which a foreign key was declared: the child, or a partitioned table above it.
fn declaring_table<'a>(link: &Link<'a>) -> &'a Arc<TableDesc> {
    let (mut table, mut key) = (link.child, link.desc.oid);
    while let Some(above) = table.inheritance.attached_to(key)
        && let Some(parent) = link.cx.catalog.owning_table(above)
    {
        (table, key) = (parent, above);
    }
    table
}

/// Applies the action as a statement of the child's owner. Its AFTER triggers are among the returned events.
async fn act_with_triggers(
    removed: &Removed<'_>,
    change: &ChildChange,
) -> Result<Arc<Events>, SqlError> {
    let link = removed.link;
    let (root, events, assigned) = (
        declaring_table(link),
        Arc::<Events>::default(),
        change.assigned(link.child),
    );
    let mut cx = ExecContext {
        changes_to_check: Some(Arc::clone(&events)),
        step: None,
        ..link.cx.acting_as(root.owner)
    };
    cx.eval = cx.eval.writes()?.within_action().unwrap_or(cx.eval);
    let (event, strength) = match assigned.is_empty() {
        true => (TriggerEvent::Delete, LockStrength::Update),
        false => (TriggerEvent::Update, LockStrength::NoKeyUpdate),
    };
    let (mut search, mut children, mut keys) = (
        ChildSearch::start(removed, true).await?,
        Vec::new(),
        Vec::new(),
    );
    while let Some(found) = search.next().await? {
        for (row, parent) in found {
            let bytes = row.iter().map(Datum::memory).sum();
            keys.push(key::row_key(link.child, &row)?);
            memory_limit::push(&mut children, (row, parent), bytes)?;
        }
    }
    lock_as(&cx, &keys, strength).await?;
    search.guard.validate_at_commit();
    let (reader, tree) = (
        cx.txn.with_current_writes(),
        root.is_partitioned().then(|| cx.tree(root)).transpose()?,
    );
    let mut writer = RowWriter::begin(root, tree, &[event], assigned, &cx)?;
    writer.allow_batches()?;
    let table = writer.table(link.child)?;
    for (row, parent) in children {
        let RowChange { old, new } = change.of(link, row, parent).await?;
        let old = (Arc::clone(&table), old.unwrap_or_default());
        match new {
            Some(new) => writer
                .update(old, new, &reader, &RowTests::default())
                .await
                .map(drop)?,
            None => writer.delete(old, &reader).await.map(drop)?,
        }
    }
    writer.flush().await?;
    writer.end().map(|()| events)
}
