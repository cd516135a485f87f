//! Errors of a server and of the connection to it.

use std::collections::BTreeMap;
use std::{fmt, io};

use pgwire::error::PgWireError;

/// One ErrorResponse or NoticeResponse, as the server sent it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServerError {
    /// `ERROR`, `FATAL` or `PANIC`; in a notice, `WARNING` or less.
    pub severity: String,
    /// The SQLSTATE, five characters.
    pub code: String,
    /// The primary message.
    pub message: String,
    /// The detail line, if any.
    pub detail: Option<String>,
    /// The hint line, if any.
    pub hint: Option<String>,
    /// The 1-based character position in the statement, if any.
    pub position: Option<String>,
    /// Where the error arose, the innermost place first, such as a line of COPY data.
    pub context: Option<String>,
}

impl ServerError {
    /// From the fields of an ErrorResponse or a NoticeResponse.
    pub fn of_fields(fields: Vec<(u8, String)>) -> Self {
        let mut fields = BTreeMap::from_iter(fields);
        let mut take = |kind: u8| fields.remove(&kind);
        let localized = take(b'S');
        Self {
            severity: take(b'V').or(localized).unwrap_or_default(),
            code: take(b'C').unwrap_or_default(),
            message: take(b'M').unwrap_or_default(),
            detail: take(b'D'),
            hint: take(b'H'),
            position: take(b'P'),
            context: take(b'W'),
        }
    }

    /// The message, with its detail and hint on further lines.
    pub fn explain(&self) -> String {
        let lines = [
            Some(&self.message),
            self.detail.as_ref(),
            self.hint.as_ref(),
        ];
        Vec::from_iter(lines.into_iter().flatten().map(String::as_str)).join("\n")
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.severity, self.code, self.message)
    }
}

/// Why a request got no ordinary answer.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The server answered with an error; the connection may still be usable.
    #[error("{0}")]
    Server(Box<ServerError>),
    /// No answer within the client's deadline.
    #[error("no answer within {0} ms")]
    Timeout(u128),
    /// The server closed the connection in the middle of an exchange.
    #[error("the server closed the connection")]
    Closed,
    /// The socket failed.
    #[error("socket: {0}")]
    Io(io::Error),
    /// The server violated the protocol.
    #[error("protocol violation by the server: {0}")]
    Protocol(String),
}

impl WireError {
    /// The text for a user.
    pub fn explain(&self) -> String {
        match self {
            Self::Server(error) => error.explain(),
            Self::Io(error) => error.to_string(),
            other => other.to_string(),
        }
    }

    /// The SQLSTATE, when the server sent one.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Server(error) => Some(&error.code),
            Self::Timeout(_) | Self::Closed | Self::Io(_) | Self::Protocol(_) => None,
        }
    }
}

impl From<PgWireError> for WireError {
    fn from(error: PgWireError) -> Self {
        Self::Protocol(error.to_string())
    }
}

impl From<io::Error> for WireError {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof, WriteZero};
        match error.kind() {
            BrokenPipe | ConnectionReset | UnexpectedEof | WriteZero => Self::Closed,
            _ => Self::Io(error),
        }
    }
}

impl From<ServerError> for WireError {
    fn from(error: ServerError) -> Self {
        Self::Server(Box::new(error))
    }
}
