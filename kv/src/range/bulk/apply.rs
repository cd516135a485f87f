//! The effects of a load's entries on a replica: first on the store, then on the state in memory.
//!
//! These entries are applied singly ([`is_applied_alone`]), so they find the effects of all earlier ones in both.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use pontoon_raft::{Entry, EntryPayload};

use super::{LoadRows, LoadedRun, LoadedRuns, ResolveLoad};
use crate::error::Error;
use crate::fault::Fault;
use crate::keys::{Span, TABLE, meta};
use crate::mvcc::{Header, LoadCommits, Outcome, Replaced, Write};
use crate::range::command::Command;
use crate::range::state::RangeState;
use crate::storage::{INGESTED_BYTES_MIN, Space, WriteBatch};

/// Whether an entry belongs to a load or a comparison, changes claims, or is large enough to ingest rows.
pub(crate) fn is_applied_alone(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Command(bytes)
        if bytes.len() >= INGESTED_BYTES_MIN || Command::is_of_load(bytes) || Command::is_capture(bytes)
            || Command::is_of_claims(bytes))
}

/// Whether a large commit ingests this write. Keys of the catalog would only widen the table file's span.
pub(crate) fn is_ingested(write: &Write) -> bool {
    write.replaces == Replaced::Nothing
        && write.key.first() == Some(&TABLE)
        && Header::decode(&write.stored).is_ok_and(|header| !header.tombstone)
}

/// Divides the run that a split into `left` and `right` cuts, if any.
pub(crate) fn stage_split(
    state: &RangeState,
    [left, right]: [&Span; 2],
    batch: &mut WriteBatch,
) -> Result<(), Error> {
    // From the store, since the index lacks the runs of a range that the same batch merges.
    let runs = LoadedRuns::read(&*state.engine, left)?;
    for run in runs.overlapping(right) {
        run.within(left).iter().for_each(|part| part.stage(batch));
        if !state.planted.has(Fault::SplitDropsLoadedRun) {
            run.within(right).iter().for_each(|part| part.stage(batch));
        }
    }
    Ok(())
}

impl LoadRows {
    fn run(&self) -> LoadedRun {
        LoadedRun {
            span: self.span(),
            start: self.start,
            primary: Bytes::copy_from_slice(&self.primary),
        }
    }

    /// Ingests the rows, and adds their run to the batch.
    pub(in crate::range) fn stage(
        &self,
        state: &RangeState,
        batch: &mut WriteBatch,
    ) -> Result<(), Error> {
        let rows = Vec::from_iter(self.rows());
        if rows.last().is_none_or(|(last, _)| *last != self.last) {
            let message = "the rows of a load are damaged in the log".into();
            return Err(Error::Storage { message });
        }
        state.engine.ingest(Space::Newest, &rows)?;
        state
            .written
            .fetch_add(self.packed.len() as u64, Ordering::Relaxed);
        self.run().stage(batch);
        Ok(())
    }

    pub(in crate::range) fn publish(&self, state: &RangeState) {
        state.intents.change_loaded(|runs| runs.add(self.run()));
    }
}

impl ResolveLoad {
    pub(in crate::range) fn stage(
        &self,
        state: &RangeState,
        batch: &mut WriteBatch,
    ) -> Result<(), Error> {
        if let Outcome::Committed(commit) = self.outcome {
            LoadCommits::stage(self.start, commit, batch);
        }
        for run in state.intents.loaded_by(self.start, &self.span, usize::MAX) {
            if let (Outcome::RolledBack, Some(part)) = (self.outcome, run.within(&self.span)) {
                for key in part.keys(&*state.engine, usize::MAX)? {
                    batch.remove(Space::Newest, key);
                }
            }
            if self.span.contains(&run.span.start) {
                batch.remove(Space::Meta, meta::loaded_run(&run.span.start));
            }
            run.without(&self.span).for_each(|rest| rest.stage(batch));
        }
        Ok(())
    }

    /// The runs go last: they block readers until the caches know of the commit.
    pub(in crate::range) fn publish(&self, state: &RangeState) {
        if let Outcome::Committed(commit) = self.outcome {
            if !state.planted.has(Fault::UnnotedLoad) {
                state.recent_writes.lock().note_unlisted(commit);
            }
            for run in state.intents.loaded_by(self.start, &self.span, usize::MAX) {
                state.dead_spans.note_span(&run.span);
                state.watches.invalidate(&run.span);
                if !state.planted.has(Fault::UnloggedLoad) {
                    state.change_log.note_load(commit, &run.span);
                }
            }
        }
        state
            .intents
            .change_loaded(|runs| runs.remove(self.start, &self.span));
    }
}
