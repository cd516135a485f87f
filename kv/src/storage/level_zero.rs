//! Empties level 0 of a keyspace before an ingestion, so that compaction moves the new table without rewriting it.
//!
//! fjall merges all of level 0 with every table of the next level between its lowest and its highest key. A flush of
//! a few catalog rows beside an ingested table would thus rewrite all rows between the two. Each alone is cheap.
//!
//! fjall's own strategy chooses the compaction, and does nothing while another one has the tables. A flush may end
//! after the cost is estimated; the merge is then as large as the one that fjall would run a few flushes later.

use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::{AbstractTree, Keyspace};
use lsm_tree::SeqNo;

use crate::storage::engine::INGESTED_BYTES_MIN;

/// The most that a merge of flushed rows rewrites: one table of the next level, which fjall ends after 64 MiB.
const REWRITTEN_BYTES_MAX: u64 = 80 << 20;
/// The size above which fjall begins a new level before the last, instead of merging into that.
const FIRST_LEVEL_BYTES: u64 = 256 << 20;
/// A size that no level reaches, so that the strategy chooses only level 0.
const UNREACHED_BYTES: u64 = 1 << 50;

/// What a compaction of level 0 costs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cost {
    /// The tables overlap no others, and change their level.
    Move,
    /// A few flushed rows are merged with about one table.
    SmallMerge,
}

/// `None` if level 0 is empty, or costs more.
fn cost(keyspace: &Keyspace) -> Option<Cost> {
    let version = keyspace.tree.current_version();
    let zero = Some(version.l0()).filter(|level| !level.is_empty())?;
    let span = zero.aggregate_key_range();
    let next = version.iter_levels().skip(1).find(|own| !own.is_empty());
    let runs = next.iter().flat_map(|level| level.iter());
    let overlapping = runs.flat_map(|run| run.get_overlapping(&span));
    match overlapping.map(|table| table.metadata.file_size).sum() {
        0 if zero.is_disjoint() => Some(Cost::Move),
        ..=REWRITTEN_BYTES_MAX if zero.size() < INGESTED_BYTES_MIN as u64 => Some(Cost::SmallMerge),
        _ => None,
    }
}

/// Compacts level 0 if that costs at most `allowed`. No snapshot reads below `watermark`.
pub(super) fn empty(keyspace: &Keyspace, allowed: Cost, watermark: SeqNo) -> fjall::Result<()> {
    if cost(keyspace).is_none_or(|cost| cost > allowed) {
        return Ok(());
    }
    let version = keyspace.tree.current_version();
    let mut between = version
        .iter_levels()
        .take(version.level_count() - 1)
        .skip(1);
    // The last level is never chosen, and has no bound on its size.
    let level_bytes = match between.all(|level| level.is_empty()) {
        true => FIRST_LEVEL_BYTES,
        false => UNREACHED_BYTES,
    };
    // With this threshold, the size of a table is also that of the first level.
    let strategy = Leveled::default()
        .with_l0_threshold(1)
        .with_table_target_size(level_bytes);
    Ok(keyspace.tree.compact(Arc::new(strategy), watermark)?)
}
