//! Lists and verifies the backups in a target. It needs no cluster.

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use pontoon_base::error::SqlError;

use super::files::inventory::Series;
use super::files::location::Location;
use super::files::manifest::Manifest;
use super::files::names::real_time_text;
use super::files::rows::read_batches;
use super::files::target::{Target, damaged, is_damage};
use super::files::versions;
use super::full::parallel_files;
use super::timeline::read_timeline;

/// How long before a full backup its chain of segments may begin.
const RESTART_MS: u64 = 60_000;

/// A full backup, with the changes that follow it.
pub struct BackupSummary {
    /// The name of its series, which begins with the id of the cluster.
    pub series: String,
    /// What it covers.
    pub contents: String,
    /// Its moment.
    pub from: String,
    /// The latest moment that the changes reach, before the next full backup.
    pub until: String,
    /// Its rows.
    pub rows: u64,
    /// The size of its files.
    pub size: String,
    /// The size of the changes.
    pub changes_size: String,
}

/// The result of a verification.
#[derive(Default)]
pub struct Verification {
    /// The full backups that were read.
    pub full_backups: u64,
    /// The files that were read.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
    /// What is damaged or missing.
    pub faults: Vec<SqlError>,
}

/// Receives the bytes that are verified so far.
type VerifiedBytes<'a> = &'a (dyn Fn(u64) + Sync);

pub(super) fn size_text(bytes: u64) -> String {
    match bytes {
        ..10_240 => format!("{bytes} bytes"),
        10_240..10_485_760 => format!("{} KiB", bytes >> 10),
        _ => format!("{} MiB", bytes >> 20),
    }
}

/// The finished full backups at a URL, by series and then by age.
pub fn list_backups<'a>(
    url: &'a str,
    passphrase: Option<&'a str>,
) -> BoxFuture<'a, Result<Vec<BackupSummary>, SqlError>> {
    Box::pin(async move {
        let (target, mut all) = (
            Target::open(Location::parse(url)?, passphrase).await?,
            Vec::new(),
        );
        for series in Series::list(&target, "").await? {
            let timeline = read_timeline(&target, &series.name).await?;
            let time_text = |at| real_time_text(&timeline, at);
            let fulls = Vec::from_iter(series.finished());
            for (number, (at, path)) in fulls.iter().enumerate() {
                let manifest = Manifest::read(&target, path).await?;
                let next = fulls.get(number + 1).map(|(next, _)| *next);
                let own = series
                    .chain(*at)
                    .take_while(|(end, _)| next.is_none_or(|next| *end <= next));
                let end = series.end_of_chain(*at);
                all.push(BackupSummary {
                    series: series.name.clone(),
                    from: time_text(*at),
                    until: time_text(next.map_or(end, |next| next.min(end))),
                    rows: manifest.rows_files().map(|own| own.rows).sum(),
                    size: size_text(manifest.files().map(|own| own.bytes).sum()),
                    changes_size: size_text(
                        own.flat_map(|(_, own)| own.0.values())
                            .map(|own| own.bytes)
                            .sum(),
                    ),
                    contents: manifest.contents,
                });
            }
        }
        Ok(all)
    })
}

/// Reads every file of the backups at a URL.
///
/// # Errors
/// If the target cannot be opened or read. Damaged and missing files are in the result.
pub fn verify_backups<'a>(
    url: &'a str,
    passphrase: Option<&'a str>,
    progress: VerifiedBytes<'a>,
) -> BoxFuture<'a, Result<Verification, SqlError>> {
    Box::pin(async move {
        let (target, mut found) = (
            Target::open(Location::parse(url)?, passphrase).await?,
            Verification::default(),
        );
        for mut series in Series::list(&target, "").await? {
            for (_, manifest) in series.finished() {
                verify_full(&target, manifest, &mut found, progress).await?;
            }
            match read_timeline(&target, &series.name).await {
                Ok(timeline) => series.timeline = timeline,
                Err(error) => found.faults.push(error),
            }
            let coverage = series.coverage();
            for (number, (start, end)) in coverage.iter().enumerate() {
                for file in Vec::from_iter(series.chain(*start).flat_map(|(_, own)| own.0.values()))
                {
                    let read = versions::read(&target, &file.path).await;
                    found.add(read.map(|_| file.bytes), progress)?;
                }
                // After a break in the record, a schedule begins segments and a full backup at once.
                let next = coverage.get(number + 1).map(|(next, _)| *next);
                // Expiry leaves a gap after a backup that it spares, and then only segments that end after `next`.
                let gap = series.gap_after(*end).filter(|from| {
                    next.is_none_or(|next| {
                        let mut ends = series.segments.keys().map(|(to, _)| to);
                        from.millis() + RESTART_MS < next.millis()
                            && ends.any(|to| end < to && *to <= next)
                    })
                });
                found
                    .faults
                    .extend(gap.map(|from| series.missing_changes(*end, from)));
            }
        }
        Ok(found)
    })
}

impl Verification {
    /// Counts a file of that many bytes, or its fault.
    fn add(
        &mut self,
        read: Result<u64, SqlError>,
        progress: VerifiedBytes<'_>,
    ) -> Result<(), SqlError> {
        match read {
            Ok(bytes) => (self.files, self.bytes) = (self.files + 1, self.bytes + bytes),
            Err(error) if is_damage(&error) => self.faults.push(error),
            Err(error) => return Err(error),
        }
        progress(self.bytes);
        Ok(())
    }
}

/// Verifies a full backup, and returns the first file that is damaged or missing.
pub(super) async fn first_fault(
    target: &Target,
    manifest: &str,
) -> Result<Option<SqlError>, SqlError> {
    let mut verification = Verification::default();
    Box::pin(verify_full(target, manifest, &mut verification, &|_| {})).await?;
    Ok(verification.faults.into_iter().next())
}

/// Checks the files of a full backup, and decodes its catalog and the columns of its rows.
async fn verify_full(
    target: &Target,
    path: &str,
    found: &mut Verification,
    progress: VerifiedBytes<'_>,
) -> Result<(), SqlError> {
    found.full_backups += 1;
    let manifest = match Manifest::read(target, path).await {
        Ok(manifest) => manifest,
        Err(error) => return found.add(Err(error), progress),
    };
    let catalog = async {
        let (image, _) = manifest.read_catalog(target).await?;
        let shared = image.shared()?;
        let mut databases = shared
            .databases
            .0
            .keys()
            .filter(|own| manifest.scope.has_database(**own));
        databases.try_for_each(|own| image.snapshot(&shared, *own).map(drop))
    };
    found.add(catalog.await.map(|()| manifest.catalog.bytes), progress)?;
    for script in &manifest.scripts {
        found.add(
            target.get(&script.path).await.map(|_| script.bytes),
            progress,
        )?;
    }
    let files = Vec::from_iter(manifest.rows_files().cloned());
    let read = |own: super::files::manifest::RowsFile| async move {
        let path = &own.file.path;
        for batch in read_batches(target.get(path).await?, own.rows, path)? {
            batch.map_err(|error| damaged(path, error))?;
        }
        Ok(own.file.bytes)
    };
    let mut reads = stream::iter(files).map(read).buffered(parallel_files());
    while let Some(read) = reads.next().await {
        found.add(read, progress)?;
    }
    Ok(())
}
