//! Answers clients with `57P03` while the node starts or waits for other nodes.

use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pontoon_sql::error::Severity;
use pontoon_sql::{SqlError, SqlState};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::socket::Socket;
use super::startup;

/// Clients first wait this long in the listen backlog: most starts finish by then.
const REFUSAL_DELAY: Duration = Duration::from_secs(3);
/// How long a client may take to send its start-up packet.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum clients being refused concurrently.
const REFUSALS_MAX: usize = 32;

/// Refuses every client until the future is dropped. `detail` gives the error's DETAIL: what the node waits
/// for. Only loopback clients get it, unless the node runs with `--insecure`.
pub(crate) async fn refuse_all(
    listener: &TcpListener,
    tls: Option<&TlsAcceptor>,
    insecure: bool,
    detail: impl Fn() -> String,
) -> Infallible {
    tokio::time::sleep(REFUSAL_DELAY).await;
    let mut refusals = FuturesUnordered::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if refusals.len() < REFUSALS_MAX => accepted,
            Some(_) = refusals.next() => continue,
        };
        let Ok((socket, peer)) = accepted else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let message = "the database system is starting up";
        let mut error = SqlError::new(SqlState::CANNOT_CONNECT_NOW, message);
        if insecure || peer.ip().to_canonical().is_loopback() {
            error = error.with_detail(detail());
        }
        error.0.severity = Severity::Fatal;
        let refusal = startup::refuse(Socket::new(socket), tls, error);
        refusals.push(tokio::time::timeout(REFUSAL_TIME_MAX, refusal));
    }
}
