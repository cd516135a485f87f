//! Dials a server, negotiates TLS as `sslmode` says, and logs in.

use std::io;
use std::time::Duration;

use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::startup::{SslRequest, Startup};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::connection::{Connection, unexpected};
use crate::error::WireError;
use crate::messages::encoded;
use crate::parameters::{Address, ConnectionParameters, SSL_MODES};
use crate::scram::Login;
use crate::tls;

/// A statement may run for any time, so only TCP's probes detect a server that is gone.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10));
/// The longest message before the login is complete.
const LOGIN_MESSAGE_BYTES_MAX: usize = 64 << 10;
const NO_TLS: &str = "the server does not offer TLS, which sslmode demands";

/// Why there is no session.
#[derive(Debug, Default, thiserror::Error)]
#[error("{message}")]
pub struct ConnectError {
    /// The text for a user.
    pub message: String,
    /// No PostgreSQL server answers at the address.
    pub is_unreachable: bool,
    /// An attempt with the other choice of encryption may succeed.
    concerns_encryption: bool,
}

impl ConnectError {
    fn unreachable(reason: &impl ToString) -> Self {
        Self {
            is_unreachable: true,
            ..reason.to_string().into()
        }
    }
}

impl From<String> for ConnectError {
    fn from(message: String) -> Self {
        Self {
            message,
            ..Self::default()
        }
    }
}

impl From<WireError> for ConnectError {
    fn from(error: WireError) -> Self {
        // The host rules have no line for this kind of connection.
        Self {
            concerns_encryption: error.code() == Some("28000"),
            ..error.explain().into()
        }
    }
}

impl From<ConnectError> for WireError {
    fn from(error: ConnectError) -> Self {
        Self::Io(io::Error::other(error))
    }
}

impl Connection {
    /// Opens a session, with further parameters of the start-up message. They take precedence over `options`.
    pub async fn open(
        parameters: &ConnectionParameters,
        settings: &[(&str, &str)],
    ) -> Result<Self, ConnectError> {
        let address = parameters.address()?;
        let default = match parameters.value("sslrootcert") {
            Some("system") => "verify-full",
            _ => "prefer",
        };
        let mode = parameters.choice("sslmode", &SSL_MODES)?.unwrap_or(default);
        let (first, second) = match mode {
            "disable" => (None, None),
            "allow" => (None, Some(Some(mode))),
            "prefer" => (Some(mode), Some(None)),
            _ => (Some(mode), None),
        };
        let target = Target {
            parameters,
            address: &address,
            settings,
        };
        let attempts = async {
            match (target.attempt(first).await, second) {
                (Err(earlier), Some(second)) if earlier.concerns_encryption => target
                    .attempt(second)
                    .await
                    .map_err(|later| combined(earlier, later)),
                (outcome, _) => outcome,
            }
        };
        let outcome = tokio::time::timeout(address.wait_max, attempts).await;
        let late = || ConnectError::unreachable(&WireError::Timeout(address.wait_max.as_millis()));
        outcome
            .unwrap_or_else(|_| Err(late()))
            .map_err(|error| ConnectError {
                message: format!(
                    "cannot connect to {}:{}: {error}",
                    address.host, address.port
                ),
                ..error
            })
    }
}

/// The reasons of two attempts that a user needs.
fn combined(earlier: ConnectError, later: ConnectError) -> ConnectError {
    if !later.concerns_encryption || [NO_TLS, &later.message].contains(&&*earlier.message) {
        later
    } else if later.message == NO_TLS {
        earlier
    } else {
        format!("{earlier}\n{later}").into()
    }
}

struct Target<'a> {
    parameters: &'a ConnectionParameters,
    address: &'a Address,
    settings: &'a [(&'a str, &'a str)],
}

impl Target<'_> {
    /// Connects once; with TLS if there is a `tls_mode`.
    async fn attempt(&self, tls_mode: Option<&str>) -> Result<Connection, ConnectError> {
        let Address { host, port, .. } = self.address;
        let dialed = TcpStream::connect((host.as_str(), *port)).await;
        let mut socket = dialed.map_err(|error| ConnectError::unreachable(&error))?;
        let configured = SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE);
        configured
            .and_then(|()| socket.set_nodelay(true))
            .map_err(WireError::Io)?;
        let (mut connection, binding) = match tls_mode {
            Some(mode) => {
                request_tls(&mut socket).await?;
                let (stream, binding) = tls::handshake(socket, host, mode, self.parameters).await?;
                (Connection::new(Box::new(stream)), binding)
            }
            None => (Connection::new(Box::new(socket)), None),
        };
        // A failed login sends no Terminate.
        let logged_in = self
            .log_in(
                &mut connection,
                Login::new(self.parameters, self.address, binding)?,
            )
            .await;
        connection.is_dead = logged_in.is_err();
        logged_in.map(|()| connection)
    }

    async fn log_in(
        &self,
        connection: &mut Connection,
        mut login: Login<'_>,
    ) -> Result<(), ConnectError> {
        connection.limit_answers(LOGIN_MESSAGE_BYTES_MAX);
        connection.send(encoded(&self.startup())?).await?;
        loop {
            match connection.receive().await? {
                Backend::Authentication(request) => {
                    if let Some(answer) = login.answer(request)? {
                        connection.send(answer).await?;
                    }
                }
                Backend::BackendKeyData(_) | Backend::NegotiateProtocolVersion(_) => {}
                Backend::ReadyForQuery(_) => break,
                _ => return Err(unexpected().into()),
            }
        }
        connection.limit_answers(usize::MAX);
        Ok(login.check_complete()?)
    }

    fn startup(&self) -> Startup {
        let given = ["application_name", "options", "timezone"];
        let given = given
            .into_iter()
            .filter_map(|name| Some((name, self.parameters.value(name)?)));
        let fixed = [
            ("application_name", "pontoon"),
            ("user", &self.address.user),
            ("database", &self.address.database),
            ("client_encoding", "UTF8"),
        ];
        let all = fixed
            .into_iter()
            .chain(given)
            .chain(self.settings.iter().copied());
        let mut startup = Startup::new();
        (startup.protocol_number_major, startup.protocol_number_minor) = (3, 0);
        startup
            .parameters
            .extend(all.map(|(name, value)| (name.to_owned(), value.replace('\0', ""))));
        startup
    }
}

/// Reads exactly the one byte of the answer, so that nothing unencrypted passes for a part of the session.
async fn request_tls(socket: &mut TcpStream) -> Result<(), ConnectError> {
    let request = encoded(&SslRequest::new())?;
    let answer = async {
        socket.write_all(&request).await?;
        socket.read_u8().await
    };
    match answer.await {
        Ok(b'S') => Ok(()),
        Ok(b'N') => Err(ConnectError {
            concerns_encryption: true,
            ..NO_TLS.to_owned().into()
        }),
        _ => Err(ConnectError::unreachable(
            &"the server does not answer in PostgreSQL's protocol",
        )),
    }
}
