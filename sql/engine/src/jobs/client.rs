//! [`JobClient`]: what a job keeps of the session that has started it, so that any node evaluates its expressions alike.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_base::interrupt::Interrupts;
use pontoon_catalog::settings::values::{SessionRoles, Settings};
use pontoon_catalog::settings::variables::{self, Changeable};
use pontoon_kv::Txn;
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use super::job::Job;
use crate::context::{SharedSession, now_micros};
use crate::identity::{is_role_variable, with_usable_path};
use crate::node::Engine;
use crate::run::Runner;

/// The database, roles, variables and time of a statement.
#[derive(Clone, Serialize, Deserialize)]
pub struct JobClient {
    pub(crate) database: Oid,
    /// Names the session in lock reports and in the search for deadlocks, until another node takes over.
    pid: i32,
    session_role: (Oid, String),
    role: Option<(Oid, String)>,
    settings: Vec<(String, String)>,
    /// `now()`, in microseconds since 1970.
    time: i64,
}

/// Whether a job gets a variable. The waiting session enforces `statement_timeout`.
fn is_passed_on(name: &str) -> bool {
    !is_role_variable(name)
        && name != "statement_timeout"
        && variables::find(name).is_none_or(|own| own.changeable == Changeable::User)
}

impl JobClient {
    pub fn of(session: &SharedSession) -> Self {
        let values = session.values();
        let settings = values.changed().iter();
        Self {
            database: session.catalog.database,
            pid: session.pid,
            session_role: values.identity.session.clone(),
            role: values.identity.role.clone(),
            settings: settings
                .filter(|(name, _)| is_passed_on(name))
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
            time: now_micros(),
        }
    }

    /// A superuser with the default settings.
    pub fn internal(database: Oid) -> Self {
        Self {
            database,
            pid: 0,
            session_role: SessionRoles::default().session,
            role: None,
            settings: Vec::new(),
            time: now_micros(),
        }
    }

    /// The current role, which owns the job.
    pub fn owner(&self) -> Oid {
        self.role.as_ref().unwrap_or(&self.session_role).0
    }

    /// The context of a new session like the client's, without its temporary objects.
    pub async fn runner(
        &self,
        engine: &Arc<Engine>,
        txn: Txn,
        interrupts: &Interrupts,
    ) -> Result<Runner, SqlError> {
        let catalog = engine.catalogs.of(self.database).latest();
        let mut settings = Settings::new(&self.settings)?;
        let identity = SessionRoles {
            session: self.session_role.clone(),
            role: self.role.clone(),
            definer: None,
            is_superuser: catalog.rights(self.owner()).is_superuser(),
        };
        settings.assume(&identity, false);
        settings.keep_as_start();
        let shared = SharedSession::new(Arc::clone(engine), self.database, self.pid, settings);
        let (_, catalog) = shared.refresh_catalog().await?;
        Ok(Runner {
            values: with_usable_path(shared.values(), &catalog),
            shared: Arc::new(shared),
            interrupts: interrupts.clone(),
            transaction_time: self.time,
            statement_time: self.time,
            read_only: false,
            functions: engine.jobs.function_runner(),
            ..engine.internal_runner(self.database, txn)?
        })
    }
}

impl Job {
    /// The context of the client's statement. Its transaction has ended; the caller replaces it.
    pub async fn runner_of(&self, client: &JobClient) -> Result<Runner, SqlError> {
        let client = JobClient {
            pid: if self.record().epoch == 1 {
                client.pid
            } else {
                0
            },
            ..client.clone()
        };
        let txn = self.engine.begin_reading().await?;
        txn.rollback();
        client.runner(&self.engine, txn, &self.interrupts).await
    }
}
