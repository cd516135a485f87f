//! Concurrent changes of the bounds of one range.

use std::cell::Cell;

use crate::range::Refusal;
use crate::range::planted::Fault;
use crate::sim::cluster::Bug;
use crate::sim::locks::{among_three, rows};
use crate::txn::Key;

/// Asks a leader for two splits at one key at once. Returns whether the second one saw the first.
fn second_split_sees_the_first(seed: u64, bug: Bug) -> bool {
    let sees = &Cell::new(false);
    let failures = among_three(seed, bug, |cluster| async move {
        let key: Key = [&rows().0[..], b"x"].concat().into();
        let leader = (0..cluster.nodes())
            .filter_map(|node| cluster.db(node)?.node().ranges.at(&key))
            .find(|replica| replica.leads())
            .unwrap();
        let splits = futures::join!(leader.split(&key, 1_000), leader.split(&key, 1_001));
        sees.set(matches!(
            splits,
            (Ok(()), Err(Refusal::Moved)) | (Err(Refusal::Moved), Ok(()))
        ));
    });
    sees.get() && failures.is_empty()
}

#[test]
fn splits_of_a_range_take_turns() {
    for seed in 0..5 {
        assert!(second_split_sees_the_first(seed, Bug::None), "seed {seed}");
    }
}

#[test]
fn overlapping_splits_are_found() {
    let bug = Bug::Protocol(Fault::OverlapsSplits);
    assert!((0..5).any(|seed| !second_split_sees_the_first(seed, bug)));
}
