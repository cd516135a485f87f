//! CREATE, ALTER, COMMENT ON and DROP for publications and subscriptions. The node's
//! [`ReplicationHost`](pontoon_engine::replication::ReplicationHost) does what needs a publisher.

use std::sync::Arc;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_base::privileges::Privileges;
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::securable::Securable;
use pontoon_catalog::replication::desc::{ReplicationDefinition, ReplicationDesc};
use pontoon_engine::replication::SubscriptionStatement;
use pontoon_parse::ddl::publication::{ReplicationAction, ReplicationChange, ReplicationEnd};
use pontoon_parse::ddl::subscription::SubscriptionAction;
use pontoon_types::Oid;

use crate::execute::{Ddl, DdlResult};

impl Ddl {
    pub(crate) async fn run_replication(
        mut self,
        change: &ReplicationChange,
    ) -> Result<DdlResult, SqlError> {
        let (runner, is_in_block) = (self.runner.clone(), self.is_in_block);
        let catalog = self.change.snapshot_so_far();
        let subscription = self.change_replication(change).await?;
        let done = self.finish(change.tag().into(), runner.blocking()).await?;
        if let Some(desc) = subscription {
            let statement = SubscriptionStatement {
                runner: &runner,
                catalog: &catalog,
                object: (desc.oid, &desc.name),
                action: match &change.action {
                    ReplicationAction::Subscribe(action) => Some(action),
                    _ => None,
                },
                is_in_block,
            };
            runner
                .shared
                .engine
                .replication()?
                .change_slot(statement, &desc)
                .await?;
        }
        Ok(done)
    }

    /// Returns the subscription whose slot the statement may have to create or drop.
    async fn change_replication(
        &mut self,
        change: &ReplicationChange,
    ) -> Result<Option<Arc<ReplicationDesc>>, SqlError> {
        let ReplicationChange { end, name, action } = change;
        let named = |ddl: &Self| ddl.own_replication(*end, name);
        match action {
            ReplicationAction::Drop { if_exists, others } => {
                let mut dropped = None;
                for name in [name].into_iter().chain(others) {
                    dropped = self.drop_replication(*end, name, *if_exists).await?;
                }
                return Ok(dropped.filter(|_| *end == ReplicationEnd::Subscription));
            }
            ReplicationAction::Subscribe(action) => {
                return self.subscribe(name, action).await.map(Some);
            }
            ReplicationAction::CreatePublication(list, parameters) => {
                self.engine().require_change_stream()?;
                self.create_publication(name, list.as_ref(), parameters)
                    .await?;
            }
            ReplicationAction::AlterPublished(how, list) => {
                self.alter_published(named(self)?, *how, list).await?;
            }
            ReplicationAction::SetPublication(parameters) => {
                self.set_publication(named(self)?, parameters)?;
            }
            ReplicationAction::Rename(new) => {
                let (old, name) = (named(self)?, new.clone());
                if *end == ReplicationEnd::Publication {
                    self.rights().check_database(Privileges::CREATE)?;
                    self.raise_generation()?;
                }
                self.check_no_replication(*end, new)?;
                self.change.put(ReplicationDesc { name, ..old })?;
            }
            ReplicationAction::SetOwner(role) => {
                self.change_owner(Securable::Replication(named(self)?.into()), role)?;
            }
            ReplicationAction::Comment(text) => {
                let (old, comment) = (named(self)?, text.clone().filter(|own| !own.is_empty()));
                self.change.put(ReplicationDesc { comment, ..old })?;
            }
        }
        Ok(None)
    }

    fn own_replication(
        &self,
        end: ReplicationEnd,
        name: &str,
    ) -> Result<ReplicationDesc, SqlError> {
        let found = self.catalog().replication_named(end, name)?;
        self.rights()
            .check_owner(&Securable::Replication(Arc::clone(found)))?;
        Ok(ReplicationDesc::clone(found))
    }

    pub(super) fn check_no_replication(
        &self,
        end: ReplicationEnd,
        name: &str,
    ) -> Result<(), SqlError> {
        if self.catalog().replication_named(end, name).is_err() {
            return Ok(());
        }
        let message = format!("{} \"{name}\" already exists", end.name());
        Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message))
    }

    /// Fails unless a role may own a publication or a subscription.
    pub(crate) fn check_replication_owner(
        &self,
        desc: &ReplicationDesc,
        owner: Oid,
    ) -> Result<(), SqlError> {
        let (rights, of_owner) = (self.rights(), self.catalog().rights(owner));
        let what = match desc.as_publication() {
            None => "a subscription",
            Some(_) if rights.is_superuser() => return Ok(()),
            Some(own) if own.has_all_tables => "a FOR ALL TABLES publication",
            Some(own) if !own.schemas.is_empty() => "a FOR TABLES IN SCHEMA publication",
            Some(_) => return of_owner.check_database(Privileges::CREATE),
        };
        if of_owner.is_superuser() {
            return Ok(());
        }
        let (kind, name) = (desc.end().name(), &desc.name);
        Err(denied(format!(
            "permission denied to change owner of {kind} \"{name}\""
        ))
        .with_hint(format!("The owner of {what} must be a superuser.")))
    }

    async fn drop_replication(
        &mut self,
        end: ReplicationEnd,
        name: &str,
        if_exists: bool,
    ) -> Result<Option<Arc<ReplicationDesc>>, SqlError> {
        let old = match self.own_replication(end, name) {
            Err(error) if if_exists && error.state == SqlState::UNDEFINED_OBJECT => {
                let message = format!("{}, skipping", error.message);
                self.notice(SqlState::SUCCESSFUL_COMPLETION, message);
                return Ok(None);
            }
            old => old?,
        };
        match end {
            ReplicationEnd::Publication => self.drop_publication(&old)?,
            ReplicationEnd::Subscription => {
                self.ask_host((old.oid, name), None).await?;
                self.change.remove(&old)?;
            }
        }
        Ok(Some(old.into()))
    }

    async fn subscribe(
        &mut self,
        name: &str,
        action: &SubscriptionAction,
    ) -> Result<Arc<ReplicationDesc>, SqlError> {
        let end = ReplicationEnd::Subscription;
        let (oid, owner, comment) = match action {
            SubscriptionAction::Create { .. } => {
                if !self.rights().is_superuser() {
                    return Err(denied("must be superuser to create subscriptions"));
                }
                self.engine().require_change_stream()?;
                self.check_no_replication(end, name)?;
                (self.new_oid().await?, self.user(), None)
            }
            _ => {
                let old = self.own_replication(end, name)?;
                (old.oid, old.owner, old.comment)
            }
        };
        let definition = self.ask_host((oid, name), Some(action)).await?;
        self.change.put(ReplicationDesc {
            oid,
            name: name.to_owned(),
            owner,
            comment,
            definition: definition.ok_or_else(|| SqlError::internal("a subscription is gone"))?,
        })
    }

    async fn ask_host(
        &mut self,
        object: (Oid, &str),
        action: Option<&SubscriptionAction>,
    ) -> Result<Option<ReplicationDefinition>, SqlError> {
        let catalog = self.change.snapshot_so_far();
        let statement = SubscriptionStatement {
            runner: &self.runner,
            catalog: &catalog,
            object,
            action,
            is_in_block: self.is_in_block,
        };
        let changed = self
            .engine()
            .replication()?
            .change_subscription(statement)
            .await?;
        Ok(changed.map(ReplicationDefinition::Subscription))
    }
}
