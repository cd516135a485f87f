//! Databases, temporary tables, enums and foreign keys with sessions on different nodes.

use std::thread;

use pontoon_sqllogictest::wire::{Address, Client, WireError};

use super::{Cluster, wait_for};

fn connect(cluster: &Cluster, node: usize, database: &str) -> Result<Client, WireError> {
    Client::connect(&Address {
        database: database.to_owned(),
        ..cluster.nodes[node].address()
    })
}

/// The SQLSTATE, or the last value.
pub(super) fn answer(client: &mut Client, sql: &str) -> String {
    match client.scalar(sql) {
        Ok(value) => value.unwrap_or_default(),
        Err(error) => error.code().unwrap_or("closed").to_owned(),
    }
}

#[test]
fn a_database_is_used_copied_and_dropped_from_any_node() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut admin = cluster.client(0);
    admin.query_all("CREATE DATABASE a").unwrap();
    let [mut one, mut two] = [1, 2].map(|node| connect(&cluster, node, "a").unwrap());
    one.query_all("CREATE TABLE t (id serial PRIMARY KEY)")
        .unwrap();
    for client in [&mut one, &mut two] {
        client.query_all("INSERT INTO t DEFAULT VALUES").unwrap();
    }
    let covers = "SELECT last_value >= (SELECT max(id) FROM t) FROM t_id_seq";
    assert_eq!(answer(&mut one, covers), "t");
    assert_eq!(answer(&mut admin, "SELECT * FROM t"), "42P01");
    let lock = "SELECT pg_try_advisory_lock(1)";
    assert_eq!(
        [&mut admin, &mut one, &mut two].map(|c| answer(c, lock)),
        ["t", "t", "f"]
    );
    for (client, rows) in [(&mut one, 50_000), (&mut two, 3)] {
        let fill = format!("CREATE TEMP TABLE mine AS SELECT generate_series(1, {rows}) AS n");
        client.query_all(&fill).unwrap();
        let count = "SELECT count(*) FROM mine a JOIN mine b USING (n)";
        assert_eq!(answer(client, count), rows.to_string());
    }
    assert_eq!(answer(&mut admin, "DROP DATABASE a"), "55006");
    drop((one, two));
    admin.query_all("CREATE DATABASE b TEMPLATE a").unwrap();
    let [mut old, mut copy] = ["a", "b"].map(|name| connect(&cluster, 2, name).unwrap());
    copy.query_all("INSERT INTO t DEFAULT VALUES").unwrap();
    assert_eq!(answer(&mut old, "SELECT count(*) FROM t"), "2");
    assert_eq!(answer(&mut old, "SELECT * FROM mine"), "42P01");
    old.query_all("BEGIN; CREATE TABLE late ()").unwrap();
    admin.query_all("DROP DATABASE a WITH (FORCE)").unwrap();
    assert!(old.query_all("COMMIT").is_err());
    let refused = connect(&cluster, 1, "a").err().unwrap();
    assert_eq!(refused.code(), Some("3D000"));
    assert_eq!(answer(&mut copy, "SELECT count(*) FROM t"), "3");
}

#[test]
fn foreign_key_leaves_no_orphan_under_writes_from_all_nodes() {
    const PARENTS: usize = 60;
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut admin = cluster.client(0);
    let tables = format!(
        "CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE c (p int REFERENCES p ON DELETE CASCADE);
         INSERT INTO p SELECT generate_series(1, {PARENTS})"
    );
    admin.query_all(&tables).unwrap();
    admin
        .query_all("ALTER TABLE p SPLIT AT VALUES (0), (1000)")
        .unwrap();
    let insert = "INSERT INTO c SELECT min(id) FROM p";
    let delete = "DELETE FROM p WHERE id = (SELECT min(id) FROM p)";
    let work = [
        (insert, "repeatable read"),
        (insert, "read committed"),
        (delete, "read committed"),
    ];
    thread::scope(|scope| {
        for (node, (sql, level)) in work.into_iter().enumerate() {
            let mut client = cluster.client(node);
            scope.spawn(move || {
                client
                    .query_all(&format!("SET default_transaction_isolation = '{level}'"))
                    .unwrap();
                while answer(&mut client, "SELECT count(*) FROM p") != "0" {
                    if let Err(error) = client.query_all(sql) {
                        assert_eq!((sql, error.code()), (insert, Some("23503")));
                    }
                }
            });
        }
    });
    assert_eq!(answer(&mut admin, "SELECT count(p) FROM c"), "0");
}

#[test]
fn an_enum_is_changed_on_one_node_and_used_on_the_others() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    cluster.client(0).query_all("CREATE DATABASE a").unwrap();
    let mut clients = [0, 1, 2].map(|node| connect(&cluster, node, "a").unwrap());
    let [admin, reader, _] = &mut clients;
    let create = "CREATE TYPE size AS ENUM ('s', 'l'); CREATE TABLE t (id int PRIMARY KEY, v size); \
        INSERT INTO t VALUES (0, 'l') RETURNING v";
    assert_eq!(answer(admin, create), "l");
    admin
        .query_all("INSERT INTO t SELECT generate_series(1, 30000), 's'")
        .unwrap();
    admin
        .query_all("ALTER TABLE t ADD later size DEFAULT 'l'")
        .unwrap();
    reader
        .query_all("BEGIN; SELECT v FROM t WHERE id = 0")
        .unwrap();
    admin
        .query_all("ALTER TYPE size ADD VALUE 'm' BEFORE 'l'; UPDATE t SET v = 'm' WHERE id = 1")
        .unwrap();
    assert_eq!(
        answer(reader, "SELECT v FROM t WHERE id = 1 FOR UPDATE"),
        "m"
    );
    reader.query_all("COMMIT").unwrap();
    // After an election in range 1, commit timestamps are ahead of the clock for a few seconds.
    let present = "SELECT v FROM t AS OF SYSTEM TIME now() WHERE id = 1";
    wait_for("m", || answer(admin, present));
    let before = answer(admin, "SELECT now()");
    admin
        .query_all("SELECT pg_sleep(0.01); ALTER TYPE size RENAME VALUE 'l' TO 'xl'")
        .unwrap();
    let past = format!("SELECT v FROM t AS OF SYSTEM TIME '{before}' WHERE id = 0");
    assert_eq!(answer(reader, &past), "l");
    let groups = "SELECT array_agg(v || ':' || n || ':' || later ORDER BY v) FROM (SELECT v, count(*) n, \
        max(later) later FROM t WHERE v >= 's' AND v::text <> '???' GROUP BY v) g";
    let expected = "{s:29999:xl,m:1:xl,xl:1:xl}";
    for client in &mut clients {
        assert_eq!(answer(client, groups), expected);
        assert_eq!(
            answer(client, &groups.replace("v::text <> '???'", "true")),
            expected
        );
        assert_eq!(
            answer(client, "SELECT json_agg(DISTINCT v) FROM t"),
            r#"["s", "m", "xl"]"#
        );
    }
    for sql in ["DROP TABLE t", "DROP TYPE size", "UNDROP TABLE t"] {
        clients[1].query_all(sql).unwrap();
    }
    drop(clients);
    cluster
        .client(0)
        .query_all("CREATE DATABASE b TEMPLATE a")
        .unwrap();
    assert_eq!(
        answer(&mut connect(&cluster, 2, "b").unwrap(), groups),
        expected
    );
}
