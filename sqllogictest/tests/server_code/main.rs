//! Triggers, procedures and functions give PostgreSQL's rows, tags, notices and errors, in the same order.
//!
//! A script has one query string in each line. After ` -- ` follow the lines of COPY, separated by `|`, or a weaker
//! comparison: `by code` leaves out the error's message, and `in any order` sorts the answer.
//!
//! Other lines use the extended protocol, up to a Sync: `\bind PORTAL QUERY`, `\execute PORTAL ROWS`, and
//! `\limit ROWS QUERY` for both on the unnamed portal.

#![cfg(test)]

mod generated;

use pontoon_sqllogictest::server::{Engine, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::{Client, ServerError, data_row, message};

fn messages_of(sql: &str) -> Vec<u8> {
    let bind = |portal: &str, sql: &str| {
        let parse = message(b'P', format!("\0{sql}\0\0\0").as_bytes());
        [parse, message(b'B', &[portal.as_bytes(), &[0; 8]].concat())].concat()
    };
    let execute = |portal: &str, rows: &str| {
        let rows = rows.parse::<i32>().unwrap().to_be_bytes();
        message(b'E', &[portal.as_bytes(), &[0], &rows].concat())
    };
    let messages = match Vec::from_iter(sql.splitn(3, ' '))[..] {
        ["\\bind", portal, sql] => bind(portal, sql),
        ["\\execute", portal, rows] => execute(portal, rows),
        ["\\limit", rows, sql] => [bind("", sql), execute("", rows)].concat(),
        _ => return message(b'Q', format!("{sql}\0").as_bytes()),
    };
    [messages, message(b'S', &[])].concat()
}

/// All that a server answers to a line.
fn transcript(client: &mut Client, line: &str) -> Vec<String> {
    let ((sql, remark), mut lines) = (line.split_once(" -- ").unwrap_or((line, "")), Vec::new());
    client.send(&messages_of(sql)).unwrap();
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
            b's' => lines.push("suspended".to_owned()),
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
fn paths() {
    compare_script(include_str!("paths.sql"));
}

#[test]
fn calls_alternate_between_steps_windows_joins_cursors_and_portals() {
    compare_script(include_str!("call_order.sql"));
}

#[test]
fn written_rows() {
    compare_script(include_str!("written_rows.sql"));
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
fn xml_constructors() {
    compare_script(include_str!("xml_forms.sql"));
}

#[test]
fn idioms_of_functions_and_audit_triggers() {
    compare_script(include_str!("idioms.sql"));
}

#[test]
fn functions_that_write_under_utility_statements() {
    compare_script(include_str!("utilities.sql"));
}

#[test]
fn text_search_configurations() {
    compare_script(include_str!("text_search.sql"));
}

#[test]
fn domains_as_the_types_of_expressions() {
    compare_script(include_str!("domains.sql"));
}

#[test]
fn settings_that_change_an_answer() {
    compare_script(include_str!("settings.sql"));
}

#[test]
fn a_volatile_function_sees_later_commits_only_at_read_committed() {
    let server = Server::start(Engine::under_test()).unwrap();
    let [mut reader, mut writer] = [(); 2].map(|()| server.session().unwrap());
    writer.query_all("CREATE TABLE t (); CREATE FUNCTION size(text) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM t WHERE $1 IS NOT NULL'").unwrap();
    reader
        .query_all("PREPARE late AS SELECT size(pg_advisory_xact_lock(1)::text)")
        .unwrap();
    for (level, expected) in [("REPEATABLE READ", "0"), ("READ COMMITTED", "2")] {
        writer
            .query_all("BEGIN; SELECT pg_advisory_xact_lock(1); INSERT INTO t DEFAULT VALUES")
            .unwrap();
        reader
            .query_all(&format!("BEGIN ISOLATION LEVEL {level}"))
            .unwrap();
        let blocked = format!("SELECT pg_blocking_pids({})", reader.pid());
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| reader.scalar("EXECUTE late").unwrap().unwrap());
            while writer.scalar(&blocked).unwrap().unwrap() == "{}" {
                assert!(!waiting.is_finished());
            }
            writer.query_all("COMMIT").unwrap();
            assert_eq!(waiting.join().unwrap(), expected, "{level}");
        });
        reader.query_all("COMMIT").unwrap();
    }
}

#[test]
fn a_conflict_does_not_make_a_function_fetch_twice() {
    let server = Server::start(Engine::under_test()).unwrap();
    let [mut reader, mut writer] = [(); 2].map(|()| server.session().unwrap());
    for sql in [
        "CREATE TABLE t AS SELECT 0 AS n",
        "CREATE FUNCTION add_next(c refcursor) RETURNS int LANGUAGE plpgsql AS $$ DECLARE step int; total int;
         BEGIN FETCH c INTO step; SELECT n INTO total FROM t; UPDATE t SET n = total + step; RETURN step; END $$",
        "SET default_transaction_isolation = serializable",
        "DECLARE c CURSOR WITH HOLD FOR SELECT generate_series(1, 3)",
    ] {
        reader.query_all(sql).unwrap();
    }
    writer.query_all("BEGIN; UPDATE t SET n = 10").unwrap();
    let blocked = format!("SELECT pg_blocking_pids({})", reader.pid());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| format!("{:?}", reader.scalar("SELECT add_next('c')")));
        while writer.scalar(&blocked).unwrap().unwrap() == "{}" {
            assert!(!waiting.is_finished());
        }
        writer.query_all("COMMIT").unwrap();
        let result = waiting.join().unwrap();
        assert!(result.contains("40001"), "{result}");
    });
    assert_eq!(reader.scalar("FETCH c").unwrap().unwrap(), "2");
}

#[test]
fn a_named_portal_is_listed_and_exit_on_error_ends_the_session() {
    let server = Server::start(Engine::under_test()).unwrap();
    let mut client = server.session().unwrap();
    client.query_all("SET exit_on_error = on; BEGIN").unwrap();
    client
        .send(
            &[
                message(b'P', b"\0SELECT 1\0\0\0"),
                message(b'B', b"own\0\0\0\0\0\0\0\0"),
            ]
            .concat(),
        )
        .unwrap();
    assert_eq!(
        transcript(&mut client, "SELECT name, statement FROM pg_cursors"),
        ["own | SELECT 1", "SELECT 1"]
    );
    client.send(&message(b'Q', b"SELECT 1 / 0\0")).unwrap();
    let last = std::iter::from_fn(|| client.next_frame().ok())
        .inspect(|frame| assert_ne!(frame.kind, b'Z'))
        .last()
        .unwrap();
    assert!(last.body.starts_with(b"SFATAL"));
    assert_eq!(ServerError::parse(&last.body).code, "22012");
}

/// The larger tables run on the vectorized engine.
#[test]
fn bpchar_keeps_trailing_blanks_and_compares_without_them() {
    for rows in ["0", "30000"] {
        compare_script(&include_str!("blanks.sql").replace(":rows", rows));
    }
}
