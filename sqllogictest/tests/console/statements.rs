//! The route `/sql`, and the views and options that the pages read through it.

use pontoon_sqllogictest::wire::Client;
use serde_json::json;

use super::{Api, Reply, node_with, wait_until};

const ENDLESS: &str = "generate_series(1, 1000000) AS a, generate_series(1, 1000000) AS b";

#[test]
fn values_stay_text_and_errors_have_their_position() {
    let (node, _) = node_with("");
    let api = Api::as_operator(&node);
    let values = api.rows("SELECT 9223372036854775807, 0.10, NULL, '<b>\"é\\', DATE '2001-02-03'");
    assert_eq!(
        values,
        json!([[
            "9223372036854775807",
            "0.10",
            null,
            "<b>\"é\\",
            "2001-02-03"
        ]])
    );
    let answer = api.sql("DO $$BEGIN RAISE NOTICE 'é'; END$$; SELECT absent");
    assert_eq!(answer["results"][0]["tag"], "DO");
    assert_eq!(
        answer["notices"],
        json!([{"severity": "NOTICE", "message": "é"}])
    );
    assert_eq!(
        (&answer["error"]["code"], &answer["error"]["position"]),
        (&json!("42703"), &json!(44))
    );
    let bound = json!({"sql": "SELECT $1::text, $2::int", "parameters": ["'; --", null]});
    assert_eq!(
        api.post("/sql", &bound).ok()["results"][0]["rows"],
        json!([["'; --", null]])
    );
    let two = json!({"sql": "SELECT 1; SELECT 2", "parameters": []});
    assert_eq!(api.post("/sql", &two).ok()["error"]["code"], "42601");
    for body in [
        json!({}),
        json!({"sql": "SELECT '\0'"}),
        json!({"sql": "", "rows_max": 100_001}),
        json!({"sql": "", "limit": 1}),
    ] {
        assert_eq!(api.post("/sql", &body).refusal(), (400, "08P01"), "{body}");
    }
}

#[test]
fn a_limit_cuts_the_response_and_never_a_write() {
    let (node, _) = node_with("CREATE TABLE t (n int)");
    let api = Api::as_operator(&node);
    let insert = "INSERT INTO t SELECT generate_series(1, 5000) RETURNING n";
    let writes = [
        insert.to_owned(),
        format!("WITH new AS ({insert}) TABLE new"),
    ];
    for (sql, parameters) in writes
        .iter()
        .flat_map(|sql| [(sql, json!(null)), (sql, json!([]))])
    {
        let answer = api
            .post(
                "/sql",
                &json!({"sql": sql, "rows_max": 2, "parameters": parameters}),
            )
            .ok();
        let result = &answer["results"][0];
        assert_eq!(
            (
                result["rows"].as_array().unwrap().len(),
                &result["is_truncated"]
            ),
            (2, &json!(true)),
            "{answer}"
        );
        assert_eq!(
            api.rows("SELECT count(*) FROM t"),
            json!([["5000"]]),
            "{sql} {parameters}"
        );
        api.rows("DELETE FROM t");
    }
    let endless = api.sql(&format!("SELECT * FROM {ENDLESS}"));
    assert_eq!(endless["results"][0]["tag"], "SELECT 1000");
    let wide = api.sql("SELECT 1, 'x' || repeat('é', 100000) FROM generate_series(1, 1000)");
    let (result, rows) = (
        &wide["results"][0],
        wide["results"][0]["rows"].as_array().unwrap(),
    );
    assert_eq!(rows[0][1].as_str().unwrap().len(), (64 << 10) - 1);
    assert_eq!(
        (&result["cut_cells"][0], &result["is_truncated"], rows.len()),
        (&json!([0, 1]), &json!(true), 511)
    );
    let just_too_long = "x".repeat((1 << 20) + 1);
    assert_eq!(
        Reply::read(api.send("POST", "/api/v1/sql", &just_too_long)).status,
        413
    );
}

#[test]
fn a_request_leaves_nothing_behind() {
    let (node, mut client) = node_with("CREATE TABLE t (n int)");
    let api = Api::as_operator(&node);
    assert_eq!(
        api.sql("BEGIN; INSERT INTO t VALUES (1); LOCK t")["is_rolled_back"],
        true
    );
    for sql in ["COPY t FROM STDIN", "COPY t TO STDOUT"] {
        assert_eq!(api.sql(sql)["error"]["code"], "0A000", "{sql}");
    }
    let slow = json!({"sql": "SELECT pg_sleep(600)", "timeout_ms": 50});
    assert_eq!(api.post("/sql", &slow).ok()["error"]["code"], "57014");

    let mut has_sessions = |count: &str| {
        let sql =
            "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pontoon console'";
        client.scalar(sql).unwrap().unwrap() == count
    };
    let busy = format!("INSERT INTO t SELECT count(*) FROM {ENDLESS} WHERE a + b < 0");
    let statements = [busy.as_str()]
        .into_iter()
        .chain(["INSERT INTO t SELECT 1 FROM pg_sleep(600)"; 7]);
    let open = Vec::from_iter(
        statements.map(|sql| api.send("POST", "/api/v1/sql", &json!({ "sql": sql }).to_string())),
    );
    wait_until("eight statements run", || has_sessions("8"));
    assert_eq!(
        api.post("/sql", &json!({"sql": "SELECT 1"})).refusal(),
        (429, "53300")
    );
    drop(open);
    wait_until("closed connections cancel their statements", || {
        has_sessions("0")
    });
    assert_eq!(api.rows("SELECT count(*) FROM t"), json!([["0"]]));
}

#[test]
fn a_generic_plan_needs_no_values_and_runs_nothing() {
    let (node, mut client) = node_with(
        "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE INDEX ON t (n); INSERT INTO t VALUES (1, 1)",
    );
    let api = Api::as_operator(&node);
    for (statement, step) in [
        ("SELECT * FROM t WHERE id = $1", "t_pkey"),
        (
            "SELECT id FROM t WHERE n = $1 ORDER BY id LIMIT $2",
            "t_n_idx",
        ),
        (
            "SELECT count(*) FROM t a JOIN t b USING (n) WHERE a.id IN ($1, $2)",
            "t_pkey",
        ),
        ("UPDATE t SET n = n + $1 WHERE id = $2", "Update"),
        ("INSERT INTO t VALUES ($1, $2)", "Insert"),
        ("DELETE FROM t", "Delete"),
    ] {
        let sql = format!("EXPLAIN (GENERIC_PLAN, FORMAT JSON) {statement}");
        let extended = api
            .post("/sql", &json!({"sql": sql, "parameters": []}))
            .ok();
        let plan = extended["results"][0]["rows"][0][0].as_str();
        assert!(
            plan.is_some_and(|plan| plan.contains(step)),
            "{statement}: {extended}"
        );
        assert_eq!(client.scalar(&sql).unwrap().as_deref(), plan);
    }
    assert_eq!(api.rows("TABLE t"), json!([["1", "1"]]));
    assert_eq!(
        api.sql("EXPLAIN (GENERIC_PLAN, ANALYZE) DELETE FROM t")["error"]["code"],
        "22023"
    );
}

#[test]
fn dropped_tables_are_listed_until_they_are_restored() {
    let (node, mut client) = node_with(
        "CREATE ROLE ann LOGIN PASSWORD 'secret'; CREATE TABLE own (); CREATE TABLE other ()",
    );
    client.query("DROP TABLE own, other").unwrap();
    let list = "SELECT schema_name, table_name FROM pontoon_internal.dropped_tables WHERE dropped_at <= now() ORDER BY 2";
    let (ann, operator) = (Api::as_role(&node, "ann"), Api::as_operator(&node));
    assert_eq!(
        operator.rows(list),
        json!([["public", "other"], ["public", "own"]])
    );
    assert_eq!(ann.sql(list)["error"]["code"], "42501");
    operator.rows("UNDROP TABLE other");
    assert_eq!(operator.rows(list), json!([["public", "own"]]));
}

#[test]
fn conflicts_are_counted_for_their_statement() {
    let (node, mut first) = node_with(
        "CREATE ROLE ann LOGIN PASSWORD 'secret' IN ROLE pg_read_all_data; CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1)",
    );
    let mut second = Client::connect(&node.address()).unwrap();
    first
        .query_all("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t")
        .unwrap();
    second.query("UPDATE t SET n = 2").unwrap();
    let failed = first
        .query("UPDATE t SET n = n + 7 WHERE id = 1")
        .unwrap_err();
    assert_eq!(failed.code(), Some("40001"));
    let list = "SELECT query, failures FROM pontoon_internal.conflicts";
    assert_eq!(
        Api::as_operator(&node).rows(list),
        json!([["UPDATE t SET n = n + $1 WHERE id = $2", "1"]])
    );
    assert_eq!(Api::as_role(&node, "ann").rows(list), json!([]));
    let replayed = format!("SET pontoon.force_replay = on; BEGIN; {list}; TABLE t; COMMIT");
    second.query_all(&replayed).unwrap();
}
