//! [`Series`]: the full backups and segments that a target holds of one series, as their names tell, and the
//! moments that they can restore.
//!
//! Segments may overlap, since a node that has lost its claim may still write one. Each is a true record of its
//! interval, so any chain of them will do.

use std::collections::BTreeMap;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_kv::Timestamp;
use pontoon_kv::oracle::Timeline;

use super::manifest::Manifest;
use super::names::{FileRole, PartName, changes_folder, full_folder, real_time_text, role_of};
use super::target::{StoredFile, Target, damaged, missing};

/// The files of a full backup.
#[derive(Default)]
pub(crate) struct FullFiles {
    /// `None` while it is unfinished.
    pub(crate) manifest: Option<String>,
    pub(crate) others: Vec<StoredFile>,
}

/// The files of a segment, by part.
#[derive(Default)]
pub(crate) struct Segment(pub(crate) BTreeMap<PartName, StoredFile>);

impl Segment {
    fn is_whole(&self) -> bool {
        let last = self.0.keys().next_back();
        last.is_some_and(|last| last.is_last && last.number as usize + 1 == self.0.len())
    }
}

#[derive(Default)]
pub(crate) struct Series {
    pub(crate) name: String,
    pub(crate) fulls: BTreeMap<Timestamp, FullFiles>,
    /// By the ends of their intervals: first `to`, then `from`.
    pub(crate) segments: BTreeMap<(Timestamp, Timestamp), Segment>,
    /// The real times of its timestamps, for messages. A listing leaves it plain.
    pub(crate) timeline: Timeline,
}

/// What a restore reads.
pub(crate) struct RestorePoint<'a> {
    pub(crate) manifest: &'a str,
    pub(crate) at: Timestamp,
}

impl Series {
    /// All series in a target, or the one of that name.
    pub(crate) async fn list(target: &Target, name: &str) -> Result<Vec<Self>, SqlError> {
        Ok(Self::of_files(target.list(name).await?))
    }

    /// One series, which may be empty.
    pub(crate) async fn read(target: &Target, name: &str) -> Result<Self, SqlError> {
        Ok(Self::list(target, name).await?.pop().unwrap_or_default())
    }

    /// The part of a series that has the full backups from `since` on, and the segments after them.
    pub(crate) async fn read_since(
        target: &Target,
        name: &str,
        since: Timestamp,
    ) -> Result<Self, SqlError> {
        let (fulls, changes) = (format!("{name}/full"), format!("{name}/changes"));
        let mut files = target.list_after(&fulls, &full_folder(name, since)).await?;
        files.extend(
            target
                .list_after(&changes, &changes_folder(name, since))
                .await?,
        );
        Ok(Self::of_files(files).pop().unwrap_or_default())
    }

    /// Fails if a file of a full backup is missing, or has another size.
    pub(crate) fn check_files(&self, manifest: &Manifest) -> Result<(), SqlError> {
        let listed = self.fulls.get(&manifest.at).into_iter();
        let listed = listed.flat_map(|files| &files.others);
        let sizes = BTreeMap::from_iter(listed.map(|file| (&file.path, file.bytes)));
        manifest
            .files()
            .try_for_each(|file| match sizes.get(&file.path) {
                None => Err(missing(&file.path)),
                Some(bytes) if *bytes != file.bytes => Err(damaged(&file.path, "its size differs")),
                Some(_) => Ok(()),
            })
    }

    pub(crate) fn of_files(files: Vec<StoredFile>) -> Vec<Self> {
        let mut all = BTreeMap::<String, Self>::new();
        for file in files {
            let Some((name, role)) = role_of(&file.path) else {
                continue;
            };
            let series = all.entry(name.to_owned()).or_default();
            match role {
                FileRole::Manifest(at) => {
                    series.fulls.entry(at).or_default().manifest = Some(file.path)
                }
                FileRole::OfFull(at) => series.fulls.entry(at).or_default().others.push(file),
                FileRole::Part(part) => {
                    series
                        .segments
                        .entry((part.to, part.from))
                        .or_default()
                        .0
                        .insert(part, file);
                }
            }
        }
        Vec::from_iter(
            all.into_iter()
                .map(|(name, series)| Self { name, ..series }),
        )
    }

    /// The real time of one of its timestamps, as `AT` takes it.
    pub(crate) fn time_text(&self, at: Timestamp) -> String {
        real_time_text(&self.timeline, at)
    }

    pub(crate) fn missing_changes(&self, from: Timestamp, to: Timestamp) -> SqlError {
        let (from, to) = (self.time_text(from), self.time_text(to));
        let message = format!("the backups have no files with the changes from {from} to {to}");
        SqlError::new(SqlState::UNDEFINED_FILE, message)
    }

    /// The timestamps and manifests of the finished full backups, oldest first.
    pub(crate) fn finished(&self) -> impl DoubleEndedIterator<Item = (Timestamp, &str)> {
        let manifests = self.fulls.iter();
        manifests.filter_map(|(at, files)| Some((*at, files.manifest.as_deref()?)))
    }

    /// The whole segments that continue from `start` without a gap, each with its end.
    pub(crate) fn chain(&self, start: Timestamp) -> impl Iterator<Item = (Timestamp, &Segment)> {
        let (mut end, after) = (
            start,
            (Timestamp(start.0.saturating_add(1)), Timestamp::ZERO),
        );
        self.segments
            .range(after..)
            .filter_map(move |((to, from), segment)| {
                if *from > end || end >= *to || !segment.is_whole() {
                    return None;
                }
                end = *to;
                Some((end, segment))
            })
    }

    /// The latest moment that the changes from `start` on reach.
    pub(crate) fn end_of_chain(&self, start: Timestamp) -> Timestamp {
        self.chain(start).last().map_or(start, |(end, _)| end)
    }

    /// The start of the first whole segment after `end`, which is the end of a chain.
    pub(crate) fn gap_after(&self, end: Timestamp) -> Option<Timestamp> {
        let later = self
            .segments
            .iter()
            .filter(|((to, _), own)| *to > end && own.is_whole());
        later.map(|((_, from), _)| *from).min()
    }

    /// The latest moment of which the series has any finished record.
    pub(crate) fn last_moment(&self) -> Option<Timestamp> {
        let (full, _) = self.finished().next_back()?;
        let last = self.segments.iter().rev().find(|(_, own)| own.is_whole());
        Some(last.map_or(full, |((to, _), _)| full.max(*to)))
    }

    /// The intervals of the moments that it can restore.
    pub(crate) fn coverage(&self) -> Vec<(Timestamp, Timestamp)> {
        let mut intervals: Vec<(Timestamp, Timestamp)> = Vec::new();
        for (at, _) in self.finished() {
            if intervals.last().is_none_or(|(_, end)| *end < at) {
                intervals.push((at, self.end_of_chain(at)));
            }
        }
        intervals
    }

    /// How to restore a moment, or the latest one. A moment also stands for a full backup of its millisecond.
    pub(crate) fn point(&self, moment: Option<Timestamp>) -> Result<RestorePoint<'_>, SqlError> {
        let at = moment.or_else(|| self.last_moment()).unwrap_or_default();
        let base = self.finished().rfind(|(full, _)| *full <= at);
        let end = base.map(|(full, _)| self.end_of_chain(full));
        if let Some((_, manifest)) = base.filter(|_| end >= Some(at)) {
            return Ok(RestorePoint { manifest, at });
        }
        if let Some((at, manifest)) = self
            .finished()
            .find(|(full, _)| Timestamp::from_millis(full.millis()) == at)
        {
            return Ok(RestorePoint { manifest, at });
        }
        let texts = self
            .coverage()
            .into_iter()
            .map(|(from, to)| match from == to {
                true => self.time_text(from),
                false => format!("{} to {}", self.time_text(from), self.time_text(to)),
            });
        let covered = format!(
            "The backups cover {}.",
            Vec::from_iter(texts).join(", and ")
        );
        let error = match end.and_then(|end| Some((end, self.gap_after(end)?))) {
            Some((end, next)) => self.missing_changes(end, next),
            None => SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("no backup covers the moment {}", self.time_text(at)),
            ),
        };
        Err(error
            .with_detail(covered)
            .with_hint("Choose one of these moments with AT."))
    }
}

#[cfg(test)]
mod tests {
    use super::super::names::MANIFEST;
    use super::*;

    fn ms(n: u64) -> Timestamp {
        Timestamp::from_millis(n)
    }

    fn series(fulls: &[u64], parts: &[(u64, u64, u32, bool)]) -> Series {
        let fulls = fulls
            .iter()
            .map(|at| format!("{}/{MANIFEST}", full_folder("s", ms(*at))));
        let parts = parts.iter().map(|&(from, to, number, is_last)| {
            let (from, to, has_catalog) = (ms(from), ms(to), false);
            PartName {
                from,
                to,
                number,
                has_catalog,
                is_last,
            }
            .stem("s")
        });
        let file = |stem| StoredFile {
            path: format!("{stem}.0123456789abcdef.x"),
            bytes: 1,
        };
        Series::of_files(fulls.chain(parts).map(file).collect()).remove(0)
    }

    #[test]
    fn overlapping_and_unfinished_segments_do_not_break_a_chain() {
        let parts = [
            (5, 20, 0, true),
            (20, 25, 0, false),
            (20, 30, 0, true),
            (20, 40, 0, true),
            (40, 50, 0, false),
        ];
        let series = series(&[10, 35], &parts);
        assert_eq!(series.coverage(), [(ms(10), ms(40))]);
        let latest = series.point(None).unwrap();
        assert!(latest.at == ms(40) && latest.manifest.contains("00.035Z"));
        assert!(
            series
                .point(Some(ms(34)))
                .unwrap()
                .manifest
                .contains("00.010Z")
        );
        for outside in [9, 41] {
            let error = series.point(Some(ms(outside))).err().unwrap();
            assert_eq!(error.state, SqlState::INVALID_PARAMETER_VALUE);
        }
    }

    #[test]
    fn a_missing_part_is_named_instead_of_an_earlier_moment_being_restored() {
        let series = series(
            &[10],
            &[(10, 20, 0, true), (20, 30, 1, true), (30, 40, 0, true)],
        );
        let error = series.point(None).err().unwrap();
        assert!(
            error
                .message
                .contains("00.020+00 to 1970-01-01 00:00:00.030"),
            "{error}"
        );
        assert_eq!(series.point(Some(ms(20))).unwrap().at, ms(20));
    }
}
