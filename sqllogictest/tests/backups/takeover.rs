//! A type change and an import end well although the node that runs them is killed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use pontoon_sqllogictest::server::PontoonNode;

use crate::disaster::{Stopper, kill_runner, on_any, start_cluster};
use crate::{answer, connect, host, pontoon, text, wait_until};

fn of_job(kind: &str, columns: &str) -> String {
    format!(
        "SELECT {columns} FROM pontoon_internal.jobs WHERE kind = '{kind}' ORDER BY job_id DESC LIMIT 1"
    )
}

#[test]
fn another_node_finishes_a_type_change() {
    let root = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(root.path(), 3, &[]);
    let addresses = Vec::from_iter(nodes.iter().map(PontoonNode::address));
    let [mut admin, mut writer, mut altering] = [0, 1, 2].map(|at| connect(&nodes[at], "postgres"));
    text(
        &mut admin,
        "CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE); INSERT INTO t SELECT g, g FROM generate_series(1, 30000) g",
    );
    text(&mut admin, "ALTER TABLE t SPLIT AT VALUES (10000), (20000)");
    let (stop, moved) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _stopper = Stopper(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let id = moved.load(Ordering::Relaxed) + 1;
                let done = answer(
                    &mut writer,
                    &format!("UPDATE t SET id = -id, a = -a WHERE id = {id}"),
                );
                moved.fetch_add(done.is_ok().into(), Ordering::Relaxed);
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
        });
        // Its lock keeps the job from ending before the kill.
        text(&mut admin, "BEGIN; LOCK t IN ACCESS SHARE MODE");
        scope.spawn(move || {
            answer(
                &mut altering,
                "ALTER TABLE t ALTER id TYPE int8, ALTER a TYPE numeric",
            )
            .unwrap_err()
        });
        wait_until("rows are copied", || {
            on_any(&addresses, &of_job("rewrite", "status > ''")) == "t"
        });
        kill_runner(&mut nodes, "rewrite");
        drop(answer(&mut admin, "ROLLBACK"));
        wait_until("the job ends", || {
            on_any(&addresses, &of_job("rewrite", "finished IS NULL")) == "f"
        });
    });
    assert_eq!(
        on_any(&addresses, &of_job("rewrite", "state, error")),
        "succeeded|"
    );
    let moved = moved.into_inner();
    let rows = format!(
        "SET enable_seqscan = off; SELECT min(pg_typeof(a)::text), count(*), count(*) FILTER (WHERE id = a AND (id < 0) = (abs(id) <= {moved})),
         (SELECT count(*) FROM t WHERE a < 0) FROM t"
    );
    assert_eq!(
        on_any(&addresses, &rows),
        format!("numeric|30000|30000|{moved}")
    );
}

#[test]
fn a_paused_import_starts_again_on_another_node() {
    let root = tempfile::tempdir().unwrap();
    let (mut nodes, file) = (
        start_cluster(root.path(), 3, &[]),
        root.path().join("t.csv"),
    );
    let mut admin = connect(&nodes[0], "postgres");
    // The first row waits for the lock, so the import cannot end before it is paused.
    text(
        &mut admin,
        "CREATE TABLE t (id int PRIMARY KEY, a int DEFAULT length(pg_advisory_xact_lock_shared(1)::text)); SELECT pg_advisory_lock(1)",
    );
    std::fs::write(&file, "id\n1\n2\n3\n").unwrap();
    let hosts = [2, 1].map(|at| host(&nodes[at])).join(",");
    let printed = std::thread::scope(|scope| {
        let import =
            scope.spawn(|| pontoon(&["import", file.to_str().unwrap(), "--host", &hosts], ""));
        wait_until("the import begins", || {
            text(&mut admin, &of_job("import", "node_id")) == "3"
        });
        let job = text(&mut admin, &of_job("import", "job_id"));
        text(&mut admin, &format!("PAUSE JOB {job}"));
        text(&mut admin, "SELECT pg_advisory_unlock(1)");
        std::thread::sleep(std::time::Duration::from_secs(2));
        assert!(!import.is_finished());
        nodes[2].kill9().unwrap();
        on_any(&[nodes[0].address()], &format!("RESUME JOB {job}"));
        import.join().unwrap().unwrap()
    });
    assert!(
        printed.contains("imported 3 rows") && printed.contains("starting again"),
        "{printed}"
    );
    let states = "SELECT string_agg(state, ',' ORDER BY created) FROM pontoon_internal.jobs";
    wait_until("both jobs end", || {
        text(&mut admin, states) == "failed,succeeded"
    });
    assert_eq!(text(&mut admin, "SELECT count(*) FROM t"), "3");
}
