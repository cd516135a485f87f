//! `pontoon verify`: runs concurrent transactions and checks their history for isolation anomalies. A checker
//! is one workload with its own tables and its own check of the results.

use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use pontoon_client::{Address, WireError};
use pontoon_verify::verify::{self, Level, Options, Verdict};

use super::contact::print_flushed;
use crate::node::Failure;

/// How often the progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// An isolation level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Isolation {
    /// As if transactions ran one after the other, in real-time order.
    Serializable,
    /// Each transaction reads one snapshot.
    RepeatableRead,
    /// Each statement reads one snapshot.
    ReadCommitted,
}

/// Flags of `pontoon verify`.
#[derive(Args, Debug)]
pub(crate) struct VerifyCommand {
    /// The --listen-sql of a node; list every node to run clients on each.
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        default_value = "127.0.0.1:5432"
    )]
    host: Vec<String>,
    /// Duration of the run.
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The isolation level to run at and to check.
    #[arg(long, value_enum, default_value_t = Isolation::Serializable)]
    isolation: Isolation,
    /// Clients of each checker.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(2..=100))]
    clients: u16,
    /// Run these checkers only.
    #[arg(long, value_name = "CHECKER", value_delimiter = ',', value_parser = verify::names())]
    only: Vec<String>,
}

fn address(host: &str) -> Result<Address, Failure> {
    let invalid = || Failure::Message(format!("{host:?} is not an address; write HOST:PORT"));
    let (name, port) = host.rsplit_once(':').ok_or_else(invalid)?;
    let port = port.parse().map_err(|_| invalid())?;
    Ok(Address {
        host: name.trim_matches(['[', ']']).to_owned(),
        ..Address::local(port)
    })
}

fn connection_failure(error: WireError) -> Failure {
    Failure::Message(format!(
        "cannot run the workload: {error}\n\
         Give the --listen-sql of running nodes: --host HOST:PORT"
    ))
}

/// Runs the command.
pub(super) fn run(command: &VerifyCommand) -> Result<(), Failure> {
    let addresses = command.host.iter().map(|host| address(host));
    let level = match command.isolation {
        Isolation::Serializable => Level::Strict,
        Isolation::RepeatableRead => Level::RepeatableRead,
        Isolation::ReadCommitted => Level::ReadCommitted,
    };
    let options = Options {
        addresses: addresses.collect::<Result<_, _>>()?,
        level,
        verified_level: level,
        clients: command.clients.into(),
        only: command.only.clone(),
        seed: rand::random(),
    };
    let (began, time) = (Instant::now(), Duration::from_secs(command.seconds));
    let name = level.name();
    print_flushed(&format!(
        "transactions at {name}, for {} s\n",
        command.seconds
    ));
    let verdicts = verify::run(&options, |committed| {
        while let Some(left) = time.checked_sub(began.elapsed()).filter(|l| !l.is_zero()) {
            std::thread::sleep(left.min(PROGRESS_INTERVAL));
            let secs = began.elapsed().as_secs();
            print_flushed(&format!("{secs:>5} s  {} committed\n", committed()));
        }
        print_flushed("checking the history\n");
    });
    let verdicts = verdicts.map_err(connection_failure)?;
    for verdict in &verdicts {
        print_flushed(&format!("{verdict}\n"));
    }
    let has_anomalies = |verdict: &&Verdict| !verdict.anomalies.is_empty();
    match verdicts
        .iter()
        .filter(has_anomalies)
        .map(|verdict| verdict.about)
        .next()
    {
        None => {
            print_flushed("no anomalies found\n");
            Ok(())
        }
        Some(about) => Err(Failure::Message(format!(
            "anomaly found at {name}; violated property: {about}"
        ))),
    }
}
