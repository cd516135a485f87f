//! A node without options, in a control group whose memory the kernel limits. It needs root, and takes a few
//! minutes with an optimised binary (`PONTOON_BIN`).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use pontoon_sqllogictest::server::{NodeHost, PontoonNode, report_skip};

use super::{connect, in_sessions, run};

/// A control group, which is removed with the handle.
struct LimitedGroup(PathBuf);

impl LimitedGroup {
    fn create(mib: u64) -> Option<Self> {
        let bytes = (mib << 20).to_string();
        let (parent, memory, swap) = match Path::new("/sys/fs/cgroup/memory").is_dir() {
            true => (
                "/sys/fs/cgroup/memory",
                "memory.limit_in_bytes",
                ("memory.memsw.limit_in_bytes", &*bytes),
            ),
            false => ("/sys/fs/cgroup", "memory.max", ("memory.swap.max", "0")),
        };
        let path = Path::new(parent).join(format!("pontoon-test-{}", std::process::id()));
        let group = fs::create_dir(&path).ok().map(|()| Self(path))?;
        fs::write(group.0.join(memory), &bytes).ok()?;
        // The file is missing if the kernel does not count swap.
        let _ = fs::write(group.0.join(swap.0), swap.1);
        Some(group)
    }

    fn host(&self) -> NodeHost {
        let (script, members) = (
            r#"echo $$ > "$0" && exec "$@""#,
            self.0.join("cgroup.procs"),
        );
        NodeHost {
            wrapper: ["sh", "-c", script, members.to_str().unwrap()]
                .map(str::to_owned)
                .into(),
            ..NodeHost::local()
        }
    }
}

impl Drop for LimitedGroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

#[test]
fn a_node_in_512_mib_finishes_large_work_and_is_never_killed() {
    let Some(group) = LimitedGroup::create(512) else {
        report_skip("a control group with a memory limit needs root");
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let mut node =
        PontoonNode::start_at(group.host(), &folder.path().join("data"), &["--insecure"]).unwrap();
    let mut client = connect(&node);
    run(
        &mut client,
        "CREATE TABLE t (id int PRIMARY KEY, n int, k text, pad text)",
    );
    // Rows of 1 kB, so 2 GB.
    let load = "INSERT INTO t SELECT i, 0, md5(i::text), repeat(md5(i::text), 30) FROM generate_series(1, 2000000) i";
    for (sql, answer) in [
        (load, "2000000"),
        ("CREATE INDEX ON t (k)", "0"),
        ("SELECT id FROM t WHERE k = md5('1234567')", "1234567"),
        ("UPDATE t SET n = n + 1 WHERE id <= 100000", "100000"),
        ("UPDATE t SET n = n + 1 WHERE id <= 500000", "500000"),
        ("SELECT sum(n) FROM t", "600000"),
    ] {
        let began = Instant::now();
        assert_eq!(run(&mut client, sql), answer, "{sql}");
        let peak = node.resident_kib_max().unwrap() / 1024;
        println!("{:.0?}, peak so far {peak} MiB: {sql}", began.elapsed());
    }
    let refused = AtomicUsize::new(0);
    in_sessions(&node, 200, |client, number| {
        let first = number * 5_000;
        let sort =
            format!("SELECT pad FROM t WHERE id > {first} AND id <= {first} + 5000 ORDER BY pad");
        match client.query(&sort) {
            Ok(sorted) => assert!(sorted.rows.len() == 5_000 && sorted.rows.is_sorted()),
            Err(error) => {
                assert_eq!(error.code(), Some("53200"), "{error}");
                refused.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    let peak = node.resident_kib_max().unwrap() / 1024;
    println!("peak {peak} MiB, {refused:?} of 200 sorts refused");
    // A start replays the journal and the Raft log within the same limit.
    node.kill9().unwrap();
    node.start_again().unwrap();
    assert_eq!(
        run(
            &mut connect(&node),
            "SELECT sum(n) FROM t WHERE id <= 500000"
        ),
        "600000"
    );
}
