//! [`Acknowledged`]: up to which entry each peer of a leader has acknowledged the log.
//!
//! A peer whose store was restored from an old copy lacks entries that it has acknowledged, and has
//! forgotten its votes. openraft would replicate to it as before. The leader detects such a peer by an
//! answer: the peer lacks an entry that it has acknowledged in the same term. From then on the leader
//! sends it no entries, only [`crate::transport::LogLost`], on which the peer gives up its store.
//!
//! Invariant: within a term only the leader changes the log of its peers, and it never removes an entry
//! that a peer has acknowledged. So a peer that lacks one has lost it.
//!
//! Acknowledgements to leaders of earlier terms are not known here: a peer that returns after an
//! election is not detected.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::ids::{LogPosition, ReplicaId};

/// The log positions that peers have acknowledged to the leader of one term.
#[derive(Debug, Default)]
pub(super) struct Acknowledged {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    term: u64,
    peers: BTreeMap<ReplicaId, Peer>,
}

/// What one peer has acknowledged.
#[derive(Clone, Copy, Debug)]
struct Peer {
    /// The last entry that the peer has acknowledged.
    upto: LogPosition,
    /// The peer lacks an entry at or below `upto`.
    has_lost_entries: bool,
}

impl Acknowledged {
    /// A peer has acknowledged the entries up to `upto` to the leader of `term`.
    pub(super) fn note(&self, term: u64, peer: ReplicaId, upto: LogPosition) {
        let mut state = self.state.lock();
        if state.term != term {
            *state = State {
                term,
                ..State::default()
            };
        }
        let has_lost_entries = false;
        let known = state.peers.entry(peer).or_insert(Peer {
            upto,
            has_lost_entries,
        });
        known.upto = known.upto.max(upto);
    }

    /// A peer answers the leader of `term` that it lacks the entry at `missing`; returns whether it had
    /// acknowledged that entry, and if so marks the peer for [`Self::lost_by`].
    pub(super) fn note_missing_entry(
        &self,
        term: u64,
        peer: ReplicaId,
        missing: LogPosition,
    ) -> bool {
        let mut state = self.state.lock();
        if state.term != term {
            return false;
        }
        let known = state.peers.get_mut(&peer);
        let Some(known) = known.filter(|known| missing.index <= known.upto.index) else {
            return false;
        };
        known.has_lost_entries = true;
        true
    }

    /// The last entry that a peer has acknowledged in `term`, if it is known to have lost entries up to it.
    pub(super) fn lost_by(&self, term: u64, peer: ReplicaId) -> Option<LogPosition> {
        let state = self.state.lock();
        let known = state.peers.get(&peer).filter(|_| state.term == term)?;
        known.has_lost_entries.then_some(known.upto)
    }

    /// Forgets what a peer has acknowledged.
    pub(super) fn forget(&self, peer: ReplicaId) {
        self.state.lock().peers.remove(&peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_entries_are_detected_within_a_term() {
        let at = |index| LogPosition { term: 3, index };
        let (a, b) = (ReplicaId(2), ReplicaId(3));
        let known = Acknowledged::default();
        known.note(3, a, at(7));
        known.note(3, a, at(5));
        assert!(!known.note_missing_entry(3, a, at(8)), "never acknowledged");
        assert!(!known.note_missing_entry(3, b, at(1)));
        assert!(
            !known.note_missing_entry(4, a, at(7)),
            "another leader came between"
        );
        assert_eq!(known.lost_by(3, a), None);
        assert!(known.note_missing_entry(3, a, at(7)));
        assert_eq!(known.lost_by(3, a), Some(at(7)));
        known.forget(a);
        assert_eq!(known.lost_by(3, a), None);
        known.note(4, b, at(9));
        assert!(!known.note_missing_entry(3, b, at(9)));
    }
}
