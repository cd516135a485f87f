//! Pipelined statements, sent to each node in turn, so also to nodes that do not lead the written ranges.

use pontoon_sqllogictest::wire::{Client, Outcome, WireError, bind_body, message};

use super::Cluster;

/// Pipelines prepared statements, each with its parameters, followed by one Sync.
fn batch(client: &mut Client, statements: &[(&str, &[i64])]) -> Result<Vec<Outcome>, WireError> {
    let mut out = Vec::new();
    for (name, parameters) in statements {
        let parameters: Vec<_> = parameters.iter().map(i64::to_string).collect();
        let parameters: Vec<_> = parameters.iter().map(|text| Some(text.as_str())).collect();
        out.extend(message(b'B', &bind_body("", name, &parameters)));
        out.extend(message(b'D', b"P\0"));
        out.extend(message(b'E', &[0, 0, 0, 0, 0]));
    }
    out.extend(message(b'S', &[]));
    client.send(&out)?;
    client.collect(None)
}

/// Three nodes and a table `stock` of 500 rows, each with `n = 10`.
fn cluster_with_stock() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut setup = cluster.client(0);
    setup
        .query_all(
            "CREATE TABLE stock (id bigint PRIMARY KEY, n bigint CHECK (n >= 0));
             INSERT INTO stock SELECT g, 10 FROM generate_series(1, 500) g",
        )
        .unwrap();
    cluster.wait_for_replicas();
    cluster
}

#[test]
fn pipelined_statements_run_in_order_in_one_transaction() {
    let cluster = cluster_with_stock();
    let sum = |client: &mut Client| client.scalar("SELECT sum(n) FROM stock").unwrap().unwrap();
    for node in 0..3 {
        let mut client = cluster.client(node);
        for prepare in [
            "PREPARE take (bigint, bigint) AS UPDATE stock SET n = n - $2 WHERE id = $1",
            "PREPARE look (bigint) AS SELECT n FROM stock WHERE id = $1",
            "PREPARE remove (bigint) AS DELETE FROM stock WHERE id = $1",
            "PREPARE put (bigint) AS INSERT INTO stock VALUES ($1, 10)",
        ] {
            client.query_all(prepare).unwrap();
        }
        let before = sum(&mut client);
        let mut statements: Vec<(&str, &[i64])> = vec![
            ("look", &[7]),
            ("take", &[7, 3]),
            ("look", &[7]),
            ("take", &[7, 3]),
            ("look", &[7]),
            ("take", &[100_000, 1]),
            ("remove", &[8]),
            ("look", &[8]),
            ("take", &[8, 1]),
            ("put", &[8]),
            ("take", &[8, 4]),
            ("look", &[8]),
        ];
        let done = batch(&mut client, &statements).unwrap();
        let seen = done.iter().map(|done| match done.rows.first() {
            Some(row) => row[0].clone().unwrap(),
            None => done.tag.clone(),
        });
        let expected = [
            "10",
            "UPDATE 1",
            "7",
            "UPDATE 1",
            "4",
            "UPDATE 0",
            "DELETE 1",
            "SELECT 0",
            "UPDATE 0",
            "INSERT 0 1",
            "UPDATE 1",
            "6",
        ];
        assert_eq!(seen.collect::<Vec<_>>(), expected, "node {node}");
        // A batch is one transaction: a failed statement rolls back the others and releases their locks.
        statements.insert(4, ("take", &[9, 11]));
        let failed = batch(&mut client, &statements);
        assert!(
            matches!(&failed, Err(error) if error.code() == Some("23514")),
            "{failed:?}"
        );
        let mut other = cluster.client((node + 1) % 3);
        other.query_all("SET lock_timeout = '1s'").unwrap();
        let back = "UPDATE stock SET n = 10 WHERE id IN (7, 8, 9)";
        assert_eq!(other.query(back).unwrap().affected(), 3, "node {node}");
        assert_eq!(sum(&mut client), before, "node {node}");
    }
}

#[test]
fn pipelined_updates_are_batched_into_few_rpcs() {
    let cluster = cluster_with_stock();
    // Of three nodes two do not lead the table.
    let mut rpcs = [0, 1, 2].map(|node| {
        let mut client = cluster.client(node);
        client
            .query_all("PREPARE take (bigint) AS UPDATE stock SET n = n - 1 WHERE id = $1")
            .unwrap();
        let ids: Vec<[i64; 1]> = (1..=100).map(|id| [id]).collect();
        let statements: Vec<(&str, &[i64])> = ids.iter().map(|id| ("take", &id[..])).collect();
        // The first run finds the leaders.
        batch(&mut client, &statements[..1]).unwrap();
        let requests = || cluster.metric_of(node, "pontoon_rpc_sent_total{class=\"data\"}");
        let before = requests();
        let done = batch(&mut client, &statements).unwrap();
        assert!(done.iter().all(|done| done.tag == "UPDATE 1"));
        requests() - before
    });
    rpcs.sort_unstable();
    println!("requests to other nodes for 100 updates: {rpcs:?}");
    assert!(rpcs[2] < 50, "{rpcs:?}");
}
