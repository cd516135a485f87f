//! Permanent connection failures, which a retry cannot fix.
//!
//! A rejection carries its [`PermanentFailure`] in the status metadata, alongside the readable message.
//! [`wrong_address`] probes an address to detect that it is a SQL or HTTP port instead of an RPC port.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::certs::explain;

const METADATA_KEY: &str = "pontoon-obstacle";
/// Timeout for probing which protocol a port speaks.
const PROBE_TIME_MAX: Duration = Duration::from_millis(500);
/// PostgreSQL's request for TLS, which a server answers with one letter.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// A permanent reason why the peer rejects this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PermanentFailure {
    /// The peer belongs to another cluster.
    Foreign,
    /// The peer speaks another protocol version, or only one of the two runs with `--insecure`.
    Mismatch,
    /// This node has left the cluster.
    Removed,
}

impl PermanentFailure {
    const ALL: [Self; 3] = [Self::Foreign, Self::Mismatch, Self::Removed];

    fn name(self) -> &'static str {
        match self {
            Self::Foreign => "foreign",
            Self::Mismatch => "mismatch",
            Self::Removed => "removed",
        }
    }

    /// Adds this failure to the metadata of `status`, which rejects a caller.
    pub(super) fn mark(self, mut status: Status) -> Status {
        let name = MetadataValue::from_static(self.name());
        status.metadata_mut().insert(METADATA_KEY, name);
        status
    }

    /// The failure that `mark` has added to `status`, if any.
    pub(super) fn of(status: &Status) -> Option<Self> {
        let name = status.metadata().get(METADATA_KEY)?;
        Self::ALL.into_iter().find(|known| name == known.name())
    }
}

/// A failure to open a stream.
#[derive(Debug)]
pub(super) struct NotConnected {
    /// A message to follow the name of the peer, such as "it does not answer".
    pub(super) reason: String,
    /// `None` where another attempt may succeed.
    pub(super) permanent_failure: Option<PermanentFailure>,
}

impl NotConnected {
    /// The failure of a TLS handshake.
    pub(super) fn of_handshake(error: &io::Error) -> Self {
        let permanent_failure = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(
                Error::AlertReceived(AlertDescription::UnknownCA)
                | Error::InvalidCertificate(
                    CertificateError::UnknownIssuer | CertificateError::BadSignature,
                ),
            ) => Some(PermanentFailure::Foreign),
            Some(Error::AlertReceived(AlertDescription::InsufficientSecurity)) => {
                Some(PermanentFailure::Mismatch)
            }
            _ => None,
        };
        let reason = explain(error);
        Self {
            reason,
            permanent_failure,
        }
    }
}

impl From<String> for NotConnected {
    fn from(reason: String) -> Self {
        let permanent_failure = None;
        Self {
            reason,
            permanent_failure,
        }
    }
}

impl From<&str> for NotConnected {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

/// Explains why `address`, at which no node answers, cannot be a node's RPC address (`--listen-rpc`); `None`
/// if it may be one.
pub(crate) async fn wrong_address(address: &str) -> Option<&'static str> {
    let port = address.rsplit_once(':').map(|(_, port)| port.parse());
    if !matches!(port, Some(Ok(1_u16..))) || address.contains('/') {
        return Some("it is not of the form HOST:PORT, as in 10.0.0.1:26257");
    }
    if matches!(&first_answer(address, &SSL_REQUEST).await?[..], b"S" | b"N") {
        return Some("it is a port for SQL clients");
    }
    let page = first_answer(address, b"GET /health HTTP/1.1\r\n\r\n").await?;
    let is_health =
        page.starts_with(b"HTTP/1.1 200") && page.windows(6).any(|w| w == b"\r\n\r\nok");
    is_health.then_some("it is the port of the status pages")
}

/// Sends `request` and returns the first bytes received in time; `None` if the connection fails.
async fn first_answer(address: &str, request: &[u8]) -> Option<Vec<u8>> {
    let connecting = tokio::time::timeout(PROBE_TIME_MAX, TcpStream::connect(address));
    let mut socket = connecting.await.ok()?.ok()?;
    socket.write_all(request).await.ok()?;
    let mut answer = Vec::with_capacity(512);
    // A timeout or a disconnect yields an empty response.
    let _ = tokio::time::timeout(PROBE_TIME_MAX, socket.read_buf(&mut answer)).await;
    Some(answer)
}
