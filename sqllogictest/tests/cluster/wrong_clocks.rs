//! Wall clocks that jump or are wrong at a start: reads of the past and restores stay true to real time.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::Client;

use super::clock::{self, Clock};
use super::handover::hand_over;
use super::{retry, run, wait_for};

const DAY_S: i64 = 86_400;

fn connect(node: &PontoonNode) -> Client {
    retry(|| Client::connect(&node.address()))
}

/// The value of a query, or its error.
fn answer(node: &PontoonNode, sql: &str) -> String {
    match connect(node).scalar(sql) {
        Ok(value) => value.unwrap_or_default(),
        Err(error) => error.to_string(),
    }
}

fn execute(node: &PontoonNode, sql: &str) {
    connect(node).query(sql).unwrap();
}

fn wait_for_health(node: &PontoonNode, what: &str) -> String {
    wait_for(what, || node.admin_page("/health").unwrap_or_default())
}

fn clock_command(node: &PontoonNode, action: &str) -> String {
    run(&["clock", action, "--insecure", "--host", &node.rpc_address()])
}

/// The true time, as a constant of `timestamptz`.
fn true_time(node: &PontoonNode) -> String {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    answer(
        node,
        &format!("SELECT to_timestamp({})", seconds.as_secs_f64()),
    )
}

fn rows_as_of(node: &PontoonNode, time: &str) -> String {
    answer(
        node,
        &format!("SELECT count(*) FROM t AS OF SYSTEM TIME '{time}'"),
    )
}

/// Inserts the row `id`, and returns a true time between that commit and the next. An election puts timestamps
/// ahead for a few seconds.
fn insert(node: &PontoonNode, id: u32) -> String {
    retry(|| {
        connect(node).query(&format!(
            "INSERT INTO t VALUES ({id}) ON CONFLICT DO NOTHING"
        ))
    });
    let mut time = String::new();
    wait_for(&format!("[{id}]"), || {
        time = true_time(node);
        thread::sleep(Duration::from_millis(200));
        format!("[{}]", rows_as_of(node, &time))
    });
    time
}

fn start_node(folder: &std::path::Path) -> (PontoonNode, Clock) {
    let (clock, host) = clock::make(&folder.join("clock"), &clock::compile(folder));
    let node = PontoonNode::start_at(host, &folder.join("node"), &["--insecure"]).unwrap();
    execute(&node, "CREATE TABLE t (id int PRIMARY KEY)");
    (node, clock)
}

/// The rows of the table as a restore at a moment gives them, or its error.
fn restored_rows(node: &PontoonNode, location: &str, moment: &str) -> String {
    let restore = format!("RESTORE TABLE t AS restored FROM '{location}' AT '{moment}'");
    if let Err(error) = connect(node).query(&restore) {
        return error.to_string();
    }
    let count = answer(node, "SELECT count(*) FROM restored");
    execute(node, "DROP TABLE restored");
    count
}

#[test]
fn a_coordinator_with_a_wrong_clock_misleads_no_restore() {
    let (mut cluster, clocks) = clock::start_cluster();
    cluster.wait_for_replicas();
    let location = cluster.folder.path().join("backups");
    let location = location.to_str().unwrap();
    let backup = format!("BACKUP TO '{location}' WITH (incremental)");
    execute(&cluster.nodes[1], "CREATE TABLE t (id int PRIMARY KEY)");
    execute(&cluster.nodes[1], &backup);
    let before = insert(&cluster.nodes[1], 1);

    clocks[0].set_ahead(30 * DAY_S);
    wait_for_health(
        &cluster.nodes[1],
        "the clock of n1 is 30 days ahead of the cluster's time",
    );
    let during = insert(&cluster.nodes[1], 2);
    // It starts with that clock, and becomes the coordinator.
    cluster.nodes[0].kill9().unwrap();
    cluster.nodes[0].start_again().unwrap();
    assert!(hand_over(&cluster, "1", "n1"));
    insert(&cluster.nodes[0], 3);
    // A node copies the coordinator's comparison at intervals, and the last copy may be from while n1 was down.
    for node in &cluster.nodes {
        wait_for("n1 is 30 days ahead", || clock_command(node, "status"));
    }

    clocks[0].set_ahead(0);
    let node = &cluster.nodes[1];
    let events = "SELECT string_agg(kind || ': ' || message, '; ') FROM pontoon_internal.events";
    let events = wait_for("clock_back: the clock of n1", || answer(node, events));
    assert!(
        events.contains("clock_jump: the clock of n1 is 30 days ahead"),
        "{events}"
    );
    let after = insert(node, 4);
    insert(node, 5);
    execute(node, &backup);
    let restored = [before, during, after].map(|moment| restored_rows(node, location, &moment));
    assert_eq!(restored, ["1", "2", "4"]);
    assert!(!clock_command(node, "status").contains("timestamps are"));
}

#[test]
fn a_single_node_follows_a_jump_only_once_it_is_confirmed() {
    let folder = tempfile::tempdir().unwrap();
    let (node, clock) = start_node(folder.path());
    let before = insert(&node, 1);
    for (id, days, seen) in [(2, 2, "2 days ahead of"), (3, -2, "2 days behind")] {
        clock.set_ahead(days * DAY_S);
        assert!(wait_for_health(&node, seen).contains("pontoon clock confirm"));
        if days > 0 {
            // The jump may be a pause, and then the true time lies within it.
            execute(&node, &format!("INSERT INTO t VALUES ({id})"));
            assert!(rows_as_of(&node, &true_time(&node)).contains("55000"));
        } else {
            insert(&node, id);
        }
        let by_that_clock = answer(&node, "SELECT 1 FROM t AS OF SYSTEM TIME now()");
        assert!(by_that_clock.contains("55000"), "{by_that_clock}");
        assert_eq!(rows_as_of(&node, &before), "1");
        assert!(node.whole_log().contains(seen));
    }
    clock.set_ahead(3_600);
    wait_for_health(&node, "60 minutes ahead of");
    assert!(!clock_command(&node, "confirm").contains("the clock of"));
    let by_the_clock = "SELECT count(*) FROM t AS OF SYSTEM TIME now()";
    assert_eq!(answer(&node, by_the_clock), "3");
    assert_eq!(rows_as_of(&node, &before), "1");
}

#[test]
fn timestamps_in_the_future_have_a_way_back() {
    let folder = tempfile::tempdir().unwrap();
    let (mut node, clock) = start_node(folder.path());
    let location = folder.path().join("backups");
    let location = location.to_str().unwrap();
    let backup = format!("BACKUP TO '{location}' WITH (incremental)");
    execute(&node, &backup);
    let before = insert(&node, 1);
    execute(&node, "CREATE TABLE dropped ()");
    execute(&node, "DROP TABLE dropped");

    node.kill9().unwrap();
    clock.set_ahead(30 * DAY_S);
    node.start_again().unwrap();
    wait_for_health(&node, "the clocks have advanced by 30 days");
    execute(&node, "INSERT INTO t VALUES (2)");
    thread::sleep(Duration::from_millis(200));
    let during = true_time(&node);
    clock.set_ahead(0);
    wait_for_health(&node, "30 days behind");
    assert!(rows_as_of(&node, &during).contains("55000"));

    assert!(clock_command(&node, "confirm").contains("its timestamps are 30 days ahead"));
    let after = insert(&node, 3);
    insert(&node, 4);
    node.kill9().unwrap();
    node.start_again().unwrap();
    assert!(!wait_for_health(&node, "ok").contains("clock"));
    execute(&node, "UNDROP TABLE dropped");
    let moments = [before, during, after];
    assert_eq!(
        moments.each_ref().map(|time| rows_as_of(&node, time)),
        ["1", "2", "3"]
    );
    let future =
        "SELECT count(*) FROM pontoon_internal.events WHERE event_time > now() + interval '1 hour'";
    assert_eq!(answer(&node, future), "0");
    execute(&node, &backup);
    let restored = moments
        .each_ref()
        .map(|time| restored_rows(&node, location, time));
    assert_eq!(restored, ["1", "2", "3"]);

    let other = PontoonNode::start_in(&folder.path().join("other")).unwrap();
    let restored = moments
        .each_ref()
        .map(|time| restored_rows(&other, location, time));
    assert_eq!(restored, ["1", "2", "3"]);
    assert!(!wait_for_health(&other, "ok").contains("clock"));
}
