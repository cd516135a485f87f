//! [`CoordinatorHint`]: finds the coordinator, the node that leads range 1 (the system range).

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
    /// `excluded` has been tried already.
    pub(crate) fn next(
        &self,
        hint: Option<NodeId>,
        view_cache: &ViewCache,
        excluded: Option<NodeId>,
    ) -> Option<Recipient> {
        let mut state = self.state.lock();
        if hint.is_some() && hint != state.hint {
            state.presumed = hint;
        }
        state.hint = hint;
        // An excluded node is not called, so `failed` never clears it from `presumed`, and failures do not
        // advance the round-robin while a node is presumed.
        if excluded.is_some() && state.presumed == excluded {
            state.presumed = None;
        }
        if let Some(presumed) = state.presumed {
            return Some(Recipient::Node(presumed));
        }
        let is_untried = |node: &NodeId| Some(*node) != excluded;
        let members = view_cache.system_members();
        let members = members.iter().map(|member| member.node_store.node);
        let others = members.clone().filter(|node| Some(*node) != hint);
        let nodes = hint.into_iter().chain(others).filter(is_untried);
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

    /// Records that `recipient` is not the coordinator, and its redirect target, if any.
    pub(crate) fn redirected(&self, recipient: &Recipient, redirect: Option<NodeId>) {
        self.failed(recipient);
        if redirect.is_some() {
            let mut state = self.state.lock();
            state.presumed = redirect;
            state.round_robin = state.round_robin.wrapping_add(1);
        }
    }

    /// Records that `recipient` did not respond.
    pub(crate) fn failed(&self, recipient: &Recipient) {
        let mut state = self.state.lock();
        match (state.presumed, recipient) {
            (Some(presumed), Recipient::Node(node)) if presumed == *node => state.presumed = None,
            // Another caller has found a different coordinator meanwhile.
            (Some(_), _) => {}
            (None, _) => state.round_robin = state.round_robin.wrapping_add(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use pontoon_raft::{NodeAndStore, Peer};

    use super::*;
    use crate::cluster::View;

    fn view_cache(members: &[u64], seeds: &[&str]) -> ViewCache {
        let view_cache = ViewCache::default();
        let member = |node: &u64| Peer {
            node_store: NodeAndStore {
                node: NodeId(*node),
                ..NodeAndStore::default()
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

    /// Makes `times` failed attempts, with node 3 (the caller itself) excluded, and returns their targets.
    fn fail_attempts(
        coordinator_hint: &CoordinatorHint,
        view_cache: &ViewCache,
        hint: Option<NodeId>,
        times: usize,
    ) -> Vec<String> {
        let tried = (0..times).filter_map(|_| {
            let recipient = coordinator_hint.next(hint, view_cache, Some(NodeId(3)))?;
            coordinator_hint.failed(&recipient);
            Some(recipient.to_string())
        });
        tried.collect()
    }

    #[test]
    fn every_candidate_is_tried_despite_a_stale_hint() {
        let coordinator_hint = CoordinatorHint::default();
        let cache = view_cache(&[1, 2, 3], &["seed"]);
        coordinator_hint.found(NodeId(2));
        // An isolated replica keeps its stale leader hint.
        let hint = Some(NodeId(1));
        let tried = fail_attempts(&coordinator_hint, &cache, hint, 5);
        assert_eq!(tried, ["n1", "n1", "n2", "seed", "n1"]);
        // A node that was killed right after joining knows no members.
        let tried = fail_attempts(
            &CoordinatorHint::default(),
            &view_cache(&[], &["a", "b"]),
            hint,
            4,
        );
        assert_eq!(tried, ["n1", "n1", "a", "b"]);
        assert!(
            fail_attempts(&CoordinatorHint::default(), &view_cache(&[3], &[]), None, 2).is_empty()
        );
    }

    /// A partitioned former coordinator still presumes that it is the coordinator.
    #[test]
    fn a_former_coordinator_tries_all_other_nodes() {
        let coordinator_hint = CoordinatorHint::default();
        let cache = view_cache(&[1, 2, 3], &["seed"]);
        coordinator_hint.found(NodeId(3));
        let tried = fail_attempts(&coordinator_hint, &cache, Some(NodeId(3)), 4);
        assert_eq!(tried, ["n1", "n2", "seed", "n1"]);
    }

    #[test]
    fn a_new_hint_or_redirect_replaces_the_presumed_coordinator() {
        let coordinator_hint = CoordinatorHint::default();
        let cache = view_cache(&[1, 2, 3], &[]);
        let next = |hint| coordinator_hint.next(hint, &cache, None);
        coordinator_hint.found(NodeId(2));
        assert_eq!(next(None), Some(Recipient::Node(NodeId(2))));
        // The local replica reports a new leader.
        assert_eq!(next(Some(NodeId(3))), Some(Recipient::Node(NodeId(3))));
        coordinator_hint.redirected(&Recipient::Node(NodeId(3)), Some(NodeId(1)));
        assert_eq!(next(Some(NodeId(3))), Some(Recipient::Node(NodeId(1))));
        // The failure of an older request changes nothing.
        coordinator_hint.failed(&Recipient::Node(NodeId(2)));
        assert_eq!(next(Some(NodeId(3))), Some(Recipient::Node(NodeId(1))));
    }

    /// Redirects between two nodes do not keep the others from being tried.
    #[test]
    fn redirects_do_not_starve_other_candidates() {
        let coordinator_hint = CoordinatorHint::default();
        let cache = view_cache(&[1, 2, 4], &[]);
        let mut tried = Vec::new();
        for _ in 0..6 {
            let recipient = coordinator_hint.next(None, &cache, None).unwrap();
            let redirect = match &recipient {
                Recipient::Node(NodeId(1)) => Some(NodeId(2)),
                _ => None,
            };
            coordinator_hint.redirected(&recipient, redirect);
            tried.push(recipient);
        }
        assert!(tried.contains(&Recipient::Node(NodeId(4))), "{tried:?}");
    }
}
