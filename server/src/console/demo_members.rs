//! The further nodes of `pontoon demo`. Each is a process of its own, so that the console can kill one.
//!
//! A member runs the demo's command line again, with [`MemberStart`] in its environment, and writes one line to its
//! standard output when it serves. It has its own process group, so only the demo receives the terminal's signals.
//!
//! Invariant: no member outlives the demo. The demo holds its standard input open, and it exits when that ends.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures::future::try_join_all;
use parking_lot::Mutex;
use pontoon_kv::NodeId;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

const VARIABLE: &str = "PONTOON_DEMO_MEMBER";
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What the demo tells a member.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MemberStart {
    /// Names its directory. The cluster may give it another number.
    pub(crate) number: u16,
    /// The RPC address of the first node.
    pub(crate) first: SocketAddr,
    /// Its address for SQL clients, which has a port from its first start on.
    pub(crate) sql: SocketAddr,
}

impl MemberStart {
    /// `Some` if this process is a member.
    pub(crate) fn of_process() -> Option<Self> {
        serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()
    }

    /// Ends this process as soon as the demo has ended.
    pub(crate) fn exit_with_demo() {
        std::thread::spawn(|| {
            // An error ends the input as well.
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            let _ = kill_process(rustix::process::getpid(), Signal::KILL);
        });
    }

    /// Tells the demo that this member serves.
    pub(crate) fn report_ready(node: NodeId, sql: Option<SocketAddr>) {
        // After a restart from the console nobody reads it.
        let _ = writeln!(io::stdout(), "{}", serde_json::json!([node.0, sql]));
    }
}

struct Member {
    start: MemberStart,
    /// `None` until it has served.
    node: Option<NodeId>,
    process: Child,
}

impl Member {
    fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }
}

/// The processes of the members.
pub(crate) struct DemoMembers {
    program: PathBuf,
    all: Vec<Mutex<Member>>,
}

impl DemoMembers {
    /// Starts the members 2 to `last`, which join the node at `first`.
    pub(crate) fn spawn(last: u16, first: SocketAddr) -> io::Result<Self> {
        let (program, all) = (std::env::current_exe()?, Vec::new());
        let mut members = Self { program, all };
        for number in 2..=last {
            let sql = (Ipv4Addr::LOCALHOST, 0).into();
            let start = MemberStart { number, first, sql };
            let (process, node) = (members.run(&start, Stdio::piped())?, None);
            members.all.push(Mutex::new(Member {
                start,
                node,
                process,
            }));
        }
        Ok(members)
    }

    fn run(&self, start: &MemberStart, output: Stdio) -> io::Result<Child> {
        Command::new(&self.program)
            .args(std::env::args_os().skip(1))
            .env(VARIABLE, serde_json::to_string(start)?)
            .stdin(Stdio::piped())
            .stdout(output)
            .process_group(0)
            .spawn()
    }

    /// Waits until all serve, and returns their SQL addresses. A member that fails has printed the cause itself.
    pub(crate) async fn await_ready(&self) -> Result<Vec<SocketAddr>, String> {
        let each = self.all.iter().map(async |member| {
            let output = member.lock().process.stdout.take();
            let line = tokio::task::spawn_blocking(|| BufReader::new(output?).lines().next()?.ok());
            let line = line.await.ok().flatten().unwrap_or_default();
            let mut member = member.lock();
            let Ok((node, sql)) = serde_json::from_str(&line) else {
                return Err(format!(
                    "the demo's node in the folder node{} has not started",
                    member.start.number
                ));
            };
            (member.node, member.start.sql) = (Some(NodeId(node)), sql);
            Ok(sql)
        });
        try_join_all(each).await
    }

    /// Each member, and whether its process runs.
    pub(super) fn states(&self) -> Vec<(NodeId, bool)> {
        let state = |member: &Mutex<Member>| {
            let mut member = member.lock();
            Some((member.node?, member.is_running()))
        };
        let mut states = Vec::from_iter(self.all.iter().filter_map(state));
        states.sort_unstable();
        states
    }

    /// Starts or kills a member. `None` if `node` is not one.
    pub(super) fn set_running(&self, node: NodeId, should_run: bool) -> Option<io::Result<()>> {
        let mut member = self
            .all
            .iter()
            .map(Mutex::lock)
            .find(|member| member.node == Some(node))?;
        Some(match (member.is_running(), should_run) {
            (true, false) => member
                .process
                .kill()
                .and_then(|()| member.process.wait())
                .map(drop),
            (false, true) => self
                .run(&member.start, Stdio::null())
                .map(|process| member.process = process),
            _ => Ok(()),
        })
    }

    /// Asks all to shut down, and waits for their end.
    pub(crate) async fn stop(&self) {
        for member in &self.all {
            let mut member = member.lock();
            if member.is_running() {
                // It may have ended meanwhile. Its pid is not reused before the next wait.
                let _ = kill_process(Pid::from_child(&member.process), Signal::TERM);
            }
        }
        while self.all.iter().any(|member| member.lock().is_running()) {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }
}
