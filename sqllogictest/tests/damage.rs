//! With one bit flipped in its data directory, a node refuses to start, returns an error, or returns correct
//! results. It never returns a wrong result.
//!
//! `PONTOON_FLIPS=n` sets how many bits are flipped, each in a separate copy of the directory;
//! `PONTOON_SEED=n` selects their positions.
//!
//! The last writes are not checked: a damaged last record of the Raft log looks like an unacknowledged write
//! that a power failure interrupted.

#![cfg(test)]
#![expect(clippy::cast_possible_truncation, reason = "tests cast small numbers")]

use std::fs::{self, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use pontoon_sqllogictest::server::{PontoonNode, ServerControlError};
use pontoon_sqllogictest::wire::{Client, WireError};

fn env_number(name: &str, default: u64) -> u64 {
    let given = std::env::var(name).ok().and_then(|n| n.parse().ok());
    given.unwrap_or(default)
}

/// A seeded pseudo-random number generator. Algorithm: splitmix64 (Steele, Lea, Flood 2014).
struct SplitMix(u64);

impl SplitMix {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

fn files_below(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files_below(&path, found);
        } else {
            found.push(path);
        }
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).unwrap();
        }
    }
}

/// Flips a random bit in the used part of a random file. The Raft log and the data store are equally likely,
/// as are the files within each.
fn flip(store: &Path, random: &mut SplitMix) -> String {
    let folder = ["raftlog", "data"][random.below(2) as usize];
    let mut files = Vec::new();
    files_below(&store.join(folder), &mut files);
    files.sort();
    // Files may be preallocated; the rest is zeros.
    let used = |path: PathBuf| {
        let bytes = fs::read(&path).unwrap();
        let last = bytes.iter().rposition(|byte| *byte != 0)?;
        Some((path, last as u64 + 1))
    };
    let used: Vec<(PathBuf, u64)> = files.into_iter().filter_map(used).collect();
    let (path, length) = &used[random.below(used.len() as u64) as usize];
    let at = random.below(*length);
    let bit = random.below(8);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .unwrap();
    let mut byte = [0];
    file.seek(SeekFrom::Start(at)).unwrap();
    file.read_exact(&mut byte).unwrap();
    byte[0] ^= 1 << bit;
    file.seek(SeekFrom::Start(at)).unwrap();
    file.write_all(&byte).unwrap();
    let shown = path.strip_prefix(store).unwrap().display();
    format!("bit {bit} of byte {at} of {shown}")
}

/// The behaviour of a node with a damaged directory.
#[derive(Debug)]
enum Reaction {
    /// The node refuses to start, and prints the reason.
    Refused(String),
    /// The node starts, and a query fails.
    Failed(String),
    /// The node returns correct results.
    Correct,
}

type Rows = Vec<Vec<Option<String>>>;

const QUERIES: [&str; 3] = [
    "SELECT id, v, n FROM kept ORDER BY id",
    "SELECT id FROM kept WHERE n BETWEEN 100 AND 200 ORDER BY n, id",
    "SELECT count(*), sum(n) FROM kept",
];

fn answers(client: &mut Client) -> Result<Vec<Rows>, WireError> {
    QUERIES
        .iter()
        .map(|query| client.query(query).map(|outcome| outcome.rows))
        .collect()
}

fn probe(data: &Path, expected: &[Rows]) -> Reaction {
    let node = match PontoonNode::start_in(data) {
        Ok(node) => node,
        Err(ServerControlError::Ended { output, .. }) => return Reaction::Refused(output),
        Err(other) => panic!("the node neither starts nor exits: {other}"),
    };
    let found = Client::connect(&node.address()).and_then(|mut client| {
        let found = answers(&mut client)?;
        client.query("INSERT INTO kept VALUES (-1, 'new', 0)")?;
        client.query("DELETE FROM kept WHERE id = -1")?;
        Ok(found)
    });
    match found {
        Ok(found) => {
            assert!(found == expected, "a wrong result\n{}", node.log_tail());
            Reaction::Correct
        }
        Err(error) => Reaction::Failed(format!("{error}\n{}", node.log_tail())),
    }
}

#[test]
fn a_flipped_bit_never_causes_a_wrong_result() {
    let flips = env_number("PONTOON_FLIPS", 12);
    let mut random = SplitMix(env_number("PONTOON_SEED", 1));
    let folder = tempfile::tempdir().unwrap();
    let original = folder.path().join("original");
    let mut node = PontoonNode::start_in(&original).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client
        .query("CREATE TABLE kept (id int PRIMARY KEY, v text NOT NULL, n int NOT NULL)")
        .unwrap();
    client.query("CREATE INDEX ON kept (n)").unwrap();
    client
        .query(
            "INSERT INTO kept SELECT i, md5(i::text), i * 7 % 1000 FROM generate_series(1, 5000) i",
        )
        .unwrap();
    // Spreads the data over the store's SSTables, its journal and the Raft log.
    node.terminate().unwrap();
    node.wait_for_exit().unwrap();
    node.start_again().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client
        .query("UPDATE kept SET v = v || v WHERE id % 5 = 0")
        .unwrap();
    std::thread::sleep(Duration::from_millis(1_500));
    client.query("DELETE FROM kept WHERE id % 11 = 0").unwrap();
    client
        .query("INSERT INTO kept SELECT i, 'late', 150 FROM generate_series(9001, 9100) i")
        .unwrap();
    let expected = answers(&mut client).unwrap();
    client
        .query("CREATE TABLE last (id int PRIMARY KEY)")
        .unwrap();
    for id in 0..20 {
        client
            .query(&format!("INSERT INTO last VALUES ({id})"))
            .unwrap();
    }
    node.kill9().unwrap();
    let (mut refused, mut failed, mut correct) = (0, 0, 0);
    for _ in 0..flips {
        let data = folder.path().join("damaged");
        copy(&original, &data);
        let what = flip(&data.join("store"), &mut random);
        // Identifies the flip if an assertion in `probe` fails.
        println!("{what}");
        match probe(&data, &expected) {
            Reaction::Refused(why) => {
                refused += 1;
                let reason = why.lines().find(|line| line.starts_with("pontoon: "));
                println!("  {}", reason.unwrap_or_else(|| panic!("no reason: {why}")));
            }
            Reaction::Failed(why) => {
                failed += 1;
                println!("  {why}");
            }
            Reaction::Correct => correct += 1,
        }
        fs::remove_dir_all(&data).unwrap();
        let _ = fs::remove_file(data.with_extension("log"));
    }
    println!("{flips} flips: {refused} refused, {failed} with errors, {correct} correct");
}

#[test]
fn an_undamaged_copy_returns_correct_results() {
    let folder = tempfile::tempdir().unwrap();
    let original = folder.path().join("original");
    let mut node = PontoonNode::start_in(&original).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client
        .query("CREATE TABLE kept (id int PRIMARY KEY, v text NOT NULL, n int NOT NULL)")
        .unwrap();
    client
        .query("INSERT INTO kept VALUES (1, 'one', 150)")
        .unwrap();
    let expected = answers(&mut client).unwrap();
    node.kill9().unwrap();
    let data = folder.path().join("copy");
    copy(&original, &data);
    assert!(matches!(probe(&data, &expected), Reaction::Correct));
}
