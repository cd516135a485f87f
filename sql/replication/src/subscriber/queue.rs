//! Turns a queue of changes into fewer statements.
//!
//! Invariant: the statements leave the rows that the changes leave in their order, and meet no further conflict.

use std::collections::HashSet;
use std::sync::Arc;

use pontoon_catalog::desc::{CatalogSnapshot, ColumnDesc};
use pontoon_catalog::types::type_scope::types_in;
use pontoon_plan::result::WireValue;

use super::target::{Shape, Target};

/// How many consecutive inserts share a statement, if that has at most so many parameters.
const INSERTED_ROWS: usize = 64;
const PARAMETERS_MAX: usize = 8_192;

/// A statement that is still to run.
pub(super) struct Queued {
    pub(super) target: Arc<Target>,
    pub(super) shape: Shape,
    pub(super) parameters: Vec<WireValue>,
    /// The commit of its last transaction on the publisher.
    pub(super) commit: u64,
}

/// The statements for changes that commit together.
pub(super) fn statements_of(mut queue: Vec<Queued>, catalog: &CatalogSnapshot) -> Vec<Queued> {
    // A trigger or a consumer of this database sees each change, and their order.
    let mut seen = HashSet::new();
    let mut targets = queue
        .iter()
        .map(|own| &own.target)
        .filter(|own| seen.insert(own.relation.id));
    if !catalog.recording().is_on() && targets.all(|own| stands_alone(own, catalog)) {
        queue.sort_by_key(|own| own.target.table.oid);
        drop_overwritten(&mut queue);
    }
    joined(queue)
}

/// Whether a subscription's write of this table stores what the publisher sends, and reads and writes no other.
fn stands_alone(Target { relation, table }: &Target, catalog: &CatalogSnapshot) -> bool {
    let is_computed = |(_, column): (usize, &ColumnDesc)| match relation
        .columns
        .iter()
        .any(|(name, _)| *name == column.name)
    {
        true => column.generated.is_some(),
        false => column.default.is_some() || column.sequence.or(column.domain).is_some(),
    };
    let of_checks = table.checks.iter().flat_map(|own| types_in(&own.expr));
    let used = catalog.with_used_types(of_checks.chain(table.column_types()).collect());
    !table.is_partitioned()
        && !table.triggers.iter().any(|own| own.is_enabled(true))
        && !table.live_columns().any(is_computed)
        && !used.iter().any(|oid| catalog.functions.contains_key(oid))
}

/// Drops each update that a later one of the same row and columns overwrites.
fn drop_overwritten(queue: &mut Vec<Queued>) {
    let mut is_needed = Vec::with_capacity(queue.len());
    for run in queue.chunk_by(|a, b| a.shape == b.shape).rev() {
        let mut later = HashSet::new();
        for update in run.iter().rev() {
            // With a second key, the dropped update could be the one that frees a value for another row.
            let indexes = update.target.table.indexes.iter();
            let keys = indexes.filter(|own| own.is_unique() || own.is_exclusion());
            let key = update.shape.kept_key(&update.parameters);
            is_needed.push(key.filter(|_| keys.count() == 1).is_none_or(|key| {
                later.insert(Vec::from_iter(key.iter().map(|own| own.bytes.as_deref())))
            }));
        }
    }
    queue.retain(|_| is_needed.pop() != Some(false));
}

/// Joins runs of inserts of one table.
fn joined(queue: Vec<Queued>) -> Vec<Queued> {
    let are_alike = |a: &Queued, b: &Queued| {
        let has_room = (1..=PARAMETERS_MAX / INSERTED_ROWS).contains(&a.parameters.len());
        a.shape.kind == b'I' && has_room && a.shape == b.shape
    };
    let runs = queue
        .chunk_by(are_alike)
        .flat_map(|run| run.chunks(INSERTED_ROWS));
    let lengths = Vec::from_iter(runs.map(<[_]>::len));
    let (mut rest, mut joined) = (queue.into_iter(), Vec::new());
    for length in lengths {
        let mut run = rest.by_ref().take(length);
        if length == INSERTED_ROWS
            && let Some(mut first) = run.next()
        {
            for next in run.by_ref() {
                first.parameters.extend(next.parameters);
                first.commit = next.commit;
            }
            first.shape.rows = length;
            joined.push(first);
        }
        joined.extend(run);
    }
    joined
}
