//! Nodes with one role: a query node without replicas, and a data node without SQL clients.

use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::PontoonNode;
use pontoon_sqllogictest::wire::Client;

use super::{Cluster, WAIT_MAX, retry, run, wait_for};

#[test]
fn query_nodes_serve_sql_without_holding_replicas() {
    let mut cluster = Cluster::start(2);
    cluster.join_with_flags(3, &["--role", "data"]);
    cluster.join_with_flags(4, &["--role", "query"]);
    cluster.wait_for_replicas();
    let mut four = cluster.client(3);
    four.query("CREATE TABLE t (id int PRIMARY KEY, v text)")
        .unwrap();
    four.query("INSERT INTO t SELECT n, 'row ' || n FROM generate_series(1, 5000) n")
        .unwrap();
    four.query("ALTER TABLE t SPLIT AT VALUES (1000), (2000), (3000), (4000)")
        .unwrap();
    cluster.wait_for_replicas();
    check_roles(&cluster);

    cluster.nodes[1].kill9().unwrap();
    let address = cluster.nodes[3].address();
    retry(|| Client::connect(&address)?.query("INSERT INTO t VALUES (0) ON CONFLICT DO NOTHING"));
    let count = "SELECT count(*) FROM t";
    let counted = |node: &PontoonNode| {
        let address = node.address();
        retry(|| Client::connect(&address)?.scalar(count)).unwrap()
    };
    assert_eq!(counted(&cluster.nodes[3]), "5001");
    cluster.nodes[3].kill9().unwrap();
    cluster.nodes[3].start_again().unwrap();
    assert_eq!(counted(&cluster.nodes[3]), "5001");

    // A node that loses the role keeps its replicas until another node can hold them.
    cluster.nodes[1].set_flags(&["--insecure", "--role", "query"]);
    cluster.nodes[1].start_again().unwrap();
    let host = cluster.nodes[0].rpc_address();
    let status = || run(&["node", "status", "--insecure", "--host", &host]);
    wait_for("n2 has no data role: ", status);
    wait_for("no other node can hold one", status);
    wait_for("does not have the data role", || {
        cluster.nodes[1].whole_log()
    });
    assert_eq!(counted(&cluster.nodes[1]), "5001");
    cluster.join(5);
    wait_for("this node holds no replicas any more", || {
        cluster.nodes[1].whole_log()
    });
    // The node's next heartbeat reports that to the coordinator, within half a second.
    let since = Instant::now();
    while status().contains("n2 has no data role") {
        assert!(since.elapsed() < WAIT_MAX, "{}", status());
        thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(counted(&cluster.nodes[1]), "5001");
    let log = cluster.nodes.iter().map(PontoonNode::whole_log);
    let log: String = log.collect();
    assert!(log.contains("n5 is receiving") && log.contains("n3 is receiving"));
    assert!(
        !log.contains("n4 is receiving"),
        "the query node n4 was assigned replicas"
    );
}

fn check_roles(cluster: &Cluster) {
    let mut four = cluster.client(3);
    let mut ask = |sql: &str| four.scalar(sql).unwrap().unwrap_or_default();
    let roles = "SELECT string_agg(node_id || ' ' || roles, '; ' ORDER BY node_id) \
                 FROM pontoon_internal.nodes";
    assert_eq!(ask(roles), "1 data,query; 2 data,query; 3 data; 4 query");
    let held = "SELECT count(*) FROM pontoon_internal.replicas WHERE node_id = 4";
    assert_eq!(ask(held), "0");
    assert!(Client::connect(&cluster.nodes[2].address()).is_err());
    let health = |node: usize| cluster.nodes[node].admin_page("/health").unwrap();
    assert_eq!(health(0), "ok\n");
    assert_eq!(health(2), "ok\nrole data: it does not serve SQL clients\n");
    assert_eq!(health(3), "ok\nrole query: it holds no replicas\n");
}

#[test]
fn invalid_role_flags_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let refused = |flags: &[&str]| {
        let flags = [&["--insecure"], flags].concat();
        let path = folder.path().join("n1");
        let (code, output_text) = PontoonNode::expect_refusal_with(&path, &flags).unwrap();
        assert_ne!(code, Some(0), "{output_text}");
        output_text
    };
    let output_text = refused(&["--role", "query"]);
    assert!(
        output_text.contains("cannot create a new cluster"),
        "{output_text}"
    );
    let output_text = refused(&["--role", "data", "--listen-sql", "127.0.0.1:0"]);
    assert!(
        output_text.contains("leave out --listen-sql"),
        "{output_text}"
    );
    let output_text = refused(&["--role", "everything"]);
    assert!(output_text.contains("data, query"), "{output_text}");
    // The refused starts leave the data directory usable.
    let flags = ["--role", "query,data"];
    drop(PontoonNode::start_with(&folder.path().join("n1"), &flags).unwrap());
}
