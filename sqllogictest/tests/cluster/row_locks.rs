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
