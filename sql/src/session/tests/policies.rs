//! Row-level security where PostgreSQL has no answer: history, access paths and the vectorized engine.

use super::past::a_quiet_moment;
use super::{Client, connect, engine};

async fn create_documents(client: &mut Client) {
    let setup = "CREATE ROLE tenant; \
        CREATE TABLE doc (id int PRIMARY KEY, owner text, body text); \
        INSERT INTO doc VALUES (1, 'tenant', '5'), (2, 'other', 'secret'); \
        GRANT ALL ON doc TO tenant";
    client.sql(setup).await;
}

const POLICY: &str = "ALTER TABLE doc ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON doc USING (owner = current_user)";

#[tokio::test(flavor = "multi_thread")]
async fn the_past_shows_no_rows_that_the_present_policies_hide() {
    let engine = engine().await;
    let mut client = connect(&engine);
    create_documents(&mut client).await;
    let before = a_quiet_moment(&mut client).await;
    client.sql(POLICY).await;
    let after = a_quiet_moment(&mut client).await;
    client.sql("SET ROLE tenant").await;
    let ids = |time: &str| format!("SELECT id FROM doc AS OF SYSTEM TIME '{time}' ORDER BY id");
    client.check(&ids(&after), "1\nSELECT 1").await;
    let diff = format!("SELECT * FROM pontoon_diff('doc', '{before}')");
    for refused in [ids(&before), diff] {
        let answer = client.sql(&refused).await;
        assert!(answer.contains("42501"), "{refused}: {answer}");
    }
    client
        .sql("RESET ROLE; ALTER POLICY own ON doc USING (false)")
        .await;
    client.check(&ids(&before), "1\n2\nSELECT 2").await;
    client.sql("SET ROLE tenant").await;
    assert!(client.sql(&ids(&after)).await.contains("42501"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_leakproof_conditions_pass_a_policy() {
    let engine = engine().await;
    let mut client = connect(&engine);
    create_documents(&mut client).await;
    let hidden = "INSERT INTO doc SELECT n, 'other', 'secret' FROM generate_series(3, 30000) n";
    for sql in [hidden, POLICY, "ANALYZE doc", "SET ROLE tenant"] {
        client.sql(sql).await;
    }
    for by_key in [
        "SELECT * FROM doc WHERE id = 1 AND body::int = 5",
        "SELECT * FROM (VALUES (1), (2)) v (n) JOIN doc ON id = n",
        "DELETE FROM doc WHERE id IN (1, 2)",
    ] {
        let plan = client.sql(&format!("EXPLAIN {by_key}")).await;
        assert!(plan.contains("Index Scan using doc_pkey"), "{plan}");
    }
    let sum = "SELECT sum(id) FROM doc WHERE body::int > 0";
    assert!(
        client
            .sql(&format!("EXPLAIN {sum}"))
            .await
            .contains("vectorized")
    );
    client.check(sum, "1\nSELECT 1").await;
    // The second operand fails whenever it is evaluated.
    let probe = "SELECT count(*) FROM doc WHERE body <> 'secret' OR current_user::text::int = 1";
    client.check(probe, "1\nSELECT 1").await;
}
