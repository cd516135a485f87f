//! The traffic classes of RPC between nodes, each with its own connections and counters.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_kv::cluster::Call;
use pontoon_raft::transport::{Envelope, Request};

/// A traffic class. Each has its own connection to each node, to avoid head-of-line blocking.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Class {
    /// Small and urgent: votes, transfers of leadership, heartbeats, the messages that stop and resume the
    /// heartbeats of an idle group, and a leader's notice that a follower has lost acknowledged entries.
    Control,
    /// Raft log entries.
    Log,
    /// Requests of the key-value layer.
    Data,
    /// Raft snapshots and all requests of the SQL layer, such as query plan fragments.
    Bulk,
}

impl Class {
    /// Every class.
    pub(crate) const ALL: [Self; 4] = [Self::Control, Self::Log, Self::Data, Self::Bulk];

    /// The class of a Raft message.
    pub(super) fn of_envelope(envelope: &Envelope) -> Self {
        match &envelope.body {
            Request::Append(append) if !append.entries.is_empty() => Self::Log,
            Request::Snapshot(_) => Self::Bulk,
            Request::Append(_)
            | Request::Vote(_)
            | Request::PreVote(_)
            | Request::TransferLeader { .. }
            | Request::Quiesce(_)
            | Request::Wake
            | Request::LogLost(_) => Self::Control,
        }
    }

    /// The class of a key-value request.
    pub(super) fn of_call(call: &Call) -> Self {
        match call {
            Call::Heartbeat(_)
            | Call::HeartbeatChanges { .. }
            | Call::RelayedHeartbeat(_)
            | Call::Clock
            | Call::Notice(_) => Self::Control,
            _ => Self::Data,
        }
    }

    /// Its name, on the wire and in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Log => "log",
            Self::Data => "data",
            Self::Bulk => "bulk",
        }
    }

    /// The class of that name.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.name() == name)
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Counts of a node's outgoing requests in one class since startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClassStats {
    /// The class.
    pub(crate) class: Class,
    /// Messages handed to a connection.
    pub(crate) sent: u64,
    /// Responses received.
    pub(crate) received: u64,
    /// Bytes of the messages.
    pub(crate) sent_bytes: u64,
    /// Bytes of the responses.
    pub(crate) received_bytes: u64,
    /// Requests that failed or timed out.
    pub(crate) failures: u64,
}

/// The counters behind [`ClassStats`].
#[derive(Debug, Default)]
pub(super) struct Counters {
    sent: AtomicU64,
    received: AtomicU64,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    failures: AtomicU64,
}

impl Counters {
    /// Messages were handed to a connection.
    pub(super) fn sent(&self, messages: usize, bytes: usize) {
        self.sent.fetch_add(messages as u64, Ordering::Relaxed);
        self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts received responses.
    pub(super) fn received(&self, messages: usize, bytes: usize) {
        self.received.fetch_add(messages as u64, Ordering::Relaxed);
        self.received_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts a request that failed or timed out.
    pub(super) fn failed(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }

    /// The current counts.
    pub(super) fn read(&self, class: Class) -> ClassStats {
        ClassStats {
            class,
            sent: self.sent.load(Ordering::Relaxed),
            received: self.received.load(Ordering::Relaxed),
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            received_bytes: self.received_bytes.load(Ordering::Relaxed),
            failures: self.failures.load(Ordering::Relaxed),
        }
    }
}
