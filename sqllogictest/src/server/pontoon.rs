//! A Pontoon node as a child process: start, kill -9, restart on the same directory.
//! Tests observe it through its log, its admin pages, and its memory and threads in `/proc`.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::engine::{
    ServerControlError, free_port, kill_command, tail, wait_until, wait_until_ready,
};
use crate::wire::{Address, Client};

/// The binary under test: `PONTOON_BIN`, else beside this program, else in `CARGO_TARGET_DIR`.
pub fn pontoon_binary() -> PathBuf {
    if let Some(path) = std::env::var_os("PONTOON_BIN") {
        return PathBuf::from(path);
    }
    let beside = std::env::current_exe().ok().and_then(|exe| {
        // target/debug/slt or target/debug/build/PACKAGE/HASH/out/some_test
        exe.ancestors()
            .skip(1)
            .take(5)
            .map(|folder| folder.join("pontoon"))
            .find(|path| path.is_file())
    });
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    beside.unwrap_or_else(|| PathBuf::from(target).join("debug/pontoon"))
}

/// How long a node may take to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Polling interval while waiting for a node to exit.
const EXIT_POLL: Duration = Duration::from_millis(5);
/// The read timeout of an HTTP request to the admin port.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Where a node runs.
#[derive(Debug, Clone)]
pub struct NodeHost {
    /// The address it listens on.
    pub host: String,
    /// The command that runs it, as `ip netns exec NAME`, which must `exec` the node; empty
    /// for none.
    pub wrapper: Vec<String>,
}

impl NodeHost {
    /// On the loopback.
    pub fn local() -> Self {
        Self {
            host: "127.0.0.1".to_owned(),
            wrapper: Vec::new(),
        }
    }
}

/// A node and the directory it works in.
#[derive(Debug)]
pub struct PontoonNode {
    child: Child,
    node_host: NodeHost,
    data_dir: PathBuf,
    log: PathBuf,
    ports: Ports,
    flags: Vec<String>,
    temp_dir: Option<TempDir>,
    /// For a gateway, the node that holds the ranges.
    peer: Option<Box<Self>>,
}

#[derive(Debug, Clone, Copy)]
struct Ports {
    sql: u16,
    rpc: u16,
    admin: u16,
}

impl Ports {
    fn free() -> Result<Self, ServerControlError> {
        Ok(Self {
            sql: free_port()?,
            rpc: free_port()?,
            admin: free_port()?,
        })
    }

    /// The body of an admin page.
    fn admin_page(self, host: &str, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect((host, self.admin))?;
        stream.set_read_timeout(Some(ADMIN_TIMEOUT))?;
        write!(stream, "GET {path} HTTP/1.1\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let body = answer.split_once("\r\n\r\n").map(|(_, body)| body);
        Ok(body.unwrap_or_default().to_owned())
    }
}

/// Whether a node with these flags answers no SQL clients.
fn is_data_only(flags: &[String]) -> bool {
    flags.windows(2).any(|pair| pair == ["--role", "data"])
}

impl PontoonNode {
    /// Starts a node on an empty temporary directory that is removed with the handle.
    ///
    /// # Errors
    /// When the binary is missing or the node does not answer.
    pub fn start_fresh() -> Result<Self, ServerControlError> {
        let folder = tempfile::Builder::new()
            .prefix("pontoon-node-")
            .tempdir()
            .map_err(ServerControlError::io("make a directory"))?;
        let mut node = Self::start_in(&folder.path().join("data"))?;
        node.temp_dir = Some(folder);
        Ok(node)
    }

    /// Starts a node that holds no range, beside a fresh one that holds all. Both end with the handle.
    ///
    /// # Errors
    /// As [`PontoonNode::start_fresh`].
    pub fn start_gateway() -> Result<Self, ServerControlError> {
        let peer = Self::start_fresh()?;
        let flags = ["--join", &peer.rpc_address(), "--role", "query"];
        let mut gateway = Self::start_with(&peer.data_dir().with_file_name("gateway"), &flags)?;
        gateway.peer = Some(Box::new(peer));
        Ok(gateway)
    }

    /// Starts a node on the given data directory, which stays.
    ///
    /// # Errors
    /// As [`PontoonNode::start_fresh`].
    pub fn start_in(data_dir: &Path) -> Result<Self, ServerControlError> {
        Self::start_with(data_dir, &[])
    }

    /// Starts a node on the given data directory with `--insecure` and these flags.
    ///
    /// # Errors
    /// As [`PontoonNode::start_fresh`].
    pub fn start_with(data_dir: &Path, flags: &[&str]) -> Result<Self, ServerControlError> {
        Self::start_secure(data_dir, &[&["--insecure"], flags].concat())
    }

    /// Starts a node without adding `--insecure`, so it needs certificates unless `flags` has that flag.
    ///
    /// # Errors
    /// As [`PontoonNode::start_fresh`].
    pub fn start_secure(data_dir: &Path, flags: &[&str]) -> Result<Self, ServerControlError> {
        Self::start_at(NodeHost::local(), data_dir, flags)
    }

    /// Starts a node on the given host, with only these flags besides its directory and addresses.
    ///
    /// # Errors
    /// As [`PontoonNode::start_fresh`].
    pub fn start_at(
        node_host: NodeHost,
        data_dir: &Path,
        flags: &[&str],
    ) -> Result<Self, ServerControlError> {
        let log = data_dir.with_extension("log");
        let ports = Ports::free()?;
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let child = spawn(&node_host, data_dir, &log, ports, &flags)?;
        let mut node = Self {
            child,
            node_host,
            data_dir: data_dir.to_owned(),
            log,
            ports,
            flags,
            temp_dir: None,
            peer: None,
        };
        node.wait()?;
        Ok(node)
    }

    /// Runs `pontoon start` on the directory and waits for it to end by itself: for directories
    /// that must be refused. Returns the exit code and the end of its output.
    ///
    /// # Errors
    /// When the binary is missing, or the node starts after all.
    pub fn expect_refusal(data_dir: &Path) -> Result<(Option<i32>, String), ServerControlError> {
        Self::expect_refusal_with(data_dir, &["--insecure"])
    }

    /// [`PontoonNode::expect_refusal`] with other flags than `--insecure`.
    ///
    /// # Errors
    /// As [`PontoonNode::expect_refusal`].
    pub fn expect_refusal_with(
        data_dir: &Path,
        flags: &[&str],
    ) -> Result<(Option<i32>, String), ServerControlError> {
        let log = data_dir.with_extension("refusal.log");
        let ports = Ports::free()?;
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let mut child = spawn(&NodeHost::local(), data_dir, &log, ports, &flags)?;
        let address = Address::local(ports.sql);
        match wait_until_ready(&mut child, &address, || tail(&log)) {
            Err(ServerControlError::Ended { .. }) => {
                let status = child
                    .wait()
                    .map_err(ServerControlError::io("wait for the node"))?;
                Ok((status.code(), tail(&log)))
            }
            other => {
                let _ = child.kill();
                let _ = child.wait();
                other?;
                Err(ServerControlError::Tool {
                    what: "refusing the directory".to_owned(),
                    output: "the node started".to_owned(),
                })
            }
        }
    }

    /// Kills the process with SIGKILL and waits for its end.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub fn kill9(&mut self) -> Result<(), ServerControlError> {
        self.child
            .kill()
            .map_err(ServerControlError::io("kill the node"))?;
        self.child
            .wait()
            .map_err(ServerControlError::io("wait for the node"))?;
        Ok(())
    }

    /// Sends SIGTERM for a graceful shutdown.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub fn terminate(&self) -> Result<(), ServerControlError> {
        let sent = kill_command()
            .args(["-TERM", &self.pid().to_string()])
            .status();
        sent.map_err(ServerControlError::io("send SIGTERM"))?;
        Ok(())
    }

    /// Waits for the end of the process; its exit code, `None` after a signal.
    ///
    /// # Errors
    /// When it cannot be waited for, or does not end.
    pub fn wait_for_exit(&mut self) -> Result<Option<i32>, ServerControlError> {
        let since = Instant::now();
        while since.elapsed() < EXIT_TIMEOUT {
            let status = self.child.try_wait();
            if let Some(status) = status.map_err(ServerControlError::io("wait for the node"))? {
                return Ok(status.code());
            }
            std::thread::sleep(EXIT_POLL);
        }
        Err(ServerControlError::Timeout(EXIT_TIMEOUT))
    }

    /// All of its log.
    pub fn whole_log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Starts the node again on the same directory and the same ports.
    ///
    /// # Errors
    /// As [`PontoonNode::start_fresh`].
    pub fn start_again(&mut self) -> Result<(), ServerControlError> {
        self.spawn_again()?;
        self.wait()
    }

    /// [`PontoonNode::start_again`] without waiting until the node serves.
    ///
    /// # Errors
    /// When the binary is missing.
    pub fn spawn_again(&mut self) -> Result<(), ServerControlError> {
        self.child = spawn(
            &self.node_host,
            &self.data_dir,
            &self.log,
            self.ports,
            &self.flags,
        )?;
        Ok(())
    }

    /// Uses these flags from the next start on.
    pub fn set_flags(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Starts the node again on the same directory and other ports.
    ///
    /// # Errors
    /// As [`PontoonNode::start_fresh`].
    pub fn start_on_new_ports(&mut self) -> Result<(), ServerControlError> {
        self.ports = Ports::free()?;
        self.start_again()
    }

    /// Where it listens for SQL.
    pub fn address(&self) -> Address {
        Address {
            host: self.node_host.host.clone(),
            ..Address::local(self.ports.sql)
        }
    }

    /// Where it listens for other nodes, `host:port`.
    pub fn rpc_address(&self) -> String {
        format!("{}:{}", self.node_host.host, self.ports.rpc)
    }

    /// Where it serves its admin pages over HTTP, `host:port`.
    pub fn admin_address(&self) -> String {
        format!("{}:{}", self.node_host.host, self.ports.admin)
    }

    /// The body of one of the admin pages.
    ///
    /// Fails if the node does not respond.
    pub fn admin_page(&self, path: &str) -> Result<String, ServerControlError> {
        let page = self.ports.admin_page(&self.node_host.host, path);
        page.map_err(ServerControlError::io("read an admin page"))
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The operating system's number of the process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The resident memory of the process.
    ///
    /// # Errors
    /// When the process has ended, or the system has no `/proc`.
    pub fn resident_kib(&self) -> Result<u64, ServerControlError> {
        self.status_kib("VmRSS:")
    }

    /// The most that [`Self::resident_kib`] has been, with the same errors.
    pub fn resident_kib_max(&self) -> Result<u64, ServerControlError> {
        self.status_kib("VmHWM:")
    }

    /// Waits until [`Self::resident_kib`] is `kib` or less, or `wait_max` is over; returns its last value.
    pub fn wait_for_resident_kib(
        &self,
        kib: u64,
        wait_max: Duration,
    ) -> Result<u64, ServerControlError> {
        let since = Instant::now();
        loop {
            let resident = self.resident_kib()?;
            if resident <= kib || since.elapsed() > wait_max {
                return Ok(resident);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Whether a thread of the pool for long-running statements is runnable at this moment.
    pub fn is_computing(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid()));
        threads.into_iter().flatten().flatten().any(|thread| {
            let stat = std::fs::read_to_string(thread.path().join("stat"));
            stat.is_ok_and(|stat| stat.contains("(pontoon-long) R"))
        })
    }

    /// Waits until [`Self::is_computing`] is `wanted` several times in a row; false when `wait_max` is
    /// over first.
    pub fn wait_for_long_pool_activity(&self, wanted: bool, wait_max: Duration) -> bool {
        const SAMPLES: usize = 10;
        let (since, mut in_a_row) = (Instant::now(), 0);
        while in_a_row < SAMPLES && since.elapsed() < wait_max {
            in_a_row = if self.is_computing() == wanted {
                in_a_row + 1
            } else {
                0
            };
            std::thread::sleep(Duration::from_millis(20));
        }
        in_a_row == SAMPLES
    }

    fn status_kib(&self, field: &str) -> Result<u64, ServerControlError> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()));
        let kib = status.and_then(|status| {
            let line = status.lines().find_map(|line| line.strip_prefix(field));
            let kib = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
            kib.ok_or_else(|| std::io::Error::other("the process has ended"))
        });
        kib.map_err(ServerControlError::io("read the memory of a node"))
    }

    /// The process still runs.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// The end of its log.
    pub fn log_tail(&self) -> String {
        tail(&self.log)
    }

    /// Waits until the node serves; kills it if it does not come up.
    fn wait(&mut self) -> Result<(), ServerControlError> {
        let (ports, log) = (self.ports, self.log.clone());
        let (host, address) = (self.node_host.host.clone(), self.address());
        let holds_data_only = is_data_only(&self.flags);
        let is_ready = || match holds_data_only {
            true => ports
                .admin_page(&host, "/health")
                .is_ok_and(|page| page.starts_with("ok")),
            false => Client::connect(&address).is_ok(),
        };
        let ready = wait_until(&mut self.child, is_ready, || tail(&log));
        if ready.is_err() {
            // Reported by the caller; the process must not outlive the failure.
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
        ready
    }
}

impl Drop for PontoonNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(
    node_host: &NodeHost,
    data_dir: &Path,
    log: &Path,
    ports: Ports,
    flags: &[String],
) -> Result<Child, ServerControlError> {
    let binary = pontoon_binary();
    let output = File::options()
        .create(true)
        .append(true)
        .open(log)
        .map_err(ServerControlError::io(format!("open {}", log.display())))?;
    let errors = output
        .try_clone()
        .map_err(ServerControlError::io("share the log"))?;
    let mut command = match node_host.wrapper.as_slice() {
        [] => Command::new(&binary),
        [program, arguments @ ..] => {
            let mut command = Command::new(program);
            command.args(arguments).arg(&binary);
            command
        }
    };
    let listen = |port: u16| format!("{}:{port}", node_host.host);
    command
        .arg("start")
        .arg("--data-dir")
        .arg(data_dir)
        .args(match is_data_only(flags) {
            true => Vec::new(),
            false => vec!["--listen-sql".to_owned(), listen(ports.sql)],
        })
        .args(["--listen-rpc", &listen(ports.rpc)])
        .args(["--listen-admin", &listen(ports.admin)])
        .args(flags)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        .spawn()
        .map_err(ServerControlError::io(format!(
            "start {}",
            binary.display()
        )))
}
