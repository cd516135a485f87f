//! `pontoon migrate`: its flags.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use pontoon_client::ConnectionParameters;

use super::contact::print_flushed;
use super::sql_connection::{SqlConnection, secret};
use crate::files::Report;
use crate::migration::{Goal, MigrationError, MigrationOptions, migrate};
use crate::node::{Failure, Password};

/// Flags of `pontoon migrate`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("goal").args(["check", "cut_over", "back", "finish"]))]
pub(crate) struct MigrateCommand {
    /// The source, as postgresql://USER@HOST:PORT/DATABASE or as KEYWORD=VALUE pairs. A password comes from it
    /// or from ~/.pgpass. The connection flags name the target, by default with the same database.
    #[arg(long, value_name = "URL", value_parser = secret)]
    from: Password,
    /// Only list what would not move. Changes nothing.
    #[arg(long)]
    check: bool,
    /// After copying and comparing, move the writes to Pontoon. The source then follows.
    #[arg(long)]
    cut_over: bool,
    /// Move the writes to the source again. Pontoon then follows.
    #[arg(long)]
    back: bool,
    /// End the move: remove its publications, subscriptions and slots.
    #[arg(long)]
    finish: bool,
    /// Go on without the objects that the check lists.
    #[arg(long)]
    skip_unsupported: bool,
    /// Do not compare the rows of both sides.
    #[arg(long)]
    no_compare: bool,
    /// The side that gives up the writes does not follow.
    #[arg(long)]
    no_way_back: bool,
    /// The source as Pontoon's nodes reach it [default: as in --from].
    #[arg(long, value_name = "HOST:PORT")]
    source_address: Option<String>,
    /// Pontoon as the source reaches it [default: as this command does].
    #[arg(long, value_name = "HOST:PORT")]
    target_address: Option<String>,
    /// The program that reads the source's schema [default: that of its version, or the one on the PATH].
    #[arg(long, value_name = "FILE")]
    pg_dump: Option<PathBuf>,
    /// Show no progress and no notes.
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    connection: SqlConnection,
}

pub(super) fn run(command: &MigrateCommand) -> Result<(), Failure> {
    let mut source = ConnectionParameters::default();
    let address = source
        .add_string(&command.from.0)
        .and_then(|()| source.address());
    let database = address
        .map_err(|problem| Failure::Message(format!("--from: {problem}")))?
        .database;
    let mut target = command.connection.parameters()?;
    target.add("dbname", &database);
    target.add_environment();
    let goals = [
        (command.check, Goal::Check),
        (command.cut_over, Goal::CutOver),
        (command.back, Goal::Back),
        (command.finish, Goal::Finish),
    ];
    let options = MigrationOptions {
        goal: goals
            .into_iter()
            .find_map(|(is_given, goal)| is_given.then_some(goal))
            .unwrap_or(Goal::Follow),
        source,
        target,
        source_address: command.source_address.clone(),
        target_address: command.target_address.clone(),
        pg_dump: command.pg_dump.clone(),
        skips_unsupported: command.skip_unsupported,
        compares: !command.no_compare,
        has_way_back: !command.no_way_back,
        report: Report {
            is_quiet: command.quiet,
        },
        print: |line| print_flushed(&format!("{line}\n")),
    };
    migrate(&options).map_err(|error| match error {
        MigrationError::Request { .. } => Failure::Message(format!(
            "{error}\nThe same command continues where this one has stopped."
        )),
        MigrationError::Refused(message) => Failure::Message(message),
    })
}
