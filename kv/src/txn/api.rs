//! The types of the transaction API: options, savepoints, commit results, spans by leader, batches of rows.

use pontoon_raft::NodeId;

use crate::keys::Span;
use crate::timestamp::Timestamp;

/// A part of a span that lies in one range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderSpan {
    /// The part.
    pub span: Span,
    /// The range, where it is known.
    pub range: Option<u64>,
    /// The node to read it from, if known: the leader or, for a follower read, this node.
    pub leader: Option<NodeId>,
}

/// The isolation level of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum IsolationLevel {
    /// As if transactions ran one at a time in real-time order. The default.
    #[default]
    Serializable,
    /// One snapshot for the whole transaction; write skew is possible.
    RepeatableRead,
    /// A new snapshot for each statement.
    ReadCommitted,
}

/// How a transaction is opened.
#[derive(Clone, Debug, Default)]
pub struct TxnOptions {
    /// The isolation level.
    pub isolation: IsolationLevel,
    /// Refuses writes and validates nothing at commit.
    pub read_only: bool,
    /// Reads at this historical timestamp; implies read only.
    pub as_of: Option<Timestamp>,
    /// Imports another transaction's read timestamp; writes still commit at a current one.
    pub snapshot: Option<Timestamp>,
    /// The caller's session id, shown in lock reports.
    pub session: i32,
    /// The transaction only takes locks. It does not hold back garbage collection, so it may stay open
    /// indefinitely.
    pub locks_only: bool,
    /// The transaction may begin at a spare timestamp. The caller then uses [`super::Txn::confirm_start`].
    pub may_start_early: bool,
}

/// How a span is read.
#[derive(Clone, Debug)]
pub struct ScanOptions {
    /// From the end of the span to its start.
    pub reverse: bool,
    /// Maximum total number of rows.
    pub limit: Option<u64>,
    /// Target size of one batch in rows.
    pub batch_rows: usize,
}

impl Default for ScanOptions {
    fn default() -> Self {
        Self {
            reverse: false,
            limit: None,
            batch_rows: 8_192,
        }
    }
}

/// A point to which a transaction's writes can be rolled back. Holds an id that counts the savepoints of the
/// transaction from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Savepoint(pub u64);

/// The result of a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommitInfo {
    /// The commit timestamp; the read timestamp for a transaction without writes.
    pub timestamp: Timestamp,
}

/// Rows of a scan, packed: keys and values lie in one buffer.
#[derive(Clone, Debug, Default)]
pub struct KvBatch {
    data: Vec<u8>,
    /// For each row: where its key starts, where its value starts, where its value ends.
    rows: Vec<(u32, u32, u32)>,
}

impl KvBatch {
    /// An empty batch with room for this many rows and bytes.
    pub(super) fn with_capacity((rows, bytes): (usize, usize)) -> Self {
        Self {
            data: Vec::with_capacity(bytes),
            rows: Vec::with_capacity(rows),
        }
    }

    /// Adds a row.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        if self.rows.is_empty() {
            // Saves most batches their reallocations.
            self.data.reserve(1_024);
            self.rows.reserve(32);
        }
        let key_start = self.data.len();
        self.data.extend_from_slice(key);
        let value_start = self.data.len();
        self.data.extend_from_slice(value);
        let at = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        self.rows
            .push((at(key_start), at(value_start), at(self.data.len())));
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there is no row.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Bytes of keys and values.
    pub fn bytes(&self) -> usize {
        self.data.len()
    }

    /// Key and value of row `i`; empty slices beyond the end.
    pub fn row(&self, i: usize) -> (&[u8], &[u8]) {
        let Some(&(k, v, e)) = self.rows.get(i) else {
            return (&[], &[]);
        };
        let (k, v, e) = (k as usize, v as usize, e as usize);
        (
            self.data.get(k..v).unwrap_or_default(),
            self.data.get(v..e).unwrap_or_default(),
        )
    }

    /// All rows in scan order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        (0..self.len()).map(|i| self.row(i))
    }
}
