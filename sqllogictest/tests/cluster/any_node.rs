//! What a node reports does not depend on its roles, and its admin pages show no data.

use super::{Cluster, wait_for};

#[test]
fn a_joined_node_has_the_cluster_version_and_no_page_shows_key_values() {
    let cluster = Cluster::start(2);
    assert_eq!(cluster.metric_of(1, "pontoon_cluster_version"), 4);
    let mut client = cluster.client(0);
    client.query("CREATE TABLE t (k text PRIMARY KEY)").unwrap();
    client
        .query("ALTER TABLE t SPLIT AT VALUES ('zzzz')")
        .unwrap();
    // The keys of tables start with 0x20.
    let ranges = wait_for("  2000", || cluster.ranges().join("\n"));
    assert!(!ranges.contains("7a7a7a7a"), "{ranges}");
}

#[test]
fn functions_that_read_settings_or_the_catalog_agree_on_all_nodes() {
    let mut cluster = Cluster::start(1);
    cluster.join_with_flags(2, &["--role", "query"]);
    let schema = "CREATE EXTENSION hstore; CREATE TYPE mood AS ENUM ('calm'); \
         CREATE TYPE pair AS (a int, m mood); CREATE TABLE parted (k int) PARTITION BY LIST (k); \
         CREATE TABLE t (id int PRIMARY KEY, x timestamptz, y timestamptz, s text, p pair, r regclass, o oid); \
         INSERT INTO t SELECT n, '2024-07-01 00:00+00', '2024-01-01 00:00+00', 'a', '(1,calm)', 'parted', 10 \
         FROM generate_series(1, 3000) n";
    cluster.client(0).query(schema).unwrap();
    for node in 0..2 {
        let mut client = cluster.client(node);
        let settings = "SET timezone = 'Europe/Berlin'; SET quote_all_identifiers = on";
        client.query(settings).unwrap();
        let mut assert_holds = |condition: &str| {
            let count = client.scalar(&format!("SELECT count(*) FROM t WHERE {condition}"));
            assert_eq!(count.unwrap().unwrap(), "3000", "{condition} on {node}");
        };
        let sent = cluster.bulk_messages();
        assert_holds("x > y");
        assert_eq!(cluster.bulk_messages() > sent, node == 1, "plan fragments");
        assert_holds("age(x, y) = '6 mons 01:00'");
        assert_holds("length(quote_ident(s)) = 3");
        assert_holds("hstore(p) -> 'm' = 'calm'");
        assert_holds("pg_partition_root(r) IS NOT NULL");
        assert_holds("makeaclitem(o, o, 'SELECT', false) = 'postgres=r/postgres'");
        assert_holds("(acldefault('n', o))[1] = 'postgres=UC/postgres'");
    }
}
