//! The three in-process representations of a snapshot.

use std::fmt;

use crate::state_machine::{SnapshotSource, SpooledSnapshot};

/// The snapshot data that is passed through openraft.
pub(crate) enum SnapshotData {
    /// No data. The snapshots that openraft builds in order to purge its log need only a position, since the
    /// state machine's data is already durable.
    Metadata,
    /// A view of the state machine, to be read and sent to a peer.
    Live(Box<dyn SnapshotSource>),
    /// Received from a peer, to be installed.
    Staged(Box<dyn SpooledSnapshot>),
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Metadata => f.write_str("metadata"),
            Self::Live(_) => f.write_str("live"),
            Self::Staged(_) => f.write_str("staged"),
        }
    }
}
