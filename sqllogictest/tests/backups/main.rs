//! Backups and restores of whole nodes and clusters, to a folder and to an S3 server.

#![cfg(test)]

mod bucket;
mod disaster;
mod expiry;
mod faults;
mod histories;
mod indexes;
mod losses;
mod objects;
mod rights;
mod s3;
mod takeover;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::Client;

const WAIT_MAX: Duration = Duration::from_secs(240);

fn connect(node: &PontoonNode, database: &str) -> Client {
    let mut address = node.address();
    database.clone_into(&mut address.database);
    let mut client = Client::connect(&address).unwrap();
    client.set_wait_max(WAIT_MAX);
    client
}

/// The rows of the last statement, with `|` between values, or the error.
fn answer(client: &mut Client, sql: &str) -> Result<String, String> {
    let rows = client.query(sql).map_err(|error| error.to_string())?.rows;
    let line = |row: Vec<Option<String>>| {
        Vec::from_iter(row.into_iter().map(Option::unwrap_or_default)).join("|")
    };
    Ok(Vec::from_iter(rows.into_iter().map(line)).join("\n"))
}

#[track_caller]
fn text(client: &mut Client, sql: &str) -> String {
    answer(client, sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
}

#[track_caller]
fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let until = Instant::now() + WAIT_MAX;
    while !holds() {
        assert!(Instant::now() < until, "{what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Runs the executable, and returns what it has printed.
fn pontoon(arguments: &[&str], passphrase: &str) -> Result<String, String> {
    let mut command = Command::new(pontoon_binary());
    let output = command
        .args(arguments)
        .env("PONTOON_BACKUP_PASSPHRASE", passphrase)
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}

fn host(node: &PontoonNode) -> String {
    format!("127.0.0.1:{}", node.address().port)
}

/// The files below a folder whose paths contain `part`.
fn files_with(folder: &Path, part: &str) -> Vec<PathBuf> {
    let mut all = files(folder);
    all.retain(|path| {
        let path = path.to_str().unwrap();
        path.contains(part) && !path.ends_with("-partial")
    });
    all
}

/// The names of the series with a finished backup.
fn series(url: &str) -> Vec<String> {
    let listed = pontoon(&["backup", "list", url], "").unwrap();
    let names = listed
        .lines()
        .filter_map(|line| line.strip_prefix("series ")?.split_once(':'));
    names.map(|(name, _)| name.to_owned()).collect()
}

/// Waits until the schedules can restore all that has committed.
fn await_backup(client: &mut Client) {
    let now = text(client, "SELECT now()");
    let is_covered = format!(
        "SELECT bool_and(coalesce(substring(status FROM '^restorable until ([^;]*)')::timestamptz > '{now}', false))
         FROM pontoon_internal.jobs WHERE kind = 'backup schedule' AND finished IS NULL"
    );
    wait_until("the backups cover the present", || {
        // An idle schedule writes only once a minute.
        text(
            client,
            "ALTER ROLE postgres SET lock_timeout = '1h'; ALTER ROLE postgres RESET lock_timeout",
        );
        std::thread::sleep(Duration::from_millis(400));
        text(client, &is_covered) == "t"
    });
}

/// Waits until a node has recorded an event of a kind whose message contains `part`.
fn await_event(node: &PontoonNode, kind: &str, part: &str) {
    let field = format!("event={kind}");
    let is_meant = |line: &str| {
        line.contains(part) && line.replace('"', "").split(' ').any(|word| word == field)
    };
    wait_until(part, || node.whole_log().lines().any(is_meant));
}

fn await_health(node: &PontoonNode, part: &str) {
    wait_until(part, || node.admin_page("/health").unwrap().contains(part));
}

/// All files below a folder, sorted.
fn files(folder: &Path) -> Vec<PathBuf> {
    // Expiry may remove a folder meanwhile.
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    let mut all = Vec::from_iter(paths.flat_map(|path| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    }));
    all.sort();
    all
}
