//! The connections of subscriptions to their publishers.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use pontoon_client::{Connection, ConnectionParameters, WireError};
use pontoon_replication::{Connector, Source};
use pontoon_sql::{SqlError, SqlState};

/// The limit of a publisher's answer to a query of its catalog.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// A publisher that takes no feedback for this long is given up.
const SEND_TIME_MAX: Duration = Duration::from_secs(60);

/// With these, any server reads a value's text alike, and no limit of the publisher's role ends a copy.
const SETTINGS: [(&str, &str); 9] = [
    ("replication", "database"),
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("extra_float_digits", "3"),
    ("standard_conforming_strings", "on"),
    ("search_path", "pg_catalog"),
    ("statement_timeout", "0"),
    ("lock_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
];

/// Connects over TCP.
pub(crate) struct Publishers;

fn parse(connection: &str) -> Result<ConnectionParameters, SqlError> {
    let mut parameters = ConnectionParameters::default();
    let checked = parameters
        .add_string(connection)
        .and_then(|()| parameters.address());
    checked.map_err(|problem| {
        with_advice(
            SqlState::SYNTAX_ERROR,
            &format!("invalid connection string syntax: {problem}"),
        )
    })?;
    Ok(parameters)
}

/// An error whose hint is the lines of `problem` after the first.
fn with_advice(state: SqlState, problem: &str) -> SqlError {
    match problem.split_once('\n') {
        Some((first, advice)) => {
            SqlError::new(state, first.to_owned()).with_hint(advice.to_owned())
        }
        None => SqlError::new(state, problem.to_owned()),
    }
}

fn sql_error(error: WireError) -> SqlError {
    match error {
        WireError::Server(error) => {
            let state = error
                .code
                .as_bytes()
                .try_into()
                .map_or(SqlState::CONNECTION_FAILURE, SqlState);
            let mut own = SqlError::new(state, error.message);
            (own.0.detail, own.0.hint) = (error.detail, error.hint);
            own
        }
        WireError::Protocol(_) => SqlError::new(SqlState::PROTOCOL_VIOLATION, error.to_string()),
        _ => SqlError::new(SqlState::CONNECTION_FAILURE, error.explain()),
    }
}

impl Connector for Publishers {
    fn shown(&self, connection: &str) -> Result<String, SqlError> {
        Ok(parse(connection)?.shown())
    }

    fn connect<'a>(
        &'a self,
        connection: &'a str,
        application: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Source>, SqlError>> {
        Box::pin(async move {
            let mut parameters = parse(connection)?;
            parameters.add("application_name", application);
            parameters.allow_every_method();
            let opened = Connection::open(&parameters, &SETTINGS).await;
            let connection = opened
                .map_err(|error| with_advice(SqlState::CONNECTION_FAILURE, &error.message))?;
            Ok(Box::new(Publisher(connection)) as Box<dyn Source>)
        })
    }
}

struct Publisher(Connection);

impl Source for Publisher {
    fn query<'a>(
        &'a mut self,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Vec<Option<String>>>, SqlError>> {
        Box::pin(async move {
            self.0.limit_answers(ANSWER_BYTES_MAX);
            let mut outcomes = self.0.query_all(sql).await.map_err(sql_error)?;
            Ok(outcomes.pop().unwrap_or_default().rows)
        })
    }

    fn begin_copy<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<(), SqlError>> {
        // A row may be as long as a message can be.
        self.0.limit_answers(usize::MAX);
        Box::pin(async move { self.0.begin_copy(sql).await.map_err(sql_error) })
    }

    fn receive(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, SqlError>> {
        Box::pin(async move { self.0.read_copy().await.map_err(sql_error) })
    }

    fn send(&mut self, message: Bytes) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let sent = tokio::time::timeout(SEND_TIME_MAX, self.0.write_copy(message)).await;
            sent.unwrap_or(Err(WireError::Timeout(SEND_TIME_MAX.as_millis())))
                .map_err(sql_error)
        })
    }
}
