//! The routes that begin, describe and end a login.
//!
//! A client proves a role's password or presents a one-time link. A host rule can refuse it, but never waives the proof.

use std::sync::Arc;
use std::time::Instant;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use pontoon_sql::SqlState;
use pontoon_sql::session::{Account, Accounts};
use serde::Deserialize;
use serde_json::{Value, json};

use super::caller::{Caller, ROLES_WAIT, default_database};
use super::error::{ApiError, ApiResult, JsonBody, read_body};
use super::folder::LinkRole;
use super::state::Console;
use super::tokens::{Credential, Grant, TOKEN_LIFETIME_MS};
use crate::admin::HttpClient;
use crate::history::now_ms;

const BODY_BYTES_MAX: usize = 8 << 10;
const USE_A_LINK: &str = "On the machine of this node, `pontoon console --data-dir DIR` prints a link that needs no password.";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoginBody {
    role: Option<String>,
    password: Option<String>,
    database: Option<String>,
    link: Option<String>,
}

fn wrong(message: String) -> ApiError {
    ApiError::new(
        StatusCode::UNAUTHORIZED,
        SqlState::INVALID_PASSWORD,
        message,
    )
    .with_hint(USE_A_LINK)
}

pub(super) async fn log_in(
    State(console): State<Arc<Console>>,
    Extension(client): Extension<HttpClient>,
    request: Request,
) -> ApiResult {
    let body: LoginBody = read_body(request, BODY_BYTES_MAX).await?;
    let database = body.database.filter(|name| !name.is_empty());
    let accounts = console.accounts(ROLES_WAIT).await;
    let known = || {
        accounts
            .as_ref()
            .ok_or_else(|| console.starting().with_hint(USE_A_LINK))
    };
    let credential = match (body.link, body.role, body.password) {
        (Some(link), None, None) => match console.folder.redeem(&link) {
            None => return Err(wrong("the link has been used or has expired".to_owned())),
            Some(LinkRole::FirstSuperuser) => Credential::Operator {
                first_seen: Arc::default(),
            },
            Some(LinkRole::Named(name)) => {
                let Account {
                    role,
                    password: verifier,
                    ..
                } = account(known()?, &name)?;
                Credential::Link {
                    name,
                    role,
                    verifier,
                }
            }
        },
        (None, Some(name), Some(password)) => {
            let accounts = known()?;
            let connectable = accounts.databases(&name);
            let database = database
                .as_deref()
                .unwrap_or(default_database(&connectable));
            console.check_host_rules(accounts, &client, (&name, database))?;
            console
                .check_password(accounts, &client, &name, password)
                .await?;
            let Account {
                role,
                password: verifier,
                ..
            } = account(accounts, &name)?;
            Credential::Password {
                name,
                role,
                verifier,
            }
        }
        _ => {
            return Err(ApiError::malformed(
                StatusCode::BAD_REQUEST,
                "give role and password, or link",
            ));
        }
    };
    let grant = Grant {
        credential,
        database,
        expires_at_ms: now_ms() + TOKEN_LIFETIME_MS,
    };
    let mut caller = Caller::new(&console, (String::new(), grant), client, accounts)?;
    if let Some(name) = caller
        .grant
        .database
        .as_ref()
        .filter(|name| !caller.databases().contains(name))
    {
        return Err(ApiError::denied(format!(
            "database \"{name}\" does not exist, or the role may not connect to it"
        )));
    }
    caller.token = console.tokens.issue(caller.grant.clone());
    tracing::info!(client = %caller.client.address, "{:?} has logged in to the console", caller.name);
    let mut session = describe(&console, &caller);
    if let Some(fields) = session.as_object_mut() {
        fields.insert("token".to_owned(), caller.token.into());
    }
    Ok(JsonBody::of(&session))
}

fn account(accounts: &Accounts, name: &str) -> Result<Account, ApiError> {
    accounts
        .account(name)
        .map_err(|error| ApiError::of_sql(StatusCode::UNAUTHORIZED, &error))
}

impl Console {
    async fn check_password(
        &self,
        accounts: &Accounts,
        client: &HttpClient,
        name: &str,
        password: String,
    ) -> Result<(), ApiError> {
        if !self.attempts.begin(client.address.ip(), Instant::now()) {
            return Err(
                ApiError::too_many("too many failed logins from this address")
                    .with_hint("Try again in a minute."),
            );
        }
        let verifier = accounts.verifier(name);
        let checking = tokio::task::spawn_blocking(move || verifier.accepts(&password));
        if !checking.await.unwrap_or(false) {
            let message = format!("password authentication failed for user \"{name}\"");
            tracing::info!(client = %client.address, "{}", message.replace(char::is_control, "?"));
            return Err(wrong(message));
        }
        self.attempts.succeed(client.address.ip());
        Ok(())
    }
}

fn describe(console: &Console, caller: &Caller) -> Value {
    json!({
        "role": caller.name,
        "is_superuser": caller.is_superuser,
        "is_monitor": caller.is_monitor,
        "database": caller.database(),
        "databases": caller.databases(),
        "node": console.phase().monitor().map(|monitor| monitor.db().node().id().0),
        "version": crate::VERSION,
        "is_demo": console.demo.get().is_some(),
        "expires_at": caller.grant.expires_at_ms,
    })
}

pub(super) async fn session(State(console): State<Arc<Console>>, caller: Caller) -> JsonBody {
    JsonBody::of(&describe(&console, &caller))
}

pub(super) async fn log_out(State(console): State<Arc<Console>>, caller: Caller) -> JsonBody {
    console.tokens.revoke(&caller.token);
    JsonBody::of(&json!({}))
}
