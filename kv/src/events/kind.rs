//! [`EventKind`]: what an event is about, and its [`Severity`].
//!
//! A stored event holds the names of both as text. A new kind is therefore no new format: earlier releases show it
//! like any other. A name never changes, since alerts select by it.

/// How much attention an event needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// A change, or the end of a fault.
    Info,
    /// A fault that may pass without an operator.
    Warning,
    /// A fault of stored data or of a disk.
    Error,
}

impl Severity {
    /// The name that is stored and shown.
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal, $severity:ident;)*) => {
        /// What an event is about.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum EventKind {
            $($(#[$doc])* $kind,)*
        }

        impl EventKind {
            /// Every kind of this release.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// The name that is stored and shown.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }

            /// The severity of events of this kind.
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$kind => Severity::$severity,)*
                }
            }
        }
    };
}

kinds! {
    /// A node has started, for the first time or after a shutdown.
    NodeStarted = "node_started", Info;
    /// A node has started after a crash, a kill or a power failure.
    NodeCrashed = "node_crashed", Warning;
    /// A node has shut down.
    NodeStopped = "node_stopped", Info;
    /// A node sends no heartbeats.
    NodeLost = "node_lost", Warning;
    /// A lost or stopped node sends heartbeats again.
    NodeBack = "node_back", Info;
    /// A node reaches no majority of the cluster.
    MajorityLost = "majority_lost", Warning;
    /// That node reaches a majority again.
    MajorityBack = "majority_back", Info;
    /// A node has joined the cluster.
    NodeJoined = "node_joined", Info;
    /// The removal of a node has begun, or is cancelled.
    NodeLeaving = "node_leaving", Info;
    /// A node is removed from the cluster.
    NodeRemoved = "node_removed", Info;

    /// A file or a replica is damaged, or differs from the other replicas.
    Damage = "damage", Error;
    /// A damaged replica is being rebuilt, or is whole again.
    Repair = "repair", Info;

    /// A node's disk does not answer.
    DiskHanging = "disk_hanging", Warning;
    /// A node's disk returns errors.
    DiskFailed = "disk_failed", Error;
    /// A node's disk works again.
    DiskBack = "disk_back", Info;

    /// A node's clock has jumped, or disagrees with the others.
    ClockJump = "clock_jump", Warning;
    /// A clock is right again, or an operator has confirmed its time.
    ClockBack = "clock_back", Info;

    /// A node runs another release, or the cluster version has risen.
    Upgrade = "upgrade", Info;
    /// A job has failed.
    JobFailed = "job_failed", Warning;
    /// A transaction has been open for a day.
    OldTransaction = "old_transaction", Warning;
    /// An application does not run its transactions again after a serialization failure.
    NotRetried = "not_retried", Warning;
    /// A replication slot has lost its changes, or a subscription cannot go on.
    ReplicationFault = "replication_fault", Warning;

    /// A backup is complete, has expired or is restored, or a series begins.
    Backup = "backup", Info;
    /// A backup is lost or damaged, or a schedule cannot go on.
    BackupFault = "backup_fault", Warning;

    /// A role is created, changed or dropped, or its memberships change.
    RoleChanged = "role_changed", Info;
    /// A stored setting of the cluster, a database or a role has changed.
    SettingChanged = "setting_changed", Info;
    /// An ordinary role has changed its password or a setting, which must not displace the events of administrators.
    ChangedByUser = "changed_by_user", Info;
    /// An ordinary role has used its admin option.
    GrantedByUser = "granted_by_user", Info;

    /// A node's queue was full, so some events are only in that node's log.
    EventsDropped = "events_dropped", Warning;
}

impl EventKind {
    /// The kind with this name, if this release has it.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Writes an event to this node's log.
    pub(crate) fn log(self, message: &str, role: Option<&str>) {
        let event = self.name();
        match self.severity() {
            Severity::Info => tracing::info!(event, role, "{message}"),
            Severity::Warning => tracing::warn!(event, role, "{message}"),
            Severity::Error => tracing::error!(event, role, "{message}"),
        }
    }
}
