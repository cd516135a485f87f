//! The tables of a tenant group are divided together, and the rows of a tenant get one leader.

use super::round_trips::{cluster_in_zones, text};
use super::wait_for;

/// The ranges that begin at a tenant, and their leaders.
fn pieces(tenant: u32) -> String {
    format!(
        "SELECT count(*), count(DISTINCT leader_node) FROM pontoon_internal.ranges WHERE table_name IS NOT NULL AND start_key ~ ', {tenant}$'"
    )
}

#[test]
fn a_split_of_one_table_divides_its_group() {
    let cluster = cluster_in_zones();
    let mut client = cluster.client(1);
    // The table of another owner forms a group of its own.
    let schema = "CREATE ROLE guest; CREATE TABLE other (id int PRIMARY KEY) WITH (tenant_group = 'shop');
        ALTER TABLE other OWNER TO guest;
        CREATE TABLE accounts (tenant int, id int, PRIMARY KEY (tenant, id)) WITH (tenant_group = 'shop');
        CREATE TABLE entries (tenant int, id serial, account int, note text UNIQUE, PRIMARY KEY (tenant, id),
                              FOREIGN KEY (tenant, account) REFERENCES accounts);
        INSERT INTO accounts SELECT n, 1 FROM generate_series(1, 30) n";
    client.query_all(schema).unwrap();
    cluster.wait_for_replicas();
    for change in [
        "ALTER TABLE entries SET (tenant_group = 'shop')",
        "ALTER TABLE entries RENAME TO journal",
        "ALTER TABLE accounts SPLIT AT VALUES (10), (20)",
    ] {
        text(&mut client, change);
    }
    for tenant in [10, 20] {
        wait_for("2 1", || text(&mut client, &pieces(tenant)));
    }
    text(&mut client, "CREATE INDEX ON journal (tenant, account)");
    text(&mut client, "TRUNCATE journal");
    for tenant in [10, 20] {
        wait_for("3 1", || text(&mut client, &pieces(tenant)));
    }
    // The index on `note` does not begin with the tenant.
    text(
        &mut client,
        "ALTER TABLE journal DROP CONSTRAINT entries_note_key",
    );
    let entry = "EXPLAIN (ANALYZE, DIST) INSERT INTO journal (tenant, account) VALUES (15, 1)";
    wait_for("true", || {
        // A link opens only after several commits within a second.
        let plan = (0..20)
            .map(|_| text(&mut client, entry))
            .collect::<String>();
        plan.contains("Commit: linked").to_string()
    });
}
