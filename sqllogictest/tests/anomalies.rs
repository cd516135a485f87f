//! The anomalies that distinguish isolation levels (Adya, "Weak Consistency", 1999; in the forms of Kleppmann's
//! "Hermitage"). Each script of two or three sessions runs at each level: Pontoon prevents every anomaly that
//! PostgreSQL prevents.

#![cfg(test)]

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use pontoon_sqllogictest::server::{Engine, Server, skips_without_postgres};
use pontoon_sqllogictest::wire::{Client, WireError};

/// A statement that has not finished within this time counts as blocked by another session.
const BLOCKED: Duration = Duration::from_millis(400);
/// The timeout for a statement that is no longer blocked.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// An anomaly as a script.
struct Script {
    name: &'static str,
    /// Session and statement, in order. All sessions begin their transactions before the first step; each
    /// needs a `commit` or `rollback` step to end its transaction.
    steps: &'static [(usize, &'static str)],
    /// The results that constitute the anomaly, by step number from 0, as rows joined by spaces. They count
    /// only if every step succeeds. The number after the last step means the final table.
    seen: &'static [(usize, &'static str)],
}

const SCRIPTS: &[Script] = &[
    Script {
        name: "G0, write cycles",
        steps: &[
            (1, "update test set value = 11 where id = 1"),
            (2, "update test set value = id * 10 + 2"),
            (1, "update test set value = 21 where id = 2"),
            (1, "commit"),
            (2, "commit"),
        ],
        // Each session has overwritten one row of the other.
        seen: &[(5, "1,12 2,21")],
    },
    Script {
        name: "G1a, aborted reads",
        steps: &[
            (1, "update test set value = 101 where id = 1"),
            (2, "select * from test order by id"),
            (1, "rollback"),
            (2, "commit"),
        ],
        seen: &[(1, "1,101 2,20")],
    },
    Script {
        name: "G1b, intermediate reads",
        steps: &[
            (1, "update test set value = 101 where id = 1"),
            (2, "select * from test order by id"),
            (1, "update test set value = 11 where id = 1"),
            (1, "commit"),
            (2, "commit"),
        ],
        seen: &[(1, "1,101 2,20")],
    },
    Script {
        name: "G1c, circular information flow",
        steps: &[
            (1, "update test set value = 11 where id = 1"),
            (2, "update test set value = 22 where id = 2"),
            (1, "select value from test where id = 2"),
            (2, "select value from test where id = 1"),
            (1, "commit"),
            (2, "commit"),
        ],
        seen: &[(2, "22"), (3, "11")],
    },
    Script {
        name: "OTV, observed transaction vanishes",
        steps: &[
            (1, "update test set value = 11 where id = 1"),
            (1, "update test set value = 19 where id = 2"),
            (2, "update test set value = 12 where id = 1"),
            (1, "commit"),
            (3, "select value from test where id = 1"),
            (2, "update test set value = 18 where id = 2"),
            (3, "select value from test where id = 2"),
            (2, "commit"),
            (3, "commit"),
        ],
        seen: &[(4, "12"), (6, "19")],
    },
    Script {
        name: "PMP, predicate-many-preceders",
        steps: &[
            (1, "select * from test where value = 30"),
            (2, "insert into test values (3, 30)"),
            (2, "commit"),
            (1, "select * from test where value % 3 = 0"),
            (1, "commit"),
        ],
        seen: &[(0, ""), (3, "3,30")],
    },
    Script {
        name: "PMP for writes",
        steps: &[
            (1, "update test set value = value + 10"),
            (2, "delete from test where value = 20 returning id"),
            (1, "commit"),
            (2, "select id from test where value = 20"),
            (2, "commit"),
        ],
        seen: &[(1, ""), (3, "1")],
    },
    Script {
        name: "P4, lost update",
        steps: &[
            (1, "select value from test where id = 1"),
            (2, "select value from test where id = 1"),
            (1, "update test set value = 11 where id = 1"),
            (2, "update test set value = 11 where id = 1"),
            (1, "commit"),
            (2, "commit"),
        ],
        seen: &[(0, "10"), (1, "10")],
    },
    Script {
        name: "G-single, read skew",
        steps: &[
            (1, "select value from test where id = 1"),
            (2, "update test set value = 12 where id = 1"),
            (2, "update test set value = 18 where id = 2"),
            (2, "commit"),
            (1, "select value from test where id = 2"),
            (1, "commit"),
        ],
        seen: &[(0, "10"), (4, "18")],
    },
    Script {
        name: "G-single by predicates",
        steps: &[
            (1, "select * from test where value % 5 = 0 order by id"),
            (2, "update test set value = 12 where value = 10"),
            (2, "commit"),
            (1, "select * from test where value % 3 = 0"),
            (1, "commit"),
        ],
        seen: &[(0, "1,10 2,20"), (3, "1,12")],
    },
    Script {
        name: "G-single by a write",
        steps: &[
            (1, "select value from test where id = 1"),
            (2, "update test set value = 12 where id = 1"),
            (2, "update test set value = 18 where id = 2"),
            (2, "commit"),
            (1, "delete from test where value = 20 returning id"),
            (1, "commit"),
        ],
        seen: &[(0, "10"), (4, "")],
    },
    Script {
        name: "G2-item, write skew",
        steps: &[
            (1, "select * from test where id in (1, 2) order by id"),
            (2, "select * from test where id in (1, 2) order by id"),
            (1, "update test set value = 11 where id = 1"),
            (2, "update test set value = 21 where id = 2"),
            (1, "commit"),
            (2, "commit"),
        ],
        seen: &[(0, "1,10 2,20"), (1, "1,10 2,20"), (6, "1,11 2,21")],
    },
    Script {
        name: "G2, write skew by predicates",
        steps: &[
            (1, "select * from test where value % 3 = 0"),
            (2, "select * from test where value % 3 = 0"),
            (1, "insert into test values (3, 30)"),
            (2, "insert into test values (4, 42)"),
            (1, "commit"),
            (2, "commit"),
        ],
        seen: &[(0, ""), (1, ""), (6, "1,10 2,20 3,30 4,42")],
    },
    Script {
        name: "G2 seen by a reader",
        steps: &[
            (1, "select * from test order by id"),
            (2, "update test set value = value + 5 where id = 2"),
            (2, "commit"),
            (3, "select * from test order by id"),
            (3, "commit"),
            (1, "update test set value = 0 where id = 1"),
            (1, "commit"),
        ],
        seen: &[(0, "1,10 2,20"), (3, "1,10 2,25"), (7, "1,0 2,25")],
    },
];

/// A statement's rows, or the SQLSTATE of its error (`ROLLBACK` for the COMMIT of a failed transaction).
type StepResult = Result<String, String>;

/// A session that executes statements in order on a background thread.
struct Session {
    statements: Sender<&'static str>,
    results: Receiver<StepResult>,
    /// The steps whose results are outstanding.
    pending: Vec<usize>,
}

impl Session {
    fn begin(server: &Server, level: &str) -> Self {
        let mut client = Client::connect(&server.address()).unwrap();
        client
            .query(&format!("BEGIN ISOLATION LEVEL {level}"))
            .unwrap();
        let (statements, todo) = channel::<&'static str>();
        let (done, results) = channel();
        thread::spawn(move || {
            for sql in todo {
                let rows = |outcome: pontoon_sqllogictest::wire::Outcome| {
                    // COMMIT of a failed transaction reports ROLLBACK.
                    if sql == "commit" && outcome.tag != "COMMIT" {
                        return Err(outcome.tag);
                    }
                    let row = |row: &Vec<Option<String>>| {
                        let cells = row.iter().map(|cell| cell.clone().unwrap_or_default());
                        cells.collect::<Vec<_>>().join(",")
                    };
                    Ok(outcome.rows.iter().map(row).collect::<Vec<_>>().join(" "))
                };
                let result = match client.query(sql) {
                    Ok(outcome) => rows(outcome),
                    Err(WireError::Server(error)) => Err(error.code),
                    Err(error) => panic!("{sql}: {error}"),
                };
                if done.send(result).is_err() {
                    return;
                }
            }
        });
        Self {
            statements,
            results,
            pending: Vec::new(),
        }
    }

    /// Collects the results that arrive within `wait`.
    fn receive(&mut self, wait: Duration, all: &mut [Option<StepResult>]) {
        while let Some(step) = self.pending.first().copied() {
            match self.results.recv_timeout(wait) {
                Ok(result) => {
                    all[step] = Some(result);
                    self.pending.remove(0);
                }
                Err(RecvTimeoutError::Timeout) => return,
                Err(RecvTimeoutError::Disconnected) => panic!("a session has ended"),
            }
        }
    }
}

/// Runs a script; returns whether the anomaly occurred, and the results.
fn run_script(server: &Server, level: &str, script: &Script) -> (bool, Vec<Option<StepResult>>) {
    let mut setup = Client::connect(&server.address()).unwrap();
    setup
        .query_all(
            "DROP TABLE IF EXISTS test; CREATE TABLE test (id int PRIMARY KEY, value int); \
             INSERT INTO test VALUES (1, 10), (2, 20)",
        )
        .unwrap();
    let count = script
        .steps
        .iter()
        .map(|(session, _)| *session)
        .max()
        .unwrap();
    let mut sessions: Vec<_> = (0..count).map(|_| Session::begin(server, level)).collect();
    let mut results = vec![None; script.steps.len()];
    for (step, (number, sql)) in script.steps.iter().enumerate() {
        let session = &mut sessions[number - 1];
        // If the session was blocked, an earlier step has unblocked it.
        session.receive(
            if session.pending.is_empty() {
                BLOCKED
            } else {
                WAIT_MAX
            },
            &mut results,
        );
        session.statements.send(sql).unwrap();
        session.pending.push(step);
        session.receive(BLOCKED, &mut results);
    }
    for session in &mut sessions {
        session.receive(WAIT_MAX, &mut results);
    }
    let last = setup.query("SELECT * FROM test ORDER BY id").unwrap();
    let row = |row: &Vec<Option<String>>| {
        let cells = row.iter().map(|cell| cell.clone().unwrap_or_default());
        cells.collect::<Vec<_>>().join(",")
    };
    let last: Vec<String> = last.rows.iter().map(row).collect();
    results.push(Some(Ok(last.join(" "))));
    let failed = results.iter().any(|result| !matches!(result, Some(Ok(_))));
    let seen = |(step, text): &(usize, &str)| results[*step] == Some(Ok((*text).to_owned()));
    let occurred = !failed && script.seen.iter().all(seen);
    (occurred, results)
}

#[test]
fn anomalies_that_postgresql_prevents_are_prevented() {
    if skips_without_postgres() {
        return;
    }
    let [postgres, pontoon] =
        [Engine::Postgres, Engine::Pontoon].map(|engine| Server::start(engine).unwrap());
    let mut wrong = Vec::new();
    let mut allowed = 0;
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        for script in SCRIPTS {
            let (expected, _) = run_script(&postgres, level, script);
            let (actual, results) = run_script(&pontoon, level, script);
            println!("{level:<16} {:<36} {expected:<6} {actual}", script.name);
            allowed += usize::from(expected);
            if actual && !expected {
                wrong.push(format!("{level}: {}: {results:?}", script.name));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    // The scripts detect anomalies: PostgreSQL allows these.
    assert!(allowed >= 8, "PostgreSQL allows only {allowed} anomalies");
}
