//! [`LoadedRun`]: a span with unresolved rows of a load, and [`LoadedRuns`], a range's index of them.
//!
//! A run is stored at its first key ([`meta::loaded_run`]), so it follows its rows through merges and snapshots:
//!
//! ```text
//! start (8) ‖ length (4) ‖ end key ‖ primary
//! ```
//!
//! Other transactions may have versions and intents between a run's rows.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes};

use crate::error::Error;
use crate::keys::{Span, meta};
use crate::mvcc::Header;
use crate::range::command::{put_bytes, take_bytes};
use crate::range::intents::ForeignIntent;
use crate::storage::{Engine, Space, WriteBatch};
use crate::timestamp::Timestamp;

/// A span in which the rows of one transaction count as its intents.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LoadedRun {
    pub(crate) span: Span,
    pub(crate) start: Timestamp,
    pub(crate) primary: Bytes,
}

impl LoadedRun {
    /// The part of the run in `span`.
    pub(crate) fn within(&self, span: &Span) -> Option<Self> {
        let span = self.span.intersection(span)?;
        Some(Self {
            span,
            ..self.clone()
        })
    }

    /// The parts of the run outside `span`.
    pub(super) fn without(&self, span: &Span) -> impl Iterator<Item = Self> {
        let parts = self.span.without(span).into_iter();
        parts.map(|span| Self {
            span,
            ..self.clone()
        })
    }

    /// The keys of its first rows, up to `limit`.
    pub(crate) fn keys(&self, engine: &dyn Engine, limit: usize) -> Result<Vec<Bytes>, Error> {
        let (Span { start, end }, mut keys) = (&self.span, Vec::new());
        let mut rows = engine.snapshot().scan(Space::Newest, start, end, false);
        while keys.len() < limit
            && let Some((key, stored)) = rows.next()?
        {
            // Not by `is_pending`: another run's resolution may have stored the commit timestamp.
            if Header::decode(&stored)?.start == self.start {
                keys.push(Bytes::copy_from_slice(&key));
            }
        }
        Ok(keys)
    }

    /// Its row at `key`, as an intent.
    pub(crate) fn intent_at(&self, key: Bytes) -> ForeignIntent {
        ForeignIntent {
            key,
            start: self.start,
            primary: self.primary.clone(),
        }
    }

    /// Adds the stored form to a batch.
    pub(super) fn stage(&self, batch: &mut WriteBatch) {
        let mut stored = Vec::new();
        stored.put_u64(self.start.0);
        put_bytes(&mut stored, &self.span.end);
        stored.extend_from_slice(&self.primary);
        batch.put(Space::Meta, meta::loaded_run(&self.span.start), stored);
    }

    fn decode(key: &[u8], stored: &[u8]) -> Option<Self> {
        let mut stored = Bytes::copy_from_slice(stored);
        Some(Self {
            start: Timestamp(stored.try_get_u64().ok()?),
            span: Span {
                start: Bytes::copy_from_slice(key.get(1..)?),
                end: take_bytes(&mut stored)?,
            },
            primary: stored,
        })
    }
}

/// Disjoint runs by their end key.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct LoadedRuns(BTreeMap<Bytes, LoadedRun>);

impl LoadedRuns {
    /// Reads the stored runs that begin in a span.
    pub(crate) fn read(engine: &dyn Engine, span: &Span) -> Result<Self, Error> {
        let (from, to) = (meta::loaded_run(&span.start), meta::loaded_run(&span.end));
        let mut rows = engine.snapshot().scan(Space::Meta, &from, &to, false);
        let mut runs = Self::default();
        while let Some((key, stored)) = rows.next()? {
            runs.add(
                LoadedRun::decode(&key, &stored).ok_or_else(|| Error::Storage {
                    message: "the record of a load is damaged in the store".into(),
                })?,
            );
        }
        Ok(runs)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &LoadedRun> {
        self.0.values()
    }

    /// The runs that end after `key`, in order.
    pub(crate) fn from(&self, key: &[u8]) -> impl Iterator<Item = &LoadedRun> {
        let later = self
            .0
            .range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded));
        later.map(|(_, run)| run)
    }

    /// The runs that overlap a span, in order.
    pub(crate) fn overlapping(&self, span: &Span) -> impl Iterator<Item = &LoadedRun> {
        self.from(&span.start)
            .take_while(|run| run.span.start < span.end && span.start < span.end)
    }

    pub(super) fn add(&mut self, run: LoadedRun) {
        debug_assert!(
            self.overlapping(&run.span).next().is_none(),
            "Invariant: runs are disjoint"
        );
        self.0.insert(run.span.end.clone(), run);
    }

    /// Removes a span from the runs of a transaction.
    pub(super) fn remove(&mut self, start: Timestamp, span: &Span) {
        let own = self.overlapping(span).filter(|run| run.start == start);
        for run in Vec::from_iter(own.cloned()) {
            self.0.remove(&run.span.end);
            run.without(span).for_each(|rest| self.add(rest));
        }
    }
}

#[cfg(test)]
impl LoadedRuns {
    /// Verifies the invariants for a range with these bounds.
    pub(crate) fn check(
        &self,
        engine: &dyn Engine,
        span: &Span,
    ) -> Result<(), pontoon_raft::invariant::Violation> {
        use pontoon_raft::invariant::ensure;
        ensure(
            Self::read(engine, span).is_ok_and(|stored| stored == *self),
            "the runs in memory are the stored ones",
        )?;
        ensure(
            self.iter().all(|run| span.covers(&run.span)),
            "a run lies within its range",
        )
    }
}
