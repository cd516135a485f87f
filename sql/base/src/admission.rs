//! Makes long statements wait while the process is short of memory.
//!
//! Each operator gets its first batches whatever its pool has left, so the pools do not bound many statements
//! together. A statement therefore starts only if a reservation for it fits, in the order of arrival. Its
//! reservation lapses after two seconds: by then the resident size shows what it uses, and a statement that
//! waits for a lock must not keep out the lock's holder.
//!
//! Invariant: a statement that holds an [`Admission`] does not wait for another.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::{SqlError, SqlState};
use crate::interrupt::{self, CancelHandle};
use crate::memory_limit::{self, MemoryLimits};

/// The memory that a statement is assumed to need at its start, with a large budget and at least.
const STATEMENT_BYTES: usize = 64 << 20;
const STATEMENT_BYTES_MIN: usize = 24 << 20;
const RESERVED_FOR: Duration = Duration::from_secs(2);
/// This many statements may run halfway to the ceiling, and one up to it, so that one long report does not hold up all others.
const RUNNING_MIN: usize = 4;
/// A statement fails after waiting this long while no other has started.
const STALL_MAX: Duration = Duration::from_secs(30);
/// After this long it may start up to the ceiling: the running statements may all wait for its transaction's locks.
const OVERDUE_AFTER: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

static ADMITTED: Mutex<AdmittedStatements> = Mutex::new(AdmittedStatements::NONE);
/// The first waiting statement holds it, and the others queue for it.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
static ENDED: Notify = Notify::const_new();

fn statement_bytes(limits: &MemoryLimits) -> usize {
    limits.scaled(STATEMENT_BYTES).max(STATEMENT_BYTES_MIN)
}

struct AdmittedStatements {
    /// When each running statement was admitted, by its number.
    running: BTreeMap<u64, Instant>,
    /// The number and the time of the last admission.
    last: Option<(u64, Instant)>,
}

impl AdmittedStatements {
    const NONE: Self = Self {
        running: BTreeMap::new(),
        last: None,
    };

    /// Admits a statement that waits `since` then if it fits beside `used` bytes, and returns its number.
    fn try_admit(
        &mut self,
        limits: &MemoryLimits,
        used: usize,
        since: Instant,
        now: Instant,
    ) -> Option<u64> {
        let newest_first = self.running.values().rev();
        let reserving = newest_first.take_while(|at| now.duration_since(**at) < RESERVED_FOR);
        let needed = (reserving.count() + 1) * statement_bytes(limits);
        let is_overdue =
            |(_, at): (u64, Instant)| now.duration_since(at.max(since)) >= OVERDUE_AFTER;
        let limit = match self.running.len() {
            _ if self.last.is_some_and(is_overdue) => limits.ceiling,
            0 => limits.ceiling,
            1..RUNNING_MIN => limits.admission_max.midpoint(limits.ceiling),
            _ => limits.admission_max,
        };
        (used.saturating_add(needed) <= limit).then(|| {
            let number = self.last.map_or(0, |(last, _)| last + 1);
            self.last = Some((number, now));
            self.running.insert(number, now);
            number
        })
    }
}

/// The place of a long statement among the running ones. Dropping it lets another start.
#[derive(Debug, Default)]
pub struct Admission(Option<(u64, CancelHandle)>);

impl Admission {
    /// Waits for a new reservation if this one has lapsed or was never made. A statement that may have waited for
    /// its client calls it before each batch, since the resident size does not show what that will need.
    ///
    /// # Errors
    /// Those of [`admit`].
    pub async fn renew(&mut self) -> Result<(), SqlError> {
        let is_reserved = self.0.as_ref().is_some_and(|(number, _)| {
            let admitted_at = ADMITTED.lock().running.get(number).copied();
            admitted_at.is_some_and(|at| at.elapsed() < RESERVED_FOR)
        });
        if !is_reserved {
            drop(std::mem::take(self));
            *self = admit().await?;
        }
        Ok(())
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        if let Some((number, statement)) = &self.0 {
            statement.is_admitted().store(false, Ordering::Relaxed);
            ADMITTED.lock().running.remove(number);
            ENDED.notify_one();
        }
    }
}

/// Waits until the process has memory for the long work of this thread's statement. Outside a statement, and
/// within one that is admitted, it returns at once.
///
/// # Errors
/// `53200` after a long wait in which no statement has started.
pub async fn admit() -> Result<Admission, SqlError> {
    let limits = memory_limit::limits();
    let statement = interrupt::current_handle()
        .filter(|own| limits.ceiling < usize::MAX && !own.is_admitted().load(Ordering::Relaxed));
    let Some(statement) = statement else {
        return Ok(Admission(None));
    };
    let at_once = TURN
        .try_lock()
        .ok()
        .and_then(|_turn| try_admit(limits, Instant::now()));
    let number = match at_once {
        Some(number) => number,
        None => Box::pin(wait_for_memory(limits)).await?,
    };
    statement.is_admitted().store(true, Ordering::Relaxed);
    Ok(Admission(Some((number, statement))))
}

fn try_admit(limits: &MemoryLimits, since: Instant) -> Option<u64> {
    let used = memory_limit::committed_bytes(limits.admission_max);
    ADMITTED
        .lock()
        .try_admit(limits, used, since, Instant::now())
}

async fn wait_for_memory(limits: &MemoryLimits) -> Result<u64, SqlError> {
    let since = Instant::now();
    let _turn = TURN.lock().await;
    loop {
        if let Some(number) = try_admit(limits, since) {
            return Ok(number);
        }
        let last = ADMITTED.lock().last;
        let stalled_for = last.map_or(since, |(_, at)| at.max(since)).elapsed();
        if stalled_for > RESERVED_FOR {
            memory_limit::note_shortage(memory_limit::committed_bytes(0), limits.admission_max);
        }
        if stalled_for >= STALL_MAX {
            let (secs, used) = (STALL_MAX.as_secs(), memory_limit::committed_bytes(0));
            let detail = format!(
                "No statement could start for {secs} s: the node uses {used} of {} bytes.",
                limits.admission_max
            );
            return Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
                .with_detail(detail)
                .with_hint("Run fewer statements at once, close unused cursors, or give the node more memory."));
        }
        // Memory also comes back without the end of a statement.
        let _ = tokio::time::timeout(POLL_INTERVAL, ENDED.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const LIMITS: MemoryLimits = MemoryLimits {
        budget: 512 * MIB,
        values_max: 384 * MIB,
        admission_max: 384 * MIB,
        ceiling: 448 * MIB,
    };

    fn admit_all(statements: &mut AdmittedStatements, used_mib: usize, now: Instant) -> usize {
        std::iter::from_fn(|| statements.try_admit(&LIMITS, used_mib * MIB, now, now)).count()
    }

    #[test]
    fn statements_start_while_their_reservations_fit() {
        let (mut statements, now) = (AdmittedStatements::NONE, Instant::now());
        assert_eq!(admit_all(&mut statements, 144, now), 10);
        statements.running.pop_first();
        assert_eq!(admit_all(&mut statements, 144, now), 1);
        // Statements that wait for locks have not used their reservations.
        assert_eq!(admit_all(&mut statements, 144, now + RESERVED_FOR), 10);
        assert_eq!(admit_all(&mut statements, 380, now + 2 * RESERVED_FOR), 0);
    }

    #[test]
    fn statements_that_wait_for_a_lock_let_its_holder_start_in_the_end() {
        let (mut statements, since) = (AdmittedStatements::NONE, Instant::now());
        assert_eq!(admit_all(&mut statements, 144, since), 10);
        let mut admits = |waited| {
            statements
                .try_admit(&LIMITS, 400 * MIB, since, since + waited)
                .is_some()
        };
        assert!(!admits(RESERVED_FOR));
        assert!(admits(OVERDUE_AFTER));
        assert!(!admits(OVERDUE_AFTER + RESERVED_FOR));
    }

    #[test]
    fn a_few_statements_run_up_to_the_ceiling() {
        let (mut statements, now) = (AdmittedStatements::NONE, Instant::now());
        assert_eq!(admit_all(&mut statements, 440, now), 0);
        assert_eq!(admit_all(&mut statements, 420, now), 1);
        assert_eq!(admit_all(&mut statements, 320, now), RUNNING_MIN - 1);
    }
}
