//! [`Caller`]: the role behind the token of a request, with the rights that it has now.
//!
//! Each request checks the role again, so a drop, `NOLOGIN`, a new password or a host rule ends its tokens. Without
//! a majority the check uses the roles that the node has cached, and then allows nothing that needs the cluster.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use pontoon_sql::SqlState;
use pontoon_sql::catalog::access::host_rules::LoginRequest;
use pontoon_sql::session::{AccountSource, Accounts};

use super::error::ApiError;
use super::state::Console;
use super::tokens::{Credential, Grant};
use crate::admin::HttpClient;

/// How long a request that works without a majority waits for the current roles.
pub(super) const ROLES_WAIT: Duration = Duration::from_millis(500);
/// How long any other waits, which outlasts an election.
const MAJORITY_WAIT: Duration = Duration::from_secs(8);
/// The shortest time between two refreshes of the cached roles.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// A client that has logged in.
pub(super) struct Caller {
    pub(super) token: String,
    pub(super) grant: Grant,
    pub(super) client: HttpClient,
    pub(super) name: String,
    pub(super) is_superuser: bool,
    pub(super) is_monitor: bool,
    /// `None` if the node has not had a majority since its start.
    pub(super) accounts: Option<Accounts>,
}

fn not_logged_in(message: &str) -> ApiError {
    ApiError::new(
        StatusCode::UNAUTHORIZED,
        SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
        message,
    )
}

impl Console {
    /// The current accounts, or else the cached ones; `None` if the node has none.
    pub(super) async fn accounts(&self, wait_max: Duration) -> Option<Accounts> {
        let is_cut_off = self.monitor().ok()?.diagnosis().blocks_all_statements();
        let wait_max = if is_cut_off { Duration::ZERO } else { wait_max };
        Some(self.engine()?.accounts(wait_max).await)
    }

    /// Keeps the node's cached roles current, for logins after the loss of the majority.
    pub(super) async fn cache_accounts(&self) {
        let mut phase = self.phase.clone();
        // The sender is dropped when the node has started.
        let _ = phase
            .wait_for(|phase| phase.sources().is_some())
            .await
            .map(drop);
        while let Some(engine) = self.engine() {
            let accounts = engine.accounts(MAJORITY_WAIT);
            if self.tokens.revoke_outdated(accounts).await.is_current {
                engine.catalog_change().await;
            }
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    /// Checks that the host rules admit a client that has logged in with a password.
    pub(super) fn check_host_rules(
        &self,
        accounts: &Accounts,
        client: &HttpClient,
        (user, database): (&str, &str),
    ) -> Result<(), ApiError> {
        let request = LoginRequest {
            user,
            database,
            address: client.address.ip(),
            is_encrypted: client.encryption.is_some(),
        };
        let checked = accounts.check_host_rules(&request, self.config.login_flags);
        checked.map_err(|error| ApiError::of_sql(StatusCode::FORBIDDEN, &error))
    }
}

/// The database of a client that names none: `postgres`, unless the role may connect only to others.
pub(super) fn default_database(databases: &[String]) -> &str {
    let mut names = databases.iter().map(String::as_str);
    let other = names.clone().find(|name| *name != "template1");
    names
        .find(|name| *name == "postgres")
        .or(other)
        .unwrap_or("postgres")
}

impl Caller {
    /// Checks `grant` against `accounts`.
    pub(super) fn new(
        console: &Console,
        (token, grant): (String, Grant),
        client: HttpClient,
        accounts: Option<Accounts>,
    ) -> Result<Self, ApiError> {
        if accounts
            .as_ref()
            .is_some_and(|accounts| !grant.credential.holds(accounts))
        {
            console.tokens.revoke(&token);
            return Err(not_logged_in("the role has changed since its login"));
        }
        let (name, account) = match (&grant.credential, &accounts) {
            (Credential::Operator { .. }, _) => {
                let name = accounts.as_ref().and_then(Accounts::first_superuser);
                (name.unwrap_or("postgres").to_owned(), None)
            }
            (_, None) => return Err(console.starting()),
            (Credential::Link { name, .. } | Credential::Password { name, .. }, Some(accounts)) => {
                let account = accounts.account(name);
                let refused = |error| ApiError::of_sql(StatusCode::UNAUTHORIZED, &error);
                (name.clone(), Some(account.map_err(refused)?))
            }
        };
        let caller = Self {
            is_superuser: account.as_ref().is_none_or(|account| account.is_superuser),
            is_monitor: account.as_ref().is_none_or(|account| account.is_monitor),
            token,
            grant,
            client,
            name,
            accounts,
        };
        caller.check_host_rules(console, &caller.database())?;
        Ok(caller)
    }

    /// Checks the host rules for a database. They do not apply to a link.
    pub(super) fn check_host_rules(
        &self,
        console: &Console,
        database: &str,
    ) -> Result<(), ApiError> {
        match (&self.grant.credential, &self.accounts) {
            (Credential::Password { .. }, Some(accounts)) => {
                console.check_host_rules(accounts, &self.client, (&self.name, database))
            }
            _ => Ok(()),
        }
    }

    /// The databases that it may connect to.
    pub(super) fn databases(&self) -> Vec<String> {
        let databases = self
            .accounts
            .as_ref()
            .map(|accounts| accounts.databases(&self.name));
        databases.unwrap_or_default()
    }

    /// The database of its login.
    pub(super) fn database(&self) -> String {
        let chosen = self.grant.database.clone();
        chosen.unwrap_or_else(|| default_database(&self.databases()).to_owned())
    }

    /// The same caller with the rights that the cluster confirms now.
    pub(super) async fn confirmed(self, console: &Console) -> Result<Self, ApiError> {
        if self
            .accounts
            .as_ref()
            .is_some_and(|accounts| accounts.is_current)
        {
            return Ok(self);
        }
        match console
            .accounts(MAJORITY_WAIT)
            .await
            .filter(|accounts| accounts.is_current)
        {
            None => Err(console.no_majority()),
            accounts => Self::new(console, (self.token, self.grant), self.client, accounts),
        }
    }

    pub(super) fn check_monitor(&self) -> Result<(), ApiError> {
        let error = || {
            ApiError::denied("permission denied to view the cluster")
                .with_hint("This needs the role pg_monitor.")
        };
        self.is_monitor.then_some(()).ok_or_else(error)
    }

    pub(super) fn check_superuser(&self) -> Result<(), ApiError> {
        let error = || ApiError::denied("must be superuser to change the cluster");
        self.is_superuser.then_some(()).ok_or_else(error)
    }
}

impl FromRequestParts<Arc<Console>> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<Self, ApiError> {
        let token = parts.headers.get(AUTHORIZATION);
        let token = token.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let found = token.and_then(|token| Some((token.to_owned(), console.tokens.find(token)?)));
        let (Some(found), Some(client)) = (found, parts.extensions.get::<HttpClient>().cloned())
        else {
            return Err(not_logged_in("not logged in"));
        };
        Self::new(console, found, client, console.accounts(ROLES_WAIT).await)
    }
}
