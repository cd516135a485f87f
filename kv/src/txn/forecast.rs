//! Foretells the [`CommitKind`] of an open transaction, for `EXPLAIN`. An obstacle can still make the commit take two
//! phases, and a node knows only the links of its own replicas.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::Feature;
use crate::keys;
use crate::range::LINKED_BYTES_MAX;
use crate::traffic::CommitKind;
use crate::txn::Txn;
use crate::txn::joint::VALIDATING_LEADERS_MAX;
use crate::txn::large::UNDIVIDED_KEYS_MAX;
use crate::txn::multi_range::suit_async_commit;
use crate::txn::reading::reads::needs_validation;

impl Txn {
    /// How the transaction would commit now; `None` if it has no writes. `is_fenced`: its session holds advisory locks.
    pub fn forecast_commit(&self, is_fenced: bool) -> Option<CommitKind> {
        let (router, blocks_others) = (&self.txn_context().router, self.would_block_others());
        let state = self.inner.state.lock();
        if blocks_others || self.exceeds_one_command(&state) {
            return Some(CommitKind::Large);
        }
        let written: BTreeSet<&Bytes> = state.writes.keys_in_memory().collect();
        let (first, last) = written.first().zip(written.last())?;
        let base = |key: &Bytes| Some(state.writes.get(key).ok()??.base);
        let mut reads = state
            .reads
            .entries()
            .filter(|read| needs_validation(read, base))
            .chain(state.locked_table_reads.entries());
        let changes_catalog = written.iter().any(|key| **key == keys::CATALOG_VERSION);
        let validates_under_latches = !changes_catalog && self.supports(Feature::LatchedCommits);
        let is_fenced = is_fenced && router.peers.is_some();
        let span = router.route(first).ok()?.span();
        if span.contains(last) {
            let is_validated =
                validates_under_latches || reads.all(|read| read.span.lies_in(&span));
            if is_validated && !is_fenced {
                return Some(CommitKind::SingleRange);
            }
        } else if suit_async_commit(written.iter().copied()) && !is_fenced && !changes_catalog {
            // A range without a known leader counts alone.
            let leader = |key: &&Bytes| {
                let route = router.route(key).ok()?;
                Some(router.leader_for_commit(&route).ok_or(route.range()))
            };
            let leaders = BTreeSet::from_iter(written.iter().map(leader)).len();
            let is_linked = |key: &&Bytes| {
                let target = router.ranges.at(key);
                span.contains(key)
                    || target.is_some_and(|own| own.state().links.is_linked_from(&span.start))
            };
            if leaders == 1
                && state.writes.bytes() as u64 <= LINKED_BYTES_MAX
                && written.iter().all(is_linked)
            {
                return Some(CommitKind::Linked);
            }
            if reads.next().is_none()
                || validates_under_latches && leaders <= VALIDATING_LEADERS_MAX
            {
                return Some(CommitKind::Async);
            }
        }
        Some(match written.len() > UNDIVIDED_KEYS_MAX {
            true => CommitKind::Large,
            false => CommitKind::TwoPhase,
        })
    }
}
