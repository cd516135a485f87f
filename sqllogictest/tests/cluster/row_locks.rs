//! Row locks end with the answer to a rollback or a commit, whichever node leads their range.

use super::Cluster;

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
