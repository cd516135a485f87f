//! Chooses a range's voters once its learners have caught up.

use std::collections::BTreeSet;

use pontoon_raft::ReplicaId;

use crate::cluster::{ChangeKind, RangeReport};
use crate::placement::plan::{Members, PlanningState};

impl PlanningState<'_> {
    /// Removes the voters that their nodes have deleted, if no replacement is under way and those nodes can take one.
    /// A node holds one replica of a range, so the removal must come first. It costs nothing: a lost voter is silent.
    pub(super) fn drop_lost_voters(
        &self,
        range: &RangeReport,
        members: &Members,
    ) -> Option<(ChangeKind, &'static str)> {
        let all = range.membership.voters();
        let mut voters = all.clone();
        voters.retain(|voter| {
            let node_state = self.node_state(range, *voter);
            !self.lost.contains(&(range.descriptor.range, *voter))
                || node_state.is_none_or(|node_state| !node_state.accepts_replicas)
        });
        (members.learners.is_empty() && voters != all && voters.contains(&range.leader.replica))
            .then_some((ChangeKind::Voters(voters), "a node has lost its replica"))
    }

    /// The next step towards `target` voters, and its reason: promotes learners, and removes surplus voters
    /// and misplaced ones (their node has deleted them, or is no longer allowed to hold them). The leader is
    /// never removed: leadership is transferred first.
    pub(super) fn change_voters(
        &self,
        range: &RangeReport,
        members: &Members,
        target: usize,
    ) -> Option<(ChangeKind, &'static str)> {
        let leader = range.leader.replica;
        let ready = |learner: &ReplicaId| range.has_caught_up(*learner);
        if !members.learners.iter().all(ready) {
            return None;
        }
        let mut voters: BTreeSet<ReplicaId> = members.to_keep.clone();
        voters.extend(&members.learners);
        // Keep misplaced voters that have no replacement, preferably the leader.
        let mut misplaced: Vec<_> = members.to_replace.iter().copied().collect();
        misplaced.sort_by_key(|replica| *replica != leader);
        let vacancies = target.saturating_sub(voters.len());
        voters.extend(misplaced.into_iter().take(vacancies));
        while voters.len() > target {
            match self.surplus(range, &voters, &members.learners) {
                Some(surplus) if surplus == leader => {
                    let mut others = voters.clone();
                    others.remove(&leader);
                    let others: BTreeSet<_> =
                        others.intersection(&members.to_keep).copied().collect();
                    match self.successor(range, &others) {
                        // The rule would bring the leadership back. It passes to the learner once that votes.
                        Some(to)
                            if self.rank(range, to) > self.rank(range, leader)
                                && members
                                    .learners
                                    .iter()
                                    .any(|new| self.rank(range, *new) == 0) =>
                        {
                            break;
                        }
                        Some(to) => {
                            return Some((ChangeKind::Lead(to), "its leader must be replaced"));
                        }
                        // Only learners remain: promote them first, so that one of them can lead.
                        None if others.is_empty() => break,
                        None => return None,
                    }
                }
                Some(surplus) => voters.remove(&surplus),
                None => return None,
            };
        }
        if !voters.contains(&leader) {
            match self.successor(range, &members.to_keep) {
                Some(to) => return Some((ChangeKind::Lead(to), "its leader must be replaced")),
                // A successor must be promoted first.
                None if members.to_keep.is_empty() => voters.insert(leader),
                None => return None,
            };
        }
        (voters != range.membership.voters())
            .then_some((ChangeKind::Voters(voters), "its replicas are ready"))
    }
}
