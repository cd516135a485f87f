//! A minimal HTTP/1.1 server for the [`pages`] of a node: one request per connection.
//!
//! It answers GET and HEAD only, and gives up beyond [`REQUEST_BYTES_MAX`] or [`REQUEST_TIME_MAX`].

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::pages::{self, Page};
use crate::admin::StartupPhase;

/// Longest request head.
const REQUEST_BYTES_MAX: usize = 8 << 10;
/// Timeout for a request and its response.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

/// Serves from the start of the node until shutdown.
pub(crate) async fn serve(
    listener: TcpListener,
    phase: watch::Receiver<StartupPhase>,
    mut shutdown: watch::Receiver<bool>,
) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = shutdown.wait_for(|down| *down) => return,
        };
        match accepted {
            Ok((socket, _)) => {
                // One task per connection, so that a slow client blocks no other.
                let answering = answer(socket, phase.clone());
                tokio::spawn(tokio::time::timeout(REQUEST_TIME_MAX, answering));
            }
            Err(e) => {
                tracing::warn!("could not accept a connection: {e}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

async fn answer(
    mut socket: TcpStream,
    phase: watch::Receiver<StartupPhase>,
) -> std::io::Result<()> {
    let mut request = Vec::with_capacity(512);
    while !request.windows(4).any(|w| w == b"\r\n\r\n") {
        if request.len() > REQUEST_BYTES_MAX {
            let page = Page::text("431 Request Header Fields Too Large", "");
            return respond(socket, page, true).await;
        }
        if socket.read_buf(&mut request).await? == 0 {
            return Ok(());
        }
    }
    let head = String::from_utf8_lossy(&request);
    let mut words = head.split_ascii_whitespace();
    let (method, target) = (words.next().unwrap_or(""), words.next().unwrap_or(""));
    let phase = phase.borrow().clone();
    let page = match method {
        "GET" | "HEAD" => pages::page(target, &phase).await,
        _ => Page::text("405 Method Not Allowed", "only GET\n"),
    };
    respond(socket, page, method != "HEAD").await
}

async fn respond(mut socket: TcpStream, page: Page, with_body: bool) -> std::io::Result<()> {
    let Page {
        status,
        content_type,
        body,
    } = page;
    let mut text = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    if with_body {
        text.push_str(&body);
    }
    socket.write_all(text.as_bytes()).await?;
    socket.shutdown().await
}
