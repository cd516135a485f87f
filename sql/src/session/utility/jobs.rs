//! The statements that start a job and wait for it, such as BACKUP and RESTORE, and PAUSE, RESUME and CANCEL JOB.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use pontoon_backup::options::BackupOptions;
use pontoon_backup::restore::{self, RestoreRequest};
use pontoon_backup::scope::Scope;
use pontoon_backup::{BackupWork, schedule, single, timestamp_named, timestamp_to_restore};
use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_bind::tree::OutputColumn;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::{CatalogSnapshot, RelationKind};
use pontoon_catalog::names;
use pontoon_catalog::relations::temporary::TEMPORARY;
use pontoon_ddl::alteration::online;
use pontoon_ddl::{self as ddl, NewIndexBuild};
use pontoon_engine::context::snapshot_named;
use pontoon_engine::run::{ReadyRows, Runner};
use pontoon_kv::Timestamp;
use pontoon_parse::statement::{
    BackupAction, BackupObjects, BackupStatement, JobAction, SchemaChange,
};
use pontoon_plan::result::{Outcome, RowsTag};
use pontoon_types::context::backend::Progress;
use pontoon_types::context::job::{JobProgress, JobRecord, JobState};
use pontoon_types::{Datum, Oid, PgType};

use crate::session::past::{AHEAD_MAX_MS, as_of_time};
use crate::session::state::{Session, read_only_error};
use crate::session::statement::{done, text_column};

/// The columns of the row that a statement returns about its job.
pub(in crate::session) fn job_columns() -> Arc<[OutputColumn]> {
    let id = OutputColumn {
        ty: PgType::new(Oid::INT8),
        ..text_column("job_id")
    };
    Arc::from([id, text_column("state"), text_column("status")])
}

/// The scope of a backup, and its description.
fn scope_of(
    objects: &BackupObjects,
    runner: &Runner,
    catalog: &CatalogSnapshot,
) -> Result<(Scope, String), SqlError> {
    let (mut oids, mut shown) = (BTreeSet::new(), Vec::new());
    match objects {
        BackupObjects::Cluster => Ok((Scope::Cluster, "the cluster".to_owned())),
        BackupObjects::Databases(named) => {
            for (name, _) in named {
                oids.insert(catalog.databases.named(name)?.oid);
                shown.push(name.clone());
            }
            Ok((
                Scope::Databases(oids),
                format!("database {}", shown.join(", ")),
            ))
        }
        BackupObjects::Tables(named) => {
            for (name, _) in named {
                let table = names::table(catalog, &runner.values.search_path, name)?;
                let is_stored =
                    catalog.tables.contains_key(&table.oid) && table.schema != TEMPORARY;
                if table.kind != RelationKind::Table || table.is_materialized() || !is_stored {
                    let message = format!("\"{}\" is not a permanent table", table.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
                }
                oids.insert(table.oid);
                shown.push(table.name.clone());
            }
            Ok((
                Scope::Tables(catalog.database, oids),
                format!("table {}", shown.join(", ")),
            ))
        }
    }
}

/// The moment after AT: a time as for AS OF SYSTEM TIME, an exported snapshot, or a stamp from the name of a file.
async fn moment_of(
    text: &str,
    source: (&str, &BackupOptions),
    runner: &Runner,
    catalog: &Arc<CatalogSnapshot>,
) -> Result<Timestamp, SqlError> {
    if let Some(exact) = timestamp_named(text).or_else(|| snapshot_named(text)) {
        return Ok(exact);
    }
    let db = &runner.shared.engine.db;
    let now_ms = db.timeline().await?.time_of(db.now().await?);
    let time = as_of_time(&Datum::text(text), now_ms, &*runner.eval(catalog));
    let time = time
        .ok()
        .filter(|(time_ms, _)| *time_ms <= now_ms + AHEAD_MAX_MS.cast_signed());
    let (time_ms, is_relative) = time.ok_or_else(|| {
        let message = format!("\"{text}\" is not a moment in the past");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            .with_hint("Give a time, as in '2026-01-31 12:00:00+00' or '-10 minutes'.")
    })?;
    Box::pin(timestamp_to_restore(
        &runner.shared.engine,
        source,
        (time_ms.min(now_ms), is_relative),
    ))
    .await
}

async fn start_job(
    statement: &BackupStatement,
    options: &BackupOptions,
    runner: &Runner,
    catalog: &Arc<CatalogSnapshot>,
) -> Result<u32, SqlError> {
    let (engine, owner) = (&runner.shared.engine, runner.values.identity.current());
    let BackupStatement {
        action,
        objects,
        url,
        ..
    } = statement;
    if let BackupAction::Restore(moment) = action {
        let moment = match moment {
            Some(text) => Some(moment_of(text, (url, options), runner, catalog).await?),
            None => None,
        };
        let request = RestoreRequest {
            url,
            objects,
            moment,
            options,
        };
        return Box::pin(restore::start(runner, catalog, request)).await;
    }
    let scope = scope_of(objects, runner, catalog)?;
    if options.is_incremental || *action == BackupAction::Schedule {
        single::check_recordable(&scope.0)?;
    }
    let work = BackupWork::new(url, scope, options).await?;
    match action {
        BackupAction::Schedule => schedule::start(engine, work, options, owner).await,
        _ => single::start(engine, work, options.is_incremental, owner).await,
    }
}

impl Session {
    /// Waits for the job of the running statement, and passes its notices on.
    pub(in crate::session) async fn await_job(
        &mut self,
        id: u32,
        observe: &(dyn Fn(&JobProgress) + Sync),
    ) -> Result<JobRecord, SqlError> {
        let (engine, interrupts) = (Arc::clone(&self.shared.engine), self.interrupts());
        let job = engine
            .await_job_of_statement(id, &interrupts, observe)
            .await?;
        for notice in &job.notices {
            let state = SqlState::SUCCESSFUL_COMPLETION;
            self.shared
                .notice(SqlError::notice(Severity::Notice, state, notice.clone()));
        }
        Ok(job)
    }

    /// Has a job run a statement that is the whole transaction, if it changes types in a large table. Returns whether
    /// it has run.
    pub(in crate::session) async fn rewrite_online(
        &mut self,
        statement: &SchemaChange,
    ) -> Result<bool, SqlError> {
        let (shared, text) = (Arc::clone(&self.shared), Arc::clone(&self.text));
        let interrupts = self.interrupts();
        // A job does not see the temporary table that hides a permanent one.
        let names_permanent_table = async {
            let (runner, catalog) = self.newest_for_lookup().await?;
            Ok(!ddl::changes_only_temporary(
                statement,
                &catalog,
                &runner.values.search_path,
            ))
        };
        let starting = online::start(
            &shared,
            (statement, &text),
            &interrupts,
            names_permanent_table,
        );
        let Some(id) = interrupts.run(Box::pin(starting)).await? else {
            return Ok(false);
        };
        self.await_job(id, &|_| ()).await.map(|_| true)
    }

    /// Runs the job that a committed CREATE INDEX CONCURRENTLY has written, and waits for it.
    pub(in crate::session) async fn build_index(
        &mut self,
        build: NewIndexBuild,
    ) -> Result<(), SqlError> {
        let (shared, NewIndexBuild { job, table, index }) = (Arc::clone(&self.shared), build);
        let show = |progress: &JobProgress| {
            shared.activity.lock().progress = Some(Progress::Index {
                table,
                index,
                rows: progress.done,
                is_concurrent: true,
            });
        };
        let built = self
            .await_job(shared.engine.start_job(job).await, &show)
            .await;
        shared.activity.lock().progress = None;
        built.map(drop)
    }

    pub(in crate::session) fn run_backup_statement<'a>(
        &'a mut self,
        statement: &'a BackupStatement,
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        Box::pin(async move {
            let command = statement.command();
            self.require_nothing_to_commit(command)?;
            if self.is_read_only() && statement.action != BackupAction::Now {
                return Err(read_only_error(command));
            }
            let (runner, catalog) = self.newest_for_lookup().await?;
            if !runner.rights(&catalog).is_superuser() {
                return Err(denied(format!("must be superuser to run {command}")));
            }
            self.shared.before_unrecorded_effect()?;
            let options = BackupOptions::of(statement, &*runner.eval(&catalog))?;
            let starting = Box::pin(start_job(statement, &options, &runner, &catalog));
            let id = runner.interrupts.run(starting).await?;
            let (mut state, mut status) = (JobState::Running, Datum::Null);
            if !options.is_detached && statement.action != BackupAction::Schedule {
                let job = self.await_job(id, &|_| ()).await?;
                (state, status) = (job.state, job.outcome.map_or(Datum::Null, Datum::text));
            }
            let row = vec![Datum::Int8(id.into()), Datum::text(state.name()), status];
            Ok(Outcome::Rows {
                columns: job_columns(),
                source: Box::new(ReadyRows(Some(vec![row]))),
                tag: RowsTag::Fixed(command),
            })
        })
    }

    pub(in crate::session) fn control_job(
        &mut self,
        action: JobAction,
        id: i64,
    ) -> BoxFuture<'_, Result<Outcome, SqlError>> {
        Box::pin(async move {
            self.require_no_block(action.command())?;
            if self.is_read_only() {
                return Err(read_only_error(action.command()));
            }
            let (runner, catalog) = self.newest_for_lookup().await?;
            self.shared.before_unrecorded_effect()?;
            let role = runner.values.identity.current();
            let may_control = |owner| catalog.rights(role).has_privileges_of(owner);
            let controlling = runner.shared.engine.control_job(
                id.try_into().unwrap_or(0),
                action,
                Some(&may_control),
            );
            runner.interrupts.run(controlling).await?;
            done(action.command())
        })
    }
}
