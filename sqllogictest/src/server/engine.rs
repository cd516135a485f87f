//! The two engines a suite can run against, and a server of either kind.
//! Also the steps that both use to start: finding a free port and waiting until the server answers.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::net::{TcpListener, UdpSocket};
use std::process::{Child, Command};
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::pontoon::PontoonNode;
use super::postgres::PostgresCluster;
use crate::wire::{Address, Client, WireError};

/// How long a server may take from its start to its first answer.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Polling interval while a server starts.
const START_POLL: Duration = Duration::from_millis(10);

/// Which database answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    /// The database under test.
    Pontoon,
    /// The reference.
    Postgres,
}

impl Engine {
    /// The engine that integration tests run against: Pontoon, unless `PONTOON_TEST_ENGINE` says
    /// `postgres`. Tests of behaviour are written against PostgreSQL first.
    pub fn under_test() -> Self {
        match std::env::var("PONTOON_TEST_ENGINE").as_deref() {
            Ok("postgres") => Self::Postgres,
            _ => Self::Pontoon,
        }
    }

    /// The label of this engine in `onlyif` and `skipif` lines of our own cases.
    pub fn label(self) -> &'static str {
        match self {
            Self::Pontoon => "pontoon",
            Self::Postgres => "postgres",
        }
    }
}

impl FromStr for Engine {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "pontoon" => Ok(Self::Pontoon),
            "postgres" => Ok(Self::Postgres),
            other => Err(format!("unknown engine {other:?}: pontoon or postgres")),
        }
    }
}

/// Why a server could not be started, stopped or inspected.
#[derive(Debug, thiserror::Error)]
pub enum ServerControlError {
    /// A file or process operation failed.
    #[error("{what}: {source}")]
    Io {
        /// The failed operation.
        what: String,
        /// The operating system's answer.
        source: std::io::Error,
    },
    /// An external program failed.
    #[error("{what} failed: {output}")]
    Tool {
        /// The tool.
        what: String,
        /// The end of its output.
        output: String,
    },
    /// The process ended before it answered.
    #[error("the server exited during startup ({status}): {output}")]
    Ended {
        /// The exit status.
        status: String,
        /// The end of its log.
        output: String,
    },
    /// The process does not answer, or does not exit, in time.
    #[error("the server did not answer within {0:?}")]
    Timeout(Duration),
}

impl ServerControlError {
    /// An `Io` failure of the named step.
    pub(super) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}

/// A running server of either engine.
#[derive(Debug)]
pub enum Server {
    /// A Pontoon node.
    Pontoon(PontoonNode),
    /// A PostgreSQL cluster.
    Postgres(PostgresCluster),
}

impl Server {
    /// Starts a fresh, empty server.
    ///
    /// # Errors
    /// When the binaries are missing or the server does not come up.
    pub fn start(engine: Engine) -> Result<Self, ServerControlError> {
        Ok(match engine {
            Engine::Pontoon => Self::Pontoon(PontoonNode::start_fresh()?),
            Engine::Postgres => Self::Postgres(PostgresCluster::start_fresh()?),
        })
    }

    /// Where it listens.
    pub fn address(&self) -> Address {
        match self {
            Self::Pontoon(node) => node.address(),
            Self::Postgres(cluster) => cluster.address(),
        }
    }

    /// A serializable session, as is Pontoon's default.
    ///
    /// # Errors
    /// When no session can be opened.
    pub fn session(&self) -> Result<Client, WireError> {
        let mut client = Client::connect(&self.address())?;
        if matches!(self, Self::Postgres(_)) {
            client.query("SET default_transaction_isolation = 'serializable'")?;
        }
        Ok(client)
    }

    /// The process still runs.
    pub fn is_alive(&mut self) -> bool {
        match self {
            Self::Pontoon(node) => node.is_alive(),
            Self::Postgres(cluster) => cluster.is_alive(),
        }
    }

    /// The last lines that the server logged.
    pub fn log_tail(&self) -> String {
        match self {
            Self::Pontoon(node) => node.log_tail(),
            Self::Postgres(cluster) => cluster.log_tail(),
        }
    }
}

/// The shell's `kill`, which takes a signal and process ids. A minimal system has no program of that name.
pub fn kill_command() -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", "kill \"$@\"", "kill"]);
    shell
}

/// The lowest port that [`free_port`] picks.
const PORTS_FROM: u16 = 10_000;
/// The usual start of the ephemeral port range.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
/// How many random ports are tried.
const PORT_ATTEMPTS_MAX: usize = 1_000;

/// A free loopback port below the ephemeral range, so that no outgoing connection takes it while the
/// server is down.
pub(super) fn free_port() -> Result<u16, ServerControlError> {
    /// The ports that were drawn last, whose servers may not listen yet. The UDP port of the same number reserves
    /// each, also against other test processes.
    static RECENT: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    const RECENT_MAX: usize = 64;
    let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    let ephemeral = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok();
    let ephemeral = ephemeral.and_then(|range| range.split_whitespace().next()?.parse().ok());
    let ephemeral_min = ephemeral.unwrap_or(EPHEMERAL_PORT_MIN);
    let count = ephemeral_min.saturating_sub(PORTS_FROM).max(1);
    let mut last = None;
    for draw in 0..PORT_ATTEMPTS_MAX {
        // A new hasher has a random key, so concurrent test processes draw different ports.
        let random = RandomState::new().hash_one(draw);
        let port = PORTS_FROM + u16::try_from(random % u64::from(count)).unwrap_or_default();
        let address = ("127.0.0.1", port);
        match UdpSocket::bind(address).and_then(|own| TcpListener::bind(address).map(|_| own)) {
            Ok(reservation) => {
                recent.push_front(reservation);
                recent.truncate(RECENT_MAX);
                return Ok(port);
            }
            Err(error) => last = Some(error),
        }
    }
    let last = last.unwrap_or_else(|| std::io::ErrorKind::AddrInUse.into());
    Err(ServerControlError::io("find a free port")(last))
}

/// Waits until a session can be opened, or the process ends.
pub(super) fn wait_until_ready(
    child: &mut Child,
    address: &Address,
    log_tail: impl Fn() -> String,
) -> Result<(), ServerControlError> {
    wait_until(child, || Client::connect(address).is_ok(), log_tail)
}

/// Waits until the condition holds or the process exits.
pub(super) fn wait_until(
    child: &mut Child,
    condition: impl Fn() -> bool,
    log_tail: impl Fn() -> String,
) -> Result<(), ServerControlError> {
    let started = Instant::now();
    loop {
        if condition() {
            return Ok(());
        }
        if let Some(status) = child
            .try_wait()
            .map_err(ServerControlError::io("wait for the server"))?
        {
            return Err(ServerControlError::Ended {
                status: status.to_string(),
                output: log_tail(),
            });
        }
        if started.elapsed() > START_TIMEOUT {
            return Err(ServerControlError::Timeout(START_TIMEOUT));
        }
        std::thread::sleep(START_POLL);
    }
}

/// The last 30 lines of a text file; empty when there is none.
pub(super) fn tail(path: &std::path::Path) -> String {
    let bytes = std::fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let from = lines.len().saturating_sub(30);
    lines.get(from..).unwrap_or_default().join("\n")
}
