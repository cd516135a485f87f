//! A single node with one damaged file refuses to start, fails the statements that read the damage, or answers
//! rightly. It never gives a wrong answer, also about the last commit before a kill.
//!
//! `PONTOON_DAMAGES=n` sets how many damages are tried, each in a copy of a directory, and `PONTOON_SEED=n` draws
//! them. `cluster/damage.rs` does the same to a node of a cluster.

#![cfg(test)]

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{
    DamageDone, Damager, PontoonNode, ServerControlError, copy_data_dir, files_below,
};
use pontoon_sqllogictest::wire::{Client, WireError};

fn env_number(name: &str, default: u64) -> u64 {
    let given = std::env::var(name).ok().and_then(|n| n.parse().ok());
    given.unwrap_or(default)
}

type Rows = Vec<Vec<Option<String>>>;

const QUERIES: [&str; 3] = [
    "SELECT id, md5(v), n FROM kept ORDER BY id",
    "SELECT id FROM kept WHERE n BETWEEN 100 AND 200 ORDER BY n, id",
    "SELECT count(*), sum(id) FROM last",
];

fn answers(client: &mut Client) -> Result<Vec<Rows>, WireError> {
    let answer = |query: &&str| client.query(query).map(|outcome| outcome.rows);
    QUERIES.iter().map(answer).collect()
}

fn run(node: &PontoonNode, statements: &str) {
    let mut client = Client::connect(&node.address()).unwrap();
    for statement in statements.split(';') {
        client.query(statement).unwrap();
    }
}

fn stop(node: &mut PontoonNode) {
    node.terminate().unwrap();
    assert_eq!(node.wait_for_exit().unwrap(), Some(0));
}

/// The directories of one node at three moments.
struct Directories {
    folder: tempfile::TempDir,
    /// The answers after the last commit.
    expected: Vec<Rows>,
}

impl Directories {
    /// Leaves `older`, then `killed` with rows in tables, the journal and the Raft log, then `stopped`. With
    /// `fills_journal`, `killed` has two journals.
    fn make(fills_journal: bool) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let mut node =
            PontoonNode::start_with(&path("stopped"), &["--disk-reserve-bytes", "1MiB"]).unwrap();
        run(
            &node,
            "CREATE TABLE kept (id int PRIMARY KEY, v text NOT NULL, n int NOT NULL);
             CREATE INDEX ON kept (n);
             CREATE TABLE last (id int PRIMARY KEY);
             INSERT INTO kept SELECT i, md5(i::text), i * 7 % 1000 FROM generate_series(1, 3000) i",
        );
        stop(&mut node);
        node.start_again().unwrap();
        run(&node, "UPDATE kept SET v = v || v WHERE id % 5 = 0");
        node.kill9().unwrap();
        copy_data_dir(&path("stopped"), &path("older")).unwrap();
        node.start_again().unwrap();
        let mut first = 10_000;
        while fills_journal && journals(node.data_dir()).len() < 2 {
            let insert = format!(
                "INSERT INTO kept SELECT i, repeat(md5(i::text), 100), 0 FROM generate_series({first}, {first} + 499) i"
            );
            run(&node, &insert);
            first += 500;
        }
        run(&node, "DELETE FROM kept WHERE id % 11 = 0 AND id < 4000");
        let mut client = Client::connect(&node.address()).unwrap();
        let mut expected = answers(&mut client).unwrap();
        for id in 1..=20 {
            client
                .query(&format!("INSERT INTO last VALUES ({id})"))
                .unwrap();
        }
        node.kill9().unwrap();
        expected[2] = vec![vec![Some("20".to_owned()), Some("210".to_owned())]];
        copy_data_dir(&path("stopped"), &path("killed")).unwrap();
        node.start_again().unwrap();
        stop(&mut node);
        Self { folder, expected }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A fresh copy of a directory.
    fn copy(&self, name: &str) -> PathBuf {
        let copy = self.path("copy");
        let _ = fs::remove_dir_all(&copy);
        let _ = fs::remove_file(copy.with_extension("log"));
        copy_data_dir(&self.path(name), &copy).unwrap();
        copy
    }

    /// Starts a node on a directory; the error is its refusal, or that of a statement.
    fn probe(&self, data: &Path) -> Result<(), String> {
        let node = match PontoonNode::start_with(data, &["--disk-reserve-bytes", "1MiB"]) {
            Ok(node) => node,
            Err(ServerControlError::Ended { output, .. }) => return Err(output),
            Err(other) => panic!("the node neither starts nor exits: {other}"),
        };
        let mut client = Client::connect(&node.address()).unwrap();
        let found = answers(&mut client).map_err(|error| format!("{error:?}"))?;
        assert!(
            found == self.expected,
            "a wrong result\n{}",
            node.log_tail()
        );
        client.query("INSERT INTO last VALUES (-1)").unwrap();
        Ok(())
    }

    fn try_damages(&self, count: u64) {
        let (mut damager, mut refused) = (Damager::new(env_number("PONTOON_SEED", 1)), 0);
        for (name, older) in [("killed", "older"), ("stopped", "killed")]
            .into_iter()
            .cycle()
            .take(count.try_into().unwrap())
        {
            let data = self.copy(name);
            let DamageDone { path, what } = damager.damage(&data, &self.path(older)).unwrap();
            // Identifies the damage if an assertion fails.
            println!("{name}: {} {what}", path.display());
            let Err(why) = self.probe(&data) else {
                continue;
            };
            println!("  refused");
            refused += 1;
            // A flipped digit makes the name of another format.
            if !why.contains("written by another version") {
                let file = match path.extension().is_some_and(|kept| kept == "kept") {
                    true => path.with_extension("jnl"),
                    false => path,
                };
                let is_named = why.contains(&*file.to_string_lossy())
                    || file.ends_with("witness")
                    || file.ends_with("manifest");
                assert!(
                    is_named && why.contains("is damaged") && why.contains("pontoon restore"),
                    "{why}"
                );
            }
        }
        println!(
            "{count} damages: {refused} refused, {} with right answers",
            count - refused
        );
    }
}

fn journals(data: &Path) -> Vec<PathBuf> {
    let mut files = files_below(data, Path::new("store/data")).unwrap_or_default();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "jnl"));
    files
}

fn zero_block(path: &Path, at: u64) {
    let file = OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[0; 4 << 10], at).unwrap();
}

/// The table with the most bytes, which holds the rows of `kept`.
fn largest_table(data: &Path) -> (PathBuf, u64) {
    let tables = files_below(data, Path::new("store/data/keyspaces/1/tables")).unwrap();
    let sized = tables
        .into_iter()
        .map(|path| (fs::metadata(data.join(&path)).unwrap().len(), path));
    sized.max().map(|(bytes, path)| (path, bytes)).unwrap()
}

#[test]
fn a_damaged_file_never_causes_a_wrong_result() {
    let directories = Directories::make(false);
    for name in ["killed", "stopped"] {
        assert_eq!(directories.probe(&directories.copy(name)), Ok(()));
    }
    directories.try_damages(env_number("PONTOON_DAMAGES", 16));
}

#[test]
fn damage_of_an_older_journal_is_refused_and_its_loss_repaired() {
    let directories = Directories::make(true);
    let data = directories.copy("killed");
    let [older, _] = &journals(&data)[..] else {
        panic!("{:?}", journals(&data));
    };
    zero_block(&data.join(older), 40 << 20);
    let why = directories.probe(&data).unwrap_err();
    assert!(
        why.contains(&format!("{} is damaged", older.display())),
        "{why}"
    );
    let data = directories.copy("killed");
    fs::remove_file(data.join(older)).unwrap();
    assert_eq!(directories.probe(&data), Ok(()));
    directories.try_damages(env_number("PONTOON_DAMAGES", 0) / 4);
}

#[test]
fn a_table_that_is_damaged_while_the_node_runs_is_named_and_the_rest_can_be_read() {
    let directories = Directories::make(false);
    let data = directories.copy("stopped");
    let mut node = PontoonNode::start_in(&data).unwrap();
    let (table, bytes) = largest_table(&data);
    let intact = fs::read(data.join(&table)).unwrap();
    zero_block(&data.join(&table), bytes / 2);
    let named = format!("{} is damaged", table.display());
    let fails_only_there = |node: &PontoonNode| {
        let mut client = Client::connect(&node.address()).unwrap();
        let error = format!("{:?}", answers(&mut client).unwrap_err());
        assert!(error.contains("XX001") && error.contains(&named), "{error}");
        assert_eq!(
            client.query(QUERIES[2]).unwrap().rows,
            directories.expected[2]
        );
    };
    fails_only_there(&node);
    let since = Instant::now();
    while !node.admin_page("/health").unwrap().contains(&named) {
        assert!(
            since.elapsed() < Duration::from_secs(60),
            "{}",
            node.log_tail()
        );
        std::thread::sleep(Duration::from_millis(100));
    }
    node.kill9().unwrap();
    let (code, output) = PontoonNode::expect_refusal(&data).unwrap();
    assert!(
        code == Some(1) && output.contains(&named) && output.contains("--allow-damage"),
        "{output}"
    );
    node.set_flags(&["--insecure", "--allow-damage"]);
    node.start_again().unwrap();
    fails_only_there(&node);
    node.kill9().unwrap();
    fs::write(data.join(&table), intact).unwrap();
    assert_eq!(directories.probe(&data), Ok(()));
}
