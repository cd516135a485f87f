//! Tests that the retry loops of a request share one deadline, and that time spent waiting for another
//! transaction does not count against it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::range::Refusal;
use crate::sim::locks::{keys_in_two_ranges, without_faults};
use crate::{Error, LockStrength, LockWait, TxnOptions};

#[test]
fn retries_after_a_range_move_and_a_quorum_loss_share_one_deadline() {
    without_faults(1, |cluster| async move {
        let (key, _) = keys_in_two_ranges();
        let follows = |node: &usize| {
            !cluster
                .db(*node)
                .unwrap()
                .node()
                .router
                .ranges
                .at(&key)
                .unwrap()
                .is_presumed_leader()
        };
        let node = (0..cluster.nodes()).find(follows).unwrap();
        let db = cluster.db(node).unwrap();
        let (router, at) = (&db.node().router, db.now().await.unwrap());
        let timeout = Duration::from_millis(router.config.request_timeout_ms);
        let (began, deadline) = (Instant::now(), &router.deadline());
        let read = || async {
            if began.elapsed() < timeout * 3 / 4 {
                // As if the range had moved to another node.
                return Err(Refusal::NotServed);
            }
            cluster.isolate(node);
            router
                .get(&router.route(&key)?, &key, (at, None), deadline)
                .await
        };
        let read = router.retry_past_intents(at, deadline, read).await;
        assert!(matches!(read, Err(Error::Unavailable { .. })), "{read:?}");
        let waited = began.elapsed();
        assert!(timeout <= waited && waited < timeout * 3 / 2, "{waited:?}");
    });
}

#[test]
fn a_lock_wait_outlasts_splits_that_are_further_apart_than_the_timeout() {
    for node in 0..3 {
        without_faults(1, |cluster| async move {
            let key =
                |suffix: &[u8]| crate::Key::from([&keys_in_two_ranges().0[..], suffix].concat());
            let (db, row) = (cluster.db(node).unwrap(), [key(b"z")]);
            let timeout = Duration::from_millis(db.node().router.config.request_timeout_ms);
            let lock = || async {
                let txn = db.begin(TxnOptions::default()).await?;
                txn.lock(&row, LockStrength::Update, LockWait::Wait(None))
                    .await?;
                Ok::<_, Error>(txn)
            };
            let holder = lock().await.unwrap();
            let splits = async {
                for at in [b"a", b"b", b"c"] {
                    cluster.split(&key(at));
                    sleep(timeout * 3).await;
                }
                holder.rollback();
            };
            let (waiter, ()) = futures::join!(lock(), splits);
            assert_eq!(waiter.err().map(|error| error.to_string()), None);
        });
    }
}
