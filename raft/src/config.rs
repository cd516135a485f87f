//! Timers and limits of a host, which runs the Raft replicas of one store.

use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

use crate::membership::NodeAndStore;

/// Timers of all groups of a cluster. They must be equal on all nodes: a leader's lease relies on how long
/// the others refuse to vote.
///
/// A heartbeat's round trip must fit within the heartbeat interval, and the interval plus the round trip
/// within the lease. The defaults allow a round-trip time of 400 ms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// The heartbeat interval. openraft also uses it as the heartbeat timeout.
    pub heartbeat_ms: u64,
    /// Lower bound of the randomized election timeout.
    pub election_min_ms: u64,
    /// Upper bound of the election timeout. Also how long a follower refuses to vote after a leader's
    /// message.
    pub election_max_ms: u64,
    /// How long a leader may serve reads after sending a message that a quorum acknowledged:
    /// `election_max_ms` less a tenth for clock drift.
    pub lease_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat_ms: 500,
            election_min_ms: 750,
            election_max_ms: 1_500,
            lease_ms: 1_350,
        }
    }
}

impl Timing {
    /// Short timers for tests on a paused clock.
    pub fn fast() -> Self {
        Self {
            heartbeat_ms: 50,
            election_min_ms: 200,
            election_max_ms: 400,
            lease_ms: 360,
        }
    }

    /// How long a leader may serve reads after sending a message that a quorum acknowledged.
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.lease_ms)
    }

    /// How long a peer's reply may be outstanding before the leader probes it instead of appending.
    pub(crate) fn reply_timeout(&self) -> Duration {
        Duration::from_millis(self.election_min_ms)
    }

    /// How long a follower refuses to vote after a leader's message.
    pub(crate) fn vote_guard_duration(&self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }
}

/// The configuration of a host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostConfig {
    /// This node and store.
    pub node_store: NodeAndStore,
    /// Timers.
    pub timing: Timing,
    /// The longest command that may be proposed.
    pub command_bytes_max: usize,
    /// Entries that a log retains although they are already durable in the state machine, so that a peer that
    /// lags needs no snapshot.
    pub log_entries_kept: u64,
    /// Byte limit on the retained log of a group: older entries are purged once durable in the state machine.
    /// A peer that lags further needs a snapshot. A group with one member has no peer to catch up, and
    /// retains a few MiB at most.
    pub log_bytes_kept: u64,
    /// The interval between rounds of the supervisor, which reopens failed replicas and compacts logs.
    pub supervise_ms: u64,
    /// A group that is idle for this long becomes quiescent (its timers stop); 0 disables quiescence.
    pub quiesce_after_ms: u64,
}

impl HostConfig {
    /// The defaults for a store.
    pub fn new(node_store: NodeAndStore) -> Self {
        Self {
            node_store,
            timing: Timing::default(),
            command_bytes_max: 64 << 20,
            log_entries_kept: 10_000,
            log_bytes_kept: 256 << 20,
            supervise_ms: 500,
            quiesce_after_ms: 10_000,
        }
    }

    pub(crate) fn raft_config(&self) -> Result<Config, ConfigError> {
        let Timing {
            heartbeat_ms,
            election_min_ms,
            election_max_ms,
            lease_ms: _,
        } = self.timing;
        Config {
            cluster_name: "pontoon".to_owned(),
            heartbeat_interval: heartbeat_ms,
            // An append within this interval counts as a heartbeat.
            heartbeat_min_interval: Some(heartbeat_ms / 5),
            election_timeout_min: election_min_ms,
            election_timeout_max: election_max_ms,
            install_snapshot_timeout: 600_000,
            max_payload_entries: 1_024,
            replication_lag_threshold: 50_000,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.log_entries_kept,
            purge_batch_size: (self.log_entries_kept / 10).clamp(1, 1_024),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            // Each replica enables elections once no leader's lease can depend on it.
            enable_elect: false,
            // Reset the progress of a peer that has lost acknowledged entries: see `group::acknowledged`.
            allow_log_reversion: Some(true),
            // openraft allocates a buffer of log stage statistics per group, even if built without them.
            log_stage_capacity: Some(1),
            ..Config::default()
        }
        .validate()
    }
}
