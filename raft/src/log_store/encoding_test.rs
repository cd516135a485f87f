//! Compares the log's on-disk encodings with the golden file `raft/encodings.txt`. The fields of a sample
//! have distinct values, so that swapping two of them changes the bytes.

#[path = "../../../sqllogictest/tests/source/golden.rs"]
mod golden;

use super::frame::{self, ChecksumSeed, Head};
use super::record::{self, GroupMeta, Record};
use crate::transport::Vote;
use crate::{
    Entry, EntryPayload, GroupId, LogPosition, Membership, NodeAndStore, NodeId, ReplicaId, StoreId,
};

fn records() -> [(&'static str, Record); 9] {
    let position = LogPosition { term: 1, index: 2 };
    let vote = Vote {
        term: 3,
        candidate: ReplicaId(4),
        committed: true,
    };
    let node_store = NodeAndStore {
        node: NodeId(5),
        store: StoreId(6),
    };
    let membership = Membership {
        position: Some(position),
        configs: vec![[ReplicaId(7)].into()],
        members: [(ReplicaId(7), node_store)].into(),
    };
    let meta = GroupMeta {
        replica: ReplicaId(8),
        vote: Some(vote),
        purged: Some(position),
        expected_snapshot: None,
    };
    let entry = |payload| Record::Entry(Entry { position, payload });
    [
        ("blank", entry(EntryPayload::Blank)),
        ("command", entry(EntryPayload::Command("c".into()))),
        (
            "membership",
            entry(EntryPayload::Membership(membership.encode())),
        ),
        ("vote", Record::Vote(vote)),
        ("truncate", Record::Truncate(9)),
        ("purge", Record::Purge(position)),
        ("expect", Record::ExpectSnapshot(position)),
        ("group", Record::Group(meta)),
        ("remove", Record::Remove),
    ]
}

#[test]
fn encodings_are_as_pinned() {
    let mut samples = golden::Samples::default();
    let checksum_seed = ChecksumSeed {
        nonce: 10,
        sequence: 11,
    };
    for (name, record) in records() {
        let mut bytes = Vec::new();
        let start = frame::begin(&mut bytes);
        record::put(&mut bytes, GroupId(12), &record);
        frame::finish(&mut bytes, start, checksum_seed, 13, 1);
        samples.add(name, bytes);
    }
    let mut bytes = Vec::new();
    frame::put_end_marker(&mut bytes, checksum_seed, 14);
    samples.add("end mark", bytes);
    for block in [frame::BLOCK_MIN, 512] {
        let mut bytes = Vec::new();
        let head = Head {
            store: 15,
            checksum_seed,
            lsn: 16,
            length: 17,
            block,
        };
        head.put(&mut bytes);
        samples.add("segment head", &bytes[..64]);
    }
    samples.assert_file("raft/encodings.txt");
}
