//! [`Walsender`]: runs the commands of a replication connection.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::interrupt::Interrupts;
use pontoon_base::scheduling;
use pontoon_bind::tree::{Derivation, OutputColumn};
use pontoon_catalog::access::rights::denied;
use pontoon_engine::context::{SharedSession, snapshot_name};
use pontoon_engine::run::ReadyRows;
use pontoon_kv::Txn;
use pontoon_plan::result::{Outcome, RowsTag, TransactionStatus};
use pontoon_sql::session::Session;
use pontoon_types::{Datum, Oid, PgType};

use super::grammar::{self, Command, SnapshotAction};
use super::stream::ChangeSender;
use crate::lsn::Lsn;
use crate::node::Replication;
use crate::slots::{NewSlot, replicates};

/// The result of a replication command.
pub enum CommandAnswer {
    /// As that of a statement.
    Done(Outcome),
    /// The connection carries the messages of this sender, in both directions.
    Stream(Box<ChangeSender>),
}

/// The state of a replication connection between its commands.
pub struct Walsender {
    node: Arc<Replication>,
    /// Keeps the history of an exported snapshot until the next command.
    exported: Option<Txn>,
}

/// A result of one row.
fn one_row<const N: usize>(tag: &'static str, fields: [(&str, Oid, Datum); N]) -> CommandAnswer {
    let column = |(name, ty, _): &(&str, Oid, Datum)| OutputColumn {
        domain: None,
        name: Arc::from(*name),
        ty: PgType::new(*ty),
        origin: None,
        collation: Derivation::Default,
    };
    CommandAnswer::Done(Outcome::Rows {
        columns: fields.iter().map(column).collect(),
        source: Box::new(ReadyRows(Some(vec![
            fields.map(|(.., value)| value).to_vec(),
        ]))),
        tag: RowsTag::Fixed(tag),
    })
}

impl Walsender {
    /// Admits a session that has asked for `replication`, with this value.
    ///
    /// # Errors
    /// For physical replication, and for a role without `REPLICATION`.
    pub fn admit(session: &Session, mode: &str) -> Result<Self, SqlError> {
        let shared = session.shared();
        let objects = shared
            .engine
            .catalogs
            .latest_shared()
            .snapshot(shared.catalog.database);
        if !replicates(&objects.rights(shared.login_role)) {
            return Err(denied(
                "must be superuser or replication role to start walsender",
            ));
        }
        if mode != "database" {
            return Err(grammar::physical());
        }
        let node = crate::host::of_engine(&shared.engine)?;
        Ok(Self {
            node,
            exported: None,
        })
    }

    /// Runs a replication command; `None` if the text is SQL.
    pub fn run<'a>(
        &'a mut self,
        session: &'a mut Session,
        text: &str,
    ) -> Option<BoxFuture<'a, Result<CommandAnswer, SqlError>>> {
        self.exported = None;
        let command = grammar::parse(text)?;
        let interrupts = session.begin_replication_command(text);
        Some(Box::pin(async move {
            scheduling::move_to_pool().await;
            if session.status() == TransactionStatus::Failed {
                let message = "current transaction is aborted, commands ignored until end of transaction block";
                return Err(SqlError::new(SqlState::IN_FAILED_SQL_TRANSACTION, message));
            }
            interrupts
                .run(Box::pin(self.execute(session, command?, &interrupts)))
                .await
        }))
    }

    async fn execute(
        &mut self,
        session: &mut Session,
        command: Command,
        interrupts: &Interrupts,
    ) -> Result<CommandAnswer, SqlError> {
        let shared = Arc::clone(session.shared());
        match command {
            Command::IdentifySystem => self.identify(&shared).await,
            Command::CreateSlot {
                name,
                is_temporary,
                plugin,
                snapshot,
            } => {
                let new = NewSlot {
                    name: &name,
                    plugin: &plugin,
                    is_temporary,
                };
                Box::pin(self.create_slot(session, &new, snapshot)).await
            }
            Command::DropSlot { name, waits } => {
                self.node.drop_slot(&shared, &name, waits).await?;
                Ok(CommandAnswer::Done(Outcome::Done(
                    "DROP_REPLICATION_SLOT".into(),
                )))
            }
            Command::Start { .. } if session.status() != TransactionStatus::Idle => {
                let message = "START_REPLICATION cannot run inside a transaction block";
                Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message))
            }
            Command::Start {
                slot,
                position,
                options,
            } => {
                let held = self.node.acquire_slot(&shared, &slot).await?;
                let consumer = (shared, session.output_context(), interrupts.clone());
                let sender = ChangeSender::start(&self.node, consumer, (held, position), &options);
                Ok(CommandAnswer::Stream(Box::new(Box::pin(sender).await?)))
            }
        }
    }

    async fn identify(&self, shared: &SharedSession) -> Result<CommandAnswer, SqlError> {
        let position = Lsn(self.node.position(Duration::ZERO).await?);
        let (_, catalog) = shared.refresh_catalog().await?;
        // Some consumers read the identifier as a signed number.
        let identifier = shared.engine.db.node().cluster & (u64::MAX >> 1);
        Ok(one_row(
            "IDENTIFY_SYSTEM",
            [
                ("systemid", Oid::TEXT, Datum::text(identifier.to_string())),
                ("timeline", Oid::INT4, Datum::Int4(1)),
                ("xlogpos", Oid::TEXT, Datum::text(position.to_string())),
                ("dbname", Oid::TEXT, Datum::text(catalog.database_name())),
            ],
        ))
    }

    async fn create_slot(
        &mut self,
        session: &mut Session,
        new: &NewSlot<'_>,
        snapshot: SnapshotAction,
    ) -> Result<CommandAnswer, SqlError> {
        let misplaced = match snapshot {
            SnapshotAction::Export if session.status() != TransactionStatus::Idle => {
                Some("(SNAPSHOT 'export') must not be called inside a transaction")
            }
            SnapshotAction::Use if !session.may_import_snapshot() => Some(
                "(SNAPSHOT 'use') must be called before any query, in a transaction of REPEATABLE READ",
            ),
            _ => None,
        };
        if let Some(rule) = misplaced {
            return Err(SqlError::new(
                SqlState::ACTIVE_SQL_TRANSACTION,
                format!("CREATE_REPLICATION_SLOT ... {rule}"),
            ));
        }
        let shared = Arc::clone(session.shared());
        let point = Box::pin(self.node.create_slot(&shared, new)).await?;
        match snapshot {
            SnapshotAction::Export => {
                self.exported = Some(shared.engine.db.fragment_reader(point.at, false))
            }
            SnapshotAction::Use => session.import_snapshot(point.at),
            SnapshotAction::Nothing => {}
        }
        let exported = self
            .exported
            .as_ref()
            .map(|_| Datum::text(snapshot_name(point.at)));
        Ok(one_row(
            "CREATE_REPLICATION_SLOT",
            [
                ("slot_name", Oid::TEXT, Datum::text(new.name)),
                (
                    "consistent_point",
                    Oid::TEXT,
                    Datum::text(Lsn(point.position).to_string()),
                ),
                ("snapshot_name", Oid::TEXT, exported.unwrap_or_default()),
                ("output_plugin", Oid::TEXT, Datum::text(new.plugin)),
            ],
        ))
    }
}
