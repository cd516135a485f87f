//! [`Accounts`]: the roles as a front end sees them that checks a password once and then admits many requests, as
//! the console does.
//!
//! Unlike [`Engine::login`], it never trusts a client for its address, and it works from the node's cached roles
//! when there is no majority.

use std::time::Duration;

use futures::future::BoxFuture;
use pontoon_base::error::SqlError;
use pontoon_catalog::access::host_rules::LoginRequest;
use pontoon_catalog::access::verifier::Verifier;
use pontoon_catalog::database::POSTGRES_DATABASE;
use pontoon_catalog::store::cache::SharedObjects;
use pontoon_engine::node::Engine;
use pontoon_types::Oid;
use pontoon_types::acl::POSTGRES_ROLE;
use tokio::time::timeout;

use super::login::{
    Login, LoginFlags, check_connectable, current_shared_objects, has_expired_password, login_role,
    refused, verifier_of,
};

/// One snapshot of the roles and databases.
pub struct Accounts {
    objects: SharedObjects,
    /// False if they come from the node's cache, and so may be out of date.
    pub is_current: bool,
}

/// A role that may log in.
#[derive(Clone)]
pub struct Account {
    /// Its OID, which tells it from a later role of the same name.
    pub role: Oid,
    /// It is a superuser.
    pub is_superuser: bool,
    /// It has the privileges of `pg_monitor`.
    pub is_monitor: bool,
    /// Its stored password, unless that has expired. It differs after each change.
    pub password: Option<String>,
}

/// Tells the server who may log in.
pub trait AccountSource {
    /// The current accounts, or the cached ones if the cluster does not answer within `wait_max`.
    fn accounts(&self, wait_max: Duration) -> BoxFuture<'_, Accounts>;

    /// Completes when a catalog has changed since the last call, after which the cached accounts may be old.
    fn catalog_change(&self) -> impl Future<Output = ()>;
}

impl AccountSource for Engine {
    fn accounts(&self, wait_max: Duration) -> BoxFuture<'_, Accounts> {
        Box::pin(async move {
            let current = timeout(wait_max, current_shared_objects(self)).await;
            let current = current.ok().and_then(Result::ok);
            Accounts {
                is_current: current.is_some(),
                objects: current.unwrap_or_else(|| self.catalogs.latest_shared()),
            }
        })
    }

    async fn catalog_change(&self) {
        self.catalog_changed.notified().await;
    }
}

impl Accounts {
    /// The name of the role that the cluster has created as `postgres`.
    pub fn first_superuser(&self) -> Option<&str> {
        let role = self.objects.roles.get(POSTGRES_ROLE);
        role.map(|role| role.name.as_str())
    }

    /// What checks the password of `user`. It accepts none if the role has no valid one, or does not exist.
    pub fn verifier(&self, user: &str) -> Verifier {
        verifier_of(&self.objects.roles, user)
    }

    /// Checks that the host rules admit a client that has a password and no certificate.
    ///
    /// # Errors
    /// `28000`.
    pub fn check_host_rules(
        &self,
        request: &LoginRequest<'_>,
        flags: LoginFlags,
    ) -> Result<(), SqlError> {
        match Login::under_rules(self.objects.clone(), request, flags)?.certificate {
            None => Ok(()),
            Some(_) => Err(refused(
                "connection requires a valid client certificate".to_owned(),
            )),
        }
    }

    /// The account of `user`.
    ///
    /// # Errors
    /// `28000` if the role does not exist or may not log in.
    pub fn account(&self, user: &str) -> Result<Account, SqlError> {
        let role = login_role(&self.objects.roles, user)?;
        let catalog = self.objects.clone().snapshot(POSTGRES_DATABASE);
        Ok(Account {
            role: role.oid,
            is_superuser: role.is_superuser,
            is_monitor: catalog.rights(role.oid).is_monitor(),
            password: role
                .password
                .clone()
                .filter(|_| !has_expired_password(role)),
        })
    }

    /// The databases that `user` may connect to, in the order of their creation.
    pub fn databases(&self, user: &str) -> Vec<String> {
        let Ok(role) = self.objects.roles.named(user) else {
            return Vec::new();
        };
        let all = self.objects.databases.0.values();
        let open = all.filter(|database| {
            check_connectable(&self.objects.clone().snapshot(database.oid), role, database).is_ok()
        });
        open.map(|database| database.name.clone()).collect()
    }

    /// What [`super::SessionSource::open_session`] needs for a client that has proved to be `user`.
    pub fn into_login(self, user: &str) -> Login {
        Login::trusted(self.objects, user)
    }
}
