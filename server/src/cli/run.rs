//! Dispatches the subcommand and maps its result to the exit code. `start` and `demo` get their runtime here.
//!
//! The other subcommands are clients of a running cluster. `watch` prints changes to the cluster metadata;
//! `verify` runs concurrent transactions and checks their history against an isolation level.

use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use pontoon_kv::cluster::Roles;

use super::args::{Arguments, Command};
use super::{demo, files, log, nodes, ranges, verify, watch};
use crate::allocator;
use crate::console::MemberStart;
use crate::node::{BoundNode, Failure, Node, NodeConfig, RunMode, limit_memory};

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
        Command::Clock(command) => return super::clock::run(command),
        Command::Range(command) => return ranges::run(command),
        Command::Salvage(command) => return super::salvage::run(command),
        Command::Watch(command) => return watch::run(command),
        Command::Events(command) => return super::events::run(command),
        Command::Backup(command) => return super::backup::run_backup(command),
        Command::Restore(command) => return super::backup::run_restore(command),
        Command::Verify(command) => return verify::run(command),
        Command::Import(command) => return files::import(command),
        Command::Export(command) => return files::export(command),
        Command::Migrate(command) => return super::migrate::run(command),
        Command::Console(command) => return super::console::run(command),
        Command::Debug(command) => return super::bundle::run(command),
        Command::Manual { folder } => return super::manual::write_pages(folder),
        Command::Completions { shell } => {
            super::manual::print_completions(*shell);
            return Ok(());
        }
    };
    let is_demo = demo_nodes.is_some();
    let member = MemberStart::of_process().filter(|_| is_demo);
    let config = NodeConfig::new(args).map_err(Failure::Message)?;
    if is_demo && config.roles != Roles::default() {
        return Err(Failure::Message(
            "the nodes of the demo hold data and answer clients: leave out --role".to_owned(),
        ));
    }
    // No thread may start before this.
    allocator::prepare();
    log::start(config.log_format, is_demo)?;
    limit_memory(&config);
    let data_dir = match (&config.data_dir, is_demo) {
        (Some(dir), _) => dir.clone(),
        (None, true) => demo::default_dir()?,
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
    let done = match (member, demo_nodes) {
        (Some(member), _) => runtime.block_on(demo::serve_member(config, &data_dir, &member)),
        (None, Some(nodes)) => runtime.block_on(demo::serve(config, &data_dir, nodes)),
        (None, None) => runtime.block_on(serve(config, &data_dir)),
    };
    // Durability does not depend on the remaining tasks.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !is_of_stopped_timer(panic.payload()) {
            report(panic);
        }
    }));
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    done
}

/// Whether a panic is Tokio's way of ending a task that polls a timer of a runtime that has stopped. Jobs and
/// statements on other threads use the store's timers, and cannot all be stopped first.
fn is_of_stopped_timer(payload: &dyn std::any::Any) -> bool {
    let message = payload.downcast_ref::<String>().map(String::as_str);
    (message.or_else(|| payload.downcast_ref::<&str>().copied()))
        .is_some_and(|message| message.ends_with("context was found, but it is being shutdown."))
}

/// Runs a node until its shutdown.
async fn serve(config: NodeConfig, data_dir: &Path) -> Result<(), Failure> {
    let node = Node::start(BoundNode::bind(config, data_dir, false).await?).await?;
    node.log_ready(data_dir);
    node.run_until_signal(RunMode::Service).await
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_panic_of_a_stopped_timer_is_told_from_others() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let timer = runtime.block_on(async { Some(tokio::time::sleep(Duration::from_secs(60))) });
        let handle = runtime.handle().clone();
        drop(runtime);
        let _context = handle.enter();
        let stopped = catch_unwind(AssertUnwindSafe(|| timer.unwrap().now_or_never()));
        assert!(is_of_stopped_timer(&*stopped.unwrap_err()));
        assert!(!is_of_stopped_timer(&"index out of bounds"));
    }
}
