//! Dispatches the subcommand and maps its result to the exit code. `start` and `demo` run their nodes here.
//!
//! The other subcommands are clients of a running cluster. `watch` prints changes to the cluster metadata;
//! `verify` runs concurrent transactions and checks their history against an isolation level.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use futures::future::try_join_all;
use pontoon_kv::cluster::Roles;

use super::args::{Arguments, Command};
use super::{demo, files, log, nodes, ranges, verify, watch};
use crate::allocator;
use crate::node::{BoundNode, Failure, Node, NodeConfig, PeerMode};

/// Runs the command of the process.
pub fn run() -> ExitCode {
    let arguments = Arguments::parse();
    match execute(arguments.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("pontoon: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn execute(command: Command) -> Result<(), Failure> {
    let (args, demo_nodes) = match &command {
        Command::Start(args) => (args, None),
        Command::Demo(args) => (&args.node, Some(args.nodes)),
        Command::Node(command) => return nodes::run(command),
        Command::Range(command) => return ranges::run(command),
        Command::Salvage(command) => return super::salvage::run(command),
        Command::Watch(command) => return watch::run(command),
        Command::Backup(command) => return super::backup::run_backup(command),
        Command::Restore(command) => return super::backup::run_restore(command),
        Command::Verify(command) => return verify::run(command),
        Command::Import(command) => return files::import(command),
        Command::Export(command) => return files::export(command),
    };
    let is_demo = demo_nodes.is_some();
    let nodes = demo_nodes.map_or(1, usize::from);
    let config = NodeConfig::new(args, nodes).map_err(Failure::Message)?;
    if is_demo && config.roles != Roles::default() {
        return Err(Failure::Message(
            "the nodes of the demo hold data and answer clients: leave out --role".to_owned(),
        ));
    }
    // No thread may start before this.
    allocator::prepare();
    log::start(config.log_format, is_demo);
    let data_dir = match (&config.data_dir, is_demo) {
        (Some(dir), _) => dir.clone(),
        (None, true) => demo_dir()?,
        (None, false) => {
            return Err(Failure::Message(
                "specify a data directory: --data-dir DIR (it is created if it does not exist)"
                    .to_owned(),
            ));
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("pontoon")
        .build()
        .map_err(|e| Failure::Message(format!("cannot start threads: {e}")))?;
    runtime.spawn(allocator::collect_thread_heap());
    let done = runtime.block_on(serve(config, &data_dir, demo_nodes));
    // Durability does not depend on the remaining tasks.
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    done
}

/// Starts the nodes of this process and runs them until shutdown. `demo_nodes` is the number of nodes for
/// `pontoon demo`, and `None` for `pontoon start`, which runs one.
async fn serve(
    mut config: NodeConfig,
    data_dir: &Path,
    demo_nodes: Option<u16>,
) -> Result<(), Failure> {
    let is_demo = demo_nodes.is_some();
    let nodes = demo_nodes.unwrap_or(1);
    if is_demo {
        // The demo's nodes share this process and listen on loopback by default.
        config.peers = match nodes {
            1 if !config.insecure => PeerMode::Alone,
            _ => PeerMode::Insecure,
        };
    }
    // In the demo, a free port replaces a default port that is in use.
    let port_fallback = is_demo;
    let first = BoundNode::bind(config.clone(), data_dir, port_fallback).await?;
    let mut all = Vec::new();
    for number in 2..=nodes {
        let config = demo::joining(&config, first.rpc_address());
        let data_dir = data_dir.join(format!("node{number}"));
        all.push(BoundNode::bind(config, &data_dir, port_fallback).await?);
    }
    all.insert(0, first);
    // Start concurrently: after a restart, the first node needs the others for a quorum.
    let mut others = try_join_all(all.into_iter().map(Node::start)).await?;
    let node = others.remove(0);
    if is_demo {
        demo::load(node.engine()).await.map_err(Failure::Demo)?;
        demo::greet(&node, &others, data_dir, &config);
    }
    tracing::info!(
        node = %node.id(),
        sql = node.sql_address().map(tracing::field::display),
        admin = %node.admin_address(),
        data_dir = %data_dir.display(),
        version = crate::VERSION,
        "ready"
    );
    node.run_until_signal(others, is_demo).await
}

/// The per-user directory of the demo.
fn demo_dir() -> Result<PathBuf, Failure> {
    let state = std::env::var_os("XDG_STATE_HOME")
        .map(PathBuf::from)
        .filter(|p| p.is_absolute());
    let home = || std::env::var_os("HOME").map(|h| PathBuf::from(h).join(".local/state"));
    state
        .or_else(home)
        .map(|dir| dir.join("pontoon/demo"))
        .ok_or_else(|| {
            Failure::Message("HOME is not set; specify a data directory: --data-dir DIR".to_owned())
        })
}
