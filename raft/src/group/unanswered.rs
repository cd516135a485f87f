//! [`Unanswered`]: tracks how long each peer of a leader has been unresponsive.
//!
//! Every append extends the period in which a follower refuses other candidates. A leader whose requests
//! arrive while the replies are lost commits nothing and would still prevent an election. So it sends an
//! unresponsive peer only probes (`Request::Wake`), which do not extend that period, until one is answered.
//!
//! openraft's `quorum_loss_probe_interval` does not fit: it mistakes a leader that wakes from quiescence for
//! one that has lost its quorum.
//!
//! Safety does not depend on this module: a suppressed append is equivalent to a lost message.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ids::ReplicaId;

/// The peers of one replica from which a reply is outstanding.
#[derive(Debug)]
pub(super) struct Unanswered {
    silent_after: Duration,
    /// For each peer, when the leader first tried to send it an append since the peer's last reply.
    since: Mutex<BTreeMap<ReplicaId, Instant>>,
}

impl Unanswered {
    /// A peer counts as silent once a reply is outstanding for `silent_after`, which must exceed a round
    /// trip.
    pub(super) fn new(silent_after: Duration) -> Self {
        Self {
            silent_after,
            since: Mutex::default(),
        }
    }

    /// Records an attempt to send `peer` an append at `now`; returns whether the peer is silent.
    pub(super) fn note_append(&self, peer: ReplicaId, now: Instant) -> bool {
        let since = *self.since.lock().entry(peer).or_insert(now);
        now.saturating_duration_since(since) >= self.silent_after
    }

    /// Records a reply or a refusal of `peer`.
    pub(super) fn note_reply(&self, peer: ReplicaId) {
        self.since.lock().remove(&peer);
    }
}
