//! Scans: the visible version of every key of a span, as of one timestamp.

use bytes::Bytes;

use crate::error::Error;
use crate::mvcc::dead_spans::DeadKeySkipper;
use crate::mvcc::read::older;
use crate::mvcc::version::{HEADER_LEN, Header, Version};
use crate::storage::{Cursor, EngineSnapshot, Space};
use crate::timestamp::Timestamp;

/// A running scan over one snapshot of the engine.
pub struct VersionScan {
    snapshot: Box<dyn EngineSnapshot>,
    cursor: Box<dyn Cursor>,
    at: Timestamp,
    saw_newer_version: bool,
    skipper: Option<Box<DeadKeySkipper>>,
    omitted: Vec<Bytes>,
}

impl VersionScan {
    /// Scans from `start` to `end` as of `at`.
    pub fn new(
        snapshot: Box<dyn EngineSnapshot>,
        start: &[u8],
        end: &[u8],
        reverse: bool,
        at: Timestamp,
    ) -> Self {
        let cursor = snapshot.scan(Space::Newest, start, end, reverse);
        Self {
            snapshot,
            cursor,
            at,
            saw_newer_version: false,
            skipper: None,
            omitted: Vec::new(),
        }
    }

    /// Scans the span of `skipper`, without stepping over the tombstones that earlier scans have found.
    pub(crate) fn skipping(
        snapshot: Box<dyn EngineSnapshot>,
        mut skipper: DeadKeySkipper,
        at: Timestamp,
    ) -> Self {
        let (span, reverse) = skipper.seek();
        let scan = Self::new(snapshot, &span.start, &span.end, reverse, at);
        Self {
            skipper: Some(Box::new(skipper)),
            ..scan
        }
    }

    /// Leaves out a few keys.
    pub(crate) fn without(self, omitted: Vec<Bytes>) -> Self {
        Self { omitted, ..self }
    }

    fn seek(&mut self) {
        if let Some((span, reverse)) = self.skipper.as_mut().map(|skipper| skipper.seek()) {
            self.cursor = self
                .snapshot
                .scan(Space::Newest, &span.start, &span.end, reverse);
        }
    }

    /// Whether a key scanned so far has a version or tombstone above the read timestamp.
    pub fn saw_newer_version(&self) -> bool {
        self.saw_newer_version
    }

    /// Calls `visit` with each visible row until it returns false; returns whether there may be more.
    pub fn for_each(&mut self, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<bool, Error> {
        loop {
            match self.visit_until_seek(visit)? {
                Some(more) => return Ok(more),
                None => self.seek(),
            }
        }
    }

    /// [`Self::for_each`] on the current cursor; `None` when that reaches a dead span.
    fn visit_until_seek(
        &mut self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<Option<bool>, Error> {
        let (mut failed, mut seeks) = (None, false);
        let (snapshot, at, saw_newer_version) =
            (&*self.snapshot, self.at, &mut self.saw_newer_version);
        let more = self.cursor.for_each(&mut |key, stored| {
            let header = match Header::decode(stored) {
                Ok(header) => header,
                Err(error) => {
                    failed = Some(error);
                    return false;
                }
            };
            seeks = observe(
                &mut self.skipper,
                (header.tombstone && header.commit <= at).then_some(key),
            );
            if seeks {
                return false;
            }
            if self.omitted.iter().any(|omitted| **omitted == *key) {
                return true;
            }
            if header.commit <= at {
                return header.tombstone || visit(key, Header::value_of(stored));
            }
            *saw_newer_version = true;
            match older(snapshot, key, at, header) {
                Ok(Some(old)) if !old.header.tombstone => visit(key, &old.value),
                Ok(_) => true,
                Err(error) => {
                    failed = Some(error);
                    false
                }
            }
        })?;
        if !more {
            observe(&mut self.skipper, None);
        }
        failed.map_or(Ok((!seeks).then_some(more)), Err)
    }

    /// The next visible row.
    #[expect(
        clippy::should_implement_trait,
        reason = "a failed step is not an item"
    )]
    pub fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, Error> {
        Ok(self.next_committed()?.map(|(key, value, _)| (key, value)))
    }

    /// The next visible row, with the timestamp of its commit.
    #[inline]
    pub(crate) fn next_committed(&mut self) -> Result<Option<(Bytes, Bytes, Timestamp)>, Error> {
        while let Some((key, stored)) = self.cursor.next()? {
            let header = Header::decode(&stored)?;
            let is_dead = header.tombstone && header.commit <= self.at;
            if observe(&mut self.skipper, is_dead.then_some(&key)) {
                self.seek();
            } else if self.omitted.contains(&key) {
                continue;
            } else if header.commit <= self.at {
                if !header.tombstone {
                    return Ok(Some((key, stored.slice(HEADER_LEN..), header.commit)));
                }
            } else {
                self.saw_newer_version = true;
                let old = older(&*self.snapshot, &key, self.at, header)?;
                if let Some(Version { header, value }) = old.filter(|old| !old.header.tombstone) {
                    return Ok(Some((key, value, header.commit)));
                }
            }
        }
        observe(&mut self.skipper, None);
        Ok(None)
    }
}

/// Passes a deleted key, or `None` for any other and for the end, to the skipper. Returns whether to seek.
#[inline]
fn observe(skipper: &mut Option<Box<DeadKeySkipper>>, deleted: Option<&[u8]>) -> bool {
    match (skipper, deleted) {
        (Some(skipper), Some(key)) => return skipper.meets_tombstone(key),
        (Some(skipper), None) => skipper.end_run(),
        (None, _) => {}
    }
    false
}
