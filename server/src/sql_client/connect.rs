//! Dials a node, negotiates TLS as `sslmode` says, and logs in.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::BytesMut;
use pgwire::messages::Message;
use pgwire::messages::startup::SslRequest;
use pontoon_verify::wire::{Address, Client, ServerError, Transport, WireError};
use socket2::{SockRef, TcpKeepalive};

use super::parameters::{ConnectionParameters, SSL_MODES, UNLIMITED};
use super::scram::Login;
use super::tls::TlsStream;

/// A statement may run for any time, so only TCP's probes detect a node that is gone.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10));

/// Why one attempt failed.
enum Refusal {
    /// An attempt with the other choice of encryption may succeed.
    OfEncryption(String),
    Final(String),
}

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self::Final(message)
    }
}

impl From<WireError> for Refusal {
    fn from(error: WireError) -> Self {
        match error {
            // The host rules have no line for this kind of connection.
            WireError::Server(error) if error.code == "28000" => {
                Self::OfEncryption(explain(&error))
            }
            WireError::Server(error) => Self::Final(explain(&error)),
            WireError::Io(error) => Self::Final(error.to_string()),
            other => Self::Final(other.to_string()),
        }
    }
}

/// An error or notice of the server, with its detail and hint on further lines.
pub(crate) fn explain(error: &ServerError) -> String {
    let lines = [
        Some(&error.message),
        error.detail.as_ref(),
        error.hint.as_ref(),
    ];
    Vec::from_iter(lines.into_iter().flatten().map(String::as_str)).join("\n")
}

/// Opens a session whose statements have no time limit.
///
/// # Errors
/// A message for the user.
pub(crate) fn connect(parameters: &ConnectionParameters) -> Result<Client, String> {
    let address = parameters.address()?;
    let default = match parameters.value("sslrootcert") {
        Some("system") => "verify-full",
        _ => "prefer",
    };
    let mode = parameters.choice("sslmode", &SSL_MODES)?.unwrap_or(default);
    let uses_tls: &[bool] = match mode {
        "disable" => &[false],
        "allow" => &[false, true],
        "prefer" => &[true, false],
        _ => &[true],
    };
    let mut reasons = Vec::new();
    for uses_tls in uses_tls {
        match attempt(parameters, &address, uses_tls.then_some(mode)) {
            Ok(client) => return Ok(client),
            Err(Refusal::OfEncryption(reason)) => reasons.push(reason),
            Err(Refusal::Final(reason)) => {
                reasons = vec![reason];
                break;
            }
        }
    }
    if reasons.len() > 1 {
        reasons.retain(|reason| reason != NO_TLS);
        reasons.dedup();
    }
    let (host, port) = (&address.host, address.port);
    Err(format!(
        "cannot connect to {host}:{port}: {}",
        reasons.join("\n")
    ))
}

const NO_TLS: &str = "the server does not offer TLS, which sslmode demands";

/// Connects once; with TLS if there is a `tls_mode`.
fn attempt(
    parameters: &ConnectionParameters,
    address: &Address,
    tls_mode: Option<&str>,
) -> Result<Client, Refusal> {
    let mut socket = address.dial().map_err(|error| match error {
        WireError::Io(error) => {
            format!("{error}\nGive the --listen-sql of a running node: --host HOST:PORT")
        }
        other => other.to_string(),
    })?;
    let configured = SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE);
    configured
        .and_then(|()| socket.set_read_timeout(Some(address.wait_max)))
        .map_err(WireError::Io)?;
    let (stream, binding): (Box<dyn Transport>, _) = match tls_mode {
        Some(mode) => {
            request_tls(&mut socket)?;
            let stream = TlsStream::open(socket, &address.host, mode, parameters)?;
            let binding = stream.binding();
            (Box::new(stream), binding)
        }
        None => (Box::new(socket), None),
    };
    let mut settings = vec![(
        "application_name",
        parameters.value("application_name").unwrap_or("pontoon"),
    )];
    settings.extend(
        ["options", "timezone"]
            .into_iter()
            .filter_map(|name| Some((name, parameters.value(name)?))),
    );
    let mut login = Login::new(parameters, address, binding)?;
    let mut problem = None;
    let started = Client::start(stream, address, &settings, |request| {
        login.answer(request).map_err(|reason| {
            problem = Some(reason);
            WireError::Closed
        })
    });
    let mut client = started.map_err(|error| problem.map_or(error.into(), Refusal::Final))?;
    login.check_complete()?;
    client.set_wait_max(UNLIMITED);
    Ok(client)
}

/// Reads exactly the one byte of the answer, so that nothing unencrypted passes for a part of the session.
fn request_tls(socket: &mut TcpStream) -> Result<(), Refusal> {
    let (mut request, mut answer) = (BytesMut::new(), [0]);
    SslRequest::new()
        .encode(&mut request)
        .map_err(|e| e.to_string())?;
    let sent = socket.write_all(&request);
    match sent
        .and_then(|()| socket.read_exact(&mut answer))
        .map(|()| answer)
    {
        Ok([b'S']) => Ok(()),
        Ok([b'N']) => Err(Refusal::OfEncryption(NO_TLS.to_owned())),
        _ => Err(Refusal::Final(
            "the server does not answer in PostgreSQL's protocol\n\
             Give the --listen-sql of a running node: --host HOST:PORT"
                .to_owned(),
        )),
    }
}
