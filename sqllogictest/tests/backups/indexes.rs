//! Restored indexes answer as the original ones, and one that cannot be built stops no restore.

use pontoon_sqllogictest::server::PontoonNode;

use crate::{answer, connect, text};

#[test]
fn an_index_is_built_without_reading_an_unfinished_one() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    // The functions read through an index of each wave, and the larger table is built first.
    text(
        &mut client,
        "CREATE FUNCTION padded(z text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN z || '.'; END $$;
         CREATE TABLE zips (zip text UNIQUE, region int); CREATE INDEX ON zips (lower(zip)); CREATE INDEX ON zips (padded(zip));
         INSERT INTO zips SELECT g, g % 10 FROM generate_series(1, 40) g;
         CREATE TABLE people (zip text); INSERT INTO people SELECT g % 40 + 1 FROM generate_series(1, 80) g",
    );
    let mut counts = "SET enable_seqscan = off; SELECT true".to_owned();
    for (number, condition) in ["zip = z", "lower(zip) = z", "public.padded(zip) = z || '.'"]
        .iter()
        .enumerate()
    {
        text(
            &mut client,
            &format!(
                "CREATE FUNCTION region{number}(z text) RETURNS int IMMUTABLE LANGUAGE sql
                 AS $$ SELECT region FROM public.zips WHERE {condition} $$; CREATE INDEX ON people (region{number}(zip))"
            ),
        );
        counts = format!("{counts}, (SELECT count(*) FROM people WHERE region{number}(zip) = 5)");
    }
    text(&mut client, &format!("BACKUP TO '{url}'"));
    let outcome = text(
        &mut client,
        &format!("RESTORE DATABASE postgres AS copy FROM '{url}'"),
    );
    assert!(!outcome.contains("invalid"), "{outcome}");
    assert_eq!(text(&mut connect(&node, "copy"), &counts), "t|8|8|8");
}

#[test]
fn an_index_or_a_check_that_the_rows_fail_stops_no_restore() {
    let (node, folder) = (
        PontoonNode::start_fresh().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (url, mut client) = (folder.path().to_str().unwrap(), connect(&node, "postgres"));
    let inner = |body: &str| {
        format!(
            "CREATE OR REPLACE FUNCTION inner_f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN {body}; END $$"
        )
    };
    text(&mut client, &inner("n"));
    text(
        &mut client,
        "CREATE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN public.inner_f(n); END $$;
         CREATE TABLE t (id int PRIMARY KEY, n int CHECK (f(n) >= 0)); INSERT INTO t SELECT g, g FROM generate_series(0, 99) g;
         CREATE INDEX bad ON t (f(n)); CREATE UNIQUE INDEX good ON t (n); COMMENT ON INDEX bad IS 'of f'",
    );
    text(&mut client, &inner("100 / n"));
    text(&mut client, &format!("BACKUP TO '{url}'"));

    let outcome = text(
        &mut client,
        &format!("RESTORE DATABASE postgres AS copy FROM '{url}'"),
    );
    assert!(outcome.ends_with("invalid indexes: 1"), "{outcome}");
    let mut copy = connect(&node, "copy");
    let invalid = "SELECT indexrelid::regclass FROM pg_index WHERE NOT indisvalid";
    assert_eq!(text(&mut copy, invalid), "bad");
    let duplicate = answer(&mut copy, "INSERT INTO t VALUES (100, 5)").unwrap_err();
    assert!(duplicate.contains("23505"), "{duplicate}");
    text(&mut copy, &inner("n"));
    let count = "SET enable_seqscan = off; SELECT count(*) FROM t WHERE f(n) < 10";
    assert_eq!(text(&mut copy, count), "10");
    text(&mut copy, "REINDEX INDEX bad");
    assert_eq!([invalid, count].map(|sql| text(&mut copy, sql)), ["", "10"]);

    let outcome = text(&mut client, &format!("RESTORE TABLE t AS u FROM '{url}'"));
    assert!(
        outcome.ends_with("failed indexes and checks: 2"),
        "{outcome}"
    );
    let state = "SELECT count(*), (SELECT count(*) FROM pg_index WHERE indrelid = 'u'::regclass),
        (SELECT convalidated FROM pg_constraint WHERE conrelid = 'u'::regclass AND contype = 'c') FROM u";
    assert_eq!(text(&mut client, state), "100|2|f");
}

#[test]
fn a_function_that_fakes_an_outage_or_never_returns_stops_no_restore() {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = connect(&node, "postgres");
    let inner = |body: &str| {
        format!(
            "CREATE OR REPLACE FUNCTION inner_f() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN {body}; END $$"
        )
    };
    text(&mut client, &inner("RETURN 1"));
    text(
        &mut client,
        "CREATE FUNCTION f(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN public.inner_f(); END $$;
         CREATE TABLE t AS SELECT 1 AS n; CREATE INDEX ON t (f(n)); CREATE INDEX ON t (abs(n))",
    );
    for (name, body, options) in [
        ("io", "RAISE SQLSTATE '58030'", ""),
        ("conflict", "RAISE SQLSTATE '40001'", ""),
        ("endless", "LOOP END LOOP", "WITH (skip_function_indexes)"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let url = folder.path().display();
        text(&mut client, &inner(body));
        text(&mut client, &format!("BACKUP DATABASE postgres TO '{url}'"));
        let restore = format!("RESTORE DATABASE postgres AS {name} FROM '{url}' {options}");
        let outcome = text(&mut client, &restore);
        assert!(outcome.ends_with("invalid indexes: 1"), "{outcome}");
        assert_eq!(text(&mut connect(&node, name), "SELECT n FROM t"), "1");
    }
}
