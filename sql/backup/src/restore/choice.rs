//! Chooses the series of a RESTORE.
//!
//! The series of one history agree on every moment that they share, so the latest of them that has the objects will do.
//! Different histories do not, and only the statement may choose between two that could be meant.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::store::rows::{self, RowKind};
use pontoon_kv::Timestamp;

use super::plan::{OpenBackup, RestoreRequest, RestoredObjects};
use crate::files::inventory::Series;
use crate::files::names::{follows_in, history_of};
use crate::files::target::Target;
use crate::timeline::with_timeline;

/// Finds the objects of the statement in a backup as of a moment.
pub(super) type FindObjects<'a> =
    &'a (dyn Fn(&OpenBackup) -> Result<RestoredObjects, SqlError> + Sync);

/// The backup that a restore reads.
pub(super) struct ChosenBackup<'a> {
    pub(super) series: &'a Series,
    pub(super) manifest: &'a str,
    pub(super) at: Timestamp,
    pub(super) backup: OpenBackup,
    pub(super) objects: RestoredObjects,
}

/// What a history has for a statement.
enum Offer<'a> {
    Backup(Box<ChosenBackup<'a>>),
    /// It may have the objects, but cannot be read.
    Unreadable(SqlError),
    /// It lacks the moment or the objects.
    Nothing(SqlError),
}

impl<'a> Offer<'a> {
    fn taken(self) -> Result<ChosenBackup<'a>, SqlError> {
        match self {
            Self::Backup(chosen) => Ok(*chosen),
            Self::Unreadable(error) | Self::Nothing(error) => Err(error),
        }
    }
}

/// The series with a finished backup that a statement may mean.
pub(super) struct Candidates {
    /// By history, each with its latest series first.
    histories: BTreeMap<String, Vec<Series>>,
    /// The history of this cluster.
    own: String,
}

fn described<'a>(all: impl Iterator<Item = &'a Series>) -> String {
    let texts = all.map(|series| {
        let until = series.time_text(series.last_moment().unwrap_or_default());
        format!("{} (until {until})", series.name)
    });
    Vec::from_iter(texts).join(", ")
}

impl Candidates {
    pub(super) async fn list(
        target: &Target,
        request: &RestoreRequest<'_>,
        mut own: String,
    ) -> Result<Self, SqlError> {
        let (files, named) = (target.list("").await?, request.options.series.as_ref());
        let mut upgrades = BTreeMap::<String, Vec<(String, Timestamp)>>::new();
        for (earlier, later, until) in files.iter().filter_map(|file| follows_in(&file.path)) {
            let successors = upgrades.entry(earlier.to_owned()).or_default();
            successors.push((later.to_owned(), until));
        }
        let mut histories = BTreeMap::<String, Vec<Series>>::new();
        for series in Series::of_files(files) {
            if series.last_moment().is_some() && named.is_none_or(|name| *name == series.name) {
                let history = history_of(&series.name).to_owned();
                let series = with_timeline(target, series).await;
                histories.entry(history).or_default().push(series);
            }
        }
        // An upgrade continues a history under a new name, unless two copies claim it or it has gone on too.
        for (earlier, successors) in upgrades {
            let all = histories.get(&earlier).into_iter().flatten();
            let last = all.filter_map(Series::last_moment).max();
            if let [(later, until)] = &successors[..]
                && last <= Some(*until)
                && let Some(mut all) = histories.remove(&earlier)
            {
                let continued = histories.entry(later.clone()).or_default();
                // Otherwise the latest moment would bring back what was dropped since the upgrade.
                all.retain(|old| {
                    let name = old.name.replacen(&earlier, later, 1);
                    request.moment.is_some() || continued.iter().all(|new| new.name != name)
                });
                continued.extend(all);
                if own == earlier {
                    own.clone_from(later);
                }
            }
        }
        for all in histories.values_mut() {
            all.sort_by_key(|series| std::cmp::Reverse(series.last_moment()));
        }
        if histories.is_empty() {
            let series = named.map(|name| format!(" of series \"{name}\""));
            let (series, location) = (series.unwrap_or_default(), &target.access.location);
            let message = format!("there is no finished backup{series} in {location}");
            return Err(SqlError::new(SqlState::UNDEFINED_FILE, message));
        }
        Ok(Self { histories, own })
    }

    /// The notice that names the chosen series, if there were others.
    pub(super) fn notice(&self, chosen: &Series) -> Option<String> {
        let all = self.histories.values().flatten();
        let others = described(all.filter(|series| series.name != chosen.name));
        let name = &chosen.name;
        (!others.is_empty())
            .then(|| format!("restoring series {name}; the location also has {others}"))
    }

    /// Takes the only history that has the moment and the objects.
    ///
    /// A new cluster that backs up to the same place does not count while it has no table. After that, another
    /// history never stands in for it unless the statement names the series.
    pub(super) async fn choose(
        &self,
        target: &Target,
        moment: Option<Timestamp>,
        find: FindObjects<'_>,
    ) -> Result<ChosenBackup<'_>, SqlError> {
        let mut histories = Vec::from_iter(&self.histories);
        histories.sort_by_key(|(name, _)| **name != self.own);
        let mut has_own = self.histories.contains_key(&self.own);
        if let [(_, own), _, ..] = &histories[..]
            && has_own
            && has_no_table(target, own, moment).await
        {
            histories.remove(0);
            has_own = false;
        }
        let (mut offers, mut first_error) = (Vec::new(), None);
        for (name, all) in &histories {
            match Box::pin(offer(target, all, moment, find)).await {
                Offer::Nothing(error) => first_error = first_error.or(Some(error)),
                offer => offers.push((*name, *all, offer)),
            }
        }
        let is_clear = matches!(&offers[..], [(name, ..)] if !has_own || **name == self.own);
        if is_clear && let Some((.., offer)) = offers.pop() {
            return offer.taken();
        }
        if let Some(error) = first_error.filter(|_| offers.is_empty()) {
            return Err(self.with_all_series(error));
        }
        let (location, count) = (&target.access.location, self.histories.len());
        let offered = described(offers.iter().flat_map(|(_, all, _)| *all));
        let mut detail = format!("The series that can serve this restore are {offered}.");
        if has_own {
            detail = format!("{detail} Those of this cluster begin with {}.", self.own);
        }
        let message = format!("{location} has backups of {count} clusters");
        Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_detail(detail)
            .with_hint("Choose one with WITH (series = '...')."))
    }

    fn with_all_series(&self, error: SqlError) -> SqlError {
        if self.histories.len() == 1 {
            return error;
        }
        let all = described(self.histories.values().flatten());
        let detail = error.detail.clone().unwrap_or_default();
        let detail =
            format!("{detail} No other series can serve this restore. The location has {all}.");
        error.with_detail(detail.trim_start().to_owned())
    }
}

/// Whether no series of a history has a table, at its end or at `moment`, or in the full backups before those.
async fn has_no_table(target: &Target, all: &[Series], moment: Option<Timestamp>) -> bool {
    let is_table = |key: &[u8]| matches!(rows::database_of(key), Some((_, RowKind::Table)));
    let ends = all.iter().map(|series| (series, None));
    let covering = all
        .iter()
        .filter(|series| moment.is_some() && series.point(moment).is_ok());
    let points = Vec::from_iter(ends.chain(covering.map(|series| (series, moment))));
    for (series, moment) in points {
        let Ok(point) = series.point(moment) else {
            return false;
        };
        let Ok(backup) = OpenBackup::read(target, series, point.manifest, point.at).await else {
            return false;
        };
        let mut keys = backup.base.0.keys().chain(backup.image.0.keys());
        if keys.any(|key| is_table(key)) {
            return false;
        }
    }
    true
}

async fn offer<'a>(
    target: &Target,
    all: &'a [Series],
    moment: Option<Timestamp>,
    find: FindObjects<'_>,
) -> Offer<'a> {
    let covers = |series: &Series| moment.is_none() || series.point(moment).is_ok();
    let (is_covered, mut first_error) = (all.iter().any(covers), None);
    for series in all {
        let point = match series.point(moment) {
            Ok(point) => point,
            Err(_) if !covers(series) && is_covered => continue,
            Err(error) if error.state == SqlState::UNDEFINED_FILE => {
                return Offer::Unreadable(error);
            }
            Err(error) => {
                first_error.get_or_insert(error);
                continue;
            }
        };
        let backup = match OpenBackup::read(target, series, point.manifest, point.at).await {
            Ok(backup) => backup,
            Err(error) => return Offer::Unreadable(error),
        };
        match find(&backup) {
            Ok(objects) => {
                return Offer::Backup(Box::new(ChosenBackup {
                    series,
                    manifest: point.manifest,
                    at: point.at,
                    backup,
                    objects,
                }));
            }
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Offer::Nothing(first_error.unwrap_or_else(|| SqlError::internal("a history has no series")))
}
