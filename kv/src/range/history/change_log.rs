//! [`ChangeLog`]: a replica's latest commits in memory, so that listing the changes of an interval costs what has
//! changed. The first listing turns it on. It is only a cache: without it the listing scans the range.
//!
//! Invariant: a log that is complete after `t` holds every applied commit above `t`: its versions, or for a load
//! the spans of its rows. A commit enters the log before its latches end and its intents go.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::keys::Span;
use crate::mvcc::{
    Header, PAGE_BYTES, Write, WrittenBounds, WrittenPage, WrittenVersion, next_rows_after_entry,
};
use crate::timestamp::Timestamp;

/// The most memory of all logs in the process. A log that would exceed it turns off.
static BYTES_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);
/// A listing keeps the commits of this time before its interval, for other readers.
const KEPT_MS: u64 = if cfg!(test) { 100 } else { 10_000 };

static USED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Sets the memory of all change logs in the process.
pub(crate) fn limit_change_logs(bytes: usize) {
    BYTES_MAX.store(bytes, Ordering::Relaxed);
}

/// A share of [`BYTES_MAX`].
#[derive(Debug)]
struct Reservation(usize);

impl Reservation {
    fn take(bytes: usize) -> Option<Self> {
        let used = USED_BYTES.fetch_add(bytes, Ordering::Relaxed);
        // Dropping a refused reservation returns its bytes.
        let reservation = Self(bytes);
        (used + bytes <= BYTES_MAX.load(Ordering::Relaxed)).then_some(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        USED_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
}

#[derive(Debug)]
enum Content {
    Versions(Vec<WrittenVersion>),
    /// The span of loaded rows, which only the store has.
    Load(Span),
}

#[derive(Debug)]
struct LoggedCommit {
    commit: Timestamp,
    content: Content,
    _memory: Reservation,
}

#[derive(Debug, Default)]
struct Commits {
    /// In the order of their entries, which is not that of their timestamps.
    applied: VecDeque<LoggedCommit>,
    /// `None` until a timestamp from after the log began is known.
    complete_after: Option<Timestamp>,
    /// Counts how often the log has turned off.
    generation: u64,
}

/// Where the first page of a listing is found.
pub(in crate::range) enum PageSource {
    Log(WrittenPage),
    /// In the store, up to this key.
    Store(Bytes),
}

/// The latest commits of a replica.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    /// Written under the lock of `commits`.
    is_on: AtomicBool,
    commits: Mutex<Commits>,
}

impl ChangeLog {
    /// Turns the log on. If the result is a generation, the caller takes a timestamp for [`Self::set_complete`].
    pub(in crate::range) fn turn_on(&self) -> Option<u64> {
        let commits = self.commits.lock();
        self.is_on.store(true, Ordering::SeqCst);
        commits
            .complete_after
            .is_none()
            .then_some(commits.generation)
    }

    /// `now` was taken after [`Self::turn_on`], so it is above every commit that the log has missed.
    pub(in crate::range) fn set_complete(&self, generation: u64, now: Timestamp) {
        let mut commits = self.commits.lock();
        if commits.generation == generation {
            commits.complete_after.get_or_insert(now);
        }
    }

    /// Turns the log off, since it lacks commits: after a snapshot or a merge, or without memory.
    pub(crate) fn forget(&self) {
        let mut commits = self.commits.lock();
        self.is_on.store(false, Ordering::SeqCst);
        *commits = Commits {
            generation: commits.generation + 1,
            ..Commits::default()
        };
    }

    /// Notes an applied commit.
    #[inline]
    pub(crate) fn note(&self, commit: Timestamp, writes: &[Write]) {
        if self.is_on.load(Ordering::SeqCst) {
            self.note_writes(commit, writes);
        }
    }

    fn note_writes(&self, commit: Timestamp, writes: &[Write]) {
        let rows = writes
            .iter()
            .filter(|write| next_rows_after_entry(&write.key).is_none());
        let (count, bytes) = rows.clone().fold((0, 0), |(count, bytes), write| {
            (count + 1, bytes + write.key.len() + write.stored.len())
        });
        if count == 0 {
            return;
        }
        self.push(commit, bytes + count * size_of::<WrittenVersion>(), || {
            // One copy: a slice would pin the whole command in memory.
            let mut packed = Vec::with_capacity(bytes);
            for write in rows.clone() {
                packed.extend_from_slice(&write.key);
                packed.extend_from_slice(Header::value_of(&write.stored));
            }
            let mut packed = Bytes::from(packed);
            let versions = rows.map(|write| {
                let key = packed.split_to(write.key.len());
                let value = packed.split_to(Header::value_of(&write.stored).len());
                let is_deleted = Header::decode(&write.stored).is_ok_and(|own| own.tombstone);
                let value = (!is_deleted).then_some(value);
                WrittenVersion { key, commit, value }
            });
            Content::Versions(versions.collect())
        });
    }

    /// Notes that the loaded rows in `span` have committed.
    pub(crate) fn note_load(&self, commit: Timestamp, span: &Span) {
        if self.is_on.load(Ordering::SeqCst) {
            let bytes = span.start.len() + span.end.len();
            self.push(commit, bytes, || Content::Load(span.clone()));
        }
    }

    fn push(&self, commit: Timestamp, bytes: usize, content: impl FnOnce() -> Content) {
        let Some(memory) = Reservation::take(bytes + size_of::<LoggedCommit>()) else {
            return self.forget();
        };
        let logged = LoggedCommit {
            commit,
            content: content(),
            _memory: memory,
        };
        self.commits.lock().applied.push_back(logged);
    }

    /// The first page within `bounds`. The caller has waited for the commits up to `bounds.at`.
    pub(in crate::range) fn first_page(&self, bounds: &WrittenBounds) -> PageSource {
        let mut commits = self.commits.lock();
        if commits.complete_after.is_none_or(|own| own > bounds.since) {
            return PageSource::Store(bounds.span.end.clone());
        }
        commits.trim(Timestamp::from_millis(
            bounds.since.millis().saturating_sub(KEPT_MS),
        ));
        let (mut span, mut versions) = (bounds.span.clone(), Vec::new());
        let interval = commits.applied.iter();
        for logged in interval.filter(|own| bounds.since < own.commit && own.commit <= bounds.at) {
            match &logged.content {
                Content::Load(load) if load.contains(&span.start) => {
                    return PageSource::Store(load.end.clone().min(span.end));
                }
                Content::Load(load) if span.contains(&load.start) => span.end = load.start.clone(),
                Content::Load(_) => {}
                Content::Versions(all) => {
                    versions.extend(all.iter().filter(|own| span.contains(&own.key)).cloned());
                }
            }
        }
        drop(commits);
        versions.retain(|own| own.key < span.end && own.commit > bounds.since_of(&own.key));
        versions.sort_unstable();
        let mut bytes = 0;
        let last = versions.iter().position(|version| {
            bytes += version.bytes();
            bytes >= PAGE_BYTES
        });
        versions.truncate(last.map_or(usize::MAX, |last| last + 1));
        let next = match (last, versions.last()) {
            (Some(_), Some(last)) => Some((last.key.clone(), last.commit)),
            _ => (span.end < bounds.span.end).then_some((span.end, bounds.since)),
        };
        PageSource::Log(WrittenPage { versions, next })
    }
}

impl Commits {
    /// Drops leading commits up to `upto`.
    fn trim(&mut self, upto: Timestamp) {
        while let Some(dropped) = self.applied.pop_front_if(|own| own.commit <= upto) {
            self.complete_after = self.complete_after.max(Some(dropped.commit));
        }
    }
}
