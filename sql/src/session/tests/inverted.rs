//! Inverted indexes change no answer.

use super::{connect, engine};

/// A type with its value for the number `g`, an index on the column `v`, and conditions that the index serves.
#[rustfmt::skip]
const CASES: &[(&str, &str, &str, &[&str])] = &[
    ("int8", "g % 30 - 9", "gin (v)", &["v = 3", "v < -4", "7 <= v"]),
    ("int[]", "(ARRAY[g % 7, nullif(g % 5, 0), g % 3])[1:g % 4]", "gin (v)",
        &["v @> '{1,2}'", "v @> '{}'", "v && '{6,NULL}'", "v <@ '{1,2}'", "v = '{}'", "'{3}' <@ v OR v = '{1}'"]),
    ("text[]", "ARRAY[repeat('x', 3000) || g % 3]", "gin (v)", &["v @> ARRAY[repeat('x', 3000) || 1]"]),
    ("jsonb", JSON, "gin (v)", &["v ? 'k1'", "v ?| '{k0,s1}'", "v ?& '{k1,o}'", "v @> '{\"k1\": 2.0}'"]),
    ("jsonb", JSON, "gin (v jsonb_path_ops)", &["v @> '{\"o\": {\"l\": [1]}}'", "v @> '\"s1\"'", "v @> '{\"o\": {}}'", "v @> '[[]]'"]),
    ("hstore", "hstore('k' || g % 12, nullif(g % 5, 0)::text)", "gin (v)", &["v ? 'k1'", "v @> 'k1=>NULL'", "v @> 'k2=>2'", "v ?& '{}'"]),
    ("tsvector", "to_tsvector('simple', 'a' || g % 12 || ' b' || g % 5)", "gin (v)",
        &["v @@ 'a1 & b1'", "v @@ 'a1:*'", "v @@ '!a1'", "v @@ 'a2 | !b1'", "v @@ 'a3 <-> b3'"]),
    ("text", "'Straße ' || g * 37 || '-Ab_' || g % 4", "gin (v gin_trgm_ops)",
        &["v LIKE '%370%'", "v ILIKE 'sTra%e 11_-a%'", r"v LIKE '%b\_1'", "v LIKE '%7%'", "v % 'straße 370'", "'370 ab' <% v"]),
    ("ltree", "subpath(('a.b' || g % 12 || '.c' || g % 5)::ltree, 0, g % 5)", "gist (v)",
        &["v <@ 'a.b1'", "v @> 'a.b2.c3'", "v ~ 'a.b1*.*'", "v ~ '*.c3'", "v ~ 'a.!b1'", "v <@ ''"]),
    ("int4range", "int4range(nullif(g * 9 % 300, 90) - 40, nullif(g * 9 % 300 + g % 20, 50) - 40)", "gist (v)",
        &["v && '[-3,17)'", "v @> 32", "v @> '[15,17)'", "v <@ '(,60)'", "v = 'empty'", "v @> 'empty'", "v && '{[1,3),[255,)}'::int4multirange"]),
    ("numrange", "numrange(g / 8.0 - 5, g / 7.0 - 4, '(]')", "gist (v)", &["v @> 0.0", "v && '[-3,-3]'", "v <@ '[1.25,10]'"]),
];

const JSON: &str = "CASE g % 4 WHEN 0 THEN to_jsonb('s' || g % 3) WHEN 1 THEN jsonb_build_array('s' || g % 3, ARRAY[g]) \
                    ELSE jsonb_build_object('k' || g % 3, g % 5, 'o', jsonb_build_object('l', ARRAY[g % 7, 9])) END";

#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_the_rows_of_a_full_scan() {
    let engine = engine().await;
    let mut c = connect(&engine);
    for extension in ["btree_gin", "hstore", "ltree", "pg_trgm"] {
        c.check(&format!("CREATE EXTENSION {extension}"), "CREATE EXTENSION")
            .await;
    }
    for (ty, value, index, conditions) in CASES {
        let insert =
            |numbers| format!("INSERT INTO t SELECT g, {value} FROM generate_series({numbers}) g");
        for statement in [
            format!("DROP TABLE IF EXISTS t; CREATE TABLE t (g int PRIMARY KEY, v {ty})"),
            insert("1, 60"),
            format!("CREATE INDEX ON t USING {index}"),
            insert("61, 120"),
            "UPDATE t SET g = g + 200 WHERE g % 11 = 0; UPDATE t SET v = NULL WHERE g % 13 = 0"
                .into(),
            format!("UPDATE t SET v = {value} WHERE g % 2 = 0; DELETE FROM t WHERE g % 17 = 0"),
        ] {
            c.try_sql(&statement, "").await.unwrap();
        }
        for condition in *conditions {
            let search = format!("SELECT g FROM t WHERE {condition} ORDER BY g + 0");
            let plan = c.sql(&format!("EXPLAIN {search}")).await;
            assert!(plan.contains("Inverted Index Scan"), "{condition}: {plan}");
            let scanned = c
                .sql(&format!(
                    "SELECT g FROM t WHERE coalesce({condition}, false) ORDER BY g"
                ))
                .await;
            assert!(scanned.lines().count() > 1, "{condition}: {scanned}");
            c.check(&search, &scanned).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_term_beyond_the_first_entry_limit_loses_no_row() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql(
        "CREATE TABLE t AS SELECT ARRAY[-1, g % 2 - 3, g % 100] v FROM generate_series(1, 2200) g",
    )
    .await;
    c.check("CREATE INDEX ON t USING gin (v)", "CREATE INDEX")
        .await;
    for (condition, rows) in [
        ("@> '{-1,-2}'", 1100),
        ("@> '{-1,7}'", 22),
        ("&& '{-3,7}'", 1122),
    ] {
        c.check(
            &format!("SELECT count(*) FROM t WHERE v {condition}"),
            &format!("{rows}\nSELECT 1"),
        )
        .await;
    }
}
