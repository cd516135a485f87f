//! Triggers, procedures and functions give PostgreSQL's rows, tags, notices and errors, in the same order.
//!
//! A script has one query string in each line. After ` -- ` follow the lines of COPY, separated by `|`, or a weaker
//! comparison: `by code` leaves out the error's message, and `in any order` sorts the answer.

#![cfg(test)]

mod generated;

use pontoon_sqllogictest::server::{Engine, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::{Client, ServerError, data_row, message};

/// All that a server answers to a line.
fn transcript(client: &mut Client, line: &str) -> Vec<String> {
    let ((sql, remark), mut lines) = (line.split_once(" -- ").unwrap_or((line, "")), Vec::new());
    client
        .send(&message(b'Q', format!("{sql}\0").as_bytes()))
        .unwrap();
    loop {
        let frame = client
            .next_frame()
            .unwrap_or_else(|error| panic!("{line}: {error}"));
        match frame.kind {
            b'D' => lines.push(
                Vec::from_iter(
                    data_row(&frame.body)
                        .iter()
                        .map(|value| value.as_deref().unwrap_or("NULL")),
                )
                .join(" | "),
            ),
            b'C' => lines.push(String::from_utf8_lossy(&frame.body).replace('\0', "")),
            b'E' | b'N' => {
                let ServerError { code, message, .. } = ServerError::parse(&frame.body);
                if frame.kind == b'E' {
                    lines.push(if remark == "by code" {
                        code
                    } else {
                        format!("{code} {message}")
                    });
                } else {
                    lines.push(format!("notice {code} {message}"));
                }
            }
            b'G' => client
                .send(
                    &[
                        message(b'd', remark.replace('|', "\n").as_bytes()),
                        message(b'c', &[]),
                    ]
                    .concat(),
                )
                .unwrap(),
            b'Z' => break,
            _ => {}
        }
    }
    if remark == "in any order" {
        lines.sort();
    }
    // Notices and results reach a client by separate ways.
    lines.sort_by_key(|line| !line.starts_with("notice "));
    lines
}

struct Comparison {
    postgres: Client,
    pontoon: Client,
    differences: Vec<String>,
    _servers: [Server; 2],
}

impl Comparison {
    fn start() -> Option<Self> {
        if skips_without_postgres() {
            return None;
        }
        let servers =
            [Engine::Postgres, Engine::Pontoon].map(|engine| Server::start(engine).unwrap());
        let [postgres, pontoon] = servers.each_ref().map(|server| server.session().unwrap());
        Some(Self {
            postgres,
            pontoon,
            differences: Vec::new(),
            _servers: servers,
        })
    }

    /// Runs statements that must succeed.
    fn run(&mut self, sql: &str) {
        for client in [&mut self.postgres, &mut self.pontoon] {
            client
                .query_all(sql)
                .unwrap_or_else(|error| panic!("{sql}: {error}"));
        }
    }

    /// Returns whether the answers are equal. `setup` precedes the line in the report of a difference.
    fn compare(&mut self, setup: &str, line: &str) -> bool {
        let [expected, found] =
            [&mut self.postgres, &mut self.pontoon].map(|client| transcript(client, line));
        let same = expected
            .iter()
            .zip(&found)
            .take_while(|(a, b)| a == b)
            .count();
        if expected != found {
            let [expected, found] =
                [&expected, &found].map(|lines| lines[same..lines.len().min(same + 4)].join("\n"));
            self.differences.push(format!(
                "{setup}{line}\n-- PostgreSQL, after {same} lines\n{expected}\n-- Pontoon\n{found}"
            ));
        }
        expected == found
    }

    fn finish(self) {
        assert!(
            self.differences.is_empty(),
            "{} differences:\n\n{}",
            self.differences.len(),
            self.differences.join("\n\n")
        );
    }
}

fn compare_script(script: &str) {
    let Some(mut both) = Comparison::start() else {
        return;
    };
    for line in script.lines().filter(|line| !line.starts_with("--")) {
        both.compare("", line);
    }
    both.finish();
}

#[test]
fn triggers() {
    compare_script(include_str!("triggers.sql"));
}

#[test]
fn routines() {
    compare_script(include_str!("routines.sql"));
}

#[test]
fn aggregates_operators_and_casts() {
    compare_script(include_str!("compositions.sql"));
}

#[test]
fn bodies_that_are_bound_when_created() {
    compare_script(include_str!("bound_bodies.sql"));
}

#[test]
fn xml_cubes_and_whole_rows() {
    compare_script(include_str!("values.sql"));
}

#[test]
fn text_search_configurations() {
    compare_script(include_str!("text_search.sql"));
}
