//! The route that runs SQL. Each request has a session of its own, so an open page holds no lock between requests.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use bytes::BytesMut;
use parking_lot::Mutex;
use pontoon_client::messages;
use pontoon_sql::engine::SessionStart;
use pontoon_sql::types::context::backend::Endpoints;
use serde::Deserialize;

use super::answer;
use super::caller::Caller;
use super::error::{ApiError, ApiResult, JsonBody, read_body};
use super::state::Console;
use crate::pgwire::listener::SqlListener;

const BODY_BYTES_MAX: usize = 1 << 20;
const ROWS_DEFAULT: u32 = 1_000;
const ROWS_MAX: u32 = 100_000;
/// Requests that run at once: of one role, of all roles, and further ones of superusers. Together they take half
/// of the port's connections.
const ROLE_REQUESTS_MAX: usize = 8;
const REQUESTS_MAX: usize = 12;
const RESERVED_REQUESTS: usize = 4;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SqlBody {
    sql: String,
    database: Option<String>,
    parameters: Option<Vec<Option<String>>>,
    rows_max: Option<u32>,
    timeout_ms: Option<u32>,
}

/// The role of each request that runs.
#[derive(Default)]
pub(super) struct RunningRequests(Mutex<Vec<String>>);

/// Counts a request until it is dropped.
struct RunningRequest<'a>(&'a RunningRequests, String);

impl RunningRequests {
    fn admit(&self, caller: &Caller) -> Result<RunningRequest<'_>, ApiError> {
        let mut roles = self.0.lock();
        let all_max = REQUESTS_MAX
            + if caller.is_superuser {
                RESERVED_REQUESTS
            } else {
                0
            };
        if roles.len() >= all_max
            || roles.iter().filter(|role| **role == caller.name).count() >= ROLE_REQUESTS_MAX
        {
            return Err(ApiError::too_many(
                "too many statements of the console are running",
            ));
        }
        roles.push(caller.name.clone());
        Ok(RunningRequest(self, caller.name.clone()))
    }
}

impl Drop for RunningRequest<'_> {
    fn drop(&mut self) {
        let mut roles = self.0.0.lock();
        if let Some(at) = roles.iter().position(|role| *role == self.1) {
            roles.swap_remove(at);
        }
    }
}

impl SqlBody {
    /// The frontend messages that run it, for results of at most `rows_sent`.
    fn messages(&self, rows_sent: u32) -> Result<BytesMut, ApiError> {
        let invalid = |message: String| Err(ApiError::malformed(StatusCode::BAD_REQUEST, message));
        if self.rows_max.is_some_and(|rows| rows > ROWS_MAX) {
            return invalid(format!("rows_max must be at most {ROWS_MAX}"));
        }
        if self.sql.contains('\0') {
            return invalid("sql must not contain the character U+0000".to_owned());
        }
        let request = match &self.parameters {
            None => messages::query(&self.sql),
            Some(parameters) => {
                let parameters = Vec::from_iter(parameters.iter().map(Option::as_deref));
                messages::extended(&self.sql, &parameters, rows_sent.cast_signed())
            }
        };
        request.or_else(|error| invalid(error.explain()))
    }
}

impl Console {
    pub(super) fn sql_listener(&self) -> Result<Arc<SqlListener>, ApiError> {
        let phase = self.phase();
        let Some(listener) = &phase.sources().ok_or_else(|| self.starting())?.sql_listener else {
            let hint = "Open the console of a node that has the query role.";
            return Err(
                ApiError::conflict("this node has only the data role, and runs no SQL")
                    .with_hint(hint),
            );
        };
        listener
            .upgrade()
            .ok_or_else(|| ApiError::unavailable("the database system is shutting down"))
    }
}

/// The variables with which a session of the console starts.
pub(super) fn session_settings(application: &str) -> Vec<(String, String)> {
    let all = [
        ("application_name", application),
        ("client_encoding", "UTF8"),
        ("DateStyle", "ISO"),
    ];
    all.map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

pub(super) async fn run(
    State(console): State<Arc<Console>>,
    caller: Caller,
    request: Request,
) -> ApiResult {
    let body: SqlBody = read_body(request, BODY_BYTES_MAX).await?;
    let rows_max = body.rows_max.unwrap_or(ROWS_DEFAULT);
    // One more row shows that the result is truncated.
    let rows_sent = rows_max.saturating_add(1);
    let (messages, listener) = (body.messages(rows_sent)?, console.sql_listener()?);
    let (_running, _hold) = (console.running.admit(&caller)?, caller.client.hold());
    let caller = caller.confirmed(&console).await?;
    let database = body.database.unwrap_or_else(|| caller.database());
    caller.check_host_rules(&console, &database)?;
    let Caller {
        name,
        client,
        accounts,
        ..
    } = caller;
    let login = accounts
        .ok_or_else(|| console.starting())?
        .into_login(&name);
    let mut settings = session_settings("pontoon console");
    settings.extend(
        body.timeout_ms
            .map(|ms| ("statement_timeout".to_owned(), ms.to_string())),
    );
    let start = SessionStart {
        user: name,
        database,
        settings,
        pid: 0,
        endpoints: Some(Endpoints {
            client: client.address,
            server: client.local_address,
        }),
        encryption: client.encryption,
    };
    let mut session = listener.connect_locally(login, start, rows_sent as usize);
    answer::await_ready(&mut session).await?;
    let answer = answer::exchange(&mut session, &messages, rows_max as usize).await;
    answer::close(session).await;
    Ok(JsonBody::of_text(answer.into_json()))
}
