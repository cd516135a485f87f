//! Tests that the event log records lost nodes and a lost majority, each once.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;

use crate::concurrency::LatchRequest;
use crate::events::{Event, EventKind};
use crate::keys;
use crate::sim::cluster::Cluster;
use crate::sim::locks::{begin, keys_in_two_ranges, without_faults};

/// Longer than an election and a heartbeat timeout together.
const SETTLE: Duration = Duration::from_secs(15);

async fn events(cluster: &Cluster, kind: EventKind) -> Vec<Event> {
    let db = cluster.db(0).unwrap();
    let mut events = db.events().await.unwrap();
    events.retain(|event| event.kind == kind.name());
    events
}

#[test]
fn an_absence_has_one_beginning_and_one_end_under_any_coordinator() {
    without_faults(1, |cluster| async move {
        assert!(cluster.register_nodes().await);
        sleep(SETTLE).await;
        cluster.crash(2).await;
        sleep(SETTLE).await;
        // A new term begins while the node is absent.
        for node in [0, 1] {
            cluster.crash(node).await;
        }
        for node in [0, 1] {
            cluster.start(node, false).await;
        }
        sleep(SETTLE).await;
        assert_eq!(events(&cluster, EventKind::NodeBack).await, []);
        cluster.start(2, false).await;
        sleep(SETTLE).await;
        for kind in [EventKind::NodeLost, EventKind::NodeBack] {
            let events = events(&cluster, kind).await;
            assert_eq!(events.len(), 1, "{events:?}");
            assert!(events[0].message.starts_with("n3 "), "{events:?}");
        }
    });
}

#[test]
fn events_from_a_time_without_a_majority_arrive_once_over_a_lossy_network() {
    without_faults(2, |cluster| async move {
        assert!(cluster.register_nodes().await);
        sleep(SETTLE).await;
        for node in [1, 2] {
            cluster.crash(node).await;
        }
        let db = cluster.db(0).unwrap();
        db.record_event(EventKind::Damage, "0");
        sleep(SETTLE * 4).await;
        for node in [1, 2] {
            cluster.start(node, false).await;
        }
        sleep(SETTLE).await;
        let lost = events(&cluster, EventKind::MajorityLost).await;
        let back = events(&cluster, EventKind::MajorityBack).await;
        let ([lost], [back]) = (&lost[..], &back[..]) else {
            panic!("{lost:?} {back:?}");
        };
        assert!((59_000..75_000).contains(&(back.at_ms - lost.at_ms)));

        cluster.set_network(0.2, 50);
        for n in 1..40 {
            db.record_event(EventKind::Damage, n.to_string());
            sleep(Duration::from_millis(500)).await;
        }
        cluster.set_network(0.0, 1);
        sleep(SETTLE * 2).await;
        assert_eq!(events(&cluster, EventKind::Damage).await.len(), 40);
    });
}

#[test]
fn a_node_whose_write_of_a_location_waits_is_not_lost() {
    without_faults(3, |cluster| async move {
        let db = cluster.db(0).unwrap();
        let split = keys::after(&keys_in_two_ranges().1);
        let location = Bytes::from(keys::location_key(&split));
        let mut guards = Vec::new();
        for db in (0..cluster.nodes()).filter_map(|node| cluster.db(node)) {
            let system = db.node().router.system_replica().unwrap();
            let (writes, reads) = ([location.clone()].into(), Vec::new());
            guards.push(
                system
                    .state()
                    .latches
                    .acquire(LatchRequest { writes, reads })
                    .await,
            );
        }
        db.split_at(&split).await.unwrap();
        sleep(SETTLE).await;
        drop(guards);
        sleep(SETTLE).await;
        assert!(begin(&db, 1).await.get(&location).await.unwrap().is_some());
        for kind in [EventKind::NodeLost, EventKind::MajorityLost] {
            assert_eq!(events(&cluster, kind).await, []);
        }
    });
}
