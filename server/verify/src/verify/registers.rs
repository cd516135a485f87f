//! Checks registers that count their writes: no update is lost, and no access finds a stale version.

use std::sync::Mutex;

use pontoon_client::{Client, WireError};

use super::worker::{TimedOutcome, Worker, numbers, query_i64};
use super::{Checker, Level, TxnOutcome, locked};

const REGISTERS: u64 = 5;

/// A committed read or write of a register. `version` is the value read or written; each write adds 1.
#[derive(Clone, Copy, Debug)]
struct RegisterAccess {
    register: u64,
    ended: TimedOutcome,
    writes: bool,
    version: i64,
}

/// The checker.
#[derive(Default)]
pub(super) struct Registers {
    accesses: Mutex<Vec<RegisterAccess>>,
}

impl Checker for Registers {
    fn name(&self) -> &'static str {
        "registers"
    }

    fn about(&self) -> &'static str {
        "every read of a row returns the latest acknowledged write (linearizable)"
    }

    fn create_statements(&self) -> Vec<String> {
        vec![
            "CREATE TABLE registers (k bigint PRIMARY KEY, version bigint NOT NULL)".to_owned(),
            format!("INSERT INTO registers SELECT n, 0 FROM generate_series(1, {REGISTERS}) n"),
        ]
    }

    fn split_statement(&self) -> Option<&'static str> {
        Some("ALTER TABLE registers SPLIT AT VALUES (2), (4)")
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let register = 1 + worker.draw(REGISTERS);
        let (mut version, writes) = (0, worker.draw(2) == 0);
        let read = format!("SELECT version FROM registers WHERE k = {register}");
        let ended = if !writes {
            let (ended, found) = worker.statement(&read);
            version = numbers(&found).first().copied().unwrap_or_default();
            ended
        } else if worker.draw(2) == 0 {
            let (ended, found) = worker.statement(&format!(
                "UPDATE registers SET version = version + 1 WHERE k = {register} RETURNING version"
            ));
            version = numbers(&found).first().copied().unwrap_or_default();
            ended
        } else {
            worker.transaction(|client| {
                version = query_i64(client, &read)? + 1;
                let write =
                    format!("UPDATE registers SET version = {version} WHERE k = {register}");
                client.query(&write).map(drop)
            })
        };
        if ended.txn_outcome == TxnOutcome::Committed {
            locked(&self.accesses).push(RegisterAccess {
                register,
                ended,
                writes,
                version,
            });
        }
    }

    fn find_anomalies(&self, _: &mut Client, level: Level) -> Result<Vec<String>, WireError> {
        Ok(find_anomalies(&mut locked(&self.accesses), level))
    }
}

#[expect(clippy::cast_possible_truncation, reason = "there are few registers")]
fn find_anomalies(accesses: &mut [RegisterAccess], level: Level) -> Vec<String> {
    let mut anomalies = Vec::new();
    if level < Level::RepeatableRead {
        return anomalies;
    }
    for register in 1..=REGISTERS {
        let mut versions: Vec<i64> = accesses
            .iter()
            .filter(|access| access.register == register && access.writes)
            .map(|access| access.version)
            .collect();
        versions.sort_unstable();
        for pair in versions
            .windows(2)
            .filter(|pair| pair.first() == pair.last())
        {
            anomalies.push(format!(
                "register {register} was written twice as {pair:?} (lost update)"
            ));
        }
    }
    if level < Level::Strict {
        return anomalies;
    }
    // Compares each access, in start order, with those that ended before it began.
    accesses.sort_unstable_by_key(|access| access.ended.start_ns);
    let mut by_end_time: Vec<RegisterAccess> = accesses.to_vec();
    by_end_time.sort_unstable_by_key(|access| access.ended.end_ns);
    let mut by_end_time = by_end_time.into_iter().peekable();
    let mut newest = [0; REGISTERS as usize + 1];
    for access in accesses {
        while let Some(earlier) =
            by_end_time.next_if(|earlier| earlier.ended.end_ns < access.ended.start_ns)
        {
            if let Some(newest) = newest.get_mut(earlier.register as usize) {
                *newest = earlier.version.max(*newest);
            }
        }
        let known = newest
            .get(access.register as usize)
            .copied()
            .unwrap_or_default();
        if access.version < known + i64::from(access.writes) {
            anomalies.push(format!(
                "register {} was {} as {} after a client had seen {known} (not linearizable)",
                access.register,
                if access.writes { "written" } else { "read" },
                access.version
            ));
        }
    }
    anomalies
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of anomalies among accesses given as `(start, end, writes, version)`.
    fn found(accesses: &[(u64, u64, bool, i64)]) -> usize {
        let access = |(began, ended, writes, version): &(u64, u64, bool, i64)| RegisterAccess {
            register: 1,
            ended: TimedOutcome {
                txn_outcome: TxnOutcome::Committed,
                start_ns: *began,
                end_ns: *ended,
            },
            writes: *writes,
            version: *version,
        };
        find_anomalies(
            &mut accesses.iter().map(access).collect::<Vec<_>>(),
            Level::Strict,
        )
        .len()
    }

    #[test]
    fn stale_accesses_and_lost_updates_are_found() {
        assert_eq!(
            found(&[(0, 2, true, 1), (1, 5, false, 0), (3, 4, false, 1)]),
            0
        );
        assert_eq!(
            found(&[(0, 2, true, 1), (3, 5, false, 0)]),
            1,
            "a stale read"
        );
        assert_eq!(
            found(&[(0, 2, false, 1), (3, 5, true, 1)]),
            1,
            "a stale write"
        );
        assert_eq!(
            found(&[(0, 9, true, 1), (3, 5, true, 1)]),
            1,
            "a lost update"
        );
    }
}
