//! What CREATE, ALTER and DROP SUBSCRIPTION do beyond their row of the catalog.

use std::collections::BTreeSet;
use std::time::Duration;

use pontoon_base::error::{Severity, SqlError, SqlState};
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::desc::RelationKind;
use pontoon_catalog::replication::desc::{ReplicationDesc, Subscription};
use pontoon_engine::replication::SubscriptionStatement;
use pontoon_parse::ddl::publication::ListChange;
use pontoon_parse::ddl::subscription::SubscriptionAction;
use pontoon_parse::statement::StorageOption;
use pontoon_types::Oid;

use super::parameters::{OF_CREATE, Parameters, STORED};
use super::publisher::{self, failed, in_quotes};
use super::worker::{SUBSCRIPTION_JOB, Work};
use crate::lsn::Lsn;
use crate::node::{Question, Replication};
use crate::origins;
use crate::slots::check_slot_name;
use crate::state::{self, StateRow, SubscribedTable, SubscriptionErrors};

/// Interval at which DROP SUBSCRIPTION tells the worker to leave the slot.
pub(super) const WITHDRAWAL_INTERVAL: Duration = Duration::from_secs(1);

fn not_ready(message: &'static str) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn check_distinct(publications: &[String]) -> Result<(), SqlError> {
    let mut seen = BTreeSet::new();
    publications
        .iter()
        .find(|name| !seen.insert(*name))
        .map_or(Ok(()), |name| {
            Err(SqlError::new(
                SqlState::DUPLICATE_OBJECT,
                format!("publication name \"{name}\" used more than once"),
            ))
        })
}

/// A statement, with the subscription as it has become so far.
struct Alteration<'a> {
    node: &'a Replication,
    statement: SubscriptionStatement<'a>,
    own: Subscription,
}

fn refuse_block(statement: SubscriptionStatement<'_>, what: &str) -> Result<(), SqlError> {
    match statement.is_in_block {
        true => Err(SqlError::new(
            SqlState::ACTIVE_SQL_TRANSACTION,
            format!("{what} cannot run inside a transaction block"),
        )),
        false => Ok(()),
    }
}

fn notify(
    statement: SubscriptionStatement<'_>,
    severity: Severity,
    state: SqlState,
    message: String,
) {
    statement
        .runner
        .shared
        .notice(SqlError::notice(severity, state, message));
}

impl Alteration<'_> {
    /// The OIDs of its database and of the subscription.
    fn oids(&self) -> [Oid; 2] {
        [self.statement.catalog.database, self.statement.object.0]
    }

    async fn create(&mut self, given: &[StorageOption]) -> Result<(), SqlError> {
        let parameters = Parameters::new(given, &[STORED, OF_CREATE].concat())?;
        parameters.store(&mut self.own)?;
        let [is_enabled, creates_slot, copies] =
            ["enabled", "create_slot", "copy_data"].map(|name| parameters.if_connected(name));
        let (is_enabled, creates_slot, copies) = (is_enabled?, creates_slot?, copies?);
        match &self.own.slot {
            Some(slot) if creates_slot => check_slot_name(slot)?,
            Some(_) => {}
            None => ["enabled", "create_slot"]
                .into_iter()
                .try_for_each(|name| parameters.check_without_slot(name))?,
        }
        if parameters.flag("two_phase")? == Some(true) {
            return Err(SqlError::unsupported("two_phase")
                .with_hint("Prepared transactions are applied when they commit."));
        }
        if creates_slot {
            refuse_block(
                self.statement,
                "CREATE SUBSCRIPTION ... WITH (create_slot = true)",
            )?;
        }
        self.node.connector.shown(&self.own.connection)?;
        check_distinct(&self.own.publications)?;
        origins::create(&self.statement.runner.txn, &self.own.origin).await?;
        if parameters.flag("connect")? == Some(false) {
            let message = "tables were not subscribed, you will have to run ALTER SUBSCRIPTION ... REFRESH PUBLICATION to \
                           subscribe the tables";
            notify(
                self.statement,
                Severity::Warning,
                SqlState::WARNING,
                message.to_owned(),
            );
            return Ok(());
        }
        self.refresh(copies).await?;
        self.enable(is_enabled).await
    }

    /// A job that no subscription names ends by itself. The nodes find a new one when they learn of the commit.
    async fn enable(&mut self, is_enabled: bool) -> Result<(), SqlError> {
        if is_enabled && self.own.slot.is_none() {
            return Err(not_ready(
                "cannot enable subscription that does not have a slot name",
            ));
        }
        let (runner, [database, subscription]) = (self.statement.runner, self.oids());
        if !is_enabled {
            self.own.job = None;
        } else if self.own.job.is_none() {
            let description = format!(
                "apply subscription {} in {}",
                self.statement.object.1,
                self.statement.catalog.database_name()
            );
            let (work, owner) = (
                Work {
                    database,
                    subscription,
                },
                runner.values.identity.current(),
            );
            let job = runner.shared.engine.create_job(
                &runner.txn,
                (SUBSCRIPTION_JOB, description),
                owner,
                &work,
            );
            self.own.job = Some(job.await?.id());
        }
        Ok(())
    }

    /// Makes its tables those that the publications have now.
    async fn refresh(&mut self, copies: bool) -> Result<(), SqlError> {
        let SubscriptionStatement {
            runner,
            catalog,
            object: (_, name),
            ..
        } = self.statement;
        let mut source = publisher::connect(self.node, name, &self.own).await?;
        let missing = publisher::missing_publications(&mut *source, &self.own.publications).await?;
        let list = Vec::from_iter(missing.iter().map(|name| in_quotes(name))).join(", ");
        match missing.len() {
            0 => {}
            1 => notify(
                self.statement,
                Severity::Warning,
                SqlState::UNDEFINED_OBJECT,
                format!("publication {list} does not exist on the publisher"),
            ),
            _ => notify(
                self.statement,
                Severity::Warning,
                SqlState::UNDEFINED_OBJECT,
                format!("publications {list} do not exist on the publisher"),
            ),
        }
        let mut tables = BTreeSet::new();
        for (schema, name) in publisher::tables(&mut *source, &self.own.publications)
            .await?
            .into_keys()
        {
            let oid = catalog
                .schema_named(&schema)
                .and_then(|own| catalog.relation_in(own, &name));
            let oid = oid.ok_or_else(|| {
                pontoon_catalog::names::missing(catalog, "relation", Some(&schema), &name)
            })?;
            if catalog
                .tables
                .get(&oid)
                .is_none_or(|own| own.kind != RelationKind::Table || own.view.is_some())
            {
                let message = format!(
                    "cannot use relation \"{schema}.{name}\" as logical replication target"
                );
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            tables.insert(oid);
        }
        let [database, subscription] = self.oids();
        for known in
            state::all::<SubscribedTable>(&runner.txn.unvalidated(), &state::id_of(&self.oids()))
                .await?
        {
            if !tables.remove(&known.table) {
                known.delete(&runner.txn)?;
            }
        }
        for table in tables {
            SubscribedTable {
                database,
                subscription,
                table,
                copied_at: (!copies).then_some(0),
                is_ready: !copies,
            }
            .put(&runner.txn)?;
        }
        self.own.refreshes += 1;
        Ok(())
    }

    async fn alter_publications(
        &mut self,
        how: ListChange,
        names: &[String],
        given: &[StorageOption],
    ) -> Result<(), SqlError> {
        let (parameters, subscription) = (
            Parameters::new(given, &["copy_data", "refresh"])?,
            self.statement.object.1,
        );
        check_distinct(names)?;
        let invalid = |message: String| SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message);
        let publications = &mut self.own.publications;
        match (
            how,
            names
                .iter()
                .find(|name| publications.contains(name) == (how == ListChange::Add)),
        ) {
            (ListChange::Set, _) => *publications = names.to_vec(),
            (ListChange::Add, None) => publications.extend_from_slice(names),
            (ListChange::Drop, None) => publications.retain(|name| !names.contains(name)),
            (ListChange::Add, Some(name)) => {
                let message =
                    format!("publication \"{name}\" is already in subscription \"{subscription}\"");
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            (ListChange::Drop, Some(name)) => {
                return Err(invalid(format!(
                    "publication \"{name}\" is not in subscription \"{subscription}\""
                )));
            }
        }
        if publications.is_empty() {
            return Err(invalid(
                "cannot drop all the publications from a subscription".to_owned(),
            ));
        }
        if parameters.flag("refresh")? == Some(false) {
            return Ok(());
        }
        if self.own.job.is_none() {
            return Err(not_ready(
                "ALTER SUBSCRIPTION with refresh is not allowed for disabled subscriptions",
            )
            .with_hint("Use ALTER SUBSCRIPTION ... WITH (refresh = false)."));
        }
        refuse_block(self.statement, "ALTER SUBSCRIPTION with refresh")?;
        self.refresh(parameters.flag("copy_data")? != Some(false))
            .await
    }

    async fn skip(&mut self, given: &[StorageOption]) -> Result<(), SqlError> {
        let SubscriptionStatement {
            runner, catalog, ..
        } = self.statement;
        let lsn = Parameters::new(given, &["lsn"])?.lsn()?;
        if !runner.rights(catalog).is_superuser() {
            return Err(denied("must be superuser to skip transaction"));
        }
        let progress = origins::progress(&runner.txn.unvalidated(), &self.own.origin).await?;
        if lsn > 0 && lsn < progress {
            let message = format!(
                "skip WAL location (LSN {}) must be greater than origin LSN {}",
                Lsn(lsn),
                Lsn(progress)
            );
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        self.own.skip_lsn = lsn;
        Ok(())
    }

    /// Deletes the rows that the worker writes. That has stopped, so they cause no conflict.
    async fn drop_rows(&self) -> Result<(), SqlError> {
        let (runner, id) = (self.statement.runner, state::id_of(&self.oids()));
        let reader = runner.shared.engine.begin_reading().await?;
        let tables = state::all::<SubscribedTable>(&reader, &id).await?;
        let keys = tables
            .iter()
            .map(|table| SubscribedTable::key_of(&table.id()));
        let keys = keys
            .chain([SubscriptionErrors::key_of(&id)])
            .chain(origins::keys(&self.own.origin));
        let mut deletions =
            keys.map(|key| runner.txn.write_as_of(key, None, reader.read_timestamp()));
        Ok(deletions.try_for_each(std::convert::identity)?)
    }
}

pub(crate) async fn change_subscription(
    node: &Replication,
    statement: SubscriptionStatement<'_>,
) -> Result<Option<Subscription>, SqlError> {
    let (oid, name) = statement.object;
    let own = match statement.action {
        Some(SubscriptionAction::Create {
            connection,
            publications,
            ..
        }) => Subscription {
            connection: connection.0.clone(),
            publications: publications.clone(),
            slot: Some(name.to_owned()),
            origin: format!("pg_{}", oid.0),
            job: None,
            is_binary: false,
            is_streaming: false,
            disables_on_error: false,
            synchronous_commit: "off".to_owned(),
            skip_lsn: 0,
            refreshes: 0,
        },
        _ => {
            let stored = statement
                .catalog
                .replication
                .get(&oid)
                .and_then(|own| own.as_subscription());
            stored
                .cloned()
                .ok_or_else(|| SqlError::internal("a subscription is gone"))?
        }
    };
    let mut alteration = Alteration {
        node,
        statement,
        own,
    };
    match statement.action {
        None => {
            if alteration.own.slot.is_some() {
                refuse_block(statement, "DROP SUBSCRIPTION")?;
            }
            return Ok(None);
        }
        Some(SubscriptionAction::Create { parameters, .. }) => {
            alteration.create(parameters).await?
        }
        Some(SubscriptionAction::SetConnection(connection)) => {
            if !statement.runner.rights(statement.catalog).is_superuser() {
                return Err(denied(
                    "must be superuser to change the connection of a subscription",
                ));
            }
            node.connector.shown(&connection.0)?;
            alteration.own.connection.clone_from(&connection.0);
        }
        Some(SubscriptionAction::AlterPublications(how, names, given)) => {
            alteration.alter_publications(*how, names, given).await?
        }
        Some(SubscriptionAction::Refresh(given)) => {
            if alteration.own.job.is_none() {
                return Err(not_ready(
                    "ALTER SUBSCRIPTION ... REFRESH is not allowed for disabled subscriptions",
                ));
            }
            let copies = Parameters::new(given, &["copy_data"])?.flag("copy_data")? != Some(false);
            refuse_block(statement, "ALTER SUBSCRIPTION ... REFRESH")?;
            alteration.refresh(copies).await?;
        }
        Some(SubscriptionAction::Enable(is_enabled)) => alteration.enable(*is_enabled).await?,
        Some(SubscriptionAction::Set(given)) => {
            Parameters::new(given, &STORED)?.store(&mut alteration.own)?;
            if alteration.own.job.is_some() && alteration.own.slot.is_none() {
                return Err(not_ready(
                    "cannot set slot_name = NONE for enabled subscription",
                ));
            }
        }
        Some(SubscriptionAction::Skip(given)) => alteration.skip(given).await?,
    }
    Ok(Some(alteration.own))
}

async fn create_slot(
    node: &Replication,
    (name, slot): (&str, &str),
    own: &Subscription,
) -> Result<(), SqlError> {
    let mut source = publisher::connect(node, name, own).await?;
    let command = format!(
        "CREATE_REPLICATION_SLOT {} LOGICAL pgoutput (SNAPSHOT 'nothing')",
        in_quotes(slot)
    );
    let created = source.query(&command).await.map(drop);
    created.map_err(|error| failed(&format!("create replication slot \"{slot}\""), &error))
}

async fn drop_slot(
    node: &Replication,
    subscription: (Oid, Oid),
    (name, slot): (&str, &str),
    own: &Subscription,
) -> Result<(), SqlError> {
    let mut source = node.connector.connect(&own.connection, name).await.map_err(|error| {
        failed(&format!("connect to publisher when attempting to drop replication slot \"{slot}\""), &error).with_hint(
            "Use ALTER SUBSCRIPTION ... DISABLE to disable the subscription, and then use ALTER SUBSCRIPTION ... SET \
             (slot_name = NONE) to disassociate it from the slot.",
        )
    })?;
    let withdraw = async || {
        node.ask_all::<bool>(&Question::Withdraw(subscription))
            .await
    };
    withdraw().await;
    let command = format!("DROP_REPLICATION_SLOT {} WAIT", in_quotes(slot));
    let mut dropping = source.query(&command);
    loop {
        match tokio::time::timeout(WITHDRAWAL_INTERVAL, &mut dropping).await {
            Ok(dropped) => {
                return dropped.map(drop).map_err(|error| {
                    failed(
                        &format!("drop replication slot \"{slot}\" on publisher"),
                        &error,
                    )
                });
            }
            Err(_) => drop(withdraw().await),
        }
    }
}

pub(crate) async fn change_slot(
    node: &Replication,
    statement: SubscriptionStatement<'_>,
    desc: &ReplicationDesc,
) -> Result<(), SqlError> {
    let Some(own) = desc.as_subscription() else {
        return Ok(());
    };
    let drop_rows = async || {
        Alteration {
            node,
            statement,
            own: own.clone(),
        }
        .drop_rows()
        .await
    };
    let Some(slot) = own.slot.as_deref() else {
        return if statement.action.is_none() {
            drop_rows().await
        } else {
            Ok(())
        };
    };
    let shared = &statement.runner.shared;
    let verb = match statement.action {
        Some(SubscriptionAction::Create { parameters, .. })
            if Parameters::new(parameters, &[STORED, OF_CREATE].concat())?
                .if_connected("create_slot")? =>
        {
            let creating = Box::pin(create_slot(node, (&desc.name, slot), own));
            shared
                .once_per_statement(format!("create {}", desc.name), creating)
                .await?;
            "created"
        }
        Some(_) => return Ok(()),
        None => {
            let subscription = (statement.catalog.database, desc.oid);
            let dropping = Box::pin(drop_slot(node, subscription, (&desc.name, slot), own));
            shared
                .once_per_statement(format!("drop {}", desc.name), dropping)
                .await?;
            drop_rows().await.map(|()| "dropped")?
        }
    };
    notify(
        statement,
        Severity::Notice,
        SqlState::SUCCESSFUL_COMPLETION,
        format!("{verb} replication slot \"{slot}\" on publisher"),
    );
    Ok(())
}
