//! `pontoon console`: prints a one-time link. It writes a file into the data directory, and sends no request.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::contact::print_flushed;
use super::demo;
use crate::console::ConsoleFolder;
use crate::node::Failure;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);

/// Flags of `pontoon console`.
#[derive(Args, Debug)]
pub(crate) struct ConsoleCommand {
    /// Data directory of a running node [default: that of pontoon demo].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The role that the link logs in as [default: the first superuser, postgres].
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    role: Option<String>,
}

pub(super) fn run(command: &ConsoleCommand) -> Result<(), Failure> {
    let data_dir = command
        .data_dir
        .clone()
        .map_or_else(demo::default_dir, Ok)?;
    let folder = ConsoleFolder::of(&data_dir);
    let link = folder.address().and_then(|address| {
        TcpStream::connect_timeout(&address, CONNECT_TIME_MAX)?;
        folder.create_link(command.role.as_deref())
    });
    let link = link.map_err(|error| {
        let (reason, advice) = match error.kind() {
            ErrorKind::NotFound => (
                "no node of this release has run there".to_owned(),
                "Name the directory of a running node with --data-dir DIR.",
            ),
            ErrorKind::ConnectionRefused => (
                "its node is not running".to_owned(),
                "Start it, or name the directory of a running node with --data-dir DIR.",
            ),
            ErrorKind::PermissionDenied => (
                "permission denied".to_owned(),
                "Run as the user that owns it.",
            ),
            _ => (
                error.to_string(),
                "A role with a password can log in without a link.",
            ),
        };
        Failure::DataDir {
            path: data_dir,
            reason,
            advice,
        }
    })?;
    print_flushed(&format!(
        "Open {link}\nThe link works once, within an hour.\n"
    ));
    Ok(())
}
