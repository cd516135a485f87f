//! The real times of a series' timestamps. After a wrong clock these differ, and the series then has a copy of its
//! cluster's [`Timeline`] in `SERIES/timeline/REVISION`. A series without one has true timestamps, or is of a
//! release that kept no timeline.

use std::collections::BTreeSet;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_engine::Engine;
use pontoon_kv::oracle::{Timeline, UnknownTime};
use pontoon_kv::{Db, Timestamp};

use super::files::inventory::Series;
use super::files::location::Location;
use super::files::names::{as_timestamp, history_of, time_text};
use super::files::target::{Target, damaged};
use super::history::{cluster_name, own_name};
use super::options::BackupOptions;

/// A series that ends further in the future than this has followed a wrong clock.
const AHEAD_MAX_MS: i64 = 120_000;

fn folder(series: &str) -> String {
    format!("{series}/timeline")
}

/// Copies the cluster's timeline to a series if that needs it. `copied` is the revision of an earlier call, or 0.
pub(super) async fn copy_timeline(
    db: &Db,
    target: &Target,
    series: &str,
    copied: &mut u64,
) -> Result<(), SqlError> {
    let timeline = db.timeline().await?;
    if timeline.revision() == *copied {
        return Ok(());
    }
    let stem = format!("{}/{:020}", folder(series), timeline.revision());
    let files = target.list(&folder(series)).await?;
    let is_needed = !timeline.is_plain() || !files.is_empty();
    if is_needed && !files.iter().any(|file| file.path.starts_with(&stem)) {
        let content = serde_json::to_vec(&timeline).map_err(SqlError::internal)?;
        target.put(&stem, "json", content).await?;
    }
    *copied = timeline.revision();
    Ok(())
}

/// The newest timeline of a series.
pub(super) async fn read_timeline(target: &Target, series: &str) -> Result<Timeline, SqlError> {
    let files = target.list(&folder(series)).await?.into_iter();
    let paths = files
        .map(|file| file.path)
        .filter(|path| path.ends_with(".json"));
    let Some(path) = paths.max() else {
        return Ok(Timeline::default());
    };
    serde_json::from_slice(&target.get(&path).await?).map_err(|error| damaged(&path, error))
}

/// Makes the messages about a series name real times. A restore of the latest moment does not need the timeline, so
/// one that cannot be read is no error.
pub(super) async fn with_timeline(target: &Target, mut series: Series) -> Series {
    series.timeline = read_timeline(target, &series.name)
        .await
        .unwrap_or_default();
    series
}

/// The timestamp of a real time in a series. `now_ms` is the real time of this cluster.
fn timestamp_in(
    series: &Series,
    timeline: &Timeline,
    (time_ms, is_relative): (i64, bool),
    now_ms: i64,
) -> Result<Timestamp, UnknownTime> {
    let last = series.last_moment().unwrap_or_default();
    let found = match (timeline.revision(), is_relative) {
        (0, _) if timeline.time_of(last) > now_ms + AHEAD_MAX_MS => Err(UnknownTime::Unrecorded {
            since_ms: 0,
            until_ms: now_ms,
        }),
        (_, true) => timeline.undisputed_timestamp_at(time_ms),
        (_, false) => timeline.timestamp_at(time_ms, last),
    };
    let Err(UnknownTime::Unrecorded {
        since_ms: 0,
        until_ms,
    }) = found
    else {
        return found;
    };
    // The timestamps after the jump lie above `until_ms`. So a lower one after the moment precedes the jump.
    let (at, until) = (as_timestamp(time_ms), as_timestamp(until_ms));
    let ends = series.segments.keys().map(|(to, _)| *to);
    let right = ends
        .chain(series.fulls.keys().copied())
        .filter(|end| *end <= until);
    match right.max().unwrap_or_default() {
        right if at <= right => Ok(at),
        right => Err(UnknownTime::Unrecorded {
            since_ms: right.millis().cast_signed(),
            until_ms,
        }),
    }
}

/// The timestamp to which `RESTORE ... AT` restores a real time, which may have been given as an interval.
///
/// # Errors
/// If a wrong clock has left that time without a timestamp, or with different ones in several series.
pub async fn timestamp_to_restore(
    engine: &Engine,
    (url, options): (&str, &BackupOptions),
    moment: (i64, bool),
) -> Result<Timestamp, SqlError> {
    let target = Target::open(Location::parse(url)?, options.passphrase.as_deref()).await?;
    let (db, mut all) = (&engine.db, Series::list(&target, "").await?);
    let (own, plain) = (db.timeline().await?, as_timestamp(moment.0));
    let own_history = own_name(engine, &target).await?;
    let mut timelines = Vec::new();
    for series in &all {
        timelines.push((
            series.name.clone(),
            read_timeline(&target, &series.name).await?,
        ));
    }
    all.retain(|series| {
        options
            .series
            .as_ref()
            .is_none_or(|name| *name == series.name)
    });
    let now_ms = own.time_of(db.now().await?);
    let mut found = Vec::new();
    for series in &all {
        // The name of a history from before an upgrade begins the names of those that continue it.
        let history = history_of(&series.name);
        let related = timelines
            .iter()
            .filter(|(name, _)| name.starts_with(history));
        let is_own = history == own_history || history == cluster_name(engine);
        let known = related
            .map(|(_, stored)| stored)
            .chain(is_own.then_some(&own));
        let newest = known.max_by_key(|timeline| timeline.revision());
        let timeline = &newest.cloned().unwrap_or_default();
        found.push((series, timestamp_in(series, timeline, moment, now_ms)));
    }
    if found.iter().all(|(_, at)| *at == Ok(plain)) {
        return Ok(plain);
    }
    let covers = |series: &Series, at| series.point(Some(at)).is_ok();
    let covered = found
        .iter()
        .filter_map(|(series, at)| at.ok().filter(|at| covers(series, *at)));
    let covered = BTreeSet::from_iter(covered);
    let unknown = found.iter().find_map(|(_, at)| at.err());
    let moment = time_text(plain);
    let Some(&chosen) = covered.first() else {
        let message = format!("no backup covers the moment {moment}");
        let uncovered = SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("\"pontoon backup list\" shows the moments that can be restored.");
        return Err(unknown.map_or(uncovered, SqlError::from));
    };
    let misleads =
        |(series, at): &(&Series, Result<_, _>)| *at != Ok(chosen) && covers(series, chosen);
    if covered.len() > 1 || found.iter().any(misleads) {
        let names = Vec::from_iter(all.iter().map(|series| series.name.as_str())).join(", ");
        let message = format!("the series of the location differ in their timestamps of {moment}");
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_detail(format!("Its series are {names}."))
            .with_hint("Choose one with WITH (series = '...')."));
    }
    Ok(chosen)
}
