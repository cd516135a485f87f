//! Replica counts of tables, databases and the cluster, and what the cluster survives with them.

use std::thread;

use pontoon_sqllogictest::wire::{Address, Client, WireError};

use super::databases::answer;
use super::{Cluster, retry, wait_for};

fn log_in(cluster: &Cluster, node: usize, user: &str) -> Result<Client, WireError> {
    Client::connect(&Address {
        user: user.to_owned(),
        database: "shop".to_owned(),
        ..cluster.nodes[node].address()
    })
}

/// Waits until the ranges have these numbers of voters, in key order, and no change is under way.
fn wait_for_voters(client: &mut Client, counts: &str) {
    let sql = "SELECT '[' || string_agg(CASE WHEN settled THEN voters::text ELSE '?' END, ' ' ORDER BY n) || ']'
        FROM (SELECT *, row_number() OVER () AS n FROM pontoon_internal.ranges) r LEFT JOIN
        (SELECT range_id, count(*) FILTER (WHERE is_voter) AS voters FROM pontoon_internal.replicas GROUP BY 1) v
        USING (range_id)";
    wait_for(&format!("[{counts}]"), || answer(client, sql));
}

#[test]
fn five_nodes_with_five_replicas_survive_the_loss_of_two() {
    let mut cluster = Cluster::start(5);
    let mut admin = cluster.client(0);
    admin.query_all("CREATE DATABASE shop").unwrap();
    let mut shop = log_in(&cluster, 0, "postgres").unwrap();
    shop.query_all("CREATE TABLE orders (id serial PRIMARY KEY, round int) WITH (replicas = 5)")
        .unwrap();
    let leaders = "SELECT string_agg(leader_node::text, ' ') FROM pontoon_internal.ranges WHERE range_id <= 2";
    for round in 0..2 {
        // System range, catalog, table and later keys. So any two nodes leave each a majority.
        wait_for_voters(&mut cluster.client(0), "5 5 5 5");
        // The coordinator and the leader of the catalog, or else the next node.
        let leaders = retry(|| cluster.client(0).scalar(leaders)).unwrap_or_default();
        let mut victims = Vec::from_iter(leaders.split(' ').flat_map(str::parse::<usize>));
        victims = Vec::from_iter(victims.iter().map(|node| node - 1).chain(0..5));
        let second = victims.iter().find(|node| **node != victims[0]).unwrap();
        let victims = [victims[0], *second];
        for victim in victims {
            cluster.nodes[victim].kill9().unwrap();
        }
        let others = Vec::from_iter((0..5).filter(|node| !victims.contains(node)));
        let role = format!("clerk{round}");
        // Each statement can be repeated after an unknown outcome.
        for sql in [
            format!("DROP ROLE IF EXISTS {role}; CREATE ROLE {role} LOGIN SUPERUSER"),
            format!("ALTER TABLE orders ADD COLUMN IF NOT EXISTS note{round} text"),
            format!("CREATE INDEX IF NOT EXISTS by_note{round} ON orders (note{round})"),
        ] {
            retry(|| log_in(&cluster, others[0], "postgres")?.query_all(&sql));
        }
        for node in &others {
            let insert =
                format!("INSERT INTO orders (round, note{round}) VALUES ({round}, '{node}')");
            retry(|| log_in(&cluster, *node, &role)?.query_all(&insert));
        }
        let writers = format!("SELECT count(DISTINCT note{round}) FROM orders");
        let found = retry(|| log_in(&cluster, others[2], &role)?.scalar(&writers));
        assert_eq!(found.as_deref(), Some("3"));
        thread::scope(|scope| {
            for (number, node) in cluster.nodes.iter_mut().enumerate() {
                if victims.contains(&number) {
                    scope.spawn(|| node.start_again().unwrap());
                }
            }
        });
    }
}

#[test]
fn databases_and_the_cluster_have_default_replica_counts() {
    let cluster = Cluster::start(3);
    let mut admin = cluster.client(0);
    admin.query_all("CREATE DATABASE shop").unwrap();
    let mut shop = log_in(&cluster, 0, "postgres").unwrap();
    shop.query_all("CREATE TABLE old (id int); CREATE VIEW v AS SELECT 1")
        .unwrap();
    let rules = "SELECT coalesce(string_agg(value::jsonb ->> 'replicas', ' ' ORDER BY id::int), '')
        FROM pontoon_internal.watch('rules', 0) WHERE value IS NOT NULL";
    for (sql, outcome) in [
        ("ALTER DATABASE shop SET pontoon.replicas = 2", "22023"),
        ("SET pontoon.replicas = 1", "55P02"),
        ("ALTER ROLE postgres SET pontoon.replicas = 1", "55P02"),
        ("ALTER DATABASE shop SET pontoon.replicas = 1", ""),
        (rules, "1"),
        ("SHOW pontoon.replicas", "3"),
    ] {
        assert_eq!(answer(&mut admin, sql), outcome, "{sql}");
    }
    wait_for_voters(&mut admin, "3 3 1 3");
    let mut shop = log_in(&cluster, 0, "postgres").unwrap();
    for (sql, outcome) in [
        ("SHOW pontoon.replicas", "1"),
        ("CREATE TABLE own (id int) WITH (replicas = 7)", ""),
        ("CREATE TABLE new (id int) WITH (retention = '1 hour')", ""),
        ("CREATE TEMP TABLE mine (id int)", ""),
        (rules, "1 7 1"),
        ("TRUNCATE old", ""),
        (rules, "7 1 1"),
        ("ALTER DATABASE shop SET pontoon.replicas = 5", ""),
        (rules, "7 5 5"),
        ("DROP TABLE own, new", ""),
        ("ALTER SYSTEM SET pontoon.replicas = 1", ""),
        (rules, "1 5"),
        ("ALTER DATABASE shop RESET ALL", ""),
        (rules, "1"),
        ("ALTER SYSTEM RESET pontoon.replicas", ""),
        (rules, ""),
    ] {
        assert_eq!(answer(&mut shop, sql), outcome, "{sql}");
    }
}

#[test]
fn a_new_default_reaches_a_table_that_is_being_created() {
    let cluster = Cluster::start(1);
    let [mut admin, mut observer] = [0, 0].map(|node| cluster.client(node));
    admin.query_all("CREATE DATABASE shop").unwrap();
    let mut shop = log_in(&cluster, 0, "postgres").unwrap();
    shop.query_all("BEGIN; CREATE TABLE late (id int)").unwrap();
    let is_blocked = format!("SELECT cardinality(pg_blocking_pids({}))", admin.pid());
    thread::scope(|scope| {
        scope.spawn(|| {
            let alter = "ALTER DATABASE shop SET pontoon.replicas = 5";
            admin.query_all(alter).unwrap();
        });
        wait_for("1", || {
            observer.scalar(&is_blocked).unwrap().unwrap_or_default()
        });
        shop.query_all("COMMIT").unwrap();
    });
    let rules = "SELECT count(value) FROM pontoon_internal.watch('rules', 0)";
    assert_eq!(answer(&mut observer, rules), "1");
    drop(shop);
    admin.query_all("DROP DATABASE shop WITH (FORCE)").unwrap();
    assert_eq!(answer(&mut observer, rules), "0");
}
