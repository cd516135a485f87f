//! [`Client`]: a [`Connection`] for a thread outside any runtime.

use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::{Builder, Runtime};

use crate::connect::ConnectError;
use crate::connection::Connection;
use crate::error::{ServerError, WireError};
use crate::messages::{Column, Outcome};
use crate::parameters::{Address, ConnectionParameters};

/// One open session. Its methods are those of [`Connection`]; a dead session must be replaced.
pub struct Client {
    connection: Connection,
    runtime: Runtime,
    /// How long each request may take.
    wait_max: Option<Duration>,
}

impl Client {
    /// Opens a session whose statements have no time limit.
    pub fn open(parameters: &ConnectionParameters) -> Result<Self, ConnectError> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| format!("cannot wait for a socket: {error}"))?;
        let connection = runtime.block_on(Connection::open(parameters, &[]))?;
        Ok(Self {
            connection,
            runtime,
            wait_max: None,
        })
    }

    /// Opens a session whose requests have the time limit of `address`. The `PG*` variables give the rest.
    pub fn connect(address: &Address) -> Result<Self, WireError> {
        let mut parameters = ConnectionParameters::of_address(address);
        parameters.add_environment();
        parameters.allow_every_method();
        let client = Self::open(&parameters).map_err(WireError::from)?;
        Ok(Self {
            wait_max: Some(address.wait_max),
            ..client
        })
    }

    /// Whether the session can no longer be used.
    pub fn is_dead(&self) -> bool {
        self.connection.is_dead
    }

    /// Sets how long each further request may take.
    pub fn set_wait_max(&mut self, wait_max: Duration) {
        self.wait_max = Some(wait_max);
    }

    /// Passes each further notice to `report` as it arrives; by default, notices are dropped.
    pub fn on_notice(&mut self, report: fn(&ServerError)) {
        self.connection.on_notice = Some(report);
    }

    fn run<T>(
        &mut self,
        request: impl AsyncFnOnce(&mut Connection) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let request = request(&mut self.connection);
        let Some(wait_max) = self.wait_max else {
            return self.runtime.block_on(request);
        };
        let answer = self
            .runtime
            .block_on(async { tokio::time::timeout(wait_max, request).await });
        self.connection.is_dead |= answer.is_err();
        answer.unwrap_or(Err(WireError::Timeout(wait_max.as_millis())))
    }

    /// See [`Connection::query_all`].
    pub fn query_all(&mut self, sql: &str) -> Result<Vec<Outcome>, WireError> {
        self.run(async |connection| connection.query_all(sql).await)
    }

    /// The last outcome of a string of statements.
    pub fn query(&mut self, sql: &str) -> Result<Outcome, WireError> {
        Ok(self.query_all(sql)?.pop().unwrap_or_default())
    }

    /// The first value of that.
    pub fn scalar(&mut self, sql: &str) -> Result<Option<String>, WireError> {
        self.query(sql).map(Outcome::into_scalar)
    }

    /// See [`Connection::extended`].
    pub fn extended(
        &mut self,
        sql: &str,
        parameters: &[Option<&str>],
    ) -> Result<Outcome, WireError> {
        self.run(async |connection| connection.extended(sql, parameters).await)
    }

    /// See [`Connection::describe`].
    pub fn describe(&mut self, sql: &str) -> Result<Vec<Column>, WireError> {
        self.run(async |connection| connection.describe(sql).await)
    }

    /// See [`Connection::begin_copy`].
    pub fn begin_copy(&mut self, sql: &str) -> Result<(), WireError> {
        self.run(async |connection| connection.begin_copy(sql).await)
    }

    /// See [`Connection::write_copy`].
    pub fn write_copy(&mut self, data: &[u8]) -> Result<(), WireError> {
        self.run(async |connection| connection.write_copy(Bytes::copy_from_slice(data)).await)
    }

    /// See [`Connection::end_copy`].
    pub fn end_copy(&mut self) -> Result<Outcome, WireError> {
        self.run(async |connection| connection.end_copy().await)
    }

    /// See [`Connection::read_copy`].
    pub fn read_copy(&mut self) -> Result<Option<Bytes>, WireError> {
        self.run(async |connection| connection.read_copy().await)
    }
}
