//! Row locks end with the answer to a rollback or a commit, whichever node leads their range.

use pontoon_sqllogictest::wire::Client;

use super::Cluster;

fn value(client: &mut Client, sql: &str) -> String {
    client.query(sql).unwrap().rows[0][0].clone().unwrap()
}

#[test]
fn a_rollback_and_a_commit_have_released_their_locks_when_they_answer() {
    let cluster = Cluster::start(3);
    let table = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)";
    cluster.client(0).query_all(table).unwrap();
    cluster.wait_for_replicas();
    let lock = |id| format!("SELECT FROM t WHERE id = {id} FOR UPDATE NOWAIT");
    for node in 0..3 {
        let (mut holder, mut other) = (cluster.client(node), cluster.client((node + 1) % 3));
        let mut are_free = || [1, 2].map(|id| other.query(&lock(id)).is_ok());
        for end in ["COMMIT", "ROLLBACK"].repeat(10) {
            let (first, second) = (lock(1), lock(2));
            let locks = format!("BEGIN; {first}; SAVEPOINT s; {second}; {first}");
            holder.query_all(&locks).unwrap();
            assert_eq!(are_free(), [false, false]);
            holder.query("ROLLBACK TO s").unwrap();
            assert_eq!(are_free(), [false, true], "n{}", node + 1);
            holder.query(end).unwrap();
            assert_eq!(are_free(), [true, true], "{end} on n{}", node + 1);
        }
    }
}

#[test]
fn a_rollback_to_a_savepoint_takes_back_the_upgrade_of_a_lock() {
    let cluster = Cluster::start(2);
    let table = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)";
    cluster.client(0).query_all(table).unwrap();
    let strengths = ["KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"];
    for node in 0..2 {
        let (mut holder, mut other) = (cluster.client(node), cluster.client(1 - node));
        let mut are_free = || {
            strengths.map(|strength| {
                match other.query(&format!("SELECT FROM t FOR {strength} NOWAIT")) {
                    Ok(_) => true,
                    Err(error) => {
                        assert!(
                            error
                                .to_string()
                                .contains("could not obtain lock on row in relation \"t\""),
                            "{error}"
                        );
                        false
                    }
                }
            })
        };
        for first in [
            "SELECT FROM t FOR KEY SHARE",
            "SELECT FROM t FOR SHARE",
            "UPDATE t SET n = 1",
        ] {
            holder.query_all(&format!("BEGIN; {first}")).unwrap();
            let before = are_free();
            holder.query_all("SAVEPOINT s; DELETE FROM t").unwrap();
            assert_eq!(are_free(), [false; 4]);
            holder.query("ROLLBACK TO s").unwrap();
            assert_eq!(are_free(), before, "{first} on n{}", node + 1);
            assert!(before[0] && !before[3]);
            holder.query("ROLLBACK").unwrap();
        }
    }
}

#[test]
fn a_waiting_delete_holds_up_no_insert_of_a_child() {
    let cluster = Cluster::start(2);
    let tables = "CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (0), (1);
        CREATE TABLE c (p int REFERENCES p ON DELETE CASCADE)";
    cluster.client(0).query_all(tables).unwrap();
    for node in 0..2 {
        let [mut first, mut deleter, mut second] = [(); 3].map(|()| cluster.client(node));
        let insert = format!("BEGIN; SET lock_timeout = '30s'; INSERT INTO c VALUES ({node})");
        let pid = value(&mut deleter, "SELECT pg_backend_pid()");
        first.query_all(&insert).unwrap();
        std::thread::scope(|scope| {
            let delete = scope.spawn(|| deleter.query(&format!("DELETE FROM p WHERE id = {node}")));
            let blockers = format!("SELECT cardinality(pg_blocking_pids({pid}))");
            while value(&mut second, &blockers) == "0" {
                assert!(!delete.is_finished());
            }
            let passed = second.query_all(&format!("{insert}; COMMIT"));
            first.query("COMMIT").unwrap();
            passed.unwrap();
            delete.join().unwrap().unwrap();
        });
        assert_eq!(value(&mut first, "SELECT count(*) FROM c"), "0");
    }
}

#[test]
fn an_update_through_any_node_takes_the_lock_that_its_columns_need() {
    let cluster = Cluster::start(3);
    let table = "CREATE TABLE t (id int PRIMARY KEY, tag int UNIQUE, n int); INSERT INTO t VALUES (1, 1, 1)";
    cluster.client(0).query_all(table).unwrap();
    cluster.wait_for_replicas();
    for node in 0..3 {
        let (mut writer, mut other) = (cluster.client(node), cluster.client((node + 1) % 3));
        for (set, is_weak) in [("n = 2", true), ("tag = 2", false), ("id = 2", false)] {
            writer.query("BEGIN").unwrap();
            writer
                .query(&format!("UPDATE t SET {set} WHERE id = 1"))
                .unwrap();
            let shared = other.query("SELECT FROM t FOR KEY SHARE NOWAIT");
            assert_eq!(shared.is_ok(), is_weak, "{set} on n{}", node + 1);
            writer.query("ROLLBACK").unwrap();
        }
    }
}

#[test]
fn a_change_of_a_sequence_goes_on_from_the_last_value_of_any_node() {
    let cluster = Cluster::start(3);
    cluster.client(0).query("CREATE SEQUENCE s").unwrap();
    for node in 0..3 {
        let drawn = value(&mut cluster.client(node), "SELECT nextval('s')");
        assert_eq!(drawn, (node + 1).to_string());
        let change = format!("ALTER SEQUENCE s MAXVALUE {}", 20 - node);
        cluster.client((node + 2) % 3).query(&change).unwrap();
    }
}
