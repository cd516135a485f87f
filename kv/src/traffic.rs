//! [`Traffic`]: how often a task waits for other nodes, and how it commits.
//!
//! Requests that are under way together count as one round trip. Those that a leader sends for a request, such as its
//! consensus, do not count; the [`CommitKind`] tells them.

use std::cell::Cell;
use std::fmt;

/// The protocol of a commit. `docs/internals/transactions.md` describes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommitKind {
    /// One log entry.
    SingleRange,
    /// One log entry for several ranges.
    Linked,
    /// One round of consensus in several ranges.
    Async,
    /// Two rounds.
    TwoPhase,
    /// One round for each piece of the writes, and two more.
    Large,
}

impl fmt::Display for CommitKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SingleRange => "single-range, 1 round of consensus",
            Self::Linked => "linked, 1 round of consensus in one range",
            Self::Async => "async, 1 round of consensus in several ranges",
            Self::TwoPhase => "two-phase, 2 rounds of consensus",
            Self::Large => "large, in pieces",
        })
    }
}

/// What a task has done since [`Traffic::take`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    /// The longest chain of requests to other nodes, each of which has waited for the one before.
    pub round_trips: u32,
    /// Its last commit.
    pub commit: Option<CommitKind>,
}

tokio::task_local! {
    static TRAFFIC: Cell<Traffic>;
}

impl Traffic {
    /// Counts the traffic of `work`, apart from that of its caller.
    pub fn counted<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
        TRAFFIC.scope(Cell::default(), work)
    }

    /// The traffic within [`Self::counted`] so far.
    pub fn current() -> Self {
        TRAFFIC.try_with(Cell::get).unwrap_or_default()
    }

    /// [`Self::current`], which then begins anew.
    pub fn take() -> Self {
        TRAFFIC.try_with(Cell::take).unwrap_or_default()
    }

    fn update(change: impl FnOnce(Self) -> Self) {
        // Background tasks have no counter.
        let _ = TRAFFIC.try_with(|traffic| traffic.update(change));
    }

    pub(crate) fn note_commit(kind: CommitKind) {
        let commit = Some(kind);
        Self::update(|traffic| Self { commit, ..traffic });
    }
}

/// A request to another node that is under way.
pub(crate) struct RoundTrip {
    /// Its place in its chain.
    number: u32,
}

impl RoundTrip {
    pub(crate) fn begin() -> Self {
        let number = Traffic::current().round_trips.saturating_add(1);
        Self { number }
    }

    /// The task has waited for its answer.
    pub(crate) fn end(self) {
        Traffic::update(|traffic| Traffic {
            round_trips: traffic.round_trips.max(self.number),
            ..traffic
        });
    }
}
