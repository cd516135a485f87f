//! The step of a schedule that removes the backups which no moment within `keep` needs.
//!
//! Invariant: it removes a full backup only if each database in it, or in the segments up to the next one, is in a
//! later one that was read back whole. So the last backup of a dropped database stays, as does the last one of a series.
//!
//! Invariant: it removes no file that an unfinished restore or backup of this cluster uses.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use pontoon_base::error::SqlError;
use pontoon_catalog::store::image::described_database;
use pontoon_engine::scale::Scaled;
use pontoon_kv::Timestamp;
use pontoon_types::Oid;
use tokio::time::timeout;

use super::job::RunningSchedule;
use super::start::RETRY_MIN;
use super::state::lasting;
use crate::files::inventory::Series;
use crate::files::manifest::Manifest;
use crate::files::target::is_damage;
use crate::files::versions;
use crate::history::{Predecessor, cluster_name};
use crate::inspect::first_fault;
use crate::{report, restore, single};

/// The longest interval of expiries. One also follows each full backup, and each failure to write one.
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// A cluster that still runs its schedule writes at least one segment in this time.
const SILENCE_MIN: Scaled<Duration> = Scaled::new(Duration::from_secs(300), Duration::from_secs(1));

/// What expiry has read of a full backup.
#[derive(Clone, Default)]
struct FullContents {
    /// Empty if its catalog is damaged.
    databases: BTreeSet<Oid>,
    /// The databases that the segments up to the next full backup mention, with that backup.
    changed_until: Option<(Timestamp, BTreeSet<Oid>)>,
    has_its_files: bool,
    /// Whether all its files were read without a fault; `None` before that is needed.
    is_whole: Option<bool>,
}

/// By the path of the manifest.
type ContentsCache = BTreeMap<String, FullContents>;

/// The backups of a series that stay.
#[derive(Default)]
struct Retained {
    /// Every file from this full backup on.
    base: Timestamp,
    /// Earlier full backups, each with the moment up to which its segments stay.
    earlier: BTreeMap<Timestamp, Timestamp>,
    /// Full backups without a manifest.
    has_unfinished: bool,
}

impl Retained {
    fn add(&mut self, full: Timestamp, until: Timestamp) {
        let kept = self.earlier.entry(full).or_default();
        *kept = until.max(*kept);
    }

    /// The other files: first the manifests, then the rest.
    fn expired(&self, series: &Series) -> [Vec<String>; 2] {
        let fulls = series.fulls.range(..self.base).filter(|(at, files)| {
            !self.earlier.contains_key(at) && (files.manifest.is_some() || !self.has_unfinished)
        });
        let fulls = Vec::from_iter(fulls.map(|(_, files)| files));
        let segments = series.segments.iter().filter(|((to, from), _)| {
            let mut earlier = self.earlier.iter();
            *to <= self.base && !earlier.any(|(full, until)| to > full && from < until)
        });
        let parts = segments.flat_map(|(_, segment)| segment.0.values());
        let others = fulls.iter().flat_map(|files| &files.others).chain(parts);
        [
            fulls
                .iter()
                .filter_map(|files| files.manifest.clone())
                .collect(),
            others.map(|file| file.path.clone()).collect(),
        ]
    }
}

impl RunningSchedule<'_> {
    pub(super) async fn keep_expiring(&self) -> Result<Infallible, SqlError> {
        let interval = (self.work.keep / 4).clamp(RETRY_MIN, INTERVAL_MAX);
        let mut cache = ContentsCache::new();
        loop {
            drop(timeout(interval, self.expiry_is_due.notified()).await);
            let outcome = Box::pin(self.expire(&mut cache)).await;
            let mut state = self.state.lock();
            match outcome.as_ref().map_err(lasting) {
                Ok(()) => state.expiry_error = None,
                Err(None) => {}
                Err(Some(error)) => {
                    if state.expiry_error.is_none() {
                        report::expiry_failure(self.job, &error);
                    }
                    state.expiry_error = Some(error);
                }
            }
        }
    }

    async fn expire(&self, cache: &mut ContentsCache) -> Result<(), SqlError> {
        let verified = {
            let state = self.state.lock();
            if state.is_scope_gone || !state.is_checked || state.check_error.is_some() {
                return Ok(());
            }
            state.verified.map(|chain| chain.full)
        };
        let oldest = self.job.engine.db.aged(self.work.keep).await?;
        let series = Series::read(self.target, &self.series).await?;
        self.expire_series(&series, oldest, verified, cache).await?;
        for predecessor in self.history.predecessors().await? {
            if let Some(series) = self.ended_series(&predecessor).await? {
                self.expire_series(&series, oldest, None, cache).await?;
            }
        }
        let turns = self.history.old_turns().await?;
        self.remove([Vec::new(), turns]).await
    }

    /// The series of this scope in an earlier history, if its cluster has not written since this one took its place.
    async fn ended_series(
        &self,
        Predecessor { name, until }: &Predecessor,
    ) -> Result<Option<Series>, SqlError> {
        // Another cluster's backups stay until this one has had the time to write all that `keep` asks for.
        let silence = match *name == cluster_name(&self.job.engine) {
            true => SILENCE_MIN.get(),
            false => SILENCE_MIN.get().max(self.work.keep),
        };
        if *until > self.job.engine.db.aged(silence).await? {
            return Ok(None);
        }
        let series = Series::read(self.target, &self.work.backup.scope.series(name)).await?;
        Ok((series.last_moment() <= Some(*until)).then_some(series))
    }

    /// Removes what no moment from `oldest` on needs. The checks vouch for the full backup `verified`.
    async fn expire_series(
        &self,
        series: &Series,
        oldest: Timestamp,
        verified: Option<Timestamp>,
        cache: &mut ContentsCache,
    ) -> Result<(), SqlError> {
        let (mut held, mut retained) = (BTreeSet::new(), None::<Retained>);
        let oldest = verified.map_or(oldest, |full| full.min(oldest));
        if let Some((_, path)) = series.finished().find(|(at, _)| Some(*at) == verified) {
            held = self.contents(series, path, cache).await?.databases.clone();
        }
        let old = Vec::from_iter(series.finished().filter(|(at, _)| *at <= oldest));
        let mut next = Timestamp::MAX;
        for (older, (at, path)) in old.into_iter().enumerate().rev() {
            let contents = self.contents(series, path, cache).await?;
            let mut is_last_holder = !contents.databases.is_subset(&held);
            if retained.is_some() && contents.has_its_files && !is_last_holder {
                let changed = match contents.changed_until.take() {
                    Some((until, changed)) if until == next => changed,
                    _ => self.databases_in_segments(series, at, next).await?,
                };
                is_last_holder = !changed.is_subset(&held);
                contents.changed_until = Some((next, changed));
            }
            match &mut retained {
                None if contents.has_its_files => {
                    retained = Some(Retained {
                        base: at,
                        ..Retained::default()
                    });
                }
                Some(retained) if is_last_holder => {
                    retained.add(at, next.min(series.end_of_chain(at)));
                }
                _ => {}
            }
            if is_last_holder && older > 0 {
                if contents.is_whole.is_none() {
                    contents.is_whole = Some(first_fault(self.target, path).await?.is_none());
                }
                if contents.is_whole == Some(true) {
                    held.extend(&contents.databases);
                }
            }
            next = at;
        }
        let Some(mut retained) = retained else {
            return Ok(());
        };
        // The jobs are read last, since the reads above may take long.
        let txn = self.job.engine.begin_reading().await?;
        for (manifest, until) in restore::running(&txn, &self.target.access).await? {
            if let Some((full, _)) = series.finished().find(|(_, path)| *path == manifest) {
                retained.add(full, until);
            }
        }
        retained.has_unfinished = single::is_any_running(&txn).await?;
        let expired = retained.expired(series);
        let [manifests, _] = expired.clone();
        self.remove(expired).await?;
        cache.retain(|path, _| !manifests.contains(path));
        Ok(())
    }

    /// The databases of the scope that are created or altered after the full backup `full`, up to `until`.
    async fn databases_in_segments(
        &self,
        series: &Series,
        full: Timestamp,
        until: Timestamp,
    ) -> Result<BTreeSet<Oid>, SqlError> {
        let mut found = BTreeSet::new();
        for (end, segment) in Vec::from_iter(series.chain(full)) {
            for (name, file) in &segment.0 {
                if !name.has_catalog {
                    continue;
                }
                let versions = match versions::read(self.target, &file.path).await {
                    // No restore passes this segment.
                    Err(error) if is_damage(&error) => {
                        return self.target.check_present().await.map(|()| found);
                    }
                    other => other?,
                };
                for version in versions {
                    if full < version.commit && version.commit <= until {
                        found.extend(described_database(&version.key, version.value.as_ref())?);
                    }
                }
            }
            if end >= until {
                break;
            }
        }
        found.retain(|oid| self.work.backup.scope.has_database(*oid));
        Ok(found)
    }

    async fn contents<'a>(
        &self,
        series: &Series,
        path: &str,
        cache: &'a mut ContentsCache,
    ) -> Result<&'a mut FullContents, SqlError> {
        let reading = async {
            let manifest = Manifest::read(self.target, path).await?;
            let mut contents = cache.get(path).cloned().unwrap_or_default();
            if contents.databases.is_empty() {
                let shared = manifest.read_catalog(self.target).await?.0.shared()?;
                let all = shared.databases.0.keys().copied();
                contents.databases = all
                    .filter(|oid| manifest.scope.has_database(*oid))
                    .collect();
            }
            contents.has_its_files = series.check_files(&manifest).is_ok();
            contents.is_whole = contents.is_whole.filter(|_| contents.has_its_files);
            Ok(contents)
        };
        let contents = match reading.await {
            // In a folder that was unmounted meanwhile, every file is missing.
            Err(error) if is_damage(&error) => {
                self.target.check_present().await?;
                FullContents::default()
            }
            other => other?,
        };
        Ok(cache
            .entry(path.to_owned())
            .insert_entry(contents)
            .into_mut())
    }

    /// Deletes the first files, and then the others.
    async fn remove(&self, paths: [Vec<String>; 2]) -> Result<(), SqlError> {
        if paths.iter().all(Vec::is_empty) {
            return Ok(());
        }
        self.history.allow_removal().await?;
        for paths in paths {
            self.target.delete(paths).await?;
        }
        Ok(())
    }
}
