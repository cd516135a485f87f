//! Pins the bytes of commands, stored rows, snapshots and system keys in `kv/encodings.txt`. The fields of a
//! sample have distinct values, so that swapping two changes the bytes.

#[path = "../../../sqllogictest/tests/source/golden.rs"]
mod golden;

use std::sync::Arc;

use bytes::Bytes;
use pontoon_raft::{LogPosition, SnapshotSource, StateMachine};

use super::bulk::{LoadRows, ResolveLoad};
use super::command::{ClearOpenMark, Merge, Prewrite, RecordChange, Resolve, Split};
use super::contents::snapshot;
use super::tests::{entry, open, write};
use super::{AbortMerge, Body, ClaimRows, Command, Descriptor, Frozen, LinkChange, OutboxRecord};
use crate::keys::{self, Span};
use crate::mvcc::{CommitProtocolMark, Outcome, Record, Replaced};
use crate::storage::{Engine, MemoryEngine, Space};
use crate::timestamp::Timestamp;

/// Commands that leave every kind of row in a store.
fn writing_commands() -> Vec<(&'static str, Body)> {
    let prewrite = |key: &'static str, mark| {
        Body::Prewrite(Prewrite {
            start: Timestamp(30),
            primary: key.into(),
            intents: vec![(key.into(), Some("v".into())), (key.repeat(2).into(), None)],
            mark,
        })
    };
    let resolve = |primary: &'static str, outcome| {
        let spans = vec![Span::point(b"s")];
        Body::Resolve(Resolve {
            start: Timestamp(31),
            primary: primary.into(),
            record: RecordChange::Put(Record { outcome, spans }.encode()),
            writes: Vec::new(),
            removed: Vec::new(),
        })
    };
    let (first, mut second) = (
        write("b", Some("1"), 10, true),
        write("b", Some("2"), 12, false),
    );
    second.replaces = Replaced::Version(first.stored.clone());
    let (from, others) = (Timestamp(32), ["o".into()].into());
    let abort = AbortMerge {
        start: "a".into(),
        right: 33,
        generation: 34,
    };
    vec![
        ("insert", Body::Commit(vec![first])),
        ("update", Body::Commit(vec![second])),
        ("delete", Body::Commit(vec![write("b", None, 14, false)])),
        ("timestamp oracle bound", Body::Window(40)),
        ("catalog change", Body::CatalogChange(Timestamp(6))),
        ("safe point", Body::SafePoint(Timestamp(5))),
        ("prewrite", prewrite("c", CommitProtocolMark::None)),
        ("large prewrite", prewrite("d", CommitProtocolMark::Open)),
        (
            "async prewrite",
            prewrite("e", CommitProtocolMark::Async { from, others }),
        ),
        ("commit", resolve("f", Outcome::Committed(Timestamp(35)))),
        ("rollback", resolve("g", Outcome::RolledBack)),
        ("abort merge", Body::AbortMerge(abort)),
    ]
}

/// Commands that the test only encodes, and does not apply.
fn other_commands() -> Vec<(&'static str, Body)> {
    let frozen = Frozen {
        into: 50,
        start: "h".into(),
    };
    let right = Descriptor {
        range: 51,
        generation: 52,
        span: Span::point(b"i"),
        frozen: Some(frozen.clone()),
    };
    let membership = LogPosition { term: 4, index: 5 };
    let merge = Merge {
        right,
        safe_point: Timestamp(53),
        bytes: 54,
        membership,
    };
    let resolve = |record| {
        Body::Resolve(Resolve {
            start: Timestamp(55),
            primary: "j".into(),
            record,
            writes: vec![write("k", Some("3"), 57, true)],
            removed: vec!["l".into()],
        })
    };
    let claim_row = keys::meta::claim_row(b"k", Timestamp(5), 2);
    let claim_row = (claim_row.into(), "row".into());
    let (primary, intent, key) = ("m".into(), "n".into(), "p".into());
    vec![
        ("resolve", resolve(RecordChange::Stays)),
        ("remove record", resolve(RecordChange::Removed)),
        (
            "clear open mark",
            Body::ClearOpenMark(ClearOpenMark { primary, intent }),
        ),
        ("split", Body::Split(Split { child: 58, key })),
        ("freeze", Body::Freeze(frozen)),
        ("unfreeze", Body::Unfreeze),
        ("capture", Body::Capture(Timestamp(5), Span::point(b"k"))),
        ("merge", Body::Merge(merge)),
        ("claims", Body::Claims(ClaimRows(vec![claim_row]))),
    ]
}

/// Adds the commands of a load, and the snapshot and the commit timestamp that they leave.
fn add_load_samples(samples: &mut golden::Samples, command: impl Fn(Body) -> Command) {
    let (start, engine) = (Timestamp(60), Arc::new(MemoryEngine::new()));
    let rows = [b"q", b"r", b"s"].map(|key| (&key[..], &b"v"[..]));
    let rows = LoadRows::pack(start, &"p".into(), rows.into_iter()).unwrap();
    let resolve = |outcome, span| {
        Body::ResolveLoad(ResolveLoad {
            start,
            outcome,
            span,
        })
    };
    let (state, mut machine) = open(&engine);
    for (index, name, body) in [
        (1, "load", Body::Load(rows)),
        (
            2,
            "roll back load",
            resolve(Outcome::RolledBack, Span::point(b"q")),
        ),
        (
            3,
            "commit load",
            resolve(Outcome::Committed(Timestamp(61)), Span::point(b"s")),
        ),
    ] {
        samples.add(name, command(body.clone()).encode());
        machine.apply(&[entry(2, index, &command(body))]).unwrap();
    }
    let key = keys::meta::load_commit(start);
    samples.add(
        &format!("Meta {}", key.escape_ascii()),
        engine.get(Space::Meta, &key).unwrap().unwrap(),
    );
    let mut sink = |chunk| {
        samples.add("snapshot chunk of a load", chunk);
        Ok(())
    };
    Box::new(snapshot::open(&state).unwrap())
        .write(&mut sink)
        .unwrap();
}

/// Adds the commands of a link, and the rows and the snapshot that they leave.
fn add_link_samples(samples: &mut golden::Samples, command: impl Fn(Body) -> Command) {
    let commits = LinkChange::commits_of(&[vec![write("u", Some("4"), 71, true)]]);
    let (link, source) = (70, Bytes::from("t"));
    let record = |number| {
        Body::Link(LinkChange::Record {
            link: 72,
            number,
            record: OutboxRecord::encode(b"v", &commits),
        })
    };
    let deliver = |after, upto, closes| {
        Body::Link(LinkChange::Deliver {
            link,
            after,
            upto,
            commits: commits.clone(),
            closes,
        })
    };
    let engine = Arc::new(MemoryEngine::new());
    let (state, mut machine) = open(&engine);
    let bodies = [
        ("open link", Body::Link(LinkChange::Open { link, source })),
        (
            "batch",
            Body::Batch([1, 2].map(record).map(&command).into()),
        ),
        ("deliver", deliver(0, 3, false)),
        (
            "forget",
            Body::Link(LinkChange::Forget { link: 72, upto: 1 }),
        ),
        ("refused last delivery", deliver(4, 5, true)),
    ];
    for (index, (name, body)) in (1..).zip(bodies) {
        let encoded = command(body.clone()).encode();
        assert_eq!(Command::decode(encoded.clone()), Ok(command(body.clone())));
        samples.add(name, encoded);
        machine.apply(&[entry(2, index, &command(body))]).unwrap();
    }
    let mut sink = |chunk| {
        samples.add("snapshot chunk of a link", chunk);
        Ok(())
    };
    Box::new(snapshot::open(&state).unwrap())
        .write(&mut sink)
        .unwrap();
}

#[test]
fn encodings_are_as_pinned() {
    let mut samples = golden::Samples::default();
    let command = |body| Command {
        term: 2,
        generation: 1,
        latch_holder: 3,
        body,
    };
    for (name, body) in writing_commands().into_iter().chain(other_commands()) {
        samples.add(name, command(body).encode());
    }
    let engine = Arc::new(MemoryEngine::new());
    let (state, mut machine) = open(&engine);
    for (index, (_, body)) in (1..).zip(writing_commands()) {
        machine.apply(&[entry(2, index, &command(body))]).unwrap();
    }
    for space in Space::ALL {
        let mut rows = engine.snapshot().scan(space, &[0], &[0xff], false);
        while let Some((key, value)) = rows.next().unwrap() {
            samples.add(&format!("{space:?} {}", key.escape_ascii()), value);
        }
    }
    let mut sink = |chunk| {
        samples.add("snapshot chunk", chunk);
        Ok(())
    };
    Box::new(snapshot::open(&state).unwrap())
        .write(&mut sink)
        .unwrap();
    for key in [
        keys::location_key(b"k"),
        keys::pinned_split_key(b"k"),
        keys::placement_rule_key(1),
        keys::session_lock_key(b"k"),
        keys::next_range_key(),
        keys::next_replica_key(),
        keys::next_node_key(),
        keys::node_key(1),
        keys::authority_key(),
        keys::join_token_key(&[1; 32]),
        keys::used_token_key(1),
        keys::setting_key("k"),
    ] {
        samples.add("system key", key);
    }
    add_load_samples(&mut samples, command);
    add_link_samples(&mut samples, command);
    samples.assert_file("kv/encodings.txt");
}
