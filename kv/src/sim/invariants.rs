//! Checks the invariants of a running simulated cluster: those of each node's in-memory structures (Raft
//! groups, latches, locks, the timestamp oracle) and stored MVCC versions, and that memory and store agree.

use std::sync::atomic::Ordering;

use pontoon_raft::invariant::{Violation, ensure};

use crate::db::Node;
use crate::error::Error;
use crate::keys::{Span, meta};
use crate::mvcc::{self, Header, decode_history_key, history_bound};
use crate::range::{Descriptor, Replica, StoredLinks};
use crate::sim::cluster::Cluster;
use crate::storage::{Engine, Space};

/// An error while reading or decoding the store counts as a violated invariant.
fn unreadable(_: Error) -> Violation {
    Violation("the store is readable")
}

fn check_versions(engine: &dyn Engine, span: &Span) -> Result<(), Violation> {
    let (from, to) = (history_bound(&span.start), history_bound(&span.end));
    let mut history = engine.snapshot().scan(Space::History, &from, &to, false);
    while let Some((key, stored)) = history.next().map_err(unreadable)? {
        let ((key, commit), header) = (
            decode_history_key(&key).map_err(unreadable)?,
            Header::decode(&stored).map_err(unreadable)?,
        );
        ensure(
            commit == header.commit,
            "history is keyed by commit timestamp",
        )?;
        let newest = mvcc::newest(engine, &key).map_err(unreadable)?;
        // A GC marker is not a version: it leads garbage collection to a key whose newest version is a
        // tombstone, and has that tombstone's timestamp.
        ensure(
            header.is_gc_marker || newest.is_some_and(|newest| newest.commit > commit),
            "a version in history has a newer one",
        )?;
    }
    Ok(())
}

fn check_replica(replica: &Replica, with_rows: bool) -> Result<(), Violation> {
    let state = replica.state();
    replica.group().check()?;
    state.latches.check()?;
    state.locks.check()?;
    state.recent_writes.lock().check()?;
    let descriptor = state.descriptor();
    // Generation 0 means that the bounds are unknown. The keys of a range that is frozen for a merge may
    // already belong to its left neighbour.
    if !with_rows || descriptor.generation == 0 || descriptor.frozen.is_some() {
        return Ok(());
    }
    let Some(stored) = state
        .engine
        .get(Space::Meta, &meta::descriptor(state.range))
        .map_err(unreadable)?
    else {
        return Ok(());
    };
    ensure(
        Descriptor::decode(&stored).map_err(unreadable)? == descriptor,
        "the bounds in memory are the stored ones",
    )?;
    ensure(
        replica.records(usize::MAX).map_err(unreadable)?.len()
            == state.records.load(Ordering::Acquire),
        "the count of transaction records is exact",
    )?;
    ensure(
        StoredLinks::read(&*state.engine, &descriptor.span.start).map_err(unreadable)?
            == state.links.stored(),
        "the links in memory are the stored ones",
    )?;
    state.claims.check(&*state.engine, &descriptor.span)?;
    state.intents.check(&descriptor.span)?;
    check_versions(&*state.engine, &descriptor.span)
}

fn check_node(node: &Node) -> Result<(), Violation> {
    node.router.ranges.check()?;
    let system = node
        .router
        .system_replica()
        .filter(|system| system.is_presumed_leader());
    // `window` is the replicated bound below which the oracle may issue timestamps.
    let replicated_bound = system.map(|system| system.state().window.load(Ordering::SeqCst));
    node.store.oracle.window().check(replicated_bound)
}

/// Verifies all running nodes. `with_rows` adds the checks that scan their stores.
pub(super) fn check_cluster(cluster: &Cluster, with_rows: bool) -> Result<(), String> {
    let dbs: Vec<_> = (0..cluster.nodes())
        .filter_map(|node| cluster.db(node))
        .collect();
    for node in dbs.iter().map(|db| db.node()) {
        let id = node.id();
        check_node(node).map_err(|violation| format!("{id}: {violation}"))?;
        for replica in node.router.replicas() {
            let range = replica.state().range;
            let others = dbs.iter().filter(|db| db.node().id() != id);
            let mut peers = others.filter_map(|db| db.node().router.ranges.of(range));
            check_replica(&replica, with_rows)
                .and_then(|()| {
                    peers.try_for_each(|peer| replica.group().check_against(peer.group()))
                })
                .map_err(|violation| format!("{id}, range {range}: {violation}"))?;
        }
    }
    Ok(())
}

#[test]
fn a_stored_intent_that_is_not_indexed_is_found() {
    super::locks::without_faults(1, |cluster| async move {
        assert_eq!(check_cluster(&cluster, true), Ok(()));
        let (key, mut batch) = (
            super::locks::keys_in_two_ranges().0,
            crate::storage::WriteBatch::default(),
        );
        let intent = mvcc::Intent::encode(
            crate::Timestamp(7),
            &key,
            None,
            &mvcc::CommitProtocolMark::None,
        );
        batch.put(Space::Intents, meta::intent(&key), intent);
        cluster
            .db(0)
            .unwrap()
            .node()
            .store
            .engine
            .write(batch)
            .unwrap();
        let found = check_cluster(&cluster, true).unwrap_err();
        assert!(found.ends_with("every stored intent is indexed"), "{found}");
    });
}
