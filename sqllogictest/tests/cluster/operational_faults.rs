//! Operational faults on real processes: the messages that an operator reads, and the recovery. With
//! `--nocapture` each test prints the messages and durations.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::Client;

use super::{Cluster, retry, wait_for};

/// A command's standard output and error, whether it succeeds or not.
fn command(node: &PontoonNode, words: &[&str], access: &[&str]) -> String {
    let mut command = Command::new(pontoon_binary());
    command.args(words).args(access);
    let done = command
        .args(["--host", &node.rpc_address()])
        .output()
        .unwrap();
    String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
}

fn cli(node: &PontoonNode, words: &[&str]) -> String {
    command(node, words, &["--insecure"])
}

/// Waits until `node status` prints a text.
fn wait_for_status(node: &PontoonNode, what: &str) -> String {
    let since = Instant::now();
    let output_text = wait_for(what, || cli(node, &["node", "status"]));
    println!("after {:.1?}:\n{output_text}", since.elapsed());
    output_text
}

/// The output of a start that fails.
fn failed_start(data_dir: &Path, flags: &[&str]) -> String {
    // The log of an earlier refusal would be read too.
    let _ = std::fs::remove_file(data_dir.with_extension("refusal.log"));
    let (code, output_text) = PontoonNode::expect_refusal_with(data_dir, flags).unwrap();
    println!("{output_text}");
    assert_eq!(code, Some(1), "{output_text}");
    output_text
}

/// Asserts that no log line is an error or contains internals such as Rust debug output.
pub(super) fn assert_no_errors_or_debug_output(log: &str) {
    for word in ["ERROR", "Id(", "Some(", "docs.rs", "b\""] {
        assert_eq!(log.lines().find(|line| line.contains(word)), None);
    }
}

/// Like [`assert_no_errors_or_debug_output`], and also asserts that no warning appears three times.
fn assert_clean_log(log: &str) {
    println!("{log}");
    assert_no_errors_or_debug_output(log);
    let warnings = log.lines().filter_map(|line| line.split_once("WARN"));
    let mut warnings: Vec<&str> = warnings.map(|(_, text)| text).collect();
    warnings.sort_unstable();
    let repeated = warnings.windows(3).find(|same| same[0] == same[2]);
    assert_eq!(repeated, None, "{log}");
}

#[test]
fn surviving_nodes_report_dead_nodes_and_quorum_loss() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    cluster
        .client(0)
        .query("CREATE TABLE t AS SELECT 7 AS n")
        .unwrap();
    wait_for_status(&cluster.nodes[2], "all 3 nodes answer\n");

    // The first node is the coordinator.
    cluster.nodes[0].kill9().unwrap();
    for node in &cluster.nodes[1..] {
        let output_text = wait_for_status(node, "have a majority but too few replicas");
        assert!(
            output_text.starts_with("n1 has not answered since 20"),
            "{output_text}"
        );
        assert!(
            node.admin_page("/health")
                .unwrap()
                .starts_with("ok\nn1 has not")
        );
    }
    assert_eq!(cluster.metric_of(2, "pontoon_nodes_silent"), 1);
    assert!(cluster.metric_of(2, "pontoon_ranges_underreplicated") >= 2);

    cluster.nodes[1].kill9().unwrap();
    let last = &cluster.nodes[2];
    let output_text = wait_for_status(last, "no majority, so no table can be read or written");
    let sentence = output_text.lines().next().unwrap();
    assert!(
        sentence.starts_with("n1 and n2 have not answered"),
        "{output_text}"
    );
    assert_eq!(output_text.matches(" silent ").count(), 2, "{output_text}");
    for page in ["/health", "/cluster"] {
        assert_eq!(
            last.admin_page(page).unwrap().lines().next(),
            Some(sentence)
        );
    }
    let page = last.admin_page("/").unwrap();
    assert!(
        page.contains(&format!("<h1>Pontoon n3</h1><p>{sentence}")),
        "{page}"
    );
    assert!(
        last.whole_log()
            .contains(&format!("WARN cluster: {sentence}"))
    );
    assert!(cluster.metric_of(2, "pontoon_ranges_unavailable") >= 2);
    for words in [
        &["node", "ls"][..],
        &["node", "decommission", "n1"],
        &["range", "ls"],
        &["range", "status", "1"],
        &["range", "split", "--table", "t", "--at", "1"],
    ] {
        let output_text = cli(last, words);
        assert!(
            output_text.contains(sentence) && !output_text.contains("--host"),
            "{output_text}"
        );
    }

    // A node that starts alone names the nodes that it waits for.
    cluster.nodes[2].kill9().unwrap();
    cluster.nodes[2].spawn_again().unwrap();
    let last = &cluster.nodes[2];
    let health = wait_for("n1 and n2 have not answered", || {
        last.admin_page("/health").unwrap_or_default()
    });
    assert!(health.starts_with("the database system is starting up\n"));
    let refused = Client::connect(&last.address()).map(drop).unwrap_err();
    assert_eq!(refused.code(), Some("57P03"), "{refused}");
    wait_for_status(last, "n1 and n2 have not answered");

    cluster.nodes[0].start_again().unwrap();
    cluster.nodes[1].start_again().unwrap();
    wait_for_status(&cluster.nodes[2], "all 3 nodes answer\n");
    let kept = retry(|| Client::connect(&cluster.nodes[2].address())?.scalar("SELECT n FROM t"));
    assert_eq!(kept.as_deref(), Some("7"));
    for node in &cluster.nodes {
        assert_clean_log(&node.whole_log());
    }
}

#[test]
fn status_reports_a_table_whose_only_replica_is_down() {
    let mut cluster = Cluster::start(2);
    cluster.join_with_flags(3, &["--locality", "zone=c"]);
    cluster.wait_for_replicas();
    let table = "CREATE TABLE audit (n int PRIMARY KEY) WITH (replicas = 1, placement = 'zone=c')";
    cluster.client(0).query(table).unwrap();
    // Its only replica is on n3, and n1 has closed the one that it had.
    wait_for("t", || {
        let held = cluster.metric_of(0, "pontoon_replicas");
        let settled = format!(
            "SELECT count(*) FILTER (WHERE nodes = '3') = 1 \
                AND count(*) FILTER (WHERE nodes = '1,2,3') = {held} AND count(*) = {held} + 1 \
             FROM (SELECT string_agg(node_id::text, ',' ORDER BY node_id) AS nodes \
                   FROM pontoon_internal.replicas GROUP BY range_id) r"
        );
        retry(|| cluster.client(0).scalar(&settled)).unwrap_or_default()
    });
    retry(|| {
        cluster
            .client(0)
            .query("INSERT INTO audit VALUES (1) ON CONFLICT DO NOTHING")
    });
    let watched = cluster.folder.path().join("watch.err");
    let mut watch = Command::new(pontoon_binary());
    watch.args([
        "watch",
        "nodes",
        "--insecure",
        "--host",
        &cluster.nodes[0].rpc_address(),
    ]);
    let watch = watch
        .stdout(Stdio::null())
        .stderr(File::create(&watched).unwrap());
    let mut watch = watch.spawn().unwrap();
    cluster.nodes[2].kill9().unwrap();
    let sentence = "so rows of audit are unavailable";
    let output_text = wait_for_status(&cluster.nodes[0], sentence);
    // The range before it ends at the table's name.
    assert!(
        output_text.contains(" audit ") && output_text.matches("audit").count() > 1,
        "{output_text}"
    );
    wait_for(sentence, || std::fs::read_to_string(&watched).unwrap());
    watch.kill().unwrap();
    watch.wait().unwrap();
}

#[test]
fn decommissioned_dead_node_cannot_rejoin() {
    let mut cluster = Cluster::start(4);
    cluster.wait_for_replicas();
    cluster.nodes[1].kill9().unwrap();
    let since = Instant::now();
    let output_text = cli(&cluster.nodes[0], &["node", "decommission", "n2"]);
    println!("after {:.1?}:\n{output_text}", since.elapsed());
    assert!(
        output_text.contains("n2 was removed from the cluster"),
        "{output_text}"
    );
    wait_for_status(&cluster.nodes[2], "all 3 nodes answer\n");
    let output_text = cli(&cluster.nodes[0], &["node", "decommission", "n9"]);
    assert_eq!(output_text, "pontoon: there is no n9 in the cluster\n");

    cluster.nodes[1].spawn_again().unwrap();
    cluster.nodes[1].wait_for_exit().unwrap();
    let log = cluster.nodes[1].whole_log();
    assert!(log.contains("n2 was removed from the cluster"), "{log}");
    assert_clean_log(&cluster.nodes[0].whole_log());
}

#[test]
fn dead_node_is_removed_automatically_only_if_it_has_no_replicas() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--forget-dead-after", "5s"];
    let first = PontoonNode::start_with(&folder.path().join("n1"), &flags).unwrap();
    let nodes = vec![first];
    let mut cluster = Cluster { nodes, folder };
    (2..=3).for_each(|number| cluster.join_with_flags(number, &flags));
    cluster.wait_for_replicas();
    cluster.join_with_flags(4, &[&flags[..], &["--role", "query"]].concat());
    cluster.nodes[2].kill9().unwrap();
    wait_for_status(&cluster.nodes[0], "n3 has not answered");
    cluster.nodes[3].kill9().unwrap();
    wait_for("n4 is removed from the cluster", || {
        cluster.nodes[0].whole_log() + &cluster.nodes[1].whole_log()
    });
    // n3 has been down for longer, but stays a member: no other node can take over its voting replicas.
    wait_for_status(&cluster.nodes[0], "n3 has not answered");
    cluster.nodes[2].start_again().unwrap();
    wait_for_status(&cluster.nodes[0], "all 3 nodes answer\n");
}

#[test]
fn a_directory_of_another_cluster_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let first = PontoonNode::start_in(&path("n1")).unwrap();
    let unjoined = PontoonNode::start_in(&path("n2")).unwrap();
    assert!(unjoined.whole_log().contains("creating a new cluster"));
    drop(unjoined);
    let output_text = failed_start(&path("n2"), &["--insecure", "--join", &first.rpc_address()]);
    assert!(
        output_text.contains("different cluster than the node"),
        "{output_text}"
    );

    let first = PontoonNode::start_secure(&path("s1"), &[]).unwrap();
    drop(PontoonNode::start_secure(&path("s2"), &[]).unwrap());
    let access = ["--data-dir", first.data_dir().to_str().unwrap()];
    let token = command(&first, &["node", "token"], &access);
    let flags = ["--join", &first.rpc_address(), "--join-token", token.trim()];
    let output_text = failed_start(&path("s2"), &flags);
    assert!(
        output_text.contains("a different cluster than the join token"),
        "{output_text}"
    );
    let output_text = failed_start(&path("s2"), &flags[..2]);
    assert!(
        output_text.contains("different cluster than the node"),
        "{output_text}"
    );
    // The directory is as it was, and the token is unused.
    drop(PontoonNode::start_secure(&path("s2"), &[]).unwrap());
    let mut joined = PontoonNode::start_secure(&path("s3"), &flags).unwrap();

    // With certificates, too, a node learns that it was decommissioned.
    joined.kill9().unwrap();
    let output_text = command(&first, &["node", "decommission", "n2"], &access);
    assert!(
        output_text.contains("n2 was removed from the cluster"),
        "{output_text}"
    );
    joined.spawn_again().unwrap();
    joined.wait_for_exit().unwrap();
    let log = joined.whole_log();
    assert!(log.contains("n2 was removed from the cluster"), "{log}");
}

#[test]
fn invalid_join_address_fails_startup() {
    let folder = tempfile::tempdir().unwrap();
    let first = PontoonNode::start_in(&folder.path().join("n1")).unwrap();
    let secure = PontoonNode::start_secure(&folder.path().join("s1"), &[]).unwrap();
    let sql = format!("127.0.0.1:{}", first.address().port);
    let path = folder.path().join("n2");
    for (address, named) in [
        ("127.0.0.1", "not of the form HOST:PORT"),
        (&sql, "a port for SQL clients"),
        (&first.admin_address(), "the port of the status pages"),
        (&secure.rpc_address(), "requires TLS"),
    ] {
        let output_text = failed_start(&path, &["--insecure", "--join", address]);
        assert!(output_text.contains(named), "{output_text}");
    }
    let both = format!("{sql},{}", first.rpc_address());
    drop(PontoonNode::start_with(&path, &["--join", &both]).unwrap());
}

#[test]
fn locality_survives_a_restart_and_recommission_ends_a_drain() {
    let mut cluster = Cluster::start(1);
    cluster.join_with_flags(2, &["--locality", "region=eu,zone=a"]);
    let restart = |cluster: &mut Cluster, flags: &[&str]| {
        cluster.nodes[1].kill9().unwrap();
        cluster.nodes[1].set_flags(&[&["--insecure"], flags].concat());
        // The new address shows that the status row is from after this restart.
        cluster.nodes[1].start_on_new_ports().unwrap();
        wait_for_status(&cluster.nodes[0], &cluster.nodes[1].rpc_address())
    };
    assert!(restart(&mut cluster, &[]).contains("region=eu,zone=a"));
    assert!(!restart(&mut cluster, &["--locality", "none"]).contains("region=eu"));
    let log = cluster.nodes[1].whole_log();
    assert!(
        log.contains("changes from \"region=eu,zone=a\" to \"\""),
        "{log}"
    );

    cli(&cluster.nodes[1], &["node", "drain"]);
    wait_for_status(&cluster.nodes[0], "stopping");
    cli(&cluster.nodes[0], &["node", "recommission", "n2"]);
    wait_for("false", || {
        let nodes = cli(&cluster.nodes[0], &["node", "ls"]);
        nodes.contains("stopping").to_string()
    });
}
