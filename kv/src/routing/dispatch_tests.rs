//! Route selection between a local replica and the range cache.

use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::{NodeId, Peer};

use super::Route;
use crate::cluster::RangeLocation;
use crate::config::DbConfig;
use crate::db::start_in_memory;
use crate::keys;

#[tokio::test(start_paused = true)]
async fn split_off_keys_are_not_routed_to_a_replica_that_lags_the_split() {
    let node = start_in_memory(DbConfig::default(), None).await.unwrap();
    let first = keys::user_span().start;
    let key = |name: &str| Bytes::from([&*first, name.as_bytes()].concat());
    let (left_key, split_key, right_key) = (key("a"), key("m"), key("x"));
    let routes_locally = |key: &Bytes| matches!(node.router.route(key), Ok(Route::Local(_)));
    assert!(routes_locally(&left_key) && routes_locally(&right_key));

    let mut right = node
        .router
        .ranges
        .at(&split_key)
        .unwrap()
        .state()
        .descriptor();
    right.span.start = split_key.clone();
    let location = |generation| RangeLocation {
        descriptor: crate::range::Descriptor {
            range: right.range + 100,
            generation,
            ..right.clone()
        },
        members: Vec::new(),
        position: None,
    };
    // A location (a range's descriptor and members) is ignored unless it is newer than the local replica.
    node.router.learn_location(location(right.generation));
    assert!(routes_locally(&left_key) && routes_locally(&right_key));
    node.router.learn_location(location(right.generation + 1));
    assert!(routes_locally(&left_key) && !routes_locally(&right_key));

    // The local replica applies the split, and the new range is opened.
    let replica = node.router.ranges.at(&left_key).unwrap();
    replica.split(&split_key, right.range + 100).await.unwrap();
    while !routes_locally(&right_key) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(routes_locally(&left_key));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_replica_is_no_voter_whatever_the_location_says() {
    let node = start_in_memory(DbConfig::default(), None).await.unwrap();
    let user = keys::user_span();
    let local = node.router.ranges.at(&user.start).unwrap();
    let mut descriptor = local.state().descriptor();
    descriptor.range += 100;
    descriptor.span = keys::Span {
        end: keys::after(&user.end),
        start: user.end,
    };
    let mut other: Peer = node.router.me;
    other.node_store.node = NodeId(9);
    node.router.learn_location(RangeLocation {
        descriptor,
        members: vec![node.router.me, other],
        position: None,
    });
    let voters = node.router.range_voters().pop().unwrap();
    assert_eq!(voters.configs, [[NodeId(9)]]);
}
