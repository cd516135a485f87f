//! Errors that end a node or a CLI command, with messages that tell the operator what to do.

use std::path::PathBuf;

use pontoon_kv::NodeId;
use pontoon_sql::SqlError;

use crate::diagnosis::Diagnosis;

/// A reason to end the process with an error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Invalid arguments or configuration, or a failed command; the complete message.
    #[error("{0}")]
    Message(String),
    /// The directory cannot be made or opened.
    #[error("cannot use the data directory {}: {reason}\n{advice}", path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The cause.
        reason: String,
        /// The suggested fix.
        advice: &'static str,
    },
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {reason}\n{advice}")]
    Listen {
        /// The address.
        address: String,
        /// The cause.
        reason: String,
        /// The suggested fix.
        advice: String,
    },
    /// The node has no usable certificate; the complete message.
    #[error("{0}")]
    Certificates(String),
    /// The cluster has refused the join request.
    #[error("cannot join the cluster: {0}")]
    Join(String),
    /// The directory belongs to a different cluster than the one to join.
    #[error(
        "the data directory {} belongs to a different cluster than {other}\n\
         To join, start with an empty directory; move this one aside if its data matters. To keep \
         the cluster of this directory, leave out --join.",
        path.display()
    )]
    Foreign {
        /// The data directory.
        path: PathBuf,
        /// Identifies the other cluster: a node's address or the join token.
        other: String,
    },
    /// The node was decommissioned.
    #[error(
        "{0} was removed from the cluster, and its data directory can no longer be used\n\
         To add this machine again, start with an empty directory and --join."
    )]
    Removed(NodeId),
    /// A command needs a majority that the cluster does not have.
    #[error("{}", .0.lines().trim_end())]
    NoMajority(Box<Diagnosis>),
    /// The store does not open.
    #[error("cannot open the store in {}: {source}", path.display())]
    Store {
        /// The data directory.
        path: PathBuf,
        /// The store's error.
        source: pontoon_kv::Error,
    },
    /// The catalog does not open.
    #[error("cannot open the database in {}: {source}", path.display())]
    Catalog {
        /// The data directory.
        path: PathBuf,
        /// The SQL layer's error.
        source: SqlError,
    },
    /// The tables of the demo could not be made.
    #[error("cannot create the demo tables: {0}")]
    Demo(SqlError),
}
