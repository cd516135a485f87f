//! Simulated clients: their workloads and the recorded history.
//!
//! Workloads: registers (linearizability), bank transfers (constant total), two people of whom at least one
//! stays on call (write skew), contended inserts, and writes that depend on the catalog.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::concurrency::{LockStrength, LockWait};
use crate::db::Db;
use crate::error::Error;
use crate::keys::{self, Key, Span};
use crate::range::{PrefetchLock, PrefetchRow};
use crate::sim::cached_span::{self, CachedSpan};
use crate::sim::cluster::{Cluster, Stress};
use crate::timestamp::Timestamp;
use crate::txn::{CatalogCacheEntry, IsolationLevel, ScanOptions, Txn, TxnOptions};

/// The number of registers; the last one is the catalog version.
pub(super) const REGISTERS: u64 = 4;
pub(super) const CATALOG: u64 = REGISTERS - 1;
pub(super) const ACCOUNTS: u64 = 5;
/// The initial balance of each account.
pub(super) const FUNDS: u64 = 100;
const REGISTER_TABLE: u32 = 1;
const BANK_TABLE: u32 = 2;
const ON_CALL_TABLE: u32 = 3;
const INSERT_TABLE: u32 = 4;
/// The table that [`Operation::CatalogWrite`] writes.
const ROWS_TABLE: u32 = 5;
/// The contended insert key changes after this many history events.
const EVENTS_PER_INSERT_KEY: u64 = 12;
/// Timeout for an operation, after which its outcome is unknown.
const TIMEOUT: Duration = Duration::from_millis(4_000);

/// An operation and the values that it observed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    Write {
        register: u64,
        value: u64,
    },
    Read {
        register: u64,
        value: u64,
    },
    /// Reads one value and writes another in one transaction.
    Swap {
        register: u64,
        old: u64,
        value: u64,
    },
    /// Writes a row that depends on the catalog version read; `row` selects the isolation level.
    CatalogWrite {
        version: u64,
        row: u64,
    },
    /// Moves a random amount between two accounts.
    Transfer,
    /// Sums the balances and counts the accounts.
    Total {
        total: u64,
        accounts: u64,
    },
    /// Counts the people on call.
    CountOnCall {
        people: u64,
    },
    /// Takes one person off call if both are on call; otherwise puts both on call.
    LeaveOrReturn,
    /// Inserts a key if it is absent, without read validation.
    Insert {
        key: u64,
        existed: bool,
    },
}

/// The outcome of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// It took effect at this timestamp.
    Done(Timestamp),
    /// It may have taken effect.
    Unknown,
    /// It had no effect.
    Failed,
}

/// An entry of the history. `began` and `ended` are event numbers in real-time order.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) what: Operation,
    pub(super) began: u64,
    pub(super) ended: u64,
    pub(super) end: End,
}

/// The operations of all clients.
#[derive(Clone, Default)]
pub(super) struct History {
    /// The next event number. The start and the end of an operation are one event each.
    events: Arc<AtomicU64>,
    /// The last value handed out for a register write. 0 stands for a register that was never written.
    values: Arc<AtomicU64>,
    records: Arc<Mutex<Vec<Record>>>,
}

impl History {
    /// Allocates an event number.
    fn next_event(&self) -> u64 {
        self.events.fetch_add(1, Ordering::SeqCst)
    }

    /// Allocates a register value that no other write uses.
    fn value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// A key that concurrent clients also try to insert.
    fn contended_key(&self) -> u64 {
        self.events.load(Ordering::SeqCst) / EVENTS_PER_INSERT_KEY
    }

    pub(super) fn records(&self) -> Vec<Record> {
        self.records.lock().clone()
    }
}

fn register_key(n: u64) -> Key {
    if n == CATALOG {
        return keys::CATALOG_VERSION.into();
    }
    key(REGISTER_TABLE, n)
}

fn key(table: u32, n: u64) -> Key {
    let mut key = keys::table_prefix(table, 1);
    key.extend_from_slice(&n.to_be_bytes());
    key.into()
}

/// The initial split keys, inside the register, bank and on-call tables.
pub(super) fn initial_split_keys() -> Vec<Key> {
    vec![
        key(REGISTER_TABLE, 1),
        key(BANK_TABLE, 2),
        key(BANK_TABLE, 4),
        key(ON_CALL_TABLE, 1),
    ]
}

/// Keys at which ranges are split while clients work.
pub(super) fn later_split_keys() -> Vec<Key> {
    vec![
        key(REGISTER_TABLE, 2),
        key(BANK_TABLE, 0),
        key(BANK_TABLE, 1),
        key(BANK_TABLE, 3),
        key(ON_CALL_TABLE, 0),
        key(ROWS_TABLE, 1),
    ]
}

fn encode(n: u64) -> Bytes {
    Bytes::copy_from_slice(&n.to_be_bytes())
}

fn decode(value: &[u8]) -> u64 {
    value.try_into().map_or(u64::MAX, u64::from_be_bytes)
}

async fn get(txn: &Txn, key: &Key) -> Result<u64, Error> {
    Ok(txn.get(key).await?.map_or(0, |value| decode(&value)))
}

/// Prefetches rows, and locks those whose flag is set.
pub(super) async fn prefetch(txn: &Txn, rows: &[(Key, bool)]) {
    let rows = rows.iter().map(|(key, locks)| PrefetchRow {
        key: key.clone(),
        row_key_prefix: None,
        lock: if *locks {
            PrefetchLock::Update
        } else {
            PrefetchLock::None
        },
    });
    if let Some(request) = txn.prefetch(rows) {
        request.await;
    }
}

async fn rows(txn: &Txn, span: Span) -> Result<Vec<u64>, Error> {
    let options = ScanOptions {
        batch_rows: 2,
        ..ScanOptions::default()
    };
    let mut scan = txn.scan(span, options);
    let mut rows = Vec::new();
    while let Some(batch) = scan.next_batch().await? {
        rows.extend(batch.iter().map(|(_, value)| decode(value)));
    }
    Ok(rows)
}

/// A client.
pub(super) struct Client {
    cluster: Cluster,
    history: History,
    rng: SmallRng,
    node: usize,
    /// The cached rows of the bank table.
    bank: Option<CachedSpan>,
    /// The cached catalog version.
    catalog: CatalogCacheEntry<u64>,
    /// A historical read of the bank, to be repeated and compared.
    past: Option<(Timestamp, Vec<u64>)>,
    /// The error of the last operation, if it failed.
    pub(super) last_error: Option<String>,
}

/// The period and the duration of the pause that all clients take together.
const IDLE_EVERY_MS: u128 = 2_000;
const IDLE_MS: u128 = 500;

impl Client {
    pub(super) fn new(cluster: &Cluster, history: &History, seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let node = rng.random_range(0..cluster.nodes());
        Self {
            cluster: cluster.clone(),
            history: history.clone(),
            rng,
            node,
            bank: None,
            catalog: CatalogCacheEntry::default(),
            past: None,
            last_error: None,
        }
    }

    /// Works until the deadline.
    pub(super) async fn work(mut self, until: tokio::time::Instant) {
        let from = tokio::time::Instant::now();
        while tokio::time::Instant::now() < until {
            // All clients pause together periodically, so that ranges become quiescent.
            let phase = from.elapsed().as_millis() % IDLE_EVERY_MS;
            if let Some(rest) = IDLE_MS.checked_sub(phase) {
                tokio::time::sleep(Duration::from_millis(rest as u64)).await;
            }
            let what = self.draw();
            if !self.perform(what).await {
                self.node = (self.node + 1) % self.cluster.nodes();
            }
            // Often zero, to catch writes that are acknowledged but not yet applied.
            let pause = self.rng.random_range(0..60_u64).saturating_sub(20);
            if pause > 0 {
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
        }
    }

    /// A random operation. The fields for what it observes are placeholders until [`Self::attempt`] sets
    /// them.
    fn draw(&mut self) -> Operation {
        if self.cluster.stress() == Stress::LossyNetwork && self.rng.random_bool(0.5) {
            return Operation::Transfer;
        }
        let register = self.rng.random_range(0..REGISTERS);
        match self.rng.random_range(0..13) {
            0..2 => Operation::Write {
                register,
                value: self.history.value(),
            },
            2 => Operation::Swap {
                register,
                old: 0,
                value: self.history.value(),
            },
            3..5 => Operation::Read { register, value: 0 },
            5..7 => Operation::Transfer,
            7 => Operation::Total {
                total: 0,
                accounts: 0,
            },
            8 => Operation::CountOnCall { people: 0 },
            9 => Operation::Insert {
                key: self.history.contended_key(),
                existed: false,
            },
            10 => Operation::LeaveOrReturn,
            _ => Operation::CatalogWrite {
                version: 0,
                row: self.rng.random_range(0..REGISTERS),
            },
        }
    }

    /// Runs one operation on the current node and records it; returns whether it succeeded.
    pub(super) async fn perform(&mut self, mut what: Operation) -> bool {
        let Some(db) = self.cluster.db(self.node) else {
            return false;
        };
        let began = self.history.next_event();
        let outcome = tokio::time::timeout(TIMEOUT, self.attempt(&db, &mut what)).await;
        self.last_error = match &outcome {
            Ok(Ok(_)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("timed out".to_owned()),
        };
        let end = match outcome {
            Ok(Ok(at)) => End::Done(at),
            Ok(Err(Error::Ambiguous)) | Err(_) => End::Unknown,
            Ok(Err(_)) => End::Failed,
        };
        let ended = self.history.next_event();
        self.history.records.lock().push(Record {
            what,
            began,
            ended,
            end,
        });
        matches!(end, End::Done(_))
    }

    async fn attempt(&mut self, db: &Db, what: &mut Operation) -> Result<Timestamp, Error> {
        let reads = matches!(
            what,
            Operation::Read { .. } | Operation::Total { .. } | Operation::CountOnCall { .. }
        );
        let isolation = match what {
            Operation::Insert { .. } => IsolationLevel::RepeatableRead,
            Operation::CatalogWrite { row: 0, .. } => IsolationLevel::ReadCommitted,
            Operation::CatalogWrite { row: 1, .. } => IsolationLevel::RepeatableRead,
            _ => IsolationLevel::Serializable,
        };
        let options = TxnOptions {
            read_only: reads,
            isolation,
            ..TxnOptions::default()
        };
        let txn = db.begin(options).await?;
        txn.begin_statement(false).await?;
        match what {
            Operation::Write { register, value } => {
                txn.put(register_key(*register), encode(*value))?;
                if self.cluster.stress() == Stress::Large {
                    txn.spill_to_disk().await?;
                }
            }
            Operation::Read { register, value } => {
                *value = match *register {
                    CATALOG => self.version(&txn).await?,
                    _ => get(&txn, &register_key(*register)).await?,
                };
            }
            Operation::CatalogWrite { version, row } => {
                *version = self.version(&txn).await?;
                txn.require_unchanged_catalog();
                let row = key(ROWS_TABLE, *row);
                prefetch(&txn, &[(row.clone(), true)]).await;
                if self.rng.random_bool(0.5) {
                    let wait = LockWait::Wait(Some(500));
                    let before = txn.read_timestamp();
                    txn.lock(std::slice::from_ref(&row), LockStrength::Update, wait)
                        .await?;
                    if txn.read_timestamp() != before {
                        // The statement is retried with the catalog version that it has already read.
                        get(&txn, &row).await?;
                    }
                }
                txn.put(row, encode(*version))?;
            }
            Operation::Swap {
                register,
                old,
                value,
            } => {
                let key = register_key(*register);
                if self.rng.random_bool(0.3) {
                    prefetch(&txn, &[(key.clone(), true)]).await;
                }
                if self.rng.random_bool(0.5) {
                    txn.lock(
                        std::slice::from_ref(&key),
                        LockStrength::Update,
                        LockWait::Wait(Some(500)),
                    )
                    .await?;
                }
                *old = get(&txn, &key).await?;
                txn.put(key, encode(*value))?;
            }
            Operation::Transfer => self.transfer(&txn).await?,
            Operation::Total { total, accounts } => {
                if self.rng.random_bool(0.5) {
                    self.read_past_total(db).await;
                }
                if self.rng.random_bool(0.2) {
                    // Its snapshot's rows may be overwritten and garbage-collected meanwhile.
                    let think_ms = self.rng.random_range(1..1_500);
                    tokio::time::sleep(Duration::from_millis(think_ms)).await;
                }
                let rows = rows(&txn, keys::table_span(BANK_TABLE)).await?;
                (*total, *accounts) = (rows.iter().sum(), rows.len() as u64);
                let bank = keys::table_span(BANK_TABLE);
                if let Err(differs) = cached_span::compare(&mut self.bank, &txn, &bank).await? {
                    self.cluster.fail(differs);
                }
            }
            Operation::Insert { key: n, existed } => {
                let key = key(INSERT_TABLE, *n);
                let wait = LockWait::Wait(Some(500));
                txn.lock(std::slice::from_ref(&key), LockStrength::Update, wait)
                    .await?;
                *existed = txn.get(&key).await?.is_some();
                if self.rng.random_bool(0.3) {
                    // A leader failure may drop the lock meanwhile.
                    let think_ms = self.rng.random_range(1..400);
                    tokio::time::sleep(Duration::from_millis(think_ms)).await;
                }
                if !*existed {
                    txn.put(key, encode(*n))?;
                }
            }
            Operation::CountOnCall { people } => {
                *people = rows(&txn, keys::table_span(ON_CALL_TABLE))
                    .await?
                    .iter()
                    .sum();
            }
            Operation::LeaveOrReturn => {
                let people: u64 = rows(&txn, keys::table_span(ON_CALL_TABLE))
                    .await?
                    .iter()
                    .sum();
                // One person leaves only if both are on call; otherwise the absent one returns.
                let person = self.rng.random_range(0..2);
                if self.rng.random_bool(0.3) {
                    // The earlier read may be stale by the time the lock is granted.
                    txn.begin_statement(false).await?;
                    let row = key(ON_CALL_TABLE, person);
                    let wait = LockWait::Wait(Some(500));
                    txn.lock(std::slice::from_ref(&row), LockStrength::Update, wait)
                        .await?;
                }
                if people == 2 {
                    txn.put(key(ON_CALL_TABLE, person), encode(0))?;
                } else {
                    txn.put(key(ON_CALL_TABLE, 0), encode(1))?;
                    txn.put(key(ON_CALL_TABLE, 1), encode(1))?;
                }
            }
        }
        let done = txn.commit().await?;
        Ok(done.timestamp)
    }

    /// The catalog version, from the cache if that is valid.
    async fn version(&self, txn: &Txn) -> Result<u64, Error> {
        if let Some(known) = self.catalog.get(txn) {
            return Ok(*known);
        }
        let read = get(txn, &register_key(CATALOG)).await?;
        self.catalog.note(txn, Arc::new(read));
        Ok(read)
    }

    /// Checks the bank's total by a historical read, which a follower may serve.
    async fn read_past_total(&mut self, db: &Db) {
        let ago = self.rng.random_range(100..1_500);
        let seen = self.past.take();
        let counted = async {
            let at = match &seen {
                Some((at, _)) => *at,
                None => Timestamp::from_millis(db.now().await?.millis() - ago),
            };
            let options = TxnOptions {
                as_of: Some(at),
                ..TxnOptions::default()
            };
            let bank = keys::table_span(BANK_TABLE);
            Ok::<_, Error>((at, rows(&db.begin(options).await?, bank).await?))
        };
        let Ok(Ok((at, rows))) = tokio::time::timeout(TIMEOUT, counted).await else {
            return;
        };
        let total = rows.iter().sum::<u64>();
        if !rows.is_empty() && total != ACCOUNTS * FUNDS {
            let failure = format!("at {at} there was {total} in the bank: {rows:?}");
            self.cluster.fail(failure);
        }
        match seen {
            Some((_, before)) if before != rows => {
                let failure = format!(
                    "a repeated historical read differs: {before:?}, then {rows:?} at {at}"
                );
                self.cluster.fail(failure);
            }
            Some(_) => {}
            None => self.past = Some((at, rows)),
        }
    }

    async fn transfer(&mut self, txn: &Txn) -> Result<(), Error> {
        let (from, to) = (
            self.rng.random_range(0..ACCOUNTS),
            self.rng.random_range(0..ACCOUNTS),
        );
        if from == to {
            return Ok(());
        }
        let (from, to) = (key(BANK_TABLE, from), key(BANK_TABLE, to));
        if self.rng.random_bool(0.3) {
            let locks = self.rng.random_bool(0.7);
            prefetch(txn, &[(from.clone(), locks), (to.clone(), locks)]).await;
        }
        if self.rng.random_bool(0.4) {
            let both = [from.clone(), to.clone()];
            txn.lock(&both, LockStrength::Update, LockWait::Wait(Some(500)))
                .await?;
        }
        let amount = self.rng.random_range(1..20);
        let balances = if self.rng.random_bool(0.5) {
            let both = txn.multi_get(&[from.clone(), to.clone()]).await?;
            let balance = |value: Option<Bytes>| value.map_or(0, |value| decode(&value));
            both.into_iter().map(balance).collect()
        } else {
            vec![get(txn, &from).await?, get(txn, &to).await?]
        };
        if balances[0] >= amount {
            txn.put(from, encode(balances[0] - amount))?;
            txn.put(to, encode(balances[1] + amount))?;
        }
        if self.rng.random_bool(0.2) {
            // Spill like a transaction that is too large for memory.
            txn.spill_to_disk().await?;
        }
        Ok(())
    }

    /// Creates the accounts and the on-call rows; returns whether it succeeded.
    pub(super) async fn set_up(&mut self) -> bool {
        let Some(db) = self.cluster.db(self.node) else {
            return false;
        };
        self.node = (self.node + 1) % self.cluster.nodes();
        let open = async {
            let isolation = IsolationLevel::Serializable;
            let txn = db
                .begin(TxnOptions {
                    isolation,
                    ..TxnOptions::default()
                })
                .await?;
            if rows(&txn, keys::table_span(BANK_TABLE)).await?.is_empty() {
                for account in 0..ACCOUNTS {
                    txn.put(key(BANK_TABLE, account), encode(FUNDS))?;
                }
                for person in 0..2 {
                    txn.put(key(ON_CALL_TABLE, person), encode(1))?;
                }
            }
            txn.commit().await
        };
        matches!(tokio::time::timeout(TIMEOUT, open).await, Ok(Ok(_)))
    }
}
