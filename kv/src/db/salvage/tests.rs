//! Tests of the salvage on stores in memory, whose replicas and logs are written entry by entry.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pontoon_raft::log_store::{LogOptions, RaftLog, SimDisk};
use pontoon_raft::{
    Entry, EntryPayload, GroupId, LogEngine, LogPosition, Membership, NodeAndStore, NodeId,
    ReplicaId, StateMachine, StoreId,
};

use super::SalvageReport;
use super::run::salvage_into;
use super::survivor::Survivor;
use crate::error::Error;
use crate::keys::{self, Span, meta};
use crate::mvcc::{
    self, CommitProtocolMark, Intent, Outcome, PENDING, Record, Replaced, Write, encode_version,
};
use crate::range::{
    Body, Command, Descriptor, Frozen, InitialState, LinkChange, Merge, OutboxRecord, RangeMachine,
    RangeState, Split,
};
use crate::storage::{Engine, MemoryEngine, Space, WriteBatch};
use crate::timestamp::Timestamp;

fn key(name: &str) -> Bytes {
    [&keys::table_prefix(7, 1), name.as_bytes()].concat().into()
}

/// The user keys between two names; an empty name is unbounded.
fn span(start: &str, end: &str) -> Span {
    let bound = |name: &str, all: Bytes| if name.is_empty() { all } else { key(name) };
    Span {
        start: bound(start, keys::user_span().start),
        end: bound(end, keys::user_span().end),
    }
}

fn descriptor(range: u64, generation: u64, span: Span) -> Descriptor {
    Descriptor {
        range,
        generation,
        span,
        frozen: None,
    }
}

fn version(commit: Timestamp, start: u64) -> Bytes {
    let mut stored = Vec::new();
    encode_version(&mut stored, commit, Timestamp(start), Some(b"v"));
    stored.into()
}

/// The commit of one key.
fn put(name: &str) -> Body {
    Body::Commit(vec![Write {
        key: key(name),
        stored: version(Timestamp(11), 10),
        replaces: Replaced::Unknown,
    }])
}

fn split(child: u64, name: &str) -> Body {
    let key = key(name);
    Body::Split(Split { child, key })
}

fn node_store(node: u64) -> NodeAndStore {
    NodeAndStore {
        node: NodeId(node),
        store: StoreId(node),
    }
}

/// The store of one of three nodes.
struct TestStore {
    node: u64,
    engine: Arc<dyn Engine>,
    log: Arc<RaftLog>,
}

impl TestStore {
    fn new(node: u64) -> Self {
        let options = LogOptions::new(StoreId(node));
        Self {
            node,
            engine: Arc::new(MemoryEngine::new()),
            log: RaftLog::open_simulated(&SimDisk::new(1), options, Duration::ZERO).unwrap(),
        }
    }

    /// Adds a replica that has logged these commands, each with its term and generation, and applied the first
    /// `applied`.
    fn with(self, descriptor: Descriptor, commands: &[(u64, u64, Body)], applied: usize) -> Self {
        let membership = Membership {
            position: Some(LogPosition::default()),
            configs: vec![(1..=3).map(ReplicaId).collect()],
            members: (1..=3).map(|n| (ReplicaId(n), node_store(n))).collect(),
        };
        let mut entries = vec![Entry {
            position: LogPosition { term: 0, index: 1 },
            payload: EntryPayload::Membership(membership.encode()),
        }];
        for (index, (term, generation, body)) in (2..).zip(commands.iter().cloned()) {
            let command = Command {
                term,
                generation,
                latch_holder: 0,
                body,
            };
            entries.push(Entry {
                position: LogPosition { term, index },
                payload: EntryPayload::Command(command.encode()),
            });
        }
        let range = descriptor.range;
        self.set(
            Space::Meta,
            meta::initial_members(range),
            membership.encode(),
        );
        let (events, _) = tokio::sync::mpsc::channel(1);
        let initial_state = InitialState::Empty(descriptor);
        let state = RangeState::open(Arc::clone(&self.engine), initial_state, events).unwrap();
        let mut machine = RangeMachine::new(state).unwrap();
        machine.apply(&entries[..=applied]).unwrap();
        let log = self.log.open_group(GroupId(range), ReplicaId(self.node));
        let (log, last) = (log.unwrap(), entries.last().map(|entry| entry.position));
        log.append(entries, Box::new(drop));
        assert_eq!(log.state().last, last);
        self
    }

    fn set(&self, space: Space, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let mut batch = WriteBatch::default();
        batch.put(space, key, value);
        self.engine.write(batch).unwrap();
    }

    fn intend(&self, name: &str, start: u64, primary: &str, mark: &CommitProtocolMark) {
        let stored = Intent::encode(Timestamp(start), &key(primary), Some(b"v"), mark);
        self.set(Space::Intents, meta::intent(&key(name)), stored);
    }

    /// Adds a pending row in a run of its own.
    fn load(&self, name: &str, start: u64, primary: &str) {
        self.set(Space::Newest, key(name), version(PENDING, start));
        let end = Span::point(&key(name)).end;
        let length = (end.len() as u32).to_be_bytes();
        let run = [&start.to_be_bytes()[..], &length, &end, &key(primary)].concat();
        self.set(Space::Meta, meta::loaded_run(&key(name)), run);
    }
}

fn try_salvage(stores: &[&TestStore]) -> Result<(MemoryEngine, SalvageReport), Error> {
    let survivors = stores.iter().map(|store| {
        let log = Ok(Arc::clone(&store.log) as Arc<dyn LogEngine>);
        Survivor::over(node_store(store.node), Arc::clone(&store.engine), log).unwrap()
    });
    let engine = MemoryEngine::new();
    let report = salvage_into(&Vec::from_iter(survivors), &engine, u64::MAX)?;
    Ok((engine, report))
}

/// The one-letter keys that have a value.
fn names(engine: &MemoryEngine) -> String {
    let at = Timestamp(1 << 40);
    let has_value = |name: &char| {
        mvcc::get(engine, &key(&name.to_string()), at)
            .unwrap()
            .is_some()
    };
    ('a'..='z').filter(has_value).collect()
}

/// Of each user span: its range, its node and whether it is complete.
fn sources(report: &SalvageReport) -> Vec<Option<(u64, u64, bool)>> {
    let sources = report.spans.iter().skip(1).map(|span| span.source);
    Vec::from_iter(sources.map(|of| of.map(|of| (of.range, of.node.0, of.is_complete))))
}

fn whole() -> Descriptor {
    descriptor(2, 1, span("", ""))
}

#[tokio::test]
async fn entries_that_are_only_logged_are_applied() {
    let commands = [(1, 1, put("a")), (1, 1, split(3, "m")), (1, 2, put("b"))];
    let store = TestStore::new(3).with(whole(), &commands, 0);
    let (engine, report) = try_salvage(&[&store]).unwrap();
    assert_eq!(names(&engine), "ab");
    assert_eq!(sources(&report), [Some((2, 3, false)), Some((3, 3, false))]);
    assert_eq!(report.absent, BTreeSet::from([NodeId(1), NodeId(2)]));
}

#[tokio::test]
async fn a_later_term_overrules_a_longer_log_and_its_split() {
    let stale = [(1, 1, put("a")), (1, 1, put("b")), (1, 1, split(3, "m"))];
    let one = TestStore::new(1).with(whole(), &stale, 1);
    let two = TestStore::new(2).with(whole(), &[(1, 1, put("a")), (2, 1, put("x"))], 0);
    let (engine, report) = try_salvage(&[&one, &two]).unwrap();
    assert_eq!(names(&engine), "ax");
    assert_eq!(sources(&report), [Some((2, 2, true))]);
}

#[tokio::test]
async fn a_replica_from_before_a_split_supplies_only_keys_that_no_later_one_has() {
    let commands = [(1, 1, put("p")), (1, 1, put("x")), (1, 1, split(3, "m"))];
    let old = TestStore::new(1).with(whole(), &commands[..2], 1);
    let left = descriptor(2, 2, span("", "m"));
    let later = [(1, 2, put("a")), (1, 2, put("b")), (1, 2, put("c"))];
    let new = TestStore::new(2).with(left, &later, 3);
    let new = new.with(descriptor(4, 3, span("w", "")), &[(1, 3, put("y"))], 1);
    let (engine, report) = try_salvage(&[&old, &new]).unwrap();
    assert_eq!(names(&engine), "abcpy");
    let expected = [(2, 2, true), (2, 1, false), (4, 2, false)];
    assert_eq!(sources(&report), expected.map(Some));
}

#[tokio::test]
async fn a_logged_merge_takes_effect_unless_the_right_range_has_thawed() {
    let frozen = Frozen {
        into: 2,
        start: keys::user_span().start,
    };
    let merge = Body::Merge(Merge {
        right: Descriptor {
            frozen: Some(frozen.clone()),
            ..descriptor(3, 3, span("m", ""))
        },
        safe_point: Timestamp::ZERO,
        bytes: 0,
        membership: LogPosition::default(),
    });
    let left = [(1, 2, merge), (1, 4, put("y"))];
    let right = [
        (1, 2, put("p")),
        (1, 2, Body::Freeze(frozen)),
        (1, 3, Body::Unfreeze),
        (1, 4, put("q")),
    ];
    for (logged, expected, ranges) in [(2, "py", 1), (4, "pq", 2)] {
        let store = TestStore::new(1).with(descriptor(2, 2, span("", "m")), &left, 0);
        let store = store.with(descriptor(3, 2, span("m", "")), &right[..logged], 2);
        let (engine, report) = try_salvage(&[&store]).unwrap();
        assert_eq!(
            (&*names(&engine), sources(&report).len()),
            (expected, ranges)
        );
    }
}

#[tokio::test]
async fn keys_of_no_survivor_are_empty_and_a_lost_catalog_is_refused() {
    let right = descriptor(3, 2, span("m", ""));
    let store = TestStore::new(1).with(right, &[(1, 2, put("x"))], 1);
    let refusal = try_salvage(&[&store]).err().unwrap().to_string();
    assert!(refusal.contains("has the catalog"), "{refusal}");
    // A replica whose removal has begun counts as lost.
    let store = store.with(descriptor(2, 2, span("", "m")), &[(1, 2, put("a"))], 1);
    store.set(
        Space::Meta,
        meta::removed_replica(3),
        1_u64.to_be_bytes().to_vec(),
    );
    let (engine, report) = try_salvage(&[&store]).unwrap();
    assert_eq!(names(&engine), "a");
    assert_eq!(sources(&report), [Some((2, 1, false)), None]);
}

#[tokio::test]
async fn an_unresolved_transaction_commits_only_with_proof() {
    // The range of the keys from "w" on is lost.
    let store = TestStore::new(1).with(descriptor(2, 2, span("", "w")), &[], 0);
    let plain = CommitProtocolMark::None;
    let asynchronous = |from, others: &[&str]| CommitProtocolMark::Async {
        from: Timestamp(from),
        others: others.iter().map(|name| key(name)).collect(),
    };
    // A record.
    let record = Record {
        outcome: Outcome::Committed(Timestamp(21)),
        spans: Vec::new(),
    };
    let at_primary = meta::record(&key("v"), Timestamp(20));
    store.set(Space::Meta, at_primary, record.encode());
    store.intend("a", 20, "v", &plain);
    // A resolved key, while the record is lost.
    store.set(Space::Newest, key("b"), version(Timestamp(31), 30));
    store.intend("c", 30, "x", &plain);
    store.load("d", 30, "x");
    // All intents of an async commit.
    store.intend("e", 40, "e", &asynchronous(41, &["f"]));
    store.intend("f", 40, "e", &asynchronous(49, &[]));
    // No proof.
    store.intend("m", 50, "m", &asynchronous(51, &["y"]));
    store.intend("n", 60, "n", &plain);
    store.intend("o", 70, "z", &plain);
    store.load("p", 70, "z");

    let (engine, report) = try_salvage(&[&store]).unwrap();
    assert_eq!(names(&engine), "abcdef");
    assert_eq!((report.committed, report.rolled_back), (3, 3));
    let commit = |name| mvcc::newest(&engine, &key(name)).unwrap().unwrap().commit.0;
    assert_eq!(["a", "c", "d", "e", "f"].map(commit), [21, 31, 31, 49, 49]);
    assert_eq!(engine.get(Space::Newest, &key("p")).unwrap(), None);
    let window = engine.get(Space::Meta, &meta::window(1)).unwrap().unwrap();
    assert!(u64::from_be_bytes(window[..].try_into().unwrap()) > 70);
}

#[tokio::test]
async fn records_of_links_are_delivered_once() {
    let commits = |name: &str, commit| {
        LinkChange::commits_of(&[vec![Write {
            key: key(name),
            stored: version(Timestamp(commit), commit - 1),
            replaces: Replaced::Nothing,
        }]])
    };
    let record = |number, name| {
        let record = OutboxRecord::encode(&key("m"), &commits(name, 20 + number));
        let link = 9;
        let change = LinkChange::Record {
            link,
            number,
            record,
        };
        (1, 2, Body::Link(change))
    };
    let source = [record(1, "p"), record(2, "q"), record(3, "r")];
    let open = LinkChange::Open {
        link: 9,
        source: keys::user_span().start,
    };
    // The first record has been delivered, and its row has since been deleted without a trace.
    let deliver = LinkChange::Deliver {
        link: 9,
        after: 0,
        upto: 1,
        commits: Bytes::new(),
        closes: false,
    };
    let target = [open, deliver].map(|change| (1, 2, Body::Link(change)));
    let with_target = |store: TestStore| store.with(descriptor(3, 2, span("m", "")), &target, 2);
    let one = TestStore::new(1).with(descriptor(2, 2, span("", "m")), &source, 2);
    let (one, two) = (with_target(one), with_target(TestStore::new(2)));
    let (engine, report) = try_salvage(&[&one, &two]).unwrap();
    assert_eq!(names(&engine), "qr");
    // A majority of the target survives, but none of its source.
    assert_eq!(sources(&report), [Some((2, 1, false)), Some((3, 1, false))]);
    assert_eq!(report.spans[2].source.unwrap().last_commit, Timestamp(23));
}

#[tokio::test]
async fn rows_that_describe_the_old_nodes_are_left_out() {
    let store = TestStore::new(1).with(descriptor(1, 1, keys::system_span()), &[], 0);
    let store = store.with(whole(), &[], 0);
    let rows = [
        (keys::node_key(2), false),
        (keys::authority_key(), false),
        (keys::session_lock_key(b"l"), false),
        (keys::placement_rule_key(7), true),
        (keys::CATALOG_VERSION.to_vec(), true),
    ];
    for (key, _) in &rows {
        store.set(Space::Newest, key.clone(), version(Timestamp(11), 10));
    }
    let (engine, _) = try_salvage(&[&store]).unwrap();
    for (key, is_kept) in rows {
        assert_eq!(engine.get(Space::Newest, &key).unwrap().is_some(), is_kept);
    }
}
