//! Tests of latches (mutual exclusion, fairness, what readers wait for) and row locks (the conflict table,
//! queues, blockers, remote waiters, compressed locks and their transfer).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use super::latches::have_common;
use super::*;
use pontoon_raft::NodeId;

use crate::concurrency::LockStrength;
use crate::keys::Span;
use crate::timestamp::Timestamp;

fn keys(keys: &[&'static str]) -> Arc<[Bytes]> {
    keys.iter().map(|key| Bytes::from(*key)).collect()
}

fn point(key: &'static str) -> ReadSpan {
    ReadSpan::Point(key.into())
}

fn range(start: &'static str, end: &'static str) -> ReadSpan {
    ReadSpan::Range(Span {
        start: start.into(),
        end: end.into(),
    })
}

fn request(writes: &[&'static str], reads: Vec<ReadSpan>) -> LatchRequest {
    LatchRequest {
        writes: keys(writes),
        reads,
    }
}

/// Polls once.
fn ready<T>(future: &mut (impl Future<Output = T> + Unpin)) -> Option<T> {
    use futures::FutureExt;
    future.now_or_never()
}

#[test]
fn writers_of_one_key_queue_in_order() {
    let latches = Arc::new(Latches::default());
    let acquire = |writes: &[&'static str]| Box::pin(acquire(&latches, request(writes, vec![])));
    let (mut a, mut b, mut c, mut d) = (
        acquire(&["k"]),
        acquire(&["j", "k"]),
        acquire(&["j"]),
        acquire(&["x"]),
    );
    let a = ready(&mut a).expect("free");
    assert!(ready(&mut b).is_none());
    assert!(ready(&mut c).is_none(), "b comes before c on j");
    assert!(ready(&mut d).is_some());
    drop(a);
    let b = ready(&mut b).expect("a is gone");
    assert!(ready(&mut c).is_none());
    drop(b);
    assert!(ready(&mut c).is_some());
    drop((c, d));
    assert!(latches.is_empty());
}

async fn acquire(latches: &Arc<Latches>, request: LatchRequest) -> LatchGuard {
    latches.acquire(request).await
}

proptest! {
    #[test]
    fn have_common_agrees_with_set_intersection(one: BTreeSet<u8>, other: BTreeSet<u8>) {
        let list = |keys: &BTreeSet<u8>| -> Vec<Bytes> {
            keys.iter().map(|key| Bytes::copy_from_slice(&[*key])).collect()
        };
        let common = !one.is_disjoint(&other);
        prop_assert_eq!(have_common(&list(&one), &list(&other)), common);
    }
}

#[test]
fn a_cancelled_latch_request_unblocks_the_next() {
    let latches = Arc::new(Latches::default());
    let mut a = Box::pin(latches.acquire(request(&["k"], vec![])));
    let guard = ready(&mut a).unwrap();
    let mut b = Box::pin(latches.acquire(request(&["k", "m"], vec![])));
    let mut c = Box::pin(latches.acquire(request(&["m"], vec![])));
    assert!(ready(&mut b).is_none() && ready(&mut c).is_none());
    drop(b);
    assert!(ready(&mut c).is_some());
    drop(guard);
}

#[test]
fn releasing_read_latches_keeps_the_write_latches() {
    let latches = Arc::new(Latches::default());
    let mut a = Box::pin(latches.acquire(request(&["a"], vec![range("k", "m"), point("x")])));
    let a = ready(&mut a).unwrap();
    let mut others: Vec<_> = [&["l"], &["x"], &["a"]]
        .map(|writes| Box::pin(acquire(&latches, request(writes, vec![]))))
        .into_iter()
        .collect();
    let mut shared = Box::pin(latches.acquire(request(&["b"], vec![range("a0", "z"), point("x")])));
    assert!(others.iter_mut().all(|other| ready(other).is_none()));
    assert!(
        ready(&mut shared).is_none(),
        "l and x were asked for before"
    );
    a.release_reads();
    let held: Vec<_> = others.iter_mut().map(ready).collect();
    assert!(held[0].is_some() && held[1].is_some() && held[2].is_none());
    drop(held);
    drop(a);
    assert!(ready(&mut shared).is_some());
}

#[test]
fn readers_wait_for_commits_that_may_be_at_or_below_their_timestamp() {
    let latches = Arc::new(Latches::default());
    let mut a = Box::pin(latches.acquire(request(&["k"], vec![])));
    let mut guard = ready(&mut a).unwrap();
    let mut queued = Box::pin(latches.acquire(request(&["k"], vec![])));
    assert!(ready(&mut queued).is_none());
    let blocks = |at| latches.blocks_read(&point("k"), Timestamp(at));
    assert!(latches.blocks_read(&point("j"), Timestamp(9)).is_none());
    let mut signal = blocks(5).expect("its commit timestamp is unknown");
    assert!(ready(&mut signal).is_none());
    guard.set_commit(Timestamp(7));
    assert!(ready(&mut signal).is_some());
    assert!(blocks(6).is_none());
    assert!(blocks(7).is_some());
    assert!(
        latches
            .blocks_read(&range("a", "z"), Timestamp(8))
            .is_some()
    );
    guard.in_flight(3);
    drop(guard);
    assert!(blocks(7).is_some(), "it may still be applied");
    latches.complete(2, 1);
    assert!(blocks(7).is_some(), "another request of another term");
    latches.complete(3, 1);
    let second = ready(&mut queued).expect("the first is over");
    drop(second);
    assert!(blocks(7).is_none());
}

#[test]
fn later_writers_do_not_starve_the_reader_of_a_span() {
    let latches = Arc::new(Latches::default());
    let hold = |key| ready(&mut Box::pin(latches.acquire(request(&[key], vec![])))).unwrap();
    let span = range("a", "z");
    for (at, later_commit, is_ready) in [
        (Timestamp::MAX, Some(9), true),
        (Timestamp(5), None, true),
        (Timestamp(5), Some(4), false),
    ] {
        let earlier = hold("b");
        let mut wait = Box::pin(latches.wait_for_present_writers(&span, Timestamp(1), at));
        assert!(ready(&mut wait).is_none());
        let later = hold("c");
        if let Some(commit) = later_commit {
            later.set_commit(Timestamp(commit));
        }
        drop(earlier);
        assert_eq!(ready(&mut wait).is_some(), is_ready);
    }
}

#[test]
fn only_its_own_transaction_passes_a_latch() {
    let latches = Arc::new(Latches::default());
    let held = ready(&mut Box::pin(latches.acquire(request(&["b"], vec![])))).unwrap();
    held.set_owner(Timestamp(1));
    let span = range("a", "z");
    let passes = |own| {
        let wait = latches.wait_for_present_writers(&span, Timestamp(own), Timestamp(5));
        ready(&mut Box::pin(wait)).is_some()
    };
    assert_eq!([1, 2].map(passes), [true, false]);
}

#[test]
fn a_later_term_releases_the_latches_of_earlier_proposals() {
    let latches = Arc::new(Latches::default());
    for term in [3, 4] {
        let mut a =
            Box::pin(latches.acquire(request(&[if term == 3 { "a" } else { "b" }], vec![])));
        ready(&mut a).unwrap().in_flight(term);
    }
    latches.complete_before(4);
    assert_eq!(latches.len(), 1);
    assert!(latches.blocks_read(&point("a"), Timestamp(1)).is_none());
    assert!(latches.blocks_read(&point("b"), Timestamp(1)).is_some());
}

proptest! {
    /// In any order of acquisition and release, conflicting requests never hold latches together, and some
    /// request always makes progress.
    #[test]
    fn conflicting_latches_are_exclusive_and_never_deadlock(
        requests in prop::collection::vec(
            (prop::collection::btree_set(0u8..6, 0..4), prop::collection::vec((0u8..6, 0u8..6), 0..3), any::<bool>()),
            1..14),
        order in prop::collection::vec(any::<prop::sample::Index>(), 64),
    ) {
        let latches = Arc::new(Latches::default());
        let key = |k: u8| Bytes::from(vec![k]);
        let mut waiting = Vec::new();
        for (i, (writes, reads, big)) in requests.iter().enumerate() {
            let mut writes: Vec<Bytes> = writes.iter().map(|k| key(*k)).collect();
            if *big {
                // Add enough unrelated keys for the request to bypass the per-key index.
                writes.extend((0..70u8).map(|n| Bytes::from(vec![200, i as u8, n])));
            }
            let reads = reads.iter().map(|(a, b)| if a == b {
                ReadSpan::Point(key(*a))
            } else {
                ReadSpan::Range(Span { start: key(*a), end: key(*b) })
            });
            let request = LatchRequest { writes: writes.into(), reads: reads.collect() };
            waiting.push((i, Box::pin(acquire(&latches, request))));
        }
        let conflict = |a: usize, b: usize| {
            let hits = |w: usize, r: usize| requests[w].0.iter().any(|k| requests[r].1.iter()
                .any(|(from, to)| if from == to { k == from } else { from <= k && k < to }));
            !requests[a].0.is_disjoint(&requests[b].0) || hits(a, b) || hits(b, a)
        };
        let mut held: Vec<(usize, LatchGuard)> = Vec::new();
        let mut order = order.into_iter();
        while !waiting.is_empty() || !held.is_empty() {
            waiting.retain_mut(|(i, future)| match ready(future) {
                Some(guard) => { held.push((*i, guard)); false }
                None => true,
            });
            prop_assert!(!held.is_empty(), "no request makes progress");
            for (n, (a, _)) in held.iter().enumerate() {
                for (b, _) in &held[n + 1..] {
                    prop_assert!(!conflict(*a, *b), "{} and {}", a, b);
                }
            }
            let pick = order.next().map_or(0, |index| index.index(held.len()));
            held.swap_remove(pick);
        }
        prop_assert!(latches.is_empty());
    }
}

fn owner(txn: u64) -> Owner {
    Owner {
        txn: Timestamp(txn),
        node: NodeId(1),
        session: i32::try_from(txn).unwrap(),
    }
}

/// Waits for a lock; whether it was granted.
fn granted(outcome: LockOutcome) -> futures::future::BoxFuture<'static, bool> {
    let LockOutcome::Queued(mut ticket) = outcome else {
        panic!("{outcome:?}")
    };
    Box::pin(async move { ticket.granted().await })
}

const STRENGTHS: [LockStrength; 4] = [
    LockStrength::KeyShare,
    LockStrength::Share,
    LockStrength::NoKeyUpdate,
    LockStrength::Update,
];

#[test]
fn the_conflict_table_is_postgresqls() {
    // Rows: held; columns: asked for. PostgreSQL's documentation, table 13.3.
    let expected = [
        [false, false, false, true],
        [false, false, true, true],
        [false, true, true, true],
        [true, true, true, true],
    ];
    for (i, held) in STRENGTHS.into_iter().enumerate() {
        for (j, asked) in STRENGTHS.into_iter().enumerate() {
            let table = Arc::new(LockTable::default());
            let key = Bytes::from("k");
            table.acquire(owner(1), &key, held, false).unwrap();
            let outcome = table.acquire(owner(2), &key, asked, false);
            assert_eq!(outcome.is_err(), expected[i][j], "{held:?} {asked:?}");
            assert!(
                table.acquire(owner(1), &key, held, false).is_ok(),
                "re-entrant"
            );
        }
    }
}

#[test]
fn the_queue_is_fair_and_upgrades_go_first() {
    let table = Arc::new(LockTable::default());
    let key = Bytes::from("k");
    let ask = |txn, strength| table.acquire(owner(txn), &key, strength, true).unwrap();
    assert!(matches!(ask(1, LockStrength::Share), LockOutcome::Granted));
    let mut writer = granted(ask(2, LockStrength::Update));
    let mut reader = granted(ask(3, LockStrength::Share));
    assert!(ready(&mut reader).is_none(), "must not overtake the writer");
    assert!(
        matches!(ask(1, LockStrength::Update), LockOutcome::Held),
        "an upgrade does not queue"
    );
    table.release(Timestamp(1), [&key]);
    assert_eq!(ready(&mut writer), Some(true));
    assert!(ready(&mut reader).is_none());
    table.release(Timestamp(2), [&key]);
    assert_eq!(ready(&mut reader), Some(true));
    table.release(Timestamp(3), [&key]);
    assert!(table.is_empty());
}

#[test]
fn a_request_that_no_holder_of_a_tables_row_blocks_passes_the_waiters() {
    let table = Arc::new(LockTable::default());
    let key = Bytes::from_static(&[crate::keys::TABLE, 1]);
    let ask = |txn, strength| table.acquire(owner(txn), &key, strength, true).unwrap();
    ask(1, LockStrength::Share);
    let mut delete = granted(ask(2, LockStrength::Update));
    assert!(matches!(ask(3, LockStrength::Share), LockOutcome::Granted));
    let mut update = granted(ask(4, LockStrength::NoKeyUpdate));
    table.check().unwrap();
    table.release(Timestamp(1), [&key]);
    assert!(ready(&mut delete).is_none());
    table.release(Timestamp(3), [&key]);
    assert_eq!(ready(&mut delete), Some(true), "waiters keep their order");
    assert!(ready(&mut update).is_none());
}

#[test]
fn a_dropped_ticket_leaves_the_queue() {
    let table = Arc::new(LockTable::default());
    let key = Bytes::from("k");
    let ask = |txn, strength| table.acquire(owner(txn), &key, strength, true).unwrap();
    ask(1, LockStrength::Share);
    let writer = ask(2, LockStrength::Update);
    let mut reader = granted(ask(3, LockStrength::Share));
    drop(writer);
    assert_eq!(ready(&mut reader), Some(true));
    // Dropping a ticket releases an unobserved grant.
    let unobserved = ask(4, LockStrength::Update);
    table.release(Timestamp(1), [&key]);
    table.release(Timestamp(3), [&key]);
    drop(unobserved);
    assert!(table.is_empty());
}

#[test]
fn blockers_are_reported() {
    let table = Arc::new(LockTable::default());
    let key = Bytes::from("k");
    let ask = |txn, strength| table.acquire(owner(txn), &key, strength, true).unwrap();
    let blockers = |txn| table.blockers(Timestamp(txn), &key);
    ask(1, LockStrength::Share);
    ask(2, LockStrength::Share);
    let _writer = ask(3, LockStrength::Update);
    assert_eq!(blockers(3), [owner(1), owner(2)]);
    // Compatible with the holders, so it waits only for fairness.
    let _reader = ask(4, LockStrength::Share);
    assert_eq!(blockers(4), [owner(3)]);
    assert_eq!(blockers(1), []);
    let shown = table.contended(10);
    let sessions = |n: i32| blocking_sessions(&shown, n);
    assert_eq!(
        (sessions(3), sessions(4), sessions(1)),
        (vec![1, 2], vec![3], vec![])
    );
    let shown: Vec<_> = shown
        .iter()
        .map(|lock| (lock.owner.txn.0, lock.granted))
        .collect();
    assert_eq!(shown, [(1, true), (2, true), (3, false), (4, false)]);
}

#[test]
fn a_parked_remote_waiter_keeps_its_position() {
    let table = Arc::new(LockTable::default());
    let key = Bytes::from("k");
    let remote_holder = Owner {
        node: NodeId(2),
        ..owner(2)
    };
    let ask = |owner: Owner| {
        let asked = match owner == remote_holder {
            true => table.acquire_remote(owner, &key, LockStrength::Update, true),
            false => table.acquire(owner, &key, LockStrength::Update, true),
        };
        asked.unwrap()
    };
    ask(owner(1));
    let LockOutcome::Queued(ticket) = ask(remote_holder) else {
        panic!("queued")
    };
    ticket.park();
    let mut last = granted(ask(owner(3)));
    // The repeated request resumes its position ahead of the later waiter.
    let mut again = granted(ask(remote_holder));
    table.release(Timestamp(1), [&key]);
    assert_eq!(ready(&mut again), Some(true));
    assert!(ready(&mut last).is_none());
    assert_eq!(table.remote_owners(), [remote_holder]);
    table.release_remote(Timestamp(2));
    assert_eq!(ready(&mut last), Some(true));
    assert!(table.remote_owners().is_empty());
    // A lock granted to a parked waiter is held until `release_remote`.
    let LockOutcome::Queued(ticket) = ask(remote_holder) else {
        panic!("queued")
    };
    ticket.park();
    table.release(Timestamp(3), [&key]);
    assert!(matches!(ask(remote_holder), LockOutcome::Held));
    table.release_remote(Timestamp(2));
    assert!(table.is_empty());
}

#[test]
fn clearing_wakes_the_waiters() {
    let table = Arc::new(LockTable::default());
    let key = Bytes::from("k");
    let ask = |txn| {
        table
            .acquire(owner(txn), &key, LockStrength::Update, true)
            .unwrap()
    };
    ask(1);
    let mut waiting = granted(ask(2));
    table.clear();
    assert_eq!(ready(&mut waiting), Some(false));
}

#[test]
fn many_rows_are_locked_at_once_and_each_can_be_waited_for() {
    let (locks, update) = (Arc::new(LockTable::default()), LockStrength::Update);
    fn acquire(
        locks: &Arc<LockTable>,
        txn: u64,
        key: &'static str,
        queue: bool,
    ) -> Result<LockOutcome, crate::Error> {
        locks.acquire(owner(txn), &key.into(), LockStrength::Update, queue)
    }
    fn taken(locks: &Arc<LockTable>, txn: u64, key: &'static str) -> bool {
        let asked = acquire(locks, txn, key, false);
        matches!(asked, Err(crate::Error::LockNotAvailable))
    }
    acquire(&locks, 7, "d", false).unwrap();
    let rows = keys(&["a", "b", "c", "d", "e"]);
    assert_eq!(locks.acquire_many(owner(1), &rows, update, false), 3);
    assert_eq!(locks.acquire_many(owner(1), &rows, update, false), 3);
    assert_eq!(locks.acquire_many(owner(2), &rows, update, false), 0);
    assert!(matches!(
        acquire(&locks, 1, "b", false),
        Ok(LockOutcome::Held)
    ));
    assert!(taken(&locks, 2, "b") && !taken(&locks, 2, "e"));
    let Ok(LockOutcome::Queued(ticket)) = acquire(&locks, 2, "b", true) else {
        panic!("it is not free");
    };
    assert_eq!(locks.blockers(owner(2).txn, &"b".into()), [owner(1)]);
    // Transfer all locks, as in a leader change, or some, as in a split.
    for (from, held) in [("", ["a", "b", "c"].as_slice()), ("b", &["b", "c"])] {
        let other = Arc::new(LockTable::default());
        let moved = match from {
            "" => locks.all(),
            from => locks.split_off(from.as_bytes()),
        };
        other.adopt(moved);
        for key in held {
            assert!(taken(&other, 3, key), "{key}");
        }
        assert!(other.remote_owners().contains(&owner(1)));
        other.release_remote(owner(1).txn);
        assert!(
            !taken(&other, 3, "c") && taken(&other, 3, "b"),
            "2 has waited"
        );
    }
    assert!(taken(&locks, 3, "a"));
    locks.release_compressed(owner(1).txn);
    assert!(!taken(&locks, 3, "a"));
    drop(ticket);
}
