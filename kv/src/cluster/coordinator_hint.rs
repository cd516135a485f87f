//! [`CoordinatorHint`]: coordinator discovery.

use parking_lot::Mutex;
use pontoon_raft::NodeId;

use crate::cluster::{Recipient, ViewCache};

/// Chooses the node to try as the coordinator; shared by all callers on this node.
///
/// The presumed coordinator is tried first: the last node that responded, the target of a redirect,
/// or the leader hint of the local replica of range 1. If that fails, the members of range 1 are
/// tried round-robin, then the seed addresses: all cached addresses may be stale, and a call to a
/// seed also gives it this node's address.
///
/// Invariant: until one responds, every candidate is tried; a failed node is not presumed to be the
/// coordinator again without new information.
#[derive(Debug, Default)]
pub(crate) struct CoordinatorHint {
    state: Mutex<HintState>,
}

#[derive(Debug, Default)]
struct HintState {
    presumed: Option<NodeId>,
    /// The last leader hint from the local replica of range 1.
    hint: Option<NodeId>,
    /// The round-robin position; it advances on failed attempts.
    round_robin: usize,
}

impl CoordinatorHint {
    /// The next candidate, if any. `hint` is the leader hint of the local replica of range 1;
    /// `leave_out` has been tried already.
    pub(crate) fn next(
        &self,
        hint: Option<NodeId>,
        view_cache: &ViewCache,
        leave_out: Option<NodeId>,
    ) -> Option<Recipient> {
        let mut state = self.state.lock();
        if hint.is_some() && hint != state.hint {
            state.presumed = hint;
        }
        state.hint = hint;
        // A presumed coordinator that is skipped never fails, so it would stay and stall the
        // round-robin.
        if leave_out.is_some() && state.presumed == leave_out {
            state.presumed = None;
        }
        if let Some(presumed) = state.presumed {
            return Some(Recipient::Node(presumed));
        }
        let asked = |node: &NodeId| Some(*node) != leave_out;
        let members = view_cache.system_members();
        let members = members.iter().map(|member| member.place.node);
        let others = members.clone().filter(|node| Some(*node) != hint);
        let nodes = hint.into_iter().chain(others).filter(asked);
        let seeds = view_cache.seeds().into_iter().map(Recipient::Address);
        let all: Vec<_> = nodes.map(Recipient::Node).chain(seeds).collect();
        all.get(state.round_robin % all.len().max(1)).cloned()
    }

    /// Records that `node` responded as the coordinator.
    pub(crate) fn found(&self, node: NodeId) {
        let mut state = self.state.lock();
        state.presumed = Some(node);
        state.round_robin = 0;
    }

    /// Records that `asked` is not the coordinator, and its redirect target, if any.
    pub(crate) fn redirected(&self, asked: &Recipient, named: Option<NodeId>) {
        self.failed(asked);
        if named.is_some() {
            let mut state = self.state.lock();
            state.presumed = named;
            state.round_robin = state.round_robin.wrapping_add(1);
        }
    }

    /// Records that `asked` did not respond.
    pub(crate) fn failed(&self, asked: &Recipient) {
        let mut state = self.state.lock();
        match (state.presumed, asked) {
            (Some(presumed), Recipient::Node(asked)) if presumed == *asked => state.presumed = None,
            // Another caller has found a different coordinator meanwhile.
            (Some(_), _) => {}
            (None, _) => state.round_robin = state.round_robin.wrapping_add(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use pontoon_raft::{Peer, Place};

    use super::*;
    use crate::cluster::View;

    fn view_cache(members: &[u64], seeds: &[&str]) -> ViewCache {
        let view_cache = ViewCache::default();
        let member = |node: &u64| Peer {
            place: Place {
                node: NodeId(*node),
                ..Place::default()
            },
            ..Peer::default()
        };
        view_cache.learn(View {
            revision: (1, 1),
            system: members.iter().map(member).collect(),
            ..View::default()
        });
        view_cache.note_seeds(seeds.iter().map(|seed| (*seed).to_owned()).collect());
        view_cache
    }

    /// Makes `times` failed attempts and returns their targets.
    fn ask_in_vain(
        search: &CoordinatorHint,
        view_cache: &ViewCache,
        hint: Option<NodeId>,
        times: usize,
    ) -> Vec<String> {
        let asked = (0..times).filter_map(|_| {
            let recipient = search.next(hint, view_cache, Some(NodeId(3)))?;
            search.failed(&recipient);
            Some(recipient.to_string())
        });
        asked.collect()
    }

    #[test]
    fn everybody_is_asked_whatever_is_believed() {
        let search = CoordinatorHint::default();
        let known = view_cache(&[1, 2, 3], &["seed"]);
        search.found(NodeId(2));
        // An isolated replica keeps its stale leader hint.
        let hint = Some(NodeId(1));
        let asked = ask_in_vain(&search, &known, hint, 5);
        assert_eq!(asked, ["n1", "n1", "n2", "seed", "n1"]);
        // A node that was killed right after joining knows no members.
        let asked = ask_in_vain(
            &CoordinatorHint::default(),
            &view_cache(&[], &["a", "b"]),
            hint,
            4,
        );
        assert_eq!(asked, ["n1", "n1", "a", "b"]);
        assert!(
            ask_in_vain(&CoordinatorHint::default(), &view_cache(&[3], &[]), None, 2).is_empty()
        );
    }

    /// A partitioned former coordinator still presumes that it is the coordinator.
    #[test]
    fn a_node_that_believes_in_itself_asks_everybody_else() {
        let search = CoordinatorHint::default();
        let known = view_cache(&[1, 2, 3], &["seed"]);
        search.found(NodeId(3));
        let asked = ask_in_vain(&search, &known, Some(NodeId(3)), 4);
        assert_eq!(asked, ["n1", "n2", "seed", "n1"]);
    }

    #[test]
    fn news_come_before_what_was_believed() {
        let search = CoordinatorHint::default();
        let known = view_cache(&[1, 2, 3], &[]);
        let next = |hint| search.next(hint, &known, None);
        search.found(NodeId(2));
        assert_eq!(next(None), Some(Recipient::Node(NodeId(2))));
        // The local replica reports a new leader.
        assert_eq!(next(Some(NodeId(3))), Some(Recipient::Node(NodeId(3))));
        search.redirected(&Recipient::Node(NodeId(3)), Some(NodeId(1)));
        assert_eq!(next(Some(NodeId(3))), Some(Recipient::Node(NodeId(1))));
        // The failure of an older request changes nothing.
        search.failed(&Recipient::Node(NodeId(2)));
        assert_eq!(next(Some(NodeId(3))), Some(Recipient::Node(NodeId(1))));
    }

    /// Redirects between two nodes do not keep the others from being tried.
    #[test]
    fn being_sent_back_and_forth_ends() {
        let search = CoordinatorHint::default();
        let known = view_cache(&[1, 2, 4], &[]);
        let mut asked = Vec::new();
        for _ in 0..6 {
            let recipient = search.next(None, &known, None).unwrap();
            let named = match &recipient {
                Recipient::Node(NodeId(1)) => Some(NodeId(2)),
                _ => None,
            };
            search.redirected(&recipient, named);
            asked.push(recipient);
        }
        assert!(asked.contains(&Recipient::Node(NodeId(4))), "{asked:?}");
    }
}
