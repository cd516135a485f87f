//! How a subscription reaches its publisher. The server implements these traits over sockets.

use bytes::Bytes;
use futures::future::BoxFuture;
use pontoon_base::error::SqlError;

/// Opens connections from connection strings. No error and no result of its methods has the password.
pub trait Connector: Send + Sync {
    /// A connection string as a view may show it.
    ///
    /// # Errors
    /// If it is not valid.
    fn shown(&self, connection: &str) -> Result<String, SqlError>;

    /// Opens a replication connection. Its texts are UTF-8, and its values have formats that any server reads alike.
    fn connect<'a>(
        &'a self,
        connection: &'a str,
        application: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Source>, SqlError>>;
}

/// A replication connection to a publisher. An error of that server keeps its SQLSTATE.
///
/// Cancellation: only the future of [`Self::receive`] may be dropped if the connection is used again.
pub trait Source: Send {
    /// Runs a statement or a replication command, and returns its rows as text.
    fn query<'a>(
        &'a mut self,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Vec<Option<String>>>, SqlError>>;

    /// Starts `COPY TO STDOUT` or `START_REPLICATION`.
    fn begin_copy<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<(), SqlError>>;

    /// The next message of that; `None` at its end.
    fn receive(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, SqlError>>;

    /// Sends a message within `START_REPLICATION`.
    fn send(&mut self, message: Bytes) -> BoxFuture<'_, Result<(), SqlError>>;
}
