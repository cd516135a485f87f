//! One session on a server under comparison: sends a request, then reads the answers as bytes.
//!
//! Sending and reading are apart, so that both servers compute at the same time.

use std::time::Duration;

use super::nan;
use crate::mode::{execute_message, open_portal};
use crate::wire::{Address, Client, Column, ServerError, WireError, message, row_description};

/// The name of the prepared statement, with its closing zero.
const STATEMENT: &[u8] = b"generated\0";

/// A statement to send.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) sql: String,
    /// `None` for the simple protocol.
    pub(super) calls: Option<Calls>,
}

/// How a prepared statement is called.
#[derive(Debug)]
pub(super) struct Calls {
    /// The oids of the parameters' types.
    pub(super) types: Vec<u32>,
    /// The values of each call.
    pub(super) arguments: Vec<Vec<Option<Vec<u8>>>>,
    /// The parameter values are in binary format.
    pub(super) sends_binary: bool,
    pub(super) returns_binary: bool,
}

/// A server's response to a statement or to one execution of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Answer {
    /// The body of ParameterDescription.
    pub(super) parameters: Vec<u8>,
    pub(super) columns: Option<Vec<Column>>,
    /// Bodies of the DataRow messages.
    pub(super) rows: Vec<Vec<u8>>,
    pub(super) tag: String,
    pub(super) error: Option<ServerError>,
    /// The transaction status byte of the closing ReadyForQuery: `I`, `T` or `E`.
    pub(super) status: u8,
}

/// How long an answer may take; the server ends a statement long before.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);

/// A session that is opened again when it is lost.
#[derive(Debug)]
pub(super) struct Session {
    address: Address,
    client: Client,
    /// The statements that run after every connect: the one given to `open`, then `SET timezone`.
    settings: [String; 2],
    /// Outstanding ReadyForQuery messages.
    awaited: usize,
    /// The transaction status byte of the last ReadyForQuery.
    status: u8,
}

impl Session {
    /// Opens a session in UTC. `setting` is a statement that runs now and after every reconnect.
    pub(super) fn open(address: Address, setting: &str) -> Result<Self, WireError> {
        let settings = [setting.to_owned(), "SET timezone = 'UTC'".to_owned()];
        let address = Address {
            wait_max: ANSWER_TIMEOUT,
            ..address
        };
        Ok(Self {
            client: connect(&address, &settings)?,
            address,
            settings,
            awaited: 0,
            status: b'I',
        })
    }

    /// Runs `zone`, a `SET timezone` statement, now and after every reconnect.
    pub(super) fn set_zone(&mut self, zone: &str) -> Result<(), WireError> {
        self.settings[1] = zone.to_owned();
        self.reset()?;
        self.run(zone)
    }

    /// Reconnects to another server.
    pub(super) fn move_to(&mut self, address: Address) -> Result<(), WireError> {
        self.address = Address {
            wait_max: ANSWER_TIMEOUT,
            ..address
        };
        self.client = connect(&self.address, &self.settings)?;
        self.status = b'I';
        Ok(())
    }

    /// Sends a request; its answers must be received before the next one.
    pub(super) fn send(&mut self, request: &Request) -> Result<(), WireError> {
        if self.client.is_dead() {
            self.client = connect(&self.address, &self.settings)?;
            self.status = b'I';
        }
        let (bytes, awaited) = match &request.calls {
            None => (message(b'Q', &nul_terminated(&request.sql)), 1),
            Some(calls) => (prepared(&request.sql, calls), calls.arguments.len() + 2),
        };
        self.awaited = awaited;
        self.client.send(&bytes)
    }

    /// Reads the responses to the last request.
    pub(super) fn receive(&mut self) -> Result<Vec<Answer>, WireError> {
        let mut answers = Vec::new();
        while self.awaited > 0 {
            self.awaited -= 1;
            answers.push(self.answer()?);
        }
        Ok(answers)
    }

    fn answer(&mut self) -> Result<Answer, WireError> {
        let mut answer = Answer::default();
        loop {
            let mut frame = self.client.next_frame()?;
            match frame.kind {
                b't' => answer.parameters = frame.body,
                b'T' => answer.columns = Some(row_description(&frame.body)),
                b'D' => {
                    let columns = answer.columns.as_deref().unwrap_or_default();
                    // The sign bit of a binary NaN is not compared. A malformed row is not an error here: the
                    // comparison reports it.
                    nan::clear_signs(&mut frame.body, columns);
                    answer.rows.push(frame.body);
                }
                b'C' => {
                    let tag = frame.body.strip_suffix(b"\0").unwrap_or(&frame.body);
                    answer.tag = String::from_utf8_lossy(tag).into_owned();
                }
                b'E' => answer.error = Some(ServerError::parse(&frame.body)),
                b'Z' => {
                    self.status = frame.body.first().copied().unwrap_or(b'I');
                    answer.status = self.status;
                    return Ok(answer);
                }
                _ => {}
            }
        }
    }

    /// Answers a query from a cursor, whose transaction first empties the `tables` and is then rolled back. `None`
    /// for a request that cannot be declared as one.
    pub(super) fn read_after_deleting(
        &mut self,
        request: &Request,
        tables: &[&str],
    ) -> Result<Option<Answer>, WireError> {
        if request.calls.is_some() || self.status != b'I' {
            return Ok(None);
        }
        self.run("BEGIN")?;
        let mut answer = None;
        if self
            .run(&format!("DECLARE c CURSOR FOR {}", request.sql))
            .is_ok()
        {
            for table in tables {
                self.run(&format!("DELETE FROM {table}"))?;
            }
            self.send(&Request {
                sql: "FETCH ALL c".to_owned(),
                calls: None,
            })?;
            answer = self.receive()?.pop().map(|fetched| Answer {
                tag: fetched.tag.replace("FETCH", "SELECT"),
                status: b'I',
                ..fetched
            });
        }
        self.run("ROLLBACK").map(|()| answer)
    }

    /// Answers a query from a portal, whose transaction empties the `tables` after the first row and is then rolled
    /// back. `None` for another statement, and for one that fails.
    pub(super) fn read_around_deleting(
        &mut self,
        request: &Request,
        tables: &[&str],
    ) -> Result<Option<Answer>, WireError> {
        if request.calls.is_some() || self.status != b'I' {
            return Ok(None);
        }
        self.run("BEGIN")?;
        if self
            .run(&format!("DECLARE c CURSOR FOR {}", request.sql))
            .is_err()
        {
            return self.run("ROLLBACK").map(|()| None);
        }
        let (sync, mut answer) = (message(b'S', &[]), None);
        self.client
            .send(&[open_portal(&request.sql), execute_message(1), sync.clone()].concat())?;
        let mut first = self.answer()?;
        // A portal that has not completed has no tag.
        if first.error.is_none() && first.tag.is_empty() {
            for table in tables {
                self.run(&format!("DELETE FROM {table}"))?;
            }
            self.client.send(&[execute_message(0), sync].concat())?;
            let rest = self.answer()?;
            first.rows.extend(rest.rows);
            answer = Some(Answer {
                tag: format!("SELECT {}", first.rows.len()),
                error: rest.error,
                status: b'I',
                ..first
            });
        }
        self.run("ROLLBACK").map(|()| answer)
    }

    /// Ends a transaction that a script left open.
    pub(super) fn reset(&mut self) -> Result<(), WireError> {
        match self.client.is_dead() || self.status == b'I' {
            true => Ok(()),
            false => self.run("ROLLBACK"),
        }
    }

    /// Runs a statement that must not fail.
    pub(super) fn run(&mut self, sql: &str) -> Result<(), WireError> {
        self.send(&Request {
            sql: sql.to_owned(),
            calls: None,
        })?;
        let error = self.receive()?.into_iter().find_map(|answer| answer.error);
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Runs COPY FROM STDIN with this data.
    pub(super) fn copy(&mut self, sql: &str, data: &str) -> Result<(), WireError> {
        self.client.simple_with_copy(sql, Some(data.as_bytes()))?;
        Ok(())
    }
}

fn connect(address: &Address, setup: &[String]) -> Result<Client, WireError> {
    let mut client = Client::connect(address)?;
    for statement in setup {
        client.query(statement)?;
    }
    Ok(client)
}

fn nul_terminated(text: &str) -> Vec<u8> {
    [text.as_bytes(), b"\0"].concat()
}

/// The messages that parse, execute and close a statement. Sync follows Parse, each call and Close, so that
/// an error in one call does not skip the others.
fn prepared(sql: &str, calls: &Calls) -> Vec<u8> {
    let mut parse = [STATEMENT, &nul_terminated(sql), &count(calls.types.len())].concat();
    for oid in &calls.types {
        parse.extend_from_slice(&oid.to_be_bytes());
    }
    let sync = message(b'S', &[]);
    let mut out = message(b'P', &parse);
    out.extend(message(b'D', &[b"S".as_slice(), STATEMENT].concat()));
    out.extend_from_slice(&sync);
    for arguments in &calls.arguments {
        out.extend(message(b'B', &bind(arguments, calls)));
        out.extend(message(b'D', b"P\0"));
        out.extend(message(b'E', &[0, 0, 0, 0, 0]));
        out.extend_from_slice(&sync);
    }
    out.extend(message(b'C', &[b"S".as_slice(), STATEMENT].concat()));
    out.extend_from_slice(&sync);
    out
}

fn bind(arguments: &[Option<Vec<u8>>], calls: &Calls) -> Vec<u8> {
    let mut body = [b"\0".as_slice(), STATEMENT].concat();
    body.extend_from_slice(&count(1));
    body.extend_from_slice(&count(usize::from(calls.sends_binary)));
    body.extend_from_slice(&count(arguments.len()));
    for argument in arguments {
        let length = argument
            .as_ref()
            .map_or(-1, |bytes| i32::try_from(bytes.len()).unwrap_or(i32::MAX));
        body.extend_from_slice(&length.to_be_bytes());
        body.extend_from_slice(argument.as_deref().unwrap_or_default());
    }
    body.extend_from_slice(&count(1));
    body.extend_from_slice(&count(usize::from(calls.returns_binary)));
    body
}

/// A 16-bit field of a message: a count or a format code.
fn count(number: usize) -> [u8; 2] {
    u16::try_from(number).unwrap_or(u16::MAX).to_be_bytes()
}
