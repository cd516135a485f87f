//! The list-append checker: the lists that clients read show the order of all writes, and so the dependencies
//! between transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_client::{Client, Outcome, WireError};

use super::graph::{Cycle, Dependency, Graph};
use super::worker::{TimedOutcome, Worker};
use super::{Checker, Level, TxnOutcome, locked};

/// Lists that are in use at one time.
const LISTS: u64 = 6;
/// Number of appends after which the clients move to new lists.
const APPENDS_PER_LIST_SET: u64 = 240;
/// Statements of a transaction, at most.
const STATEMENTS: u64 = 4;

/// An operation of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Op {
    /// The list's key and the value appended.
    Append(u64, u64),
    /// The list's key and the values read.
    Read(u64, Vec<u64>),
}

#[derive(Clone, Debug)]
struct Txn {
    ended: TimedOutcome,
    ops: Vec<Op>,
}

/// The checker.
#[derive(Default)]
pub(super) struct Lists {
    /// The last value allocated; every append has a unique one.
    values: AtomicU64,
    history: Mutex<Vec<Txn>>,
}

/// The lists in a result of keys and lists.
fn lists(outcome: &Outcome) -> BTreeMap<u64, Vec<u64>> {
    let cell = |row: &[Option<String>], at: usize| row.get(at).cloned().flatten();
    let list = |row: &Vec<Option<String>>| {
        let values = cell(row, 1)?;
        let values = values.split(',').map(|value| value.parse().unwrap_or(0));
        Some((cell(row, 0)?.parse().ok()?, values.collect()))
    };
    outcome.rows.iter().filter_map(list).collect()
}

/// Reads `count` lists from key `first` on; a list without a row is empty.
fn read(client: &mut Client, first: u64, count: u64) -> Result<Vec<Op>, WireError> {
    let last = first + count - 1;
    let found = client.query(&format!(
        "SELECT k, v FROM lists WHERE k BETWEEN {first} AND {last}"
    ))?;
    let mut found = lists(&found);
    let read = |k| Op::Read(k, found.remove(&k).unwrap_or_default());
    Ok((first..=last).map(read).collect())
}

impl Checker for Lists {
    fn name(&self) -> &'static str {
        "lists"
    }

    fn about(&self) -> &'static str {
        "transactions that append to and read lists have a serial order that explains every read"
    }

    fn create_statements(&self) -> Vec<String> {
        vec!["CREATE TABLE lists (k bigint PRIMARY KEY, v text NOT NULL)".to_owned()]
    }

    fn split_statement(&self) -> Option<&'static str> {
        // Each split point lies within a set of lists that are in use together, so transactions span ranges.
        Some("ALTER TABLE lists SPLIT AT VALUES (3), (9), (15), (21), (40), (82), (123), (300)")
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let first = self.values.load(Ordering::Relaxed) / APPENDS_PER_LIST_SET * LISTS;
        // Per statement: the key, the value to append if any, and the number of lists to read otherwise.
        let mut plan = Vec::new();
        for _ in 0..=worker.draw(STATEMENTS) {
            let k = first + worker.draw(LISTS);
            plan.push(match worker.draw(8) {
                0..4 => (k, Some(self.values.fetch_add(1, Ordering::Relaxed) + 1), 0),
                4..7 => (k, None, 1),
                _ => (first, None, LISTS),
            });
        }
        let mut ops = Vec::new();
        let ended = worker.transaction(|client| {
            for (k, appended, count) in plan {
                let Some(value) = appended else {
                    ops.extend(read(client, k, count)?);
                    continue;
                };
                // Recorded first: the append may take effect even if the statement reports an error.
                ops.push(Op::Append(k, value));
                client.query(&format!(
                    "INSERT INTO lists VALUES ({k}, '{value}') ON CONFLICT (k) DO UPDATE SET v = \
                     lists.v || ',' || excluded.v"
                ))?;
            }
            Ok(())
        });
        locked(&self.history).push(Txn { ended, ops });
    }

    fn find_anomalies(&self, client: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        let count = self.values.load(Ordering::Relaxed) / APPENDS_PER_LIST_SET * LISTS + LISTS;
        // A final read of all lists joins the history as a transaction that follows all others.
        let ops = read(client, 0, count)?;
        let mut history = locked(&self.history).clone();
        let ended = TimedOutcome {
            txn_outcome: TxnOutcome::Committed,
            start_ns: u64::MAX - 1,
            end_ns: u64::MAX,
        };
        history.push(Txn { ended, ops });
        Ok(find_anomalies(&history, level))
    }
}

/// The writer and order of the appended values, and the anomalies found so far. A transaction is identified
/// by its index in `history`.
struct ValueIndex<'a> {
    history: &'a [Txn],
    /// The writer of each value.
    writers: BTreeMap<u64, usize>,
    /// The version order of each list: its longest read.
    orders: BTreeMap<u64, Vec<u64>>,
    anomalies: BTreeSet<String>,
}

impl<'a> ValueIndex<'a> {
    fn of(history: &'a [Txn]) -> Self {
        let mut index = Self {
            history,
            writers: BTreeMap::new(),
            orders: BTreeMap::new(),
            anomalies: BTreeSet::new(),
        };
        for (txn, _, value) in index.appends() {
            index.writers.insert(value, txn);
        }
        for (_, k, list) in index.reads() {
            let order = index.orders.entry(k).or_default();
            if list.len() > order.len() {
                *order = list.to_vec();
            }
        }
        index
    }

    /// All appends, as `(transaction, key, value)`.
    fn appends(&self) -> Vec<(usize, u64, u64)> {
        let mut all = Vec::new();
        for (txn, record) in self.history.iter().enumerate() {
            all.extend(record.ops.iter().filter_map(|op| match op {
                Op::Append(k, value) => Some((txn, *k, *value)),
                Op::Read(..) => None,
            }));
        }
        all
    }

    /// The reads of committed transactions, as `(transaction, key, values)`, without their own appends.
    fn reads(&self) -> Vec<(usize, u64, &'a [u64])> {
        let mut all = Vec::new();
        for (txn, record) in self.history.iter().enumerate() {
            if record.ended.txn_outcome != TxnOutcome::Committed {
                continue;
            }
            for (at, op) in record.ops.iter().enumerate() {
                if let Op::Read(k, list) = op {
                    let before = record.ops.get(..at).unwrap_or_default();
                    let own = |op: &&Op| matches!(op, Op::Append(to, _) if to == k);
                    let own = before.iter().filter(own).count();
                    let others = list.len().saturating_sub(own);
                    all.push((txn, *k, list.get(..others).unwrap_or_default()));
                }
            }
        }
        all
    }

    /// Whether a transaction is known to have committed.
    fn is_committed(&self, txn: usize) -> bool {
        self.history
            .get(txn)
            .is_some_and(|record| match record.ended.txn_outcome {
                TxnOutcome::Committed => true,
                TxnOutcome::Aborted => false,
                // It committed if any of its appends was read.
                TxnOutcome::Unknown => record.ops.iter().any(|op| match op {
                    Op::Append(k, value) => self.orders.get(k).is_some_and(|o| o.contains(value)),
                    Op::Read(..) => false,
                }),
            })
    }

    /// Finds reads that do not end with their transaction's earlier appends.
    fn check_own_appends(&mut self) {
        for record in self
            .history
            .iter()
            .filter(|r| r.ended.txn_outcome == TxnOutcome::Committed)
        {
            let mut appended: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
            for op in &record.ops {
                match op {
                    Op::Append(k, value) => appended.entry(*k).or_default().push(*value),
                    Op::Read(k, list) => {
                        if let Some(own) = appended.get(k).filter(|own| !list.ends_with(own)) {
                            self.anomalies.insert(format!("a transaction has appended {own:?} to list {k} and then read {list:?}"));
                        }
                    }
                }
            }
        }
    }

    /// Finds anomalies within single lists.
    fn check_lists(&mut self, level: Level) {
        self.check_own_appends();
        for (txn, k, list) in self.reads() {
            let order = self.orders.get(&k).map_or(&[][..], Vec::as_slice);
            if !order.starts_with(list) {
                self.anomalies.insert(format!(
                    "list {k} was read as {list:?} and as {order:?} (lost update)"
                ));
            }
            let Some(last) = list.last() else { continue };
            for value in list {
                let writer = self.writers.get(value).copied();
                let writer_txn = writer.and_then(|writer| self.history.get(writer));
                match writer_txn.map(|record| record.ended.txn_outcome) {
                    None => {
                        let anomaly = format!("list {k} has {value}, which was never written");
                        self.anomalies.insert(anomaly);
                    }
                    Some(TxnOutcome::Aborted) => {
                        let anomaly = format!(
                            "list {k} has {value}, whose transaction failed (G1a, aborted read)"
                        );
                        self.anomalies.insert(anomaly);
                    }
                    Some(_) => {}
                }
            }
            let writer = self.writers.get(last).copied().unwrap_or(txn);
            let mut writer_ops = self
                .history
                .get(writer)
                .into_iter()
                .flat_map(|record| &record.ops);
            let last_append = writer_ops.rfind(|op| matches!(op, Op::Append(to, _) if *to == k));
            if writer != txn && last_append != Some(&Op::Append(k, *last)) && last_append.is_some()
            {
                self.anomalies.insert(format!(
                    "list {k} was read as {list:?}, in the middle of a transaction (G1b)"
                ));
            }
        }
        for order in self.orders.values() {
            let distinct: BTreeSet<&u64> = order.iter().collect();
            if distinct.len() < order.len() {
                self.anomalies
                    .insert(format!("a value appears twice in {order:?}"));
            }
        }
        for (txn, k, value) in self.appends() {
            let is_present = self.orders.get(&k).is_some_and(|o| o.contains(&value));
            let txn_outcome = self.history.get(txn).map(|record| record.ended.txn_outcome);
            if txn_outcome == Some(TxnOutcome::Committed) && !is_present {
                let lost = format!("{value} was appended to list {k} but is missing");
                self.anomalies.insert(lost);
            }
        }
        if level >= Level::RepeatableRead {
            self.check_snapshots();
        }
    }

    /// Finds non-repeatable reads: two reads of a list in one transaction that differ in others' values.
    fn check_snapshots(&mut self) {
        let mut seen: BTreeMap<(usize, u64), &[u64]> = BTreeMap::new();
        for (txn, k, list) in self.reads() {
            let before = *seen.entry((txn, k)).or_insert(list);
            if before != list {
                self.anomalies.insert(format!(
                    "one transaction has read list {k} as {before:?} and as {list:?}"
                ));
            }
        }
    }

    fn graph(&self) -> Graph {
        let mut graph = Graph::default();
        let writer = |value: &u64| {
            let writer = self.writers.get(value).copied();
            writer.filter(|writer| self.is_committed(*writer))
        };
        for order in self.orders.values() {
            for pair in order.windows(2) {
                if let [a, b] = pair
                    && let (Some(a), Some(b)) = (writer(a), writer(b))
                {
                    graph.add(a, b, Dependency::Ww);
                }
            }
        }
        for (txn, k, list) in self.reads() {
            if let Some(writer) = list.last().and_then(writer) {
                graph.add(writer, txn, Dependency::Wr);
            }
            let order = self.orders.get(&k).and_then(|order| order.get(list.len()));
            if let Some(next) = order.and_then(writer) {
                graph.add(txn, next, Dependency::Rw);
            }
        }
        graph
    }

    fn describe(&self, cycle: &Cycle) -> String {
        let mut text = format!("{}:", cycle.name);
        for (txn, dependency) in &cycle.steps {
            let Some(record) = self.history.get(*txn) else {
                continue;
            };
            let dependency = match dependency {
                Dependency::Ww => "was overwritten by",
                Dependency::Wr => "was read by",
                Dependency::Rw => "did not see",
                Dependency::Time => "finished before",
            };
            // Long lists are hard to read in a report.
            let short = |op: &Op| match op {
                Op::Append(k, value) => format!("{k} << {value}"),
                Op::Read(k, list) => format!("{k} = ..{:?}", list.last()),
            };
            let ops: Vec<String> = record.ops.iter().map(short).collect();
            let _ = write!(text, " T{txn} [{}] {dependency}", ops.join("; "));
        }
        let first = cycle.steps.first().map_or(0, |(txn, _)| *txn);
        let _ = write!(text, " T{first}");
        text
    }
}

/// Whether the isolation level forbids the anomaly of that name.
fn is_forbidden(name: &str, level: Level) -> bool {
    level
        >= match name.split(' ').next() {
            Some("G0" | "G1c") => Level::ReadCommitted,
            Some("G-single") => Level::RepeatableRead,
            Some("G2") => Level::Serializable,
            _ => Level::Strict,
        }
}

fn find_anomalies(history: &[Txn], level: Level) -> Vec<String> {
    let mut index = ValueIndex::of(history);
    index.check_lists(level);
    let mut graph = index.graph();
    if level == Level::Strict {
        let committed =
            |(_, record): &(usize, &Txn)| record.ended.txn_outcome == TxnOutcome::Committed;
        let times = history.iter().enumerate().filter(committed);
        let times = times.map(|(txn, record)| (txn, record.ended.start_ns, record.ended.end_ns));
        graph.add_times(&times.collect::<Vec<_>>());
    }
    let cycles = graph.cycles().into_iter();
    let forbidden = cycles.filter(|cycle| is_forbidden(cycle.name, level));
    let cycles: Vec<String> = forbidden.map(|cycle| index.describe(&cycle)).collect();
    index.anomalies.into_iter().chain(cycles).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One transaction per line. `0-5 ok 1+7 2=8,9 3=` ran from time 0 to 5 and committed; it appended 7 to
    /// list 1, read list 2 as [8, 9], and read list 3 as empty.
    fn anomalies_of(history: &str, level: Level) -> Vec<String> {
        let txn = |line: &str| {
            let mut words = line.split_whitespace();
            let (began, ended) = words.next().unwrap().split_once('-').unwrap();
            let txn_outcome = match words.next().unwrap() {
                "ok" => TxnOutcome::Committed,
                "failed" => TxnOutcome::Aborted,
                _ => TxnOutcome::Unknown,
            };
            let op = |word: &str| match word.split_once('+') {
                Some((k, value)) => Op::Append(k.parse().unwrap(), value.parse().unwrap()),
                None => {
                    let (k, list) = word.split_once('=').unwrap();
                    let list = list.split(',').filter(|value| !value.is_empty());
                    let list = list.map(|value| value.parse().unwrap()).collect();
                    Op::Read(k.parse().unwrap(), list)
                }
            };
            let (began, ended) = (began.parse().unwrap(), ended.parse().unwrap());
            let ended = TimedOutcome {
                txn_outcome,
                start_ns: began,
                end_ns: ended,
            };
            Txn {
                ended,
                ops: words.map(op).collect(),
            }
        };
        let lines = history
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty());
        find_anomalies(&lines.map(txn).collect::<Vec<_>>(), level)
    }

    /// Asserts that the history has no anomaly below `level`, and from `level` on one that mentions `what`.
    fn assert_found_from(level: Level, what: &str, history: &str) {
        use Level::{ReadCommitted, RepeatableRead, Serializable, Strict};
        for at in [ReadCommitted, RepeatableRead, Serializable, Strict] {
            let found = anomalies_of(history, at);
            if at < level {
                assert_eq!(found, [""; 0], "{at:?}");
            } else {
                assert!(found.iter().any(|f| f.contains(what)), "{at:?}: {found:?}");
            }
        }
    }

    #[test]
    fn a_serializable_history_passes() {
        let fine = "0-9 ok 1+1 1=1 2+2
                    2-8 ok 1=1 1+3 1=1,3
                    3-7 unknown 2+9
                    4-5 failed 1+4
                    10-11 ok 1=1,3 2=2,9";
        assert_eq!(anomalies_of(fine, Level::Strict), [""; 0]);
    }

    #[test]
    fn anomalies_are_found_at_the_levels_that_forbid_them() {
        let all = Level::ReadCommitted;
        assert_found_from(all, "G1a", "0-9 failed 1+1 \n 1-2 ok 1=1");
        assert_found_from(all, "G1b", "0-9 ok 1+1 1+2 \n 1-2 ok 1=1 \n 20-21 ok 1=1,2");
        assert_found_from(all, "never written", "0-1 ok 1=5");
        assert_found_from(all, "is missing", "0-1 ok 1+5 \n 2-3 ok 1=");
        assert_found_from(
            all,
            "lost update",
            "0-1 ok 1+1 \n 0-1 ok 1+2 \n 2-3 ok 1=1 \n 2-3 ok 1=2",
        );
        assert_found_from(all, "and then read", "0-1 ok 1+1 1= \n 2-3 ok 1=1");
        assert_found_from(all, "twice", "0-1 ok 1+1 \n 2-3 ok 1=1,1");
        assert_found_from(
            all,
            "G0",
            "0-9 ok 1+1 2+2 \n 0-9 ok 1+3 2+4 \n 10-11 ok 1=1,3 2=4,2",
        );
        assert_found_from(
            all,
            "G1c",
            "0-9 ok 1+1 2=2 \n 0-9 ok 2+2 1=1 \n 10-11 ok 1=1 2=2",
        );
        let read = "one transaction has read list 1";
        let history = "0-9 ok 1= 1=1 \n 1-2 ok 1+1 \n 10-11 ok 1=1";
        assert_found_from(Level::RepeatableRead, read, history);
        let skew = "0-9 ok 1= 2=2 \n 1-2 ok 1+1 2+2 \n 10-11 ok 1=1 2=2";
        assert_found_from(Level::RepeatableRead, "G-single", skew);
        let skew = "0-9 ok 1= 2+2 \n 0-9 ok 2= 1+1 \n 10-11 ok 1=1 2=2";
        assert_found_from(Level::Serializable, "G2", skew);
        let stale = "0-1 ok 1+1 \n 2-3 ok 1= \n 4-5 ok 1=1";
        assert_found_from(Level::Strict, "real-time order", stale);
    }
}
