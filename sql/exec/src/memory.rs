//! [`QueryMemory`]: the memory pool shared by the DataFusion operators of all queries on a node.
//!
//! When a reservation is refused, *spillable* operators (sorts, aggregates) spill to disk. The others cannot give
//! memory back: joins and stored batches then go to disk as a whole ([`try_hold`]), and top-N sorts fail with
//! `53200`. These rules keep a large query from starving small ones:
//!
//! * every operator is always granted its first batch, which is already in memory, and
//!   [`OPERATOR_BYTES_MIN`], like PostgreSQL's `work_mem`. A spillable one gets two batches;
//! * spillable operators share evenly what the unspillable ones leave, at most three quarters of the pool;
//! * unspillable operators can use at least half of the pool, even while sorts hold more than the other half:
//!   the sorts spill at their next request;
//! * merging sorted runs is never refused, since DataFusion would fail the query. It needs about as much as the runs
//!   held, or a few batches.
//!
//! The pool's size is therefore a soft limit: the guarantees are granted beyond it, and an operator whose
//! share shrinks because others start or grow keeps its memory until its next request.

use std::collections::HashMap;
use std::fmt;

use datafusion::common::Result;
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::{
    MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use parking_lot::Mutex;
use pontoon_base::error::{SqlError, SqlState};

use crate::error::into_datafusion;

/// Bytes guaranteed to each operator.
pub const OPERATOR_BYTES_MIN: usize = 1 << 20;

/// The error for a query that exceeds its memory limit.
pub fn out_of_memory(detail: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail(detail)
        .with_hint("Process fewer rows at once, or start the node with more --query-memory-bytes.")
}

/// Reserves `bytes` for rows that have another place if it fails. It leaves an eighth of the pool's `memory_max` to the
/// operators that have none.
pub(crate) fn try_hold(reservation: &MemoryReservation, bytes: usize, memory_max: usize) -> bool {
    let spare = memory_max / 8;
    reservation
        .try_grow(bytes.saturating_add(spare))
        .inspect(|()| reservation.shrink(spare))
        .is_ok()
}

/// The query memory pool. It accounts for reservations and allocates nothing.
#[derive(Debug)]
pub struct QueryMemory {
    bytes_max: usize,
    held: Mutex<Reservations>,
}

/// Current reservations.
#[derive(Debug, Default)]
struct Reservations {
    /// By operator id. An operator can have several reservations.
    operators: HashMap<usize, Held>,
    /// Number of operators that can spill.
    spillable_operators: usize,
    /// Bytes reserved by spillable operators.
    spillable: usize,
    /// Bytes reserved by unspillable operators.
    unspillable: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Held {
    bytes: usize,
    /// Its first request, which is for one batch.
    first_bytes: usize,
}

/// Whether a request comes from the merge of sorted runs or from its consumer, which holds one batch.
///
/// A sort and an aggregate make further reservations only for that. The merge of spill files asks until it is refused,
/// but does so before any other reservation of its operator has memory.
fn is_for_merge(reservation: &MemoryReservation, own: Held) -> bool {
    let operator = reservation.consumer();
    let merges = || {
        ["ExternalSorterMerge", "SortPreservingMergeExec"]
            .iter()
            .any(|name| operator.name().starts_with(name))
    };
    own.bytes > reservation.size() && (operator.can_spill() || merges())
}

impl Reservations {
    fn add(&mut self, operator: &MemoryConsumer, bytes: usize) {
        let own = self.operators.entry(operator.id()).or_default();
        own.bytes += bytes;
        if own.first_bytes == 0 {
            own.first_bytes = bytes;
        }
        if operator.can_spill() {
            self.spillable += bytes;
        } else {
            self.unspillable += bytes;
        }
    }
}

impl QueryMemory {
    /// Creates a pool of `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            held: Mutex::default(),
        }
    }

    /// The limit of an operator that holds `own` bytes, given the other reservations and ignoring the
    /// guaranteed minimum.
    fn limit(&self, held: &Reservations, operator: &MemoryConsumer, own: usize) -> usize {
        if operator.can_spill() {
            let others = held.unspillable.max(self.bytes_max / 4);
            self.bytes_max.saturating_sub(others) / held.spillable_operators.max(1)
        } else {
            let all = self.bytes_max.saturating_sub(held.spillable);
            let others = held.unspillable - own;
            all.max(self.bytes_max / 2).saturating_sub(others)
        }
    }

    fn refusal(&self, operator: &MemoryConsumer, bytes: usize, limit: usize) -> DataFusionError {
        let detail = format!(
            "Failed on request of size {bytes}: the operator may hold {limit} bytes of this \
             node's {} bytes of query memory.",
            self.bytes_max
        );
        if operator.can_spill() {
            return DataFusionError::ResourcesExhausted(detail);
        }
        into_datafusion(out_of_memory(detail))
    }
}

impl MemoryPool for QueryMemory {
    fn name(&self) -> &'static str {
        "queries"
    }

    fn register(&self, operator: &MemoryConsumer) {
        self.held.lock().spillable_operators += usize::from(operator.can_spill());
    }

    fn unregister(&self, operator: &MemoryConsumer) {
        let mut held = self.held.lock();
        held.operators.remove(&operator.id());
        held.spillable_operators -= usize::from(operator.can_spill());
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.held.lock().add(reservation.consumer(), additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        let (mut held, operator) = (self.held.lock(), reservation.consumer());
        if let Some(own) = held.operators.get_mut(&operator.id()) {
            own.bytes -= bytes;
        }
        if operator.can_spill() {
            held.spillable -= bytes;
        } else {
            held.unspillable -= bytes;
        }
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let (mut held, operator) = (self.held.lock(), reservation.consumer());
        let own = held
            .operators
            .get(&operator.id())
            .copied()
            .unwrap_or_default();
        let two_batches = if operator.can_spill() {
            own.first_bytes.saturating_mul(2)
        } else {
            0
        };
        let limit = self
            .limit(&held, operator, own.bytes)
            .max(OPERATOR_BYTES_MIN)
            .max(two_batches);
        if own.bytes == 0
            || own.bytes.saturating_add(additional) <= limit
            || is_for_merge(reservation, own)
        {
            held.add(operator, additional);
            return Ok(());
        }
        Err(self.refusal(operator, additional, limit))
    }

    fn reserved(&self) -> usize {
        let held = self.held.lock();
        held.spillable + held.unspillable
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.bytes_max)
    }
}

impl fmt::Display for QueryMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "queries({} of {} bytes)",
            self.reserved(),
            self.bytes_max
        )
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::error::from_datafusion;

    const MIB: usize = 1 << 20;

    fn operator(pool: &Arc<dyn MemoryPool>, can_spill: bool) -> MemoryReservation {
        MemoryConsumer::new("operator")
            .with_can_spill(can_spill)
            .register(pool)
    }

    #[test]
    fn a_large_sort_leaves_memory_to_others() {
        let pool: Arc<dyn MemoryPool> = Arc::new(QueryMemory::new(64 * MIB));
        let sort = operator(&pool, true);
        while sort.try_grow(MIB).is_ok() {}
        assert_eq!(sort.size(), 48 * MIB);
        let table = operator(&pool, false);
        while table.try_grow(MIB).is_ok() {}
        assert_eq!(table.size(), 32 * MIB);
        let refused = from_datafusion(table.try_grow(1).unwrap_err());
        assert_eq!(refused.state, SqlState::OUT_OF_MEMORY);
        assert!(refused.hint.is_some());
        // The sort spills at its next row, and another one has its share.
        assert!(sort.try_grow(1).is_err());
        let other = operator(&pool, true);
        while other.try_grow(MIB).is_ok() {}
        assert_eq!(other.size(), 16 * MIB);
        drop((sort, other));
        table.try_grow(32 * MIB).unwrap();
        drop(table);
        assert_eq!(pool.reserved(), 0);
    }

    #[test]
    fn every_operator_gets_its_minimum_from_an_exhausted_pool() {
        let pool: Arc<dyn MemoryPool> = Arc::new(QueryMemory::new(4 * MIB));
        let table = operator(&pool, false);
        table.try_grow(4 * MIB).unwrap();
        let small: Vec<_> = (0..100).map(|n| operator(&pool, n % 2 == 0)).collect();
        for operator in &small {
            operator.try_grow(OPERATOR_BYTES_MIN / 4).unwrap();
            operator.try_grow(OPERATOR_BYTES_MIN / 4 * 3).unwrap();
            assert!(operator.try_grow(1).is_err());
        }
        for can_spill in [true, false] {
            let wide = operator(&pool, can_spill);
            wide.try_grow(8 * MIB).unwrap();
            assert_eq!(wide.try_grow(8 * MIB).is_ok(), can_spill);
            assert!(wide.try_grow(1).is_err(), "the first rows only");
        }
    }

    #[test]
    fn an_aggregate_gets_memory_beside_the_merge_of_its_spill_files() {
        let pool: Arc<dyn MemoryPool> = Arc::new(QueryMemory::new(64 * MIB));
        for can_spill in [true, false] {
            let groups = operator(&pool, can_spill);
            let merge = groups.new_empty();
            while merge.try_grow(MIB).is_ok() {}
            assert_eq!(groups.try_grow(2 * MIB).is_ok(), can_spill);
        }
    }
}
