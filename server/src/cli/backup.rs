//! `pontoon backup` and `pontoon restore`, which send the SQL statements and show their progress, and
//! `pontoon backup list` and `verify`, which read a location without a cluster.

use std::convert::Infallible;
use std::io::Write;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use pontoon_client::WireError;
use pontoon_sql::SqlError;
use pontoon_sql::backup::{list_backups, verify_backups};
use pontoon_sql::catalog::names::always_quoted;
use pontoon_sql::types::defined::catalog_text::string_literal;

use super::config::backup_passphrase;
use super::sql_connection::SqlConnection;
use crate::node::{Failure, Password};

/// Interval at which the progress of a job is read.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The flags that all four commands have.
#[derive(Args, Debug)]
struct Encryption {
    /// File with the passphrase of encrypted backups. The variable PONTOON_BACKUP_PASSPHRASE does the same.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

/// Takes a backup of the cluster, or with --database of that database.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct BackupCommand {
    #[command(subcommand)]
    inspection: Option<Inspection>,
    /// A folder on the node's machine, or s3://BUCKET/PREFIX?endpoint=URL&access_key_id=ID&secret_access_key=KEY.
    #[arg(long, value_name = "LOCATION", required = true, value_parser = location)]
    to: Option<Password>,
    /// Back up only this table of the database, named as in SQL. May be repeated.
    #[arg(long, value_name = "NAME")]
    table: Vec<String>,
    /// Write only the changes since the last backup.
    #[arg(long)]
    incremental: bool,
    #[command(flatten)]
    job: JobArguments,
}

#[derive(Subcommand, Debug)]
enum Inspection {
    /// List the backups at a location, and the moments that they can restore.
    List(InspectionArguments),
    /// Read every file at a location, and name those that are damaged or missing.
    Verify(InspectionArguments),
}

#[derive(Args, Debug)]
struct InspectionArguments {
    /// A folder on this machine, or an S3 URL.
    #[arg(value_parser = location)]
    location: Password,
    #[command(flatten)]
    encryption: Encryption,
}

/// Restores the cluster, or with --database that database.
#[derive(Args, Debug)]
pub(crate) struct RestoreCommand {
    /// A folder on the node's machine, or an S3 URL.
    #[arg(long, value_name = "LOCATION", value_parser = location)]
    from: Password,
    /// The moment, as in '2026-01-31 12:00:00+00' or '-10 minutes' [default: the latest].
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// Restore only this table into the database, named as in SQL. May be repeated.
    #[arg(long, value_name = "NAME")]
    table: Vec<String>,
    /// The new name of the database, or of the one table.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// The series to restore from, if several clusters have backed up to the location.
    #[arg(long, value_name = "NAME")]
    series: Option<String>,
    #[command(flatten)]
    job: JobArguments,
}

#[derive(Args, Debug)]
struct JobArguments {
    /// The most bytes of files a second, as in 20MB.
    #[arg(long, value_name = "SIZE")]
    rate: Option<String>,
    #[command(flatten)]
    encryption: Encryption,
    #[command(flatten)]
    connection: SqlConnection,
}

/// A location, hidden from `Debug` since it may hold keys. A relative path becomes an absolute one.
pub(super) fn location(text: &str) -> Result<Password, Infallible> {
    let path = std::path::absolute(text)
        .ok()
        .filter(|_| !text.contains(':'));
    Ok(Password(path.map_or(text.to_owned(), |path| {
        path.display().to_string()
    })))
}

impl Encryption {
    fn passphrase(&self) -> Result<Option<String>, Failure> {
        let passphrase =
            backup_passphrase(self.passphrase_file.as_deref()).map_err(Failure::Message)?;
        Ok(passphrase.map(|Password(text)| text))
    }
}

pub(super) fn run_backup(command: &BackupCommand) -> Result<(), Failure> {
    let (Some(Password(to)), connection) = (&command.to, &command.job.connection) else {
        return command.inspection.as_ref().map_or(Ok(()), inspect);
    };
    let objects = match (&command.table[..], connection.database()) {
        ([], None) => String::new(),
        ([], Some(database)) => format!("DATABASE {}", always_quoted(database)),
        (tables, _) => format!("TABLE {}", tables.join(", ")),
    };
    let options = Vec::from_iter(command.incremental.then(|| "incremental".to_owned()));
    let statement = format!("BACKUP {objects} TO {}", string_literal(to));
    command.job.run(connection, "backup", &statement, options)
}

pub(super) fn run_restore(command: &RestoreCommand) -> Result<(), Failure> {
    let mut connection = command.job.connection.clone();
    let objects = match (
        &command.table[..],
        command.job.connection.database(),
        &command.new_name,
    ) {
        ([], None, None) => String::new(),
        ([], Some(database), new_name) => {
            connection = connection.without_database();
            let new_name = new_name.as_deref().unwrap_or(database);
            format!(
                "DATABASE {} AS {}",
                always_quoted(database),
                always_quoted(new_name)
            )
        }
        ([table], _, Some(new_name)) => format!("TABLE {table} AS {new_name}"),
        (tables, _, None) => format!("TABLE {}", tables.join(", ")),
        (_, _, Some(_)) => {
            return Err(Failure::Message(
                "--as needs --database, or exactly one --table".to_owned(),
            ));
        }
    };
    let at = command
        .at
        .as_deref()
        .map(|at| format!(" AT {}", string_literal(at)));
    let statement = format!(
        "RESTORE {objects} FROM {}{}",
        string_literal(&command.from.0),
        at.unwrap_or_default()
    );
    let options = Vec::from_iter(
        command
            .series
            .as_deref()
            .map(|name| format!("series = {}", string_literal(name))),
    );
    command.job.run(&connection, "restore", &statement, options)
}

fn bar(template: &str, length: Option<u64>) -> ProgressBar {
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    length
        .map_or_else(ProgressBar::no_length, ProgressBar::new)
        .with_style(style.progress_chars("=> "))
}

fn print(text: &str) -> Result<(), Failure> {
    writeln!(std::io::stdout(), "{text}")
        .map_err(|error| Failure::Message(format!("cannot print: {error}")))
}

impl JobArguments {
    /// Runs a statement that waits for a job of this kind, and prints its outcome.
    fn run(
        &self,
        connection: &SqlConnection,
        kind: &str,
        statement: &str,
        mut options: Vec<String>,
    ) -> Result<(), Failure> {
        for (name, value) in [
            ("rate", self.rate.clone()),
            ("passphrase", self.encryption.passphrase()?),
        ] {
            options.extend(value.map(|value| format!("{name} = {}", string_literal(&value))));
        }
        let with = (!options.is_empty()).then(|| format!(" WITH ({})", options.join(", ")));
        let (mut client, (running, ended)) = (connection.connect()?, mpsc::channel::<()>());
        let outcome = std::thread::scope(|scope| {
            scope.spawn(move || show_progress(connection, kind, &ended));
            let outcome = client.query(&format!("{statement}{}", with.unwrap_or_default()));
            drop(running);
            outcome
        });
        let rows = outcome.map_err(|error| {
            Failure::Message(match error {
                WireError::Server(error) => error.explain(),
                other => format!("{other}\nThe {kind} may go on; pontoon_internal.jobs shows it."),
            })
        })?;
        let status = rows.rows.concat().pop().flatten().unwrap_or_default();
        print(&format!("{kind} finished: {status}"))
    }
}

/// Draws the progress of the newest running job of a kind on a terminal, until `ended` is disconnected.
fn show_progress(connection: &SqlConnection, kind: &str, ended: &mpsc::Receiver<()>) {
    let bar = bar(
        "{msg:20} [{wide_bar}] {percent} % after {elapsed}",
        Some(1_000),
    );
    let Some(mut client) = (!bar.is_hidden())
        .then(|| connection.connect().ok())
        .flatten()
    else {
        return;
    };
    let sql = format!(
        "SELECT status, (progress * 1000)::int FROM pontoon_internal.jobs \
         WHERE kind = '{kind}' AND finished IS NULL ORDER BY created DESC LIMIT 1"
    );
    while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        if let Ok([status, done]) =
            <[_; 2]>::try_from(client.query(&sql).unwrap_or_default().rows.concat())
        {
            bar.set_message(status.unwrap_or_default());
            bar.set_position(done.and_then(|done| done.parse().ok()).unwrap_or(0));
        }
    }
    bar.finish_and_clear();
}

fn explained(error: &SqlError) -> String {
    let more = [&error.detail, &error.hint].into_iter().flatten();
    more.fold(error.message.to_string(), |text, line| {
        format!("{text}\n{line}")
    })
}

fn inspect(inspection: &Inspection) -> Result<(), Failure> {
    let (Inspection::List(arguments) | Inspection::Verify(arguments)) = inspection;
    let (Password(url), passphrase) = (&arguments.location, arguments.encryption.passphrase()?);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime =
        runtime.map_err(|error| Failure::Message(format!("cannot start threads: {error}")))?;
    let failed = |error| Failure::Message(explained(&error));
    if let Inspection::List(_) = inspection {
        let (all, mut series) = (
            runtime
                .block_on(list_backups(url, passphrase.as_deref()))
                .map_err(failed)?,
            None,
        );
        for backup in &all {
            if series.replace(&backup.series) != Some(&backup.series) {
                print(&format!("series {}: {}", backup.series, backup.contents))?;
                print(&format!(
                    "  {:28}{:28}{:>12}{:>12}{:>12}",
                    "full backup", "restorable until", "rows", "size", "changes"
                ))?;
            }
            let (size, changes) = (&backup.size, &backup.changes_size);
            print(&format!(
                "  {:28}{:28}{:>12}{size:>12}{changes:>12}",
                backup.from, backup.until, backup.rows
            ))?;
        }
        return if all.is_empty() {
            print("there is no finished backup")
        } else {
            Ok(())
        };
    }
    let bar = bar("verified {bytes} in {elapsed}", None);
    let found = runtime.block_on(verify_backups(url, passphrase.as_deref(), &|bytes| {
        bar.set_position(bytes)
    }));
    bar.finish_and_clear();
    let found = found.map_err(failed)?;
    match (&found.faults[..], found.full_backups) {
        ([], 0) => Err(Failure::Message("there is no finished backup".to_owned())),
        ([], count) => print(&format!(
            "all is whole: {} files with {}; full backups: {count}",
            found.files,
            HumanBytes(found.bytes)
        )),
        (faults, _) => Err(Failure::Message(
            Vec::from_iter(faults.iter().map(explained)).join("\n"),
        )),
    }
}
