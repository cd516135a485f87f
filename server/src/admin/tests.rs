//! The admin port of a starting node, through real sockets. Each test shortens only the limit that it checks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::routing::get;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Barrier, watch};
use tokio::task::JoinHandle;

use super::listener::{HttpLimits, serve};
use super::{StartupPhase, pages};

const NEVER: Duration = Duration::from_secs(3_600);
const SOON: Duration = Duration::from_millis(50);
const UNTIMED: HttpLimits = HttpLimits {
    head_time_max: NEVER,
    connection_time_max: NEVER,
    idle_grace: NEVER,
    request_grace: NEVER,
    ..HttpLimits::NODE
};
const HEALTH: &str = "GET /health HTTP/1.1\r\n\r\n";
const STARTING: &str = "the database system is starting up\nThe node is opening its store.\n";

struct AdminPort {
    address: SocketAddr,
    /// The page `/held` waits here twice: when it begins, and before it responds.
    barrier: Arc<Barrier>,
    shutdown: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl AdminPort {
    async fn open(limits: HttpLimits) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_, phase) = watch::channel(StartupPhase::Opening(Vec::new()));
        let (shutdown, down) = watch::channel(false);
        let barrier = Arc::new(Barrier::new(2));
        let shared = Arc::clone(&barrier);
        let held = move || async move {
            shared.wait().await;
            shared.wait().await;
            "released"
        };
        let router = pages::router(phase).route("/held", get(held));
        Self {
            address: listener.local_addr().unwrap(),
            barrier,
            shutdown,
            task: tokio::spawn(serve(
                listener,
                router,
                limits,
                watch::channel(None).1,
                down,
            )),
        }
    }

    async fn send(&self, request: &str) -> TcpStream {
        let mut socket = TcpStream::connect(self.address).await.unwrap();
        socket.write_all(request.as_bytes()).await.unwrap();
        socket
    }

    async fn ask(&self, request: &str) -> String {
        response(self.send(request).await).await
    }

    async fn hold(&self) -> TcpStream {
        let socket = self.send("GET /held HTTP/1.1\r\n\r\n").await;
        self.barrier.wait().await;
        socket
    }
}

/// All that arrives until the server closes or resets the connection.
async fn response(mut socket: TcpStream) -> String {
    let mut bytes = Vec::new();
    let ended = tokio::time::timeout(Duration::from_secs(60), socket.read_to_end(&mut bytes));
    assert!(ended.await.is_ok(), "the connection stays open");
    String::from_utf8(bytes).unwrap()
}

#[tokio::test]
async fn a_starting_node_answers_every_route() {
    let port = AdminPort::open(UNTIMED).await;
    for (line, status, body) in [
        ("GET /", 503, STARTING),
        ("GET /health?scope=write", 503, STARTING),
        ("HEAD /health", 503, STARTING),
        ("GET /metrics", 503, STARTING),
        ("GET /cluster", 503, STARTING),
        ("GET /health/", 404, "no such page\n"),
        ("HEAD /other", 404, "no such page\n"),
        ("POST /health", 405, "only GET\n"),
        ("DELETE /other", 405, "only GET\n"),
    ] {
        let answer = port.ask(&format!("{line} HTTP/1.1\r\n\r\n")).await;
        for part in [
            &format!("HTTP/1.1 {status} "),
            &format!("Content-Length: {}\r\n", body.len()),
            "Content-Type: text/plain\r\n",
            "Connection: close\r\n",
        ] {
            assert!(answer.contains(part), "{line}: {answer}");
        }
        let expected = if line.starts_with("HEAD") { "" } else { body };
        assert_eq!(answer.split_once("\r\n\r\n").unwrap().1, expected);
    }
}

#[tokio::test]
async fn oversized_and_malformed_requests_are_refused() {
    let port = AdminPort::open(UNTIMED).await;
    let long = |bytes| format!("A: {}\r\n", "a".repeat(bytes));
    for (headers, status) in [
        (long(UNTIMED.head_bytes_max - 100), "503"),
        (long(UNTIMED.head_bytes_max), "431"),
        (long(1).repeat(UNTIMED.headers_max), "503"),
        (long(1).repeat(UNTIMED.headers_max + 1), "431"),
        ("\0\r\n".to_owned(), "400"),
    ] {
        let answer = port.ask(&format!("GET / HTTP/1.1\r\n{headers}\r\n")).await;
        assert_eq!(answer.split(' ').nth(1), Some(status), "{answer}");
    }
}

#[tokio::test]
async fn an_unfinished_request_or_response_times_out() {
    let port = AdminPort::open(HttpLimits {
        head_time_max: SOON,
        ..UNTIMED
    })
    .await;
    assert_eq!(port.ask("").await, "");
    assert_eq!(port.ask("GET /health HT").await, "");
    let port = AdminPort::open(HttpLimits {
        connection_time_max: SOON,
        ..UNTIMED
    })
    .await;
    assert_eq!(port.ask("GET /held HTTP/1.1\r\n\r\n").await, "");
}

#[tokio::test]
async fn idle_connections_are_evicted_before_a_running_request() {
    let port = AdminPort::open(HttpLimits {
        idle_grace: SOON,
        ..UNTIMED
    })
    .await;
    let held = port.hold().await;
    let mut idle = Vec::new();
    for _ in 0..UNTIMED.connections_max {
        idle.extend([port.send("").await, port.send("GET /hea").await]);
    }
    assert!(port.ask(HEALTH).await.ends_with(STARTING));
    // The held request and the health check have taken two slots.
    let mut kept = idle.split_off(UNTIMED.connections_max + 2).remove(0);
    for evicted in idle {
        assert_eq!(response(evicted).await, "");
    }
    kept.write_all(HEALTH.as_bytes()).await.unwrap();
    assert!(response(kept).await.ends_with(STARTING));
    port.barrier.wait().await;
    assert!(response(held).await.ends_with("released"));
}

#[tokio::test]
async fn a_request_keeps_its_slot_until_its_grace_period_ends() {
    let one_slot = HttpLimits {
        connections_max: 1,
        ..UNTIMED
    };
    let port = AdminPort::open(one_slot).await;
    let (held, waiting) = (port.hold().await, port.send(HEALTH).await);
    port.barrier.wait().await;
    assert!(response(held).await.ends_with("released"));
    assert!(response(waiting).await.ends_with(STARTING));

    let port = AdminPort::open(HttpLimits {
        request_grace: SOON,
        ..one_slot
    })
    .await;
    let held = port.hold().await;
    assert!(port.ask(HEALTH).await.ends_with(STARTING));
    assert_eq!(response(held).await, "");
}

#[tokio::test]
async fn a_request_survives_a_half_close_and_shutdown() {
    let port = AdminPort::open(UNTIMED).await;
    let mut held = port.hold().await;
    held.shutdown().await.unwrap();
    assert!(port.ask(HEALTH).await.ends_with(STARTING));
    port.shutdown.send(true).unwrap();
    port.task.await.unwrap();
    tokio::spawn(async move { port.barrier.wait().await });
    assert!(response(held).await.ends_with("released"));
}
