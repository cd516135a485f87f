//! Clients of every node that write and read continuously, and the violations that they detect.
//!
//! Every write inserts two rows that lie in two ranges. Every read asks for the two rows of one
//! write: both must exist if it was acknowledged before the read began, and one never exists alone.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::wire::{Address, Client, WireError};

/// The clients' `statement_timeout`.
pub(super) const STATEMENT_MAX: Duration = Duration::from_secs(4);
/// The client-side timeout. Only a frozen node reaches it; the others enforce `statement_timeout` first.
const ANSWER_MAX: Duration = Duration::from_secs(6);
/// The pause between two requests of a client.
const THINK_TIME: Duration = Duration::from_millis(10);
/// The distance between the ids of the two rows of a write.
pub(super) const PAIR_OFFSET: u64 = 1_000_000_000;

/// The kind of a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Op {
    /// Inserts a pair of rows.
    Write,
    /// Reads a pair of rows.
    Read,
}

/// A finished request. Its times are relative to the start of the load.
#[derive(Clone, Copy)]
pub(super) struct Answer {
    pub(super) node: usize,
    pub(super) op: Op,
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) ok: bool,
}

/// The outcome of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Write {
    /// The write was acknowledged.
    Done,
    /// The write failed and did not commit.
    Refused,
    /// Unknown or pending.
    Unknown,
}

/// The clients' shared state.
pub(super) struct Load {
    addresses: Vec<Address>,
    began: Instant,
    stop: AtomicBool,
    next: AtomicU64,
    writes: Mutex<BTreeMap<u64, Write>>,
    /// The write that was acknowledged last.
    newest: AtomicU64,
    answers: Mutex<Vec<Answer>>,
    /// The violations found.
    violations: Mutex<Vec<String>>,
    /// Error counts by SQLSTATE.
    codes: Mutex<BTreeMap<String, u64>>,
}

impl Load {
    pub(super) fn new(addresses: Vec<Address>) -> Self {
        let with_timeout = |address: Address| Address {
            wait_max: ANSWER_MAX,
            ..address
        };
        Self {
            addresses: addresses.into_iter().map(with_timeout).collect(),
            began: Instant::now(),
            stop: AtomicBool::new(false),
            next: AtomicU64::new(1),
            writes: Mutex::default(),
            newest: AtomicU64::new(0),
            answers: Mutex::default(),
            violations: Mutex::default(),
            codes: Mutex::default(),
        }
    }

    /// Runs a writer and a reader at every node until `body` returns.
    pub(super) fn run(&self, body: impl FnOnce()) {
        thread::scope(|all| {
            for node in 0..self.addresses.len() {
                all.spawn(move || self.client(node, Op::Write));
                all.spawn(move || self.client(node, Op::Read));
            }
            let _stop = Stop(&self.stop);
            body();
        });
    }

    /// The nodes' addresses, with the client-side timeout set.
    pub(super) fn addresses(&self) -> Vec<Address> {
        self.addresses.clone()
    }

    /// The time since the load began.
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn client(&self, node: usize, op: Op) {
        let mut session = None;
        while !self.stop.load(Ordering::Relaxed) {
            let began = self.now();
            let done = self.connected(node, &mut session);
            let done = done.and_then(|client| match op {
                Op::Write => self.write(client),
                Op::Read => self.read(client, began),
            });
            if let Err(error) = &done {
                self.record_error(error);
                if !matches!(error, WireError::Server(_)) {
                    session = None;
                }
            }
            self.answers.lock().unwrap().push(Answer {
                node,
                op,
                began,
                ended: self.now(),
                ok: done.is_ok(),
            });
            thread::sleep(THINK_TIME);
        }
    }

    fn connected<'a>(
        &self,
        node: usize,
        session: &'a mut Option<Client>,
    ) -> Result<&'a mut Client, WireError> {
        if session.is_none() {
            let mut client = Client::connect(&self.addresses[node])?;
            let ms = STATEMENT_MAX.as_millis();
            client.query(&format!("SET statement_timeout = {ms}"))?;
            *session = Some(client);
        }
        Ok(session.as_mut().unwrap())
    }

    fn write(&self, client: &mut Client) -> Result<(), WireError> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        self.writes.lock().unwrap().insert(id, Write::Unknown);
        let other = id + PAIR_OFFSET;
        let insert = format!("INSERT INTO kept VALUES ({id}, {other}), ({other}, {id})");
        let done = client.query(&insert);
        let outcome = match &done {
            Ok(_) => Write::Done,
            Err(WireError::Server(error)) if error.code != "08007" => Write::Refused,
            Err(_) => Write::Unknown,
        };
        self.writes.lock().unwrap().insert(id, outcome);
        if done.is_ok() {
            self.newest.store(id, Ordering::SeqCst);
        }
        done.map(|_| ())
    }

    /// Reads the rows of the write that was acknowledged last, or of a random earlier one.
    fn read(&self, client: &mut Client, began: Duration) -> Result<(), WireError> {
        let newest = self.newest.load(Ordering::SeqCst);
        let id = match began.as_millis() % 4 {
            0 => 1 + began.as_micros() as u64 % newest.max(1),
            _ => newest,
        };
        let outcome = self.writes.lock().unwrap().get(&id).copied();
        let ids = format!("{id}, {}", id + PAIR_OFFSET);
        let found = client.query(&format!("SELECT id FROM kept WHERE id IN ({ids})"))?;
        self.verify(id, outcome.unwrap_or(Write::Unknown), found.rows.len());
        Ok(())
    }

    /// Records a violation if the number of rows read contradicts the write's outcome before the read.
    fn verify(&self, id: u64, outcome: Write, rows: usize) {
        let allowed = match outcome {
            Write::Done => rows == 2,
            Write::Refused => rows == 0,
            Write::Unknown => rows == 0 || rows == 2,
        };
        if !allowed {
            let at = self.now();
            let text = format!("{at:?}: write {id} is {outcome:?}, and {rows} of its rows exist");
            self.violations.lock().unwrap().push(text);
        }
    }

    fn record_error(&self, error: &WireError) {
        let code = match error {
            WireError::Server(error) => error.code.clone(),
            WireError::Timeout(_) => "no answer".to_owned(),
            _ => "no connection".to_owned(),
        };
        let allowed = [
            "57014", "57P01", "57P03", "08006", "08007", "40001", "40003",
        ];
        if let WireError::Server(error) = error
            && !allowed.contains(&code.as_str())
        {
            self.violations.lock().unwrap().push(error.to_string());
        }
        *self.codes.lock().unwrap().entry(code).or_default() += 1;
    }

    /// Verifies all writes against the table, with the clients stopped.
    pub(super) fn verify_all(&self, client: &mut Client) {
        let rows = client.query("SELECT id FROM kept").unwrap().rows;
        let mut found: BTreeMap<u64, usize> = BTreeMap::new();
        for row in rows {
            let id: u64 = row[0].as_deref().unwrap().parse().unwrap();
            *found.entry(id % PAIR_OFFSET).or_default() += 1;
        }
        for (id, outcome) in &*self.writes.lock().unwrap() {
            self.verify(*id, *outcome, found.get(id).copied().unwrap_or_default());
        }
    }

    /// The violations found.
    pub(super) fn violations(&self) -> Vec<String> {
        self.violations.lock().unwrap().clone()
    }

    /// A summary of writes by outcome and errors by SQLSTATE.
    pub(super) fn summary(&self) -> String {
        let writes = self.writes.lock().unwrap();
        let count = |of: Write| writes.values().filter(|outcome| **outcome == of).count();
        let reads = self.answers.lock().unwrap();
        let reads = reads.iter().filter(|a| a.op == Op::Read && a.ok);
        format!(
            "{} writes acknowledged, {} refused, {} unknown; {} reads; errors {:?}",
            count(Write::Done),
            count(Write::Refused),
            count(Write::Unknown),
            reads.count(),
            self.codes.lock().unwrap()
        )
    }

    /// The answers of a node that ended after `since`, in order of completion.
    pub(super) fn answers(&self, node: usize, since: Duration) -> Vec<Answer> {
        let answers = self.answers.lock().unwrap();
        let of_node = answers.iter().filter(|answer| answer.node == node);
        of_node
            .filter(|answer| answer.ended > since)
            .copied()
            .collect()
    }
}

/// Stops the clients, also after a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
