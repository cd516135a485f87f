//! The step of a schedule that finds out what the location can restore.
//!
//! It verifies the latest full backup once, whichever job has written it, and reads each new segment back. Each check
//! also lists the files of that chain, and reads some of them again. After a loss it lowers the restorable moment,
//! and a full backup follows.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Bound;
use std::time::{Duration, Instant};

use pontoon_base::error::SqlError;
use pontoon_engine::scale::Scaled;
use pontoon_kv::Timestamp;
use tokio::time::timeout;

use super::job::RunningSchedule;
use super::recording::RECORD_INTERVAL;
use super::state::{VerifiedChain, lasting};
use crate::files::inventory::Series;
use crate::files::manifest::Manifest;
use crate::files::names::{MANIFEST, full_folder};
use crate::files::target::{is_damage, missing};
use crate::inspect::first_fault;
use crate::report;

/// The interval of checks grows with the segments that each has to list.
const INTERVAL_MIN: Scaled<Duration> =
    Scaled::new(Duration::from_millis(10_000), Duration::from_millis(200));
const INTERVAL_MAX: Duration = Duration::from_secs(60);
const INTERVAL_PER_SEGMENT: Duration = Duration::from_millis(50);
/// The pace at which files are read again, and the most files of one check.
const REREAD_BYTES_PER_SECOND: u32 = 128 << 10;
const REREAD_FILES_MAX: usize = 64;

/// What one check leaves to the next.
struct CheckMemory {
    damaged_fulls: BTreeSet<Timestamp>,
    /// The path of the last file that was read again.
    cursor: String,
    /// When the pace allows the next file to be read again.
    next_reread: Instant,
    segments: usize,
}

/// A part of a chain that the location has lost.
enum Loss {
    Full(SqlError),
    /// The chain is whole up to `from`, and may be so again from `to` on.
    Changes {
        from: Timestamp,
        to: Timestamp,
        error: SqlError,
    },
}

/// Separates a damaged or missing file from a failure to read.
fn damage_in<T>(outcome: Result<T, SqlError>) -> Result<Result<T, SqlError>, SqlError> {
    match outcome {
        Err(error) if !is_damage(&error) => Err(error),
        other => Ok(other),
    }
}

impl RunningSchedule<'_> {
    pub(super) async fn keep_checking(&self) -> Result<Infallible, SqlError> {
        let mut memory = CheckMemory {
            damaged_fulls: BTreeSet::new(),
            cursor: String::new(),
            next_reread: Instant::now(),
            segments: 0,
        };
        let mut noted = self.state.lock().verified;
        loop {
            let checked = Box::pin(self.check(&mut memory)).await;
            let (verified, is_first) = {
                let mut state = self.state.lock();
                state.check_error = checked.as_ref().err().and_then(lasting);
                let is_first = !state.is_checked;
                state.is_checked |= checked.is_ok() || state.check_error.is_some();
                state.is_verifying = false;
                (state.verified, is_first)
            };
            if is_first || verified.map(|chain| chain.full) != noted.map(|chain| chain.full) {
                self.expiry_is_due.notify_one();
            }
            // Without the note, the next claim only verifies more.
            if verified != noted
                && VerifiedChain::note(self.job, &self.series, verified)
                    .await
                    .is_ok()
            {
                noted = verified;
            }
            self.publish_status().await?;
            // After a failure the next check repeats it.
            drop(Box::pin(self.history.note_directories()).await);
            let segments = memory.segments.try_into().unwrap_or(u32::MAX);
            let interval = match checked {
                Ok(()) => (INTERVAL_PER_SEGMENT * segments).clamp(INTERVAL_MIN.get(), INTERVAL_MAX),
                Err(_) => RECORD_INTERVAL.get(),
            };
            drop(timeout(interval, self.check_is_due.notified()).await);
        }
    }

    async fn check(&self, memory: &mut CheckMemory) -> Result<(), SqlError> {
        // These precede the listing, so it has their files.
        let (expected, before, start, end) = {
            let state = self.state.lock();
            (state.full, state.verified, state.start, state.end)
        };
        let since = before.map_or(Timestamp::ZERO, |chain| chain.full);
        let series = Series::read_since(self.target, &self.series, since).await?;
        self.target.check_present().await?;
        memory.segments = series.segments.len();
        let latest = series.finished().next_back();
        let expected = expected.max(before.map(|chain| chain.full));
        if let Some(lost) = expected.filter(|at| latest.is_none_or(|(found, _)| found < *at)) {
            let error = missing(&format!("{}/{MANIFEST}", full_folder(&self.series, lost)));
            self.lose_full(lost, &error);
            return Ok(());
        }
        let Some((full, path)) = latest.filter(|(at, _)| !memory.damaged_fulls.contains(at)) else {
            return Ok(());
        };
        let known = before.filter(|chain| chain.full == full);
        let mut chain = known.unwrap_or(VerifiedChain { full, until: full });
        let mut loss = match known {
            Some(_) => self.check_again(&series, path, chain, memory).await?,
            None => self.verify(full, path).await?,
        };
        if loss.is_none() {
            // Of segments that the recorder no longer continues, only those that were read are expected.
            let end = if full >= start { end } else { chain.until };
            loss = self.check_segments(&series, &mut chain, end).await?;
        }
        if let Some(Loss::Full(error)) = &loss {
            return self.reject_full(full, path, error, memory).await;
        }
        // A folder that was unmounted meanwhile has lost nothing.
        self.target.check_present().await?;
        let now = self.job.engine.db.now().await?;
        let mut state = self.state.lock();
        if let Some(Loss::Changes { from, to, error }) = loss {
            chain.until = from;
            if full >= state.start {
                report::loss(self.job, &error);
                (state.loss, state.losses) = (Some(error.message.to_string()), state.losses + 1);
            }
            state.start = state.start.max(to);
        } else if full >= state.start {
            state.loss = None;
            if known.is_some() && state.written <= Some(full) {
                state.losses = 0;
            }
        }
        if known.is_none() {
            state.verified_at = Some(now);
        }
        (state.full, state.verified) = (state.full.max(Some(full)), Some(chain));
        Ok(())
    }

    fn lose_full(&self, at: Timestamp, error: &SqlError) {
        report::loss(self.job, error);
        let mut state = self.state.lock();
        (state.full, state.verified) = (state.full.filter(|full| *full > at), None);
        (state.loss, state.losses) = (Some(error.message.to_string()), state.losses + 1);
    }

    /// Gives up a damaged full backup.
    async fn reject_full(
        &self,
        at: Timestamp,
        manifest: &str,
        error: &SqlError,
        memory: &mut CheckMemory,
    ) -> Result<(), SqlError> {
        self.target.check_present().await?;
        let was_never_whole = {
            let state = self.state.lock();
            state.written == Some(at) && state.verified.is_none_or(|chain| chain.full < at)
        };
        memory.damaged_fulls.insert(at);
        self.lose_full(at, error);
        // Without its manifest, a restore takes the backup before it. Any other one stays: its other tables are whole.
        if was_never_whole && self.history.allow_removal().await.is_ok() {
            drop(self.target.delete(vec![manifest.to_owned()]).await);
        }
        Ok(())
    }

    async fn verify(&self, at: Timestamp, manifest: &str) -> Result<Option<Loss>, SqlError> {
        {
            let mut state = self.state.lock();
            (state.is_verifying, state.full) = (true, state.full.max(Some(at)));
        }
        self.job
            .report(|progress| (progress.status, progress.total) = ("verifying".into(), 0));
        Ok(first_fault(self.target, manifest).await?.map(Loss::Full))
    }

    /// Reads the segments after the verified ones, and checks that they reach `end`.
    async fn check_segments(
        &self,
        series: &Series,
        chain: &mut VerifiedChain,
        end: Timestamp,
    ) -> Result<Option<Loss>, SqlError> {
        let mut from = chain.full;
        for (to, segment) in Vec::from_iter(series.chain(chain.full)) {
            for file in segment.0.values() {
                if to > chain.until
                    && let Err(error) = damage_in(self.target.get(&file.path).await)?
                {
                    return Ok(Some(Loss::Changes { from, to, error }));
                }
            }
            from = to;
        }
        chain.until = from;
        let to = series.gap_after(from).map_or(end, |next| next.min(end));
        let error = || series.missing_changes(from, to);
        Ok((from < end).then(|| Loss::Changes {
            from,
            to,
            error: error(),
        }))
    }

    /// Checks that a verified full backup has its files, and reads the next few files of the chain again.
    async fn check_again(
        &self,
        series: &Series,
        path: &str,
        chain: VerifiedChain,
        memory: &mut CheckMemory,
    ) -> Result<Option<Loss>, SqlError> {
        let manifest = Manifest::read(self.target, path).await;
        let manifest =
            manifest.and_then(|manifest| series.check_files(&manifest).map(|()| manifest));
        let manifest = match damage_in(manifest)? {
            Ok(manifest) => manifest,
            Err(error) => return Ok(Some(Loss::Full(error))),
        };
        let (mut files, mut from) = (BTreeMap::new(), chain.full);
        for file in manifest.files() {
            files.insert(file.path.as_str(), (file.bytes, None));
        }
        for (to, segment) in series.chain(chain.full) {
            for file in segment.0.values().filter(|_| to <= chain.until) {
                files.insert(file.path.as_str(), (file.bytes, Some((from, to))));
            }
            from = to;
        }
        let (cursor, now) = (memory.cursor.clone(), Instant::now());
        let after = files.range::<&str, _>((Bound::Excluded(cursor.as_str()), Bound::Unbounded));
        let next = after.chain(files.range::<&str, _>(..=cursor.as_str()));
        let unused_since = now.checked_sub(INTERVAL_MAX).unwrap_or(now);
        memory.next_reread = memory.next_reread.max(unused_since);
        for (path, (bytes, interval)) in Vec::from_iter(next.take(REREAD_FILES_MAX)) {
            if memory.next_reread > now {
                break;
            }
            let read = damage_in(self.target.get(path).await)?;
            (*path).clone_into(&mut memory.cursor);
            memory.next_reread += Duration::from_secs(*bytes) / REREAD_BYTES_PER_SECOND;
            if let Err(error) = read {
                return Ok(Some(match *interval {
                    Some((from, to)) => Loss::Changes { from, to, error },
                    None => Loss::Full(error),
                }));
            }
        }
        Ok(None)
    }
}
