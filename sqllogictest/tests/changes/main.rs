//! Slots, subscriptions, watches and `pontoon migrate`, beside a real PostgreSQL where they need one.

#![cfg(test)]

mod migrate;
mod streams;
mod watch;

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::pontoon_binary;
use pontoon_sqllogictest::wire::{Address, Client};

const WAIT_MAX: Duration = Duration::from_secs(120);

fn connect(address: &Address, database: &str) -> Client {
    let (database, wait_max) = (database.to_owned(), WAIT_MAX);
    Client::connect(&Address {
        database,
        wait_max,
        ..address.clone()
    })
    .unwrap()
}

/// The rows of the last statement, with `|` between values, or the error.
fn answer(client: &mut Client, sql: &str) -> String {
    let line = |row: Vec<Option<String>>| {
        Vec::from_iter(row.into_iter().map(Option::unwrap_or_default)).join("|")
    };
    match client.query(sql) {
        Ok(outcome) => Vec::from_iter(outcome.rows.into_iter().map(line)).join("\n"),
        Err(error) => error.to_string(),
    }
}

#[track_caller]
fn text(client: &mut Client, sql: &str) -> String {
    let text = answer(client, sql);
    assert!(
        !text.starts_with("ERROR") && !client.is_dead(),
        "{sql}: {text}"
    );
    text
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

/// Repeats a statement until its answer has `part`.
#[track_caller]
fn wait_for(client: &mut Client, sql: &str, part: &str) -> String {
    let until = Instant::now() + WAIT_MAX;
    loop {
        let text = answer(client, sql);
        if text.contains(part) || Instant::now() > until {
            assert_has(&text, part);
            return text;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn pontoon(arguments: &[&str]) -> Command {
    let mut command = Command::new(pontoon_binary());
    command.args(arguments).stdin(Stdio::null());
    command
}

/// What a command has printed; `Err` if it has failed.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}
