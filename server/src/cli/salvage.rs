//! `pontoon salvage`: founds a new cluster of one node from the data directories of surviving nodes. It opens no
//! port, and only reads those directories.
//!
//! It builds the store, prints what may be lost, asks, and then checks and repairs the databases.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use pontoon_kv::db::salvage::{SalvageReport, salvage};
use pontoon_kv::storage::FjallConfig;
use pontoon_kv::{Db, DbConfig, Error, keys};
use pontoon_sql::SqlError;
use pontoon_sql::engine::{Engine, EngineConfig};
use pontoon_sql::session::SalvageCommands;

use super::contact::print_flushed;
use super::{log, salvage_report};
use crate::allocator;
use crate::node::{Failure, LogFormat, SalvageDir, share_open_files};
use crate::publishers::Publishers;

/// Flags of `pontoon salvage`.
#[derive(Args, Debug)]
pub(crate) struct SalvageCommand {
    /// The data directories of all surviving nodes, which must be stopped. They are only read.
    #[arg(value_name = "DIR", required = true)]
    survivors: Vec<PathBuf>,
    /// A new directory for the first node of the new cluster.
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    /// Accept the possible losses without a question.
    #[arg(long)]
    yes: bool,
}

fn store_failure(error: Error) -> Failure {
    Failure::Message(match error {
        Error::DiskFull => {
            "the disk of --into is too small: it must hold a copy of each survivor, \
                            and the salvaged data"
                .to_owned()
        }
        error => error.to_string(),
    })
}

fn sql_failure(error: SqlError) -> Failure {
    Failure::Message(format!("cannot check the salvaged data: {error}"))
}

/// Runs the command.
pub(super) fn run(command: &SalvageCommand) -> Result<(), Failure> {
    // No thread may start before this.
    allocator::prepare();
    log::start(LogFormat::Text, true)?;
    let config = DbConfig {
        engine: FjallConfig {
            files_max: share_open_files().store,
            ..FjallConfig::default()
        },
        ..DbConfig::default()
    };
    let (directory, stores) = SalvageDir::begin(&command.into, &command.survivors)?;
    let report =
        salvage(&stores, &directory.copies(), &directory.store()).map_err(store_failure)?;
    directory.remove_copies()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|e| Failure::Message(format!("cannot start threads: {e}")))?;
    let text = runtime.block_on(async {
        let db = Db::open(&directory.store(), config).await;
        let db = db.map_err(store_failure)?;
        let text = report_and_check(command, &report, &db).await;
        db.shutdown().await.map_err(store_failure)?;
        text
    });
    drop(runtime);
    let (path, saved) = (command.into.display(), directory.report());
    directory.finish(&text?)?;
    print_flushed(&format!(
        "\n{path} holds the new cluster, and {} this report. Start it with:\n\n    \
         pontoon start --data-dir {path}\n\nThen add nodes on empty directories. Do not start the old \
         nodes again.\n",
        saved.display()
    ));
    Ok(())
}

/// Prints the losses and, if the operator accepts them, the results of the checks. Returns what it has printed.
async fn report_and_check(
    command: &SalvageCommand,
    report: &SalvageReport,
    db: &Db,
) -> Result<String, Failure> {
    db.refresh_cluster_version().await.map_err(store_failure)?;
    let engine = Engine::open(db.clone(), EngineConfig::default()).await;
    let engine = engine.map_err(sql_failure)?;
    let spans = Vec::from_iter(report.spans.iter().map(|salvaged| salvaged.span.clone()));
    let named = engine.name_salvaged_spans(&spans).await;
    let losses = salvage_report::losses(report, &command.survivors, &named.map_err(sql_failure)?);
    print_flushed(&losses);
    if !command.yes && !is_confirmed() {
        let message = "nothing was kept; to accept these losses, run the command again with --yes";
        return Err(Failure::Message(message.to_owned()));
    }
    let below_tables = keys::USER_MIN..[keys::TABLE].as_slice();
    let mut incomplete = report.spans.iter().filter(|span| !span.is_complete());
    let catalog_may_lag = incomplete.any(|span| below_tables.contains(&span.span.start.as_ref()));
    let checks = engine.check_salvaged(catalog_may_lag).await;
    let mut checks = checks.map_err(sql_failure)?;
    pontoon_replication::start(&engine, Arc::new(Publishers));
    let of_streams = Box::pin(pontoon_replication::after_salvage(&engine)).await;
    checks.findings.extend(of_streams.map_err(sql_failure)?);
    let checks = salvage_report::checks(&checks);
    print_flushed(&checks);
    Ok(losses + &checks)
}

/// Asks on the terminal, if there is one.
fn is_confirmed() -> bool {
    let (input, mut answer) = (std::io::stdin(), String::new());
    if !input.is_terminal() {
        return false;
    }
    print_flushed("\nFound a new cluster with this data? [y/N] ");
    input.read_line(&mut answer).is_ok() && ["y", "yes"].contains(&&*answer.trim().to_lowercase())
}
