//! Triggers and settings that one node defines, under concurrent writers on the others.

use super::Cluster;

const SCHEMA: &str = "
    CREATE TABLE account (id int PRIMARY KEY, total int, changes int);
    CREATE TABLE entry (account int REFERENCES account, amount int);
    INSERT INTO account VALUES (0, 0, 0), (1, 0, 0);
    CREATE FUNCTION count_change() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN NEW.changes := OLD.changes + 1; RETURN NEW; END';
    CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN UPDATE account SET total = total + NEW.amount WHERE id = NEW.account; RETURN NULL; END';
    CREATE TRIGGER counted BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION count_change();
    CREATE TRIGGER at_once AFTER INSERT ON entry FOR EACH ROW WHEN (NEW.account = 0) EXECUTE FUNCTION book();
    CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON entry INITIALLY DEFERRED
        FOR EACH ROW WHEN (NEW.account = 1) EXECUTE FUNCTION book()";

#[test]
fn each_trigger_takes_effect_once_whatever_is_retried() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut setup = cluster.client(1);
    setup.query_all(SCHEMA).unwrap();
    for (level, expected) in [
        ("serializable", "{120,60}"),
        ("read committed", "{240,120}"),
    ] {
        setup
            .query_all(&format!(
                "ALTER SYSTEM SET default_transaction_isolation = '{level}'"
            ))
            .unwrap();
        std::thread::scope(|scope| {
            for node in [0, 1, 2, 0, 1, 2] {
                let mut client = cluster.client(node);
                assert_eq!(
                    client
                        .scalar("SHOW transaction_isolation")
                        .unwrap()
                        .unwrap(),
                    level
                );
                scope.spawn(move || {
                    for _ in 0..5 {
                        client
                            .query("INSERT INTO entry VALUES (0, 1), (1, 1)")
                            .unwrap();
                        client
                            .query_all("BEGIN; INSERT INTO entry VALUES (0, 3), (1, 3); COMMIT")
                            .unwrap();
                    }
                });
            }
        });
        let totals = setup
            .query("SELECT ARRAY[total, changes] FROM account")
            .unwrap()
            .rows;
        assert_eq!(totals, vec![vec![Some(expected.to_owned())]; 2], "{level}");
    }
    setup.query("DROP TABLE entry").unwrap();
    setup.query("UNDROP TABLE entry").unwrap();
    cluster
        .client(2)
        .query("INSERT INTO entry VALUES (1, 5)")
        .unwrap();
    assert_eq!(
        setup
            .scalar("SELECT max(total) FROM account")
            .unwrap()
            .unwrap(),
        "245"
    );
}
