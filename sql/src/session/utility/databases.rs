//! Checks cluster-wide which sessions use a database.
//!
//! A database is dropped, renamed or copied only while no other session uses it. The check can miss a session
//! that connects concurrently, or whose node does not respond. If its database is dropped, that session cannot
//! commit and is terminated at its next statement.

use std::time::{Duration, Instant};

use pontoon_base::error::{SqlError, SqlState};
use pontoon_ddl::{authorize_database_command, template_name};
use pontoon_exec::peers::{BackendsRequest, DatabaseSessionsRequest};
use pontoon_parse::statement::DatabaseCommand;
use tokio::time::sleep;

use crate::session::state::Session;
use crate::session::transaction::inside_block;

/// How long to wait for other sessions to exit, as in PostgreSQL.
const SESSIONS_EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Polling interval during that wait.
const COUNT_EVERY: Duration = Duration::from_millis(20);

impl Session {
    /// Checks that CREATE and DROP DATABASE run outside a transaction block, and waits until no other session
    /// uses the database to copy, drop or rename. FORCE terminates those sessions. All other errors are left
    /// to the execution of the command, which follows. `tag` names the command in errors.
    pub(in crate::session) async fn prepare_database_command(
        &mut self,
        name: &str,
        command: &DatabaseCommand,
        tag: &str,
    ) -> Result<(), SqlError> {
        let (subject, what, terminates) = match command {
            DatabaseCommand::Create(options) => (template_name(options), "source database", false),
            DatabaseCommand::Drop { force, .. } => (name, "database", *force),
            DatabaseCommand::Rename(_) => (name, "database", false),
            _ => return Ok(()),
        };
        let in_transaction = self
            .transaction
            .as_ref()
            .is_some_and(|tx| tx.block || tx.has_changed_catalog());
        if in_transaction && !matches!(command, DatabaseCommand::Rename(_)) {
            return Err(inside_block(tag));
        }
        let (runner, catalog) = self.catalog_for_lookup().await?;
        authorize_database_command(&runner.rights(&catalog), name, command)?;
        let Ok(database) = catalog.databases.named(subject) else {
            return Ok(());
        };
        let is_current = database.oid == catalog.database;
        let fails_anyway = match command {
            DatabaseCommand::Create(_) => catalog.databases.named(name).is_ok(),
            DatabaseCommand::Drop { .. } => is_current || database.is_template,
            _ => is_current,
        };
        if fails_anyway {
            return Ok(());
        }
        let named = format!("{what} \"{subject}\"");
        self.check_no_prepared_in(database.oid, &named).await?;
        if terminates && !runner.rights(&catalog).is_superuser() {
            let all = runner.shared.backends(BackendsRequest::default()).await;
            let mut ended = all
                .iter()
                .filter(|backend| backend.database == database.oid);
            ended.try_for_each(|backend| {
                runner.rights(&catalog).check_signal(backend.role, false)
            })?;
        }
        let request = DatabaseSessionsRequest {
            database: database.oid,
            terminates,
        };
        let until = Instant::now() + SESSIONS_EXIT_TIMEOUT;
        let detail = loop {
            let count = runner
                .shared
                .engine
                .count_or_terminate_everywhere(request)
                .await;
            match count.saturating_sub(usize::from(is_current)) {
                0 => return Ok(()),
                _ if Instant::now() < until => sleep(COUNT_EVERY).await,
                1 => break "There is 1 other session using the database.".to_owned(),
                others => break format!("There are {others} other sessions using the database."),
            }
            runner.interrupts.check()?;
        };
        let message = format!("{named} is being accessed by other users");
        Err(SqlError::new(SqlState::OBJECT_IN_USE, message).with_detail(detail))
    }
}
