//! [`Worker`]: one run of a subscription, from its connection to its first error. It writes through an ordinary session,
//! so constraints, defaults, partitions and the triggers of replicas are those of SQL.

use std::collections::BTreeMap;
use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::CatalogSnapshot;
use pontoon_catalog::replication::desc::{ReplicationDesc, Subscription};
use pontoon_catalog::store::rows::RowKind;
use pontoon_catalog::store::uncommitted::schema_conflict;
use pontoon_engine::jobs::Job;
use pontoon_kv::Txn;
use pontoon_plan::result::Outcome;
use pontoon_sql::session::Session;
use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

use crate::node::{Activity, Replication, Token, WorkerStatus};
use crate::origins;
use crate::session::OriginLabel;
use crate::state::{self, Origin, SubscribedTable};

/// The kind of the job of a subscription.
pub(super) const SUBSCRIPTION_JOB: &str = "subscription";

/// As in PostgreSQL: triggers and foreign keys are those of a replica, and a policy fails a write instead of hiding its row.
const VARIABLES: [(&str, &str); 5] = [
    ("session_replication_role", "replica"),
    ("default_transaction_isolation", "read committed"),
    ("row_security", "off"),
    ("default_transaction_read_only", "off"),
    ("search_path", ""),
];

/// What the job is created with.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Work {
    pub(super) database: Oid,
    pub(super) subscription: Oid,
}

/// Why a worker has ended.
pub(super) enum Fault {
    /// The publisher or the way to it has failed.
    Publisher(SqlError),
    Copy(SqlError),
    Apply(SqlError),
    /// The transaction that commits at this position has failed, and has taken earlier ones with it.
    SharedTransaction(u64),
}

pub(super) struct Worker<'a> {
    pub(super) node: &'a Arc<Replication>,
    pub(super) job: &'a Job,
    pub(super) desc: &'a ReplicationDesc,
    pub(super) subscription: &'a Subscription,
    pub(super) session: Session,
    /// Its tables, by their local OIDs.
    pub(super) tables: BTreeMap<Oid, SubscribedTable>,
    pub(super) status: WorkerStatus,
    token: Token,
}

impl<'a> Worker<'a> {
    pub(super) async fn new(
        node: &'a Arc<Replication>,
        job: &'a Job,
        (desc, subscription): (&'a ReplicationDesc, &'a Subscription),
    ) -> Result<Self, SqlError> {
        let Work { database, .. } = job.work()?;
        // No client has this backend, so its number is that of its job.
        let pid = job.record().id.cast_signed();
        let session =
            Session::for_subscription(&job.engine, (database, desc.owner), -pid, &VARIABLES)?;
        let txn = job.engine.begin_reading().await?;
        let tables: Vec<SubscribedTable> =
            state::all(&txn, &state::id_of(&[database, desc.oid])).await?;
        Ok(Self {
            node,
            job,
            desc,
            subscription,
            session,
            tables: tables.into_iter().map(|own| (own.table, own)).collect(),
            status: WorkerStatus {
                subscription: (database, desc.oid),
                pid,
                ..WorkerStatus::default()
            },
            token: node.token(pid)?,
        })
    }

    /// Shows its status in `pg_stat_subscription`.
    pub(super) fn report(&self) {
        self.token.report(Activity::Worker(self.status.clone()));
    }

    pub(super) async fn catalog(&mut self) -> Result<Arc<CatalogSnapshot>, SqlError> {
        Ok(self.session.shared().refresh_catalog().await?.1)
    }

    /// Runs one statement. Outside a block it commits.
    pub(super) async fn run(&mut self, sql: &str) -> Result<Outcome, SqlError> {
        let statements = self.session.split(sql)?;
        let statement = statements
            .first()
            .ok_or_else(|| SqlError::internal("a subscription runs no statement"))?;
        let outcome = self.session.run(statement, true).await?;
        self.session.finish().await?;
        self.session.take_messages();
        Ok(outcome)
    }

    /// Begins a block. It is not replayed, since the publisher can send its changes again.
    pub(super) async fn begin(&mut self) -> Result<(), SqlError> {
        self.run("BEGIN").await?;
        self.session.store_transaction().await.map(drop)
    }

    /// The label of its changes, without a position. A restored subscription gets its origin here.
    pub(super) async fn origin(&mut self, txn: &Txn) -> Result<OriginLabel, SqlError> {
        let name = &self.subscription.origin;
        let Origin { name, id, .. } = match state::get(txn, name).await? {
            Some(origin) => origin,
            None => origins::create(txn, name).await?,
        };
        Ok(OriginLabel {
            name,
            id,
            remote_lsn: 0,
            time: None,
        })
    }

    /// The transaction of the open block, at a new timestamp. It commits only while the subscription is unchanged.
    pub(super) async fn guarded(&mut self) -> Result<Txn, SqlError> {
        let txn = self.session.store_transaction().await?;
        let (reader, catalog) = self.session.shared().refresh_catalog().await?;
        if catalog.replication.get(&self.desc.oid).map(Arc::as_ref) != Some(self.desc) {
            return Err(schema_conflict());
        }
        txn.require_unchanged(
            &[RowKind::Replication.key(catalog.database, self.desc.oid)],
            reader.read_timestamp(),
        );
        Ok(txn)
    }
}
