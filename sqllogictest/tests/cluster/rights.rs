//! Roles and privileges with sessions on different nodes, and on the ways to data that PostgreSQL lacks.

use pontoon_sqllogictest::wire::{Address, Client, WireError};

use super::databases::answer;
use super::{Cluster, wait_for};

fn connect(cluster: &Cluster, node: usize, user: &str) -> Result<Client, WireError> {
    Client::connect(&Address {
        user: user.to_owned(),
        ..cluster.nodes[node].address()
    })
}

#[test]
fn a_change_of_rights_holds_on_all_nodes_at_its_commit() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut admin = cluster.client(0);
    admin
        .query_all(
            "CREATE USER ann CONNECTION LIMIT 1; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (7);
             CREATE TABLE gone (id int); GRANT SELECT ON t, gone TO ann",
        )
        .unwrap();
    let mut ann = connect(&cluster, 1, "ann").unwrap();
    let refusal = |node| {
        connect(&cluster, node, "ann")
            .err()
            .unwrap()
            .code()
            .unwrap()
            .to_owned()
    };
    assert_eq!(refusal(2), "53300");

    // The commit timestamps of a new cluster are ahead of the clock.
    wait_for("visible", || {
        let now = answer(&mut admin, "SELECT now()");
        answer(
            &mut admin,
            &format!("SELECT 'visible' FROM t AS OF SYSTEM TIME '{now}'"),
        )
    });
    let (then, gone) = (
        answer(&mut admin, "SELECT now()"),
        answer(&mut admin, "SELECT 'gone'::regclass::oid"),
    );
    let of_table = [
        "SELECT count(*) FROM t".to_owned(),
        format!("SELECT count(*) FROM t AS OF SYSTEM TIME '{then}'"),
        format!("SELECT count(*) FROM pontoon_diff('t', '{then}')"),
        format!("SELECT count(*) FROM gone AS OF SYSTEM TIME '{then}'"),
        format!("SELECT count(*) FROM pontoon_diff({gone}, '{then}')"),
    ];
    let counts = |ann: &mut Client| of_table.each_ref().map(|sql| answer(ann, sql));
    assert_eq!(counts(&mut ann), ["1", "1", "0", "0", "0"]);
    admin
        .query_all("REVOKE SELECT ON t FROM ann; DROP TABLE gone")
        .unwrap();
    assert_eq!(counts(&mut ann), ["42501"; 5]);

    let of_cluster = [
        "SELECT count(*) > 0 FROM pontoon_internal.ranges",
        "SELECT count(*) > 0 FROM pontoon_internal.watch('all', 0)",
    ];
    let changes = [
        "UNDROP TABLE gone",
        "ALTER TABLE t SPLIT AT VALUES (1)",
        "ALTER SYSTEM RESET pontoon.host_rules",
    ];
    for sql in of_cluster.iter().chain(&changes) {
        assert_eq!(answer(&mut ann, sql), "42501", "{sql}");
    }
    assert_eq!(
        answer(&mut ann, "SELECT pontoon_xmin('t'::regclass, '(0,1)')"),
        "42883"
    );
    let statement = format!(
        "SELECT query FROM pg_stat_activity WHERE pid = {}",
        admin.pid()
    );
    assert_eq!(answer(&mut ann, &statement), "<insufficient privilege>");
    assert_eq!(
        answer(
            &mut ann,
            &format!("SELECT pg_cancel_backend({})", admin.pid())
        ),
        "42501"
    );

    let grant = "GRANT pg_read_all_data, pg_monitor TO ann";
    admin.query_all(grant).unwrap();
    assert_eq!(counts(&mut ann), ["1", "1", "0", "0", "0"]);
    assert_eq!(of_cluster.map(|sql| answer(&mut ann, sql)), ["t"; 2]);
    assert_eq!(answer(&mut ann, &statement), grant);

    admin.query_all("ALTER ROLE ann NOLOGIN").unwrap();
    assert_eq!([1, 2].map(refusal), ["28000"; 2]);
}
