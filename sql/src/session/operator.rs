//! Serves the administrative tools, which have no SQL connection: describes key spans by their tables and key
//! values, and splits or merges ranges. The *operator* is the administrator of the cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::database::POSTGRES_DATABASE;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::names;
use pontoon_catalog::settings::values::Settings;
use pontoon_engine::context::SharedSession;
use pontoon_engine::jobs::{AbandonedImport, JobKind};
use pontoon_engine::node::Engine;
use pontoon_kv::Span;
use pontoon_parse::Statement;
use pontoon_pg_catalog::{NamedSpan, name_spans};
use pontoon_plan::result::SideMessage;
use pontoon_types::Oid;

use super::state::Session;

/// Timeout for loading the catalog. An unhealthy cluster falls back to cached names.
const CATALOG_TIME_MAX: Duration = Duration::from_secs(2);

/// Every kind of job.
pub(super) fn job_kinds() -> Vec<Arc<dyn JobKind>> {
    let mut kinds = pontoon_backup::job_kinds();
    kinds.extend::<[Arc<dyn JobKind>; 5]>([
        Arc::new(pontoon_ddl::IndexBuilder),
        Arc::new(pontoon_ddl::alteration::online::Rewrite),
        Arc::new(pontoon_engine::removal::Removal::default()),
        Arc::new(pontoon_engine::analyze::Sampling),
        Arc::new(AbandonedImport),
    ]);
    kinds
}

/// What a node does for its operator, in sessions of its own.
pub trait OperatorCommands {
    /// Starts to run jobs, and to continue those of sessions and nodes that are gone.
    fn start_jobs(self: &Arc<Self>);

    /// Formats key spans for display, using the latest catalog available within a short timeout.
    ///
    /// # Errors
    /// A message for the operator.
    fn name_spans<'a>(
        self: &'a Arc<Self>,
        spans: &'a [Span],
    ) -> BoxFuture<'a, Result<Vec<NamedSpan>, String>>;

    /// Runs ALTER TABLE | INDEX ... SPLIT AT or UNSPLIT; returns its notices. A name of three parts selects the
    /// database.
    ///
    /// # Errors
    /// The statement's error as text. Any other kind of statement is rejected.
    fn split_or_unsplit<'a>(
        self: &'a Arc<Self>,
        statement: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, String>>;
}

impl OperatorCommands for Engine {
    fn start_jobs(self: &Arc<Self>) {
        let of_replication = self.replication().map(|host| Arc::clone(host).job_kinds());
        self.run_jobs(
            [job_kinds(), of_replication.unwrap_or_default()].concat(),
            || Arc::<super::functions::calls::Caller>::default(),
        );
        tokio::spawn(pontoon_ddl::adopt_earlier_builds(Arc::downgrade(self)));
    }

    fn name_spans<'a>(
        self: &'a Arc<Self>,
        spans: &'a [Span],
    ) -> BoxFuture<'a, Result<Vec<NamedSpan>, String>> {
        Box::pin(async move {
            let session = operator_session(self).map_err(|e| notice_text(&e))?;
            let catalogs = match tokio::time::timeout(CATALOG_TIME_MAX, all_catalogs(self)).await {
                Ok(Ok(catalogs)) => catalogs,
                _ => {
                    let databases = self.catalogs.latest_shared().databases;
                    let caches = databases.0.keys().map(|oid| self.catalogs.of(*oid));
                    caches.map(|cache| cache.latest()).collect()
                }
            };
            let eval = session.output_context();
            Ok(name_spans(spans, &catalogs, &*eval))
        })
    }

    fn split_or_unsplit<'a>(
        self: &'a Arc<Self>,
        statement: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, String>> {
        Box::pin(async move {
            let notices = run_split_statement(self, statement).await;
            let notices = notices.map_err(|e| notice_text(&e))?;
            Ok(notices.iter().map(notice_text).collect())
        })
    }
}

/// The current catalog of every database.
pub(crate) async fn all_catalogs(engine: &Engine) -> Result<Vec<Arc<CatalogSnapshot>>, SqlError> {
    let (txn, mut catalogs) = (engine.begin_reading().await?, Vec::new());
    for database in engine.catalogs.shared(&txn).await?.databases.0.keys() {
        catalogs.push(engine.catalogs.of(*database).load(&txn).await?);
    }
    Ok(catalogs)
}

async fn run_split_statement(
    engine: &Arc<Engine>,
    statement: &str,
) -> Result<Vec<SqlError>, SqlError> {
    let mut session = operator_session(engine)?;
    let statements = session.split(statement)?;
    let [statement] = statements.as_slice() else {
        return Err(not_a_split_statement());
    };
    let Statement::AlterSplitPoints(alter) = &statement.statement else {
        return Err(not_a_split_statement());
    };
    if let [database, _, _] = names::parts(&alter.name).as_slice() {
        let shared = engine
            .catalogs
            .shared(&engine.begin_reading().await?)
            .await?;
        session = operator_session_in(engine, shared.databases.named(database)?.oid)?;
    }
    session.run(statement, true).await?;
    session.finish().await?;
    let messages = session.take_messages().into_iter();
    let notices = messages.filter_map(|message| match message {
        SideMessage::Notice(notice) => Some(notice),
        _ => None,
    });
    Ok(notices.collect())
}

/// Opens a superuser session, with backend pid 0, in the database `postgres` without contacting the
/// cluster.
pub(super) fn operator_session(engine: &Arc<Engine>) -> Result<Session, SqlError> {
    let database = engine.catalogs.latest_shared().databases.named("postgres");
    operator_session_in(
        engine,
        database.map_or(POSTGRES_DATABASE, |database| database.oid),
    )
}

fn operator_session_in(engine: &Arc<Engine>, database: Oid) -> Result<Session, SqlError> {
    let settings = Settings::new(&[])?;
    Ok(Session::new(SharedSession::new(
        Arc::clone(engine),
        database,
        0,
        settings,
    )))
}

fn not_a_split_statement() -> SqlError {
    let message = "expected a single SPLIT AT or UNSPLIT statement";
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

/// An error or a notice as a few lines.
fn notice_text(notice: &SqlError) -> String {
    let more = [&notice.detail, &notice.hint].into_iter().flatten();
    let lines = more.map(|line| format!("\n{line}"));
    format!("{}{}", notice.message, lines.collect::<String>())
}
