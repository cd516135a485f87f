//! Tests that ranges never overlap: concurrent splits of one range are serialized, and a store opens no
//! replica for keys that another of its ranges *claims*, that is, holds or awaits in a snapshot.

use std::cell::Cell;

use pontoon_raft::ReplicaId;

use crate::cluster::OpenReplica;
use crate::fault::Fault;
use crate::keys::{Key, Span, meta};
use crate::range::{Descriptor, Refusal};
use crate::sim::cluster::Bug;
use crate::sim::locks::{keys_in_two_ranges, with_three_nodes, without_faults};
use crate::storage::{Space, WriteBatch};

/// Asks a leader for two splits at one key at once. Returns whether one succeeded and the other found that
/// the key had left the range.
fn second_split_sees_the_first(seed: u64, bug: Bug) -> bool {
    let sees = &Cell::new(false);
    let failures = with_three_nodes(seed, bug, |cluster| async move {
        let key: Key = [&keys_in_two_ranges().0[..], b"x"].concat().into();
        let leader = (0..cluster.nodes())
            .filter_map(|node| cluster.db(node)?.node().router.ranges.at(&key))
            .find(|replica| replica.is_presumed_leader())
            .unwrap();
        let splits = futures::join!(leader.split(&key, 1_000), leader.split(&key, 1_001));
        sees.set(matches!(
            splits,
            (Ok(()), Err(Refusal::NotServed)) | (Err(Refusal::NotServed), Ok(()))
        ));
    });
    sees.get() && failures.is_empty()
}

#[test]
fn concurrent_splits_of_a_range_are_serialized() {
    for seed in 0..5 {
        assert!(second_split_sees_the_first(seed, Bug::None), "seed {seed}");
    }
}

#[test]
fn overlapping_splits_are_found() {
    let bug = Bug::Protocol(Fault::OverlapsSplits);
    assert!((0..5).any(|seed| !second_split_sees_the_first(seed, bug)));
}

/// A request to open a replica, for keys that no range of the cluster has. `bounds` are the last bytes of its
/// start and end keys.
fn open_request(range: u64, generation: u64, bounds: [u8; 2]) -> OpenReplica {
    let [start, end] = bounds.map(|bound| Key::from(vec![0xf0, bound]));
    let descriptor = Descriptor {
        frozen: None,
        range,
        generation,
        span: Span { start, end },
    };
    OpenReplica {
        descriptor,
        replica: ReplicaId(range),
    }
}

#[test]
fn a_split_off_range_claims_its_keys_before_it_is_open() {
    without_faults(1, |cluster| async move {
        let db = cluster.db(0).unwrap();
        let (mut batch, child) = (
            WriteBatch::default(),
            open_request(900, 1, [0, 4]).descriptor,
        );
        batch.put(Space::Meta, meta::descriptor(900), child.encode());
        db.node().store.write_engine(batch).await.unwrap();
        for (bounds, opens) in [([2, 4], false), ([4, 6], true)] {
            let opened = db
                .node()
                .store
                .open_member(&open_request(901, 2, bounds))
                .await;
            assert_eq!(opened.is_ok(), opens, "{bounds:?}");
        }
    });
}

#[test]
fn an_empty_replica_keeps_its_claim_when_its_range_splits() {
    without_faults(1, |cluster| async move {
        let db = cluster.db(0).unwrap();
        for (wanted, opens) in [
            (open_request(900, 1, [0, 4]), true),
            (open_request(900, 2, [0, 2]), true),
            (open_request(901, 2, [2, 4]), false),
        ] {
            assert_eq!(db.node().store.open_member(&wanted).await.is_ok(), opens);
        }
    });
}
