//! What logical replication needs of a session beyond a client's entry points.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::Interrupts;
use pontoon_catalog::settings::values::{SessionRoles, Settings};
use pontoon_engine::Engine;
use pontoon_engine::context::SharedSession;
use pontoon_kv::{Timestamp, Txn};
use pontoon_types::Oid;

use super::state::Session;

impl Session {
    /// The session in which a subscription writes, with the rights of its owner.
    pub fn for_subscription(
        engine: &Arc<Engine>,
        (database, owner): (Oid, Oid),
        pid: i32,
        variables: &[(&str, &str)],
    ) -> Result<Self, SqlError> {
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let mut settings = Settings::new(&Vec::from_iter(variables))?;
        let catalog = engine.catalogs.of(database).latest();
        let identity = SessionRoles {
            session: (owner, catalog.roles.name_of(owner)),
            role: None,
            definer: None,
            is_superuser: catalog.rights(owner).is_superuser(),
        };
        settings.assume(&identity, false);
        settings.begin_applying();
        settings.keep_as_start();
        Ok(Self::new(SharedSession::new(
            Arc::clone(engine),
            database,
            pid,
            settings,
        )))
    }

    /// The state that it shares with its statements.
    pub fn shared(&self) -> &Arc<SharedSession> {
        &self.shared
    }

    /// The store's transaction of the open block. What the caller writes there is lost in a replay.
    pub async fn store_transaction(&mut self) -> Result<Txn, SqlError> {
        self.transaction().replay_log = None;
        Ok(self.begin_kv_statement().await?.0)
    }

    /// Shows a replication command as the running statement. No `statement_timeout` applies to it.
    pub fn begin_replication_command(&mut self, text: &str) -> Interrupts {
        self.begin_command();
        self.set_deadline(None);
        self.report_active(text, self.statement_time);
        self.interrupts()
    }

    /// Has the open block read at a timestamp; see [`Self::may_import_snapshot`].
    pub fn import_snapshot(&mut self, at: Timestamp) {
        self.transaction().import_snapshot(at);
    }

    /// Whether it is in a block of REPEATABLE READ or above that has run no query.
    pub fn may_import_snapshot(&self) -> bool {
        self.transaction.as_ref().is_some_and(|tx| {
            tx.block
                && !tx.has_begun()
                && tx.modes.level() != pontoon_kv::IsolationLevel::ReadCommitted
        })
    }
}
