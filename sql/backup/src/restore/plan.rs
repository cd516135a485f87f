//! Finds the objects of a RESTORE in its backup, and starts the job. It raises the errors that need no rows, so most
//! failures come before there is a job.

use std::collections::BTreeSet;
use std::sync::Arc;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::database::DatabaseDesc;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::names;
use pontoon_catalog::store::cache::SharedObjects;
use pontoon_catalog::store::image::CatalogImage;
use pontoon_ddl::check_restorable;
use pontoon_engine::run::Runner;
use pontoon_kv::{Timestamp, TxnOptions, WrittenVersion};
use pontoon_parse::statement::{BackupObjects, Name};
use pontoon_script::{SequencePositions, TableChoice, table_script};
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use super::choice::{Candidates, ChosenBackup};
use super::job::KIND;
use crate::files::inventory::{Segment, Series};
use crate::files::location::Location;
use crate::files::manifest::Manifest;
use crate::files::target::{Target, TargetAccess, missing};
use crate::files::versions;
use crate::history::own_name;
use crate::options::BackupOptions;
use crate::scope::{Scope, with_partitions};

/// A RESTORE statement.
pub struct RestoreRequest<'a> {
    pub url: &'a str,
    pub objects: &'a BackupObjects,
    /// `None` for the latest.
    pub moment: Option<Timestamp>,
    pub options: &'a BackupOptions,
}

/// What a job restores, by the OIDs in the backup.
#[derive(Serialize, Deserialize)]
pub(super) enum RestoredObjects {
    /// Databases with their new names, and whether they are the whole cluster.
    Databases(Vec<(Oid, String)>, bool),
    Tables {
        source: Oid,
        /// The database of this cluster that gets them.
        target: Oid,
        /// Each with its new schema and name, if it has one.
        chosen: Vec<(Oid, Option<(String, String)>)>,
    },
}

/// The work of the job. It holds secrets.
#[derive(Serialize, Deserialize)]
pub(super) struct RestoreWork {
    pub(super) access: TargetAccess,
    pub(super) series: String,
    pub(super) manifest: String,
    pub(super) at: Timestamp,
    pub(super) objects: RestoredObjects,
    pub(super) rate: Option<u64>,
    #[serde(default)]
    pub(super) skips_function_indexes: bool,
}

/// A backup, with its catalog as of the moment of a restore.
pub(super) struct OpenBackup {
    pub(super) manifest: Manifest,
    /// The catalog of the full backup, which describes its files.
    pub(super) base: CatalogImage,
    pub(super) counters: Vec<WrittenVersion>,
    pub(super) image: CatalogImage,
    pub(super) shared: SharedObjects,
    /// The real time of the moment.
    pub(super) moment: String,
}

/// The segments that lead from `start` to `at`, each with its end.
pub(super) fn segments(
    series: &Series,
    start: Timestamp,
    at: Timestamp,
) -> Result<Vec<(Timestamp, &Segment)>, SqlError> {
    let (mut needed, mut end) = (Vec::new(), start);
    for segment in series.chain(start) {
        if end >= at {
            break;
        }
        end = segment.0;
        needed.push(segment);
    }
    match end >= at {
        true => Ok(needed),
        false => Err(series.missing_changes(end, series.gap_after(end).unwrap_or(at))),
    }
}

impl OpenBackup {
    pub(super) async fn read(
        target: &Target,
        series: &Series,
        path: &str,
        at: Timestamp,
    ) -> Result<Self, SqlError> {
        let manifest = Manifest::read(target, path).await?;
        let (base, counters) = manifest.read_catalog(target).await?;
        let (mut image, mut applied) = (CatalogImage(base.0.clone()), manifest.at);
        for (end, segment) in segments(series, manifest.at, at)? {
            for (_, file) in segment.0.iter().filter(|(name, _)| name.has_catalog) {
                for version in versions::read(target, &file.path).await? {
                    if applied < version.commit
                        && version.commit <= at
                        && CatalogImage::span().contains(&version.key)
                    {
                        image.set(version.key, version.value);
                    }
                }
            }
            applied = end;
        }
        let shared = image.shared()?;
        Ok(Self {
            manifest,
            base,
            counters,
            image,
            shared,
            moment: series.time_text(at),
        })
    }

    pub(super) fn snapshot(&self, database: Oid) -> Result<Arc<CatalogSnapshot>, SqlError> {
        self.image.snapshot(&self.shared, database).map(Arc::new)
    }

    fn database(&self, name: &str) -> Result<Arc<DatabaseDesc>, SqlError> {
        let held = self
            .shared
            .databases
            .0
            .values()
            .filter(|own| self.manifest.scope.has_database(own.oid));
        held.clone()
            .find(|own| own.name == name)
            .cloned()
            .ok_or_else(|| {
                let names = Vec::from_iter(held.map(|own| own.name.as_str())).join(", ");
                let message = format!("the backup has no database \"{name}\" at {}", self.moment);
                SqlError::new(SqlState::INVALID_CATALOG_NAME, message)
                    .with_detail(if names.is_empty() {
                        "It has none.".to_owned()
                    } else {
                        format!("It has {names}.")
                    })
                    .with_hint("For a dropped database, choose an earlier moment with AT.")
            })
    }

    /// The objects that a statement names. `present` is the catalog of its session.
    fn find(
        &self,
        objects: &BackupObjects,
        runner: &Runner,
        present: &CatalogSnapshot,
    ) -> Result<RestoredObjects, SqlError> {
        let scope = &self.manifest.scope;
        let lacks = |what| {
            let message = format!("the backup is of {}, not of {what}", self.manifest.contents);
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Name what it has with RESTORE DATABASE or RESTORE TABLE.")
        };
        match objects {
            BackupObjects::Cluster if *scope != Scope::Cluster => Err(lacks("a cluster")),
            BackupObjects::Databases(_) if scope.chosen_tables().is_some() => {
                Err(lacks("databases"))
            }
            BackupObjects::Cluster => {
                let all = self
                    .shared
                    .databases
                    .0
                    .values()
                    .filter(|own| scope.has_database(own.oid));
                Ok(RestoredObjects::Databases(
                    all.map(|own| (own.oid, own.name.clone())).collect(),
                    true,
                ))
            }
            BackupObjects::Databases(named) => {
                let mut all: Vec<(Oid, String)> = Vec::new();
                for (old, new) in named {
                    let (oid, name) = (self.database(old)?.oid, new.as_ref().unwrap_or(old));
                    if all.iter().any(|own| own.0 == oid || own.1 == *name) {
                        return Err(named_twice(name));
                    }
                    all.push((oid, name.clone()));
                }
                Ok(RestoredObjects::Databases(all, false))
            }
            BackupObjects::Tables(named) => self.find_tables(named, runner, present),
        }
    }

    fn find_tables(
        &self,
        named: &[(Name, Option<Name>)],
        runner: &Runner,
        present: &CatalogSnapshot,
    ) -> Result<RestoredObjects, SqlError> {
        let session_database = present
            .databases
            .0
            .get(&present.database)
            .map_or("", |own| &own.name);
        let database_of = |name: &Name| match &names::parts(name)[..] {
            [database, _, _] => database.clone(),
            _ => session_database.to_owned(),
        };
        let databases = BTreeSet::from_iter(named.iter().map(|(name, _)| database_of(name)));
        let (Some(database), 1) = (databases.first(), databases.len()) else {
            return Err(SqlError::unsupported(
                "restoring tables of several databases in one statement",
            ));
        };
        let database = self
            .database(database)
            .map_err(|error| error.with_hint("Name the tables as database.schema.table."))?;
        let (source, mut chosen) = (self.snapshot(database.oid)?, Vec::<(Oid, _)>::new());
        let held = self.manifest.scope.tables(&source);
        for (name, new) in named {
            let absent = || {
                let message = format!(
                    "the backup has no table \"{}\" at {}",
                    names::parts(name).join("."),
                    self.moment
                );
                SqlError::new(SqlState::UNDEFINED_TABLE, message)
            };
            let table =
                names::table(&source, &runner.values.search_path, name).map_err(|_| absent())?;
            let is_held = |own: &&Arc<TableDesc>| held.iter().any(|held| held.oid == own.oid);
            if !source.tables.contains_key(&table.oid)
                || !with_partitions(&source, &[table.oid]).iter().all(is_held)
            {
                return Err(absent());
            }
            if chosen.iter().any(|(oid, _)| *oid == table.oid) {
                return Err(named_twice(&table.name));
            }
            let new = new
                .as_ref()
                .map(|new| names::split(present, new))
                .transpose()?;
            let in_schema = |(schema, name): (Option<String>, String)| {
                (schema.unwrap_or_else(|| table.schema_name.clone()), name)
            };
            chosen.push((table.oid, new.map(in_schema)));
        }
        Ok(RestoredObjects::Tables {
            source: database.oid,
            target: present.database,
            chosen,
        })
    }
}

fn named_twice(name: &str) -> SqlError {
    SqlError::new(
        SqlState::DUPLICATE_OBJECT,
        format!("\"{name}\" is named more than once"),
    )
}

pub(super) fn table_choices(chosen: &[(Oid, Option<(String, String)>)]) -> Vec<TableChoice> {
    let choices = chosen.iter().cloned();
    choices
        .map(|(oid, new_name)| TableChoice { oid, new_name })
        .collect()
}

/// Starts a restore for the session of `runner`, and returns the id of its job.
pub async fn start(
    runner: &Runner,
    present: &Arc<CatalogSnapshot>,
    request: RestoreRequest<'_>,
) -> Result<u32, SqlError> {
    let (engine, location) = (&runner.shared.engine, Location::parse(request.url)?);
    let target = Target::open(location.clone(), request.options.passphrase.as_deref()).await?;
    let candidates = Candidates::list(&target, &request, own_name(engine, &target).await?).await?;
    let find = |backup: &OpenBackup| backup.find(request.objects, runner, present);
    let ChosenBackup {
        series,
        manifest,
        at,
        backup,
        objects,
    } = Box::pin(candidates.choose(&target, request.moment, &find)).await?;
    let contents = check(runner, present, &backup, &objects).await?;
    let found = series.fulls.get(&backup.manifest.at).into_iter();
    let found = BTreeSet::from_iter(found.flat_map(|own| &own.others).map(|own| &own.path));
    let lost = backup
        .manifest
        .rows_files()
        .find(|own| !found.contains(&own.file.path));
    if let (RestoredObjects::Databases(_, true), Some(lost)) = (&objects, lost) {
        return Err(missing(&lost.file.path));
    }
    if let Some(text) = candidates.notice(series) {
        let state = SqlState::SUCCESSFUL_COMPLETION;
        runner
            .shared
            .notice(SqlError::notice(Severity::Notice, state, text));
    }
    let description = format!(
        "restore of {contents} from {location} as of {}",
        backup.moment
    );
    let skips_function_indexes = request.options.skips_function_indexes;
    if skips_function_indexes && matches!(objects, RestoredObjects::Tables { .. }) {
        let error = SqlError::unsupported("skip_function_indexes for single tables");
        return Err(error.with_hint("Restore their database under another name."));
    }
    let work = RestoreWork {
        access: target.access,
        series: series.name.clone(),
        manifest: manifest.to_owned(),
        at,
        objects,
        rate: request.options.rate,
        skips_function_indexes,
    };
    let txn = engine.db.begin(TxnOptions::default()).await?;
    let owner = runner.values.identity.current();
    let job = engine
        .create_job(&txn, (KIND, description), owner, &work)
        .await?;
    txn.commit_under(&runner.shared.advisory.fence()?).await?;
    Ok(engine.start_job(job).await)
}

/// Fails if a name is taken. Returns the objects, for people.
async fn check(
    runner: &Runner,
    present: &Arc<CatalogSnapshot>,
    backup: &OpenBackup,
    objects: &RestoredObjects,
) -> Result<String, SqlError> {
    let engine = &runner.shared.engine;
    match objects {
        RestoredObjects::Databases(all, is_cluster) => {
            let txn = engine.begin_reading().await?;
            for (_, name) in all {
                check_restorable(engine, &txn, name).await?;
            }
            let names = Vec::from_iter(all.iter().map(|(_, name)| name.as_str())).join(", ");
            Ok(if *is_cluster {
                "the cluster".into()
            } else {
                format!("database {names}")
            })
        }
        RestoredObjects::Tables { source, chosen, .. } => {
            let source = backup.snapshot(*source)?;
            table_script(
                engine,
                &source,
                &SequencePositions::new(),
                &table_choices(chosen),
                present,
            )
            .await?;
            let name = |(oid, new): &(Oid, Option<(String, String)>)| match new {
                Some((_, name)) => Some(name.clone()),
                None => source.tables.get(oid).map(|own| own.name.clone()),
            };
            Ok(format!(
                "table {}",
                Vec::from_iter(chosen.iter().filter_map(name)).join(", ")
            ))
        }
    }
}
