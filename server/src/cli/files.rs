//! `pontoon import` and `pontoon export`: connect to a node, move the rows, and print the summary.

use clap::Args;

use super::contact::print_flushed;
use super::sql_connection::SqlConnection;
use crate::files::{self, ExportOptions, FileError, ImportOptions};
use crate::node::Failure;

/// Flags of `pontoon import`.
#[derive(Args, Debug)]
pub(crate) struct ImportCommand {
    #[command(flatten)]
    options: ImportOptions,
    #[command(flatten)]
    connection: SqlConnection,
}

/// Flags of `pontoon export`.
#[derive(Args, Debug)]
pub(crate) struct ExportCommand {
    #[command(flatten)]
    options: ExportOptions,
    #[command(flatten)]
    connection: SqlConnection,
}

/// Runs `pontoon import`.
pub(super) fn import(command: &ImportCommand) -> Result<(), Failure> {
    conclude(files::import(
        &mut command.connection.connect()?,
        &|| command.connection.connect().ok(),
        &command.options,
    ))
}

/// Runs `pontoon export`.
pub(super) fn export(command: &ExportCommand) -> Result<(), Failure> {
    match files::export(&mut command.connection.connect()?, &command.options) {
        // The reader has all that it wants, as `head` does.
        Err(FileError::Io(_, error)) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        outcome => conclude(outcome),
    }
}

fn conclude(outcome: Result<String, FileError>) -> Result<(), Failure> {
    print_flushed(&outcome.map_err(|error| Failure::Message(error.to_string()))?);
    Ok(())
}
