//! [`ClusterVersion`]: the stored forms and messages that every node of a cluster understands, and the
//! [`Feature`]s that depend on them. `db::upgrade` raises it.

use std::fmt;

use crate::cluster::NodeRow;
use crate::error::Error;

/// In [`NodeRow::version`], separates the release from the latest cluster version that it supports. Earlier
/// releases store and relay that text unchanged, which they cannot do with a new field.
const RELEASE_SUFFIX: &str = "+cluster.";

/// A generation of stored forms and messages. A cluster's version only rises.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The version of a cluster that stores none, and of a node that announces none.
    pub const IMPLICIT: Self = Self(2);
    /// The latest version that this release supports.
    pub const LATEST: Self = Self(4);
    /// The name of the cluster setting that holds the version, in decimal digits.
    pub const SETTING: &str = "cluster_version";

    /// Whether the feature may be used at this version.
    pub fn supports(self, feature: Feature) -> bool {
        self >= match feature {
            Feature::ObjectLocks
            | Feature::BoundDefinitions
            | Feature::BatchedReads
            | Feature::Statistics
            | Feature::ServerCode
            | Feature::Loads
            | Feature::Announcements
            | Feature::Stages
            | Feature::Jobs => Self(3),
            Feature::Events => Self(4),
            Feature::Clocks => Self(4),
            Feature::Troubles => Self(4),
            Feature::BackupHistories => Self(4),
            Feature::Repairs => Self(4),
            Feature::CommitsInPieces => Self(4),
            Feature::PassingWaiters => Self(4),
            Feature::ReturnedSequenceValues => Self(4),
            Feature::LatchedCommits => Self(4),
            Feature::Introductions => Self(4),
            Feature::PresenceLocks => Self(4),
            Feature::CombinedReads => Self(4),
            Feature::EarlyStarts => Self(4),
            Feature::HeartbeatChanges => Self(4),
            Feature::StatementTraffic => Self(4),
            Feature::Batches => Self(4),
            Feature::Links => Self(4),
            Feature::OptimisticStatements => Self(4),
            Feature::TimedPrewrites => Self(4),
            Feature::CleanupBatches => Self(4),
            Feature::TenantGroups => Self(4),
            Feature::ChangeStream => Self(4),
            Feature::UnenforcedConstraints => Self(4),
            Feature::Rules => Self(4),
            Feature::LargeObjects => Self(4),
            Feature::RangeTypes => Self(4),
            Feature::NondeterministicCollations => Self(4),
            Feature::TemporalKeys => Self(4),
            Feature::ShownProperties => Self(4),
            Feature::EventTriggers => Self(4),
            Feature::ExtendedStatistics => Self(4),
            Feature::PreparedTransactions => Self(4),
        }
    }

    /// Decodes a stored version, which may be absent.
    ///
    /// # Errors
    /// [`Error::Storage`] when it is damaged.
    pub fn decode(stored: Option<&[u8]>) -> Result<Self, Error> {
        let Some(stored) = stored else {
            return Ok(Self::IMPLICIT);
        };
        let number = String::from_utf8_lossy(stored).parse();
        number.map(Self).map_err(|_| Error::Storage {
            message: "the cluster version is damaged in the store".into(),
        })
    }

    /// The [`NodeRow::version`] of a release whose latest version is this one.
    pub fn announced_by(self, release: &str) -> String {
        format!("{release}{RELEASE_SUFFIX}{self}")
    }

    /// Checks that a node whose latest version is `supported` can take part in a cluster of this version.
    ///
    /// # Errors
    /// [`Error::NotAdmitted`], which names both versions.
    pub fn admit(self, supported: Self) -> Result<(), Error> {
        if supported >= self {
            return Ok(());
        }
        let message = format!(
            "the cluster is at version {self}, and refuses a release that supports only version \
             {supported}: use the release of the other nodes"
        );
        Err(Error::NotAdmitted { message })
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A stored form, message or protocol that nodes of an earlier release would misread or ignore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Schema changes lock the objects that they change, and writers wait for those locks.
    ObjectLocks,
    /// Stored definitions refer to objects by identity and hold constants as values.
    BoundDefinitions,
    /// One request scans several spans, or samples a span.
    BatchedReads,
    /// The statistics of tables are stored, and removed with their tables.
    Statistics,
    /// The catalog holds triggers, procedures and cluster-wide defaults, and definitions call user-defined functions.
    ServerCode,
    /// Large transactions write new keys as pending rows instead of intents.
    Loads,
    /// Transactions list each other's locks, to wait for the writers of rows that exclude theirs.
    Announcements,
    /// Queries run across nodes in stages, which exchange numerics as Arrow views.
    Stages,
    /// Long work is stored as jobs, which any node continues. Ranges list their changes for backups.
    Jobs,
    /// The system range holds the event log.
    Events,
    /// Nodes compare their clocks, and the system range holds the timeline of the timestamps.
    Clocks,
    /// Nodes tell each other of their troubles, such as a disk that hangs.
    Troubles,
    /// Backups take turns at their location, and name their series after a history.
    BackupHistories,
    /// Replicas are compared, and a damaged store is emptied and rebuilt under its node's id.
    Repairs,
    /// A node repeats in pieces a commit that a leader has refused for the size of the versions that it replaces.
    CommitsInPieces,
    /// A request for an object lock passes the earlier waiters, where they would otherwise deadlock.
    PassingWaiters,
    /// All nodes give back their reserved values of a sequence that is altered.
    ReturnedSequenceValues,
    /// The leader of a transaction's written ranges validates its reads in other ranges.
    LatchedCommits,
    /// A starting node introduces itself to the others.
    Introductions,
    /// The lock of `FOR UPDATE` differs from that of a write which removes the key.
    PresenceLocks,
    /// A request locks and reads the keys of a write, brings the rows of index entries, or checks that reads are current.
    CombinedReads,
    /// Nodes keep spare timestamps, and a catalog change waits for their leases.
    EarlyStarts,
    /// Heartbeats carry only what has changed, and the cost of each range's requests.
    HeartbeatChanges,
    /// Nodes tell each other the round trips and commits of their statements.
    StatementTraffic,
    /// A log entry holds several commands.
    Batches,
    /// An entry of one range commits writes of another, to which a link delivers them.
    Links,
    /// A commit checks the locks that its statement has not taken, and its reads from before its start.
    OptimisticStatements,
    /// The prewrites of a two-phase commit bring its timestamp.
    TimedPrewrites,
    /// One request cleans up after many commits.
    CleanupBatches,
    /// A placement rule names the tenant group of its table.
    TenantGroups,
    /// Writers record their changes for the stream, and the catalog holds publications and subscriptions.
    ChangeStream,
    /// Checks and foreign keys can be NOT ENFORCED.
    UnenforcedConstraints,
    /// Tables and views hold rules.
    Rules,
    /// A database has the tables of its large objects.
    LargeObjects,
    /// The catalog holds users' range types.
    RangeTypes,
    /// A collation can take different texts for equal.
    NondeterministicCollations,
    /// A key can be WITHOUT OVERLAPS.
    TemporalKeys,
    /// The catalog holds the comments on the checks of domains, and the parameters of operator classes.
    ShownProperties,
    /// The catalog holds event triggers and their functions.
    EventTriggers,
    /// The catalog holds the objects of CREATE STATISTICS.
    ExtendedStatistics,
    /// The store holds prepared transactions, and ranges their claims.
    PreparedTransactions,
}

impl NodeRow {
    /// The latest cluster version that the node's release supports.
    pub fn supported_version(&self) -> ClusterVersion {
        let announced = self.version.rsplit_once(RELEASE_SUFFIX);
        let number = announced.and_then(|(_, number)| number.parse().ok());
        number.map_or(ClusterVersion::IMPLICIT, ClusterVersion)
    }
}
