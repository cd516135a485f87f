//! Backups and restores of whole nodes and clusters, to a folder and to an S3 server.

#![cfg(test)]

mod disaster;
mod faults;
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

/// All files below a folder, sorted.
fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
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
