//! The `pontoon range` commands: listing, splits, merges, leadership transfers and replica moves.

use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::pontoon_binary;
use pontoon_sqllogictest::wire::Client;

use super::{Cluster, WAIT_MAX};

/// A range as `pontoon range ls` shows it.
#[derive(Debug)]
struct RangeRow {
    range: String,
    from: String,
    tables: String,
    leader: String,
    replicas: Vec<String>,
}

/// The nodes of the test.
const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];

impl RangeRow {
    fn read(line: &str) -> Self {
        let cells = line.split("  ").map(str::trim);
        let cells: Vec<_> = cells.filter(|cell| !cell.is_empty()).collect();
        let [range, from, _, tables, _, _, leader, replicas] = cells[..] else {
            panic!("{line}");
        };
        Self {
            range: range.to_owned(),
            from: from.to_owned(),
            tables: tables.to_owned(),
            leader: leader.to_owned(),
            replicas: replicas.split(", ").map(str::to_owned).collect(),
        }
    }

    fn follower(&self) -> &str {
        let mut replicas = self.replicas.iter();
        replicas.find(|node| **node != self.leader).unwrap()
    }

    fn absent(&self) -> &str {
        let held = |node: &&&str| self.replicas.iter().any(|held| held == **node);
        NODES.iter().find(|node| !held(node)).unwrap()
    }
}

/// Runs `pontoon range`; returns its success and output.
pub(super) fn range(cluster: &Cluster, args: &[&str]) -> (bool, String) {
    let mut command = Command::new(pontoon_binary());
    command.arg("range").args(args).stdin(Stdio::null());
    let host = cluster.nodes[1].rpc_address();
    command.args(["--insecure", "--host", &host]);
    let done = command.output().unwrap();
    let [output_text, errors] =
        [&done.stdout, &done.stderr].map(|text| String::from_utf8_lossy(text));
    (done.status.success(), format!("{output_text}{errors}"))
}

fn list(cluster: &Cluster) -> Vec<RangeRow> {
    let (done, output_text) = range(cluster, &["ls", "--table", "inventory"]);
    assert!(done, "{output_text}");
    let lines = output_text
        .lines()
        .skip(1)
        .take_while(|line| !line.is_empty());
    lines.map(RangeRow::read).collect()
}

/// The range whose start key is `row`.
fn range_at(cluster: &Cluster, row: &str) -> RangeRow {
    let ranges = list(cluster);
    let mut found = ranges.into_iter().filter(|range| range.from == row);
    found.next().unwrap_or_else(|| panic!("no range at {row}"))
}

/// Retries a command on the range that starts at a row, while other changes of the range interfere.
fn change(cluster: &Cluster, row: &str, args: impl Fn(&RangeRow) -> Vec<String>) -> String {
    let since = Instant::now();
    loop {
        let args = args(&range_at(cluster, row));
        let args: Vec<_> = args.iter().map(String::as_str).collect();
        let (done, output_text) = range(cluster, &args);
        if done {
            return output_text;
        }
        let retry = ["; try again", "check it again", "another change first"];
        let retry = retry.iter().any(|reason| output_text.contains(reason));
        assert!(
            retry && since.elapsed() < WAIT_MAX,
            "{args:?}: {output_text}"
        );
        thread::sleep(Duration::from_millis(200));
    }
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

#[test]
fn range_commands_list_split_move_and_merge_ranges() {
    let cluster = Cluster::start(4);
    cluster.wait_for_replicas();
    let mut client = cluster.client(3);
    client
        .query("CREATE TABLE inventory (id int PRIMARY KEY, name text)")
        .unwrap();
    client
        .query("INSERT INTO inventory SELECT n, 'item ' || n FROM generate_series(1, 3000) n")
        .unwrap();
    let split = [
        "split",
        "--table",
        "inventory",
        "--at",
        "1000",
        "--at",
        "2000",
    ];
    let (done, output_text) = range(&cluster, &split);
    assert!(done && output_text.contains("1000; 2000"), "{output_text}");
    cluster.wait_for_replicas();
    check_invalid_input_is_refused(&cluster);

    let shown = range_at(&cluster, "inventory (1000)");
    assert_eq!(shown.tables, "inventory");
    let output_text = change(&cluster, "inventory (1000)", |range| {
        words(&["lead", &range.range, "--node", range.follower()])
    });
    assert!(output_text.contains(" leads range "), "{output_text}");
    let (done, output_text) = range(&cluster, &["status", &shown.range]);
    assert!(
        done && output_text.contains("inventory (2000)"),
        "{output_text}"
    );
    assert_eq!(output_text.matches(" leads\n").count(), 1, "{output_text}");
    // The requested leader and placement stay for a while.
    let led = range_at(&cluster, "inventory (1000)").leader;
    let output_text = change(&cluster, "inventory (1000)", |range| {
        let (from, to) = (range.follower(), range.absent());
        words(&["move", &range.range, "--from", from, "--to", to])
    });
    let place = output_text.split(" on ").nth(1).unwrap();
    let place = place.split(',').next().unwrap().to_owned();
    for _ in 0..20 {
        let range = range_at(&cluster, "inventory (1000)");
        assert!(range.replicas.contains(&place), "{place}: {range:?}");
        assert_eq!((range.leader, range.replicas.len()), (led.clone(), 3));
        thread::sleep(Duration::from_millis(100));
    }
    check_merge(&cluster);
    check_range_metrics(&cluster);
    let count = Client::connect(&cluster.nodes[0].address())
        .unwrap()
        .scalar("SELECT count(*) FROM inventory");
    assert_eq!(count.unwrap().as_deref(), Some("3000"));
}

fn check_invalid_input_is_refused(cluster: &Cluster) {
    let refused = |args: &[&str], why: &str| {
        let since = Instant::now();
        loop {
            let (done, output_text) = range(cluster, args);
            if !done && output_text.contains(why) {
                return;
            }
            // A range may briefly have no leader, or another change in progress.
            assert!(
                !done && since.elapsed() < WAIT_MAX,
                "{args:?}: {output_text}"
            );
            thread::sleep(Duration::from_millis(100));
        }
    };
    refused(&["ls", "--table", "nothing"], "there is no table");
    refused(&["status", "999"], "no node leads range 999");
    refused(&["lead", "999", "--node", "n1"], "no node leads range");
    refused(
        &["lead", "2", "--node", "n9"],
        "n9 has no voting replica of range 2",
    );
    refused(&["lead", "2", "--node", "x"], "is not a node");
    let unknown = ["split", "--table", "nothing", "--at", "1"];
    refused(&unknown, "relation \"nothing\" does not exist");
    let odd = [
        "split",
        "--table",
        "inventory",
        "--at",
        "1); DROP TABLE t; --",
    ];
    refused(&odd, "expected a single SPLIT AT");
    refused(&["split", "--at", "1"], "--table");
}

/// Checks the range and raft metrics in the Prometheus output.
fn check_range_metrics(cluster: &Cluster) {
    let sum = |name: &str| cluster.metric(&format!("pontoon_{name}"));
    let since = Instant::now();
    while sum("leaders") * 3 != sum("replicas") || sum("replicas_behind") > 0 {
        let page = cluster.nodes[0].admin_page("/metrics").unwrap();
        assert!(since.elapsed() < WAIT_MAX, "{page}");
        thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(sum("replicas_without_quorum"), 0);
    assert!(sum("range_bytes") > 3_000);
    for name in [
        "proposals",
        "elections",
        "snapshots_sent",
        "snapshots_received",
    ] {
        assert!(sum(&format!("raft_{name}_total")) > 0, "{name}");
    }
    let page = cluster.nodes[0].admin_page("/metrics").unwrap();
    let head = "# HELP pontoon_raft_elections_total Elections that replicas on this node have won.\n\
                # TYPE pontoon_raft_elections_total counter\n";
    assert!(page.contains(head), "{page}");
}

/// Ranges merge once their split is unpinned and they are on the same nodes.
fn check_merge(cluster: &Cluster) {
    let row = "inventory (2000)";
    let right = range_at(cluster, row);
    let (done, output_text) = range(cluster, &["merge", &right.range]);
    assert!(!done && output_text.contains("UNSPLIT"), "{output_text}");
    let unsplit = ["unsplit", "--table", "inventory", "--at", "2000"];
    let (done, output_text) = range(cluster, &unsplit);
    assert!(done, "{output_text}");
    let since = Instant::now();
    // Moves one replica at a time until both ranges are on the same nodes, then merges them.
    loop {
        // Both ranges come from one listing, because they may merge between two listings.
        let ranges = list(cluster);
        let at = |row: &str| ranges.iter().find(|range| range.from == row);
        let Some(right) = at(row) else {
            break;
        };
        assert!(since.elapsed() < WAIT_MAX, "{ranges:?}");
        let left = at("inventory (1000)").unwrap_or_else(|| panic!("{ranges:?}"));
        let mut only_left = left.replicas.iter();
        let only_left = only_left.find(|node| !right.replicas.contains(node));
        let mut only_right = right.replicas.iter();
        let only_right = only_right.find(|node| !left.replicas.contains(node));
        let done = match (only_right, only_left) {
            (Some(from), Some(to)) => {
                range(cluster, &["move", &right.range, "--from", from, "--to", to])
            }
            _ => range(cluster, &["merge", &right.range]),
        };
        println!("{done:?}");
        thread::sleep(Duration::from_millis(100));
    }
}
