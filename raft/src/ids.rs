//! The ids of the replication layer, and [`LogPosition`]. Each id is a newtype, so that a store is never
//! taken for a node or a replica for a group.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

id!(
    /// A process of the cluster.
    NodeId,
    "n"
);
id!(
    /// A data directory: one Raft log and one database for the applied data, both shared by its replicas.
    StoreId,
    "s"
);
id!(
    /// A Raft group. The layer above calls it a range.
    GroupId,
    "g"
);
id!(
    /// A member of one group.
    ///
    /// Invariant: a replica id is never used twice, not even for the same store in the same
    /// group: a member that comes back with an empty log under its old id could vote twice.
    ReplicaId,
    "r"
);

/// A position in the log of one group.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct LogPosition {
    /// The term in which the entry was proposed.
    pub term: u64,
    /// The index of the entry; the first entry of a log has index 1. Index 0 names no entry: it is the
    /// default, used as the end of an empty log where an `Option<LogPosition>` is `None`.
    pub index: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.term, self.index)
    }
}
