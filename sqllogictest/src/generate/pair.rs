//! Runs Pontoon and PostgreSQL side by side, with the same tables and statements.

use super::difference::{Verdict, compare};
use super::session::{Answer, Calls, Request, Session};
use super::statement::{Encodings, Statement};
use super::table::{NAMES, Table};
use super::types::{TYPES, Type, literal, quoted};
use crate::mode::Mode;
use crate::server::{Engine, Server, ServerControlError};
use crate::wire::{Address, WireError};

/// JIT is off because PostgreSQL would compile statements over tables without statistics, which takes longer
/// than running them.
const POSTGRES_SETTINGS: [(&str, &str); 2] = [("statement_timeout", "10s"), ("jit", "off")];
/// A timeout fails the run, so the limit allows for an unoptimised build on a busy machine.
const PONTOON_SETTINGS: [(&str, &str); 1] = [("statement_timeout", "75s")];

/// Why a comparison cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum ComparisonFailure {
    /// A server could not be started.
    #[error(transparent)]
    Server(#[from] ServerControlError),
    /// A connection, or a statement that sets up a session, failed.
    #[error("{0}")]
    Wire(#[from] WireError),
}

/// Both servers' results for a statement. For a script: those of the first statement whose verdict is not
/// `Same`, or else of the last.
#[derive(Debug)]
pub(super) struct Answers {
    pub(super) postgres: Answer,
    pub(super) pontoon: Result<Answer, WireError>,
    pub(super) verdict: Verdict,
}

impl Answers {
    /// PostgreSQL did not answer in time.
    fn slow() -> Self {
        Self {
            postgres: Answer::default(),
            pontoon: Ok(Answer::default()),
            verdict: Verdict::Unanswered,
        }
    }
}

/// PostgreSQL and Pontoon.
#[derive(Debug)]
pub(super) struct Pair {
    postgres: Session,
    pontoon: Session,
    mode: Mode,
    /// The Pontoon server; `None` if the caller named one that is already running.
    server: Option<Server>,
    /// The PostgreSQL server, which stops when it is dropped.
    _reference: Server,
    /// PostgreSQL's binary form of every value that a parameter can have.
    encodings: Encodings,
    /// How often Pontoon had to be started again.
    pub(super) restarts: usize,
}

impl Pair {
    /// Starts PostgreSQL, and Pontoon unless `pontoon` gives its address.
    pub(super) fn start(pontoon: Option<Address>, mode: Mode) -> Result<Self, ComparisonFailure> {
        let reference = Server::start(Engine::Postgres)?;
        let (server, address) = match pontoon {
            Some(address) => (None, address),
            None => {
                let server = mode.start(Engine::Pontoon)?;
                let address = server.address();
                (Some(server), address)
            }
        };
        let mut postgres = open(reference.address(), &POSTGRES_SETTINGS)?;
        Ok(Self {
            encodings: encodings(&mut postgres)?,
            postgres,
            pontoon: open(address, &[&PONTOON_SETTINGS, mode.settings()].concat())?,
            mode,
            server,
            _reference: reference,
            restarts: 0,
        })
    }

    /// The session's time zone on both sides from here on.
    pub(super) fn set_zone(&mut self, zone: &str) -> Result<(), ComparisonFailure> {
        let set = format!("SET timezone = '{zone}'");
        self.postgres.set_zone(&set)?;
        self.with_restart(|session| session.set_zone(&set))
    }

    /// Replaces the tables on both sides. The inner `Err` holds the error of either server.
    pub(super) fn recreate_tables(
        &mut self,
        tables: &[Table],
    ) -> Result<Result<(), WireError>, ComparisonFailure> {
        let drop = format!("DROP TABLE IF EXISTS {}", NAMES.join(", "));
        self.postgres.reset()?;
        self.postgres.run(&drop)?;
        self.with_restart(|session| {
            session.reset()?;
            session.run(&drop)
        })?;
        for table in tables {
            for session in [&mut self.postgres, &mut self.pontoon] {
                for statement in table.definition() {
                    if let Err(error) = session.run(&statement) {
                        return Ok(Err(error));
                    }
                }
                if let Err(error) = session.copy(&table.copy_statement(), &table.copy_data()) {
                    return Ok(Err(error));
                }
            }
        }
        Ok(Ok(()))
    }

    /// Runs a statement on both, or the steps of a script up to the first that differs.
    pub(super) fn run_on_both(
        &mut self,
        statement: &Statement,
    ) -> Result<Answers, ComparisonFailure> {
        let mut last = None;
        let mut has_errors = false;
        for step in statement.steps() {
            let request = statement.request(step, &self.encodings);
            let mut answers = self.request(&request, step.is_ordered())?;
            match answers.verdict {
                Verdict::Same(is_error) => has_errors |= is_error,
                _ => return Ok(answers),
            }
            answers.verdict = Verdict::Same(has_errors);
            last = Some(answers);
        }
        Ok(last.unwrap_or_else(|| Answers {
            postgres: Answer::default(),
            pontoon: Ok(Answer::default()),
            verdict: Verdict::Same(false),
        }))
    }

    /// Sends one request to both servers; `is_ordered` compares the order of the rows too.
    fn request(
        &mut self,
        request: &Request,
        is_ordered: bool,
    ) -> Result<Answers, ComparisonFailure> {
        self.postgres.send(request)?;
        let fetched = match self.mode {
            Mode::Cursor => self.pontoon.read_after_deleting(request, &NAMES),
            Mode::Portal => self.pontoon.read_around_deleting(request, &NAMES),
            _ => Ok(None),
        };
        let found = fetched.and_then(|fetched| match fetched {
            Some(answer) => Ok(vec![answer]),
            None => self
                .pontoon
                .send(request)
                .and_then(|()| self.pontoon.receive()),
        });
        let expected = self.postgres.receive();
        let found = match found {
            Ok(found) => found,
            Err(error) => {
                let verdict = compare(&Answer::default(), Err(&error), is_ordered);
                return Ok(Answers {
                    postgres: expected?.into_iter().next_back().unwrap_or_default(),
                    pontoon: Err(error),
                    verdict,
                });
            }
        };
        let expected = match expected {
            Err(WireError::Timeout(_)) => return Ok(Answers::slow()),
            expected => expected?,
        };
        let mut chosen = None;
        for (postgres, pontoon) in expected.into_iter().zip(found) {
            let verdict = compare(&postgres, Ok(&pontoon), is_ordered);
            let is_same = matches!(verdict, Verdict::Same(_));
            chosen = Some(Answers {
                postgres,
                pontoon: Ok(pontoon),
                verdict,
            });
            if !is_same {
                break;
            }
        }
        chosen.ok_or_else(|| WireError::Closed.into())
    }

    /// Runs `work` on Pontoon's session; where the server is gone, on a new one.
    fn with_restart(
        &mut self,
        work: impl Fn(&mut Session) -> Result<(), WireError>,
    ) -> Result<(), ComparisonFailure> {
        let Err(error) = work(&mut self.pontoon) else {
            return Ok(());
        };
        let is_dead = self
            .server
            .as_mut()
            .is_some_and(|server| !server.is_alive());
        if !is_dead {
            return Err(error.into());
        }
        self.restarts += 1;
        let server = self.mode.start(Engine::Pontoon)?;
        self.pontoon.move_to(server.address())?;
        self.server = Some(server);
        Ok(work(&mut self.pontoon)?)
    }
}

fn open(address: Address, settings: &[(&str, &str)]) -> Result<Session, WireError> {
    let settings: Vec<String> = settings
        .iter()
        .map(|(name, value)| format!("set_config('{name}', '{value}', false)"))
        .collect();
    Session::open(address, &format!("SELECT {}", settings.join(", ")))
}

/// Asks PostgreSQL for the binary form of every value that a parameter can have.
fn encodings(postgres: &mut Session) -> Result<Encodings, WireError> {
    let mut found = Encodings::new();
    for ty in TYPES {
        for value in ty.values() {
            // A parameter has no typmod, so it is not padded.
            let sql = match ty {
                Type::Char => format!("SELECT {}::bpchar", quoted(value)),
                _ => format!("SELECT {}", literal(ty, value)),
            };
            postgres.send(&Request {
                sql,
                calls: Some(Calls {
                    types: Vec::new(),
                    arguments: vec![Vec::new()],
                    sends_binary: false,
                    returns_binary: true,
                }),
            })?;
            let rows = postgres
                .receive()?
                .into_iter()
                .flat_map(|answer| answer.rows);
            // A DataRow of one value: the number of values, its length, its bytes.
            let bytes = rows.flat_map(|row| row.into_iter().skip(6)).collect();
            found.insert((ty.sql(), *value), bytes);
        }
    }
    Ok(found)
}
