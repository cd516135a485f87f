//! The checks of a salvaged store. A span of keys is set back to an earlier moment, as a replica that is behind.

use std::collections::BTreeMap;

use pontoon_kv::{Key, ScanOptions, Span, Timestamp, Txn, TxnOptions, Value, keys};

use super::*;
use crate::session::SalvageCommands;

async fn read(txn: &Txn, span: &Span) -> BTreeMap<Key, Value> {
    let (mut scan, mut found) = (
        txn.scan(span.clone(), ScanOptions::default()),
        BTreeMap::new(),
    );
    while let Some(batch) = scan.next_batch().await.unwrap() {
        let copy = |(key, value)| (Key::copy_from_slice(key), Value::copy_from_slice(value));
        found.extend(batch.iter().map(copy));
    }
    found
}

async fn set_back(db: &Db, span: Span, to: Timestamp) {
    let old = read(&db.fragment_reader(to, false), &span).await;
    let txn = db.begin(TxnOptions::default()).await.unwrap();
    for key in read(&txn, &span).await.into_keys() {
        txn.delete(key).unwrap();
    }
    for (key, value) in old {
        txn.put(key, value).unwrap();
    }
    txn.commit().await.unwrap();
}

/// The keys of the rows of a table.
async fn rows_span(engine: &Engine, name: &str) -> Span {
    let catalogs = crate::session::operator::all_catalogs(engine)
        .await
        .unwrap();
    let mut tables = catalogs.iter().flat_map(|catalog| catalog.tables.values());
    keys::index_span(tables.find(|table| table.name == name).unwrap().storage, 1)
}

async fn run(client: &mut Client, sql: &str) {
    client.try_sql(sql, "").await.unwrap();
}

/// The findings, each marked with `!` if it has a remedy, and the remedies' statements.
async fn check(engine: &Arc<Engine>) -> (Vec<String>, Vec<String>) {
    let findings = engine.check_salvaged(true).await.unwrap().findings;
    let texts = findings.iter().map(|finding| {
        let mark = if finding.remedy.is_some() { "!" } else { "" };
        mark.to_owned() + finding.text.trim_start_matches("postgres.public.")
    });
    let remedies = findings
        .iter()
        .filter_map(|finding| finding.remedy.as_ref());
    let statements = remedies.filter_map(|remedy| Some(remedy.split_once("then: ")?.1.to_owned()));
    (texts.collect(), statements.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_are_behind_get_new_indexes_and_invalid_constraints() {
    let engine = engine().await;
    let mut client = connect(&engine);
    let tables =
        "CREATE TABLE p (id int PRIMARY KEY, n int, r int4range); CREATE INDEX by_n ON p (n);
        CREATE TABLE c (p int REFERENCES p);
        INSERT INTO p VALUES (1, 5, '[1,3)'), (2, 5, '[2,4)'), (3, -1, NULL), (4, NULL, NULL)";
    run(&mut client, tables).await;
    let earlier = engine.db.now().await.unwrap();
    let later =
        "UPDATE p SET n = id, r = NULL; INSERT INTO p VALUES (9, 9); INSERT INTO c VALUES (9);
        ALTER TABLE p ADD CONSTRAINT one UNIQUE (n), ADD CONSTRAINT positive CHECK (n > 0),
        ADD CONSTRAINT apart EXCLUDE USING gist (r WITH &&), ALTER n SET NOT NULL";
    run(&mut client, later).await;
    assert_eq!(check(&engine).await.0, [""; 0]);
    set_back(&engine.db, rows_span(&engine, "p").await, earlier).await;

    let (findings, remedies) = check(&engine).await;
    let expected = [
        "!p: column n has NULLs",
        "p: index by_n differed from the rows, and is rebuilt",
        "!p: index one is invalid: could not create unique index \"one\": Key (n)=(5) is duplicated",
        "!p: index apart is invalid",
        "!p: constraint positive is NOT VALID",
        "!c: constraint c_p_fkey is NOT VALID",
    ];
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
    for (finding, expected) in findings.iter().zip(expected) {
        assert!(finding.starts_with(expected), "{findings:#?}");
    }
    let found = "SET enable_seqscan = off; SELECT id FROM p WHERE n = 5 ORDER BY id";
    client.check(found, "SET\n1\n2\nSELECT 2").await;
    run(&mut client, "UPDATE p SET n = id, r = NULL; DELETE FROM c").await;
    assert_eq!(remedies.len(), 5);
    for remedy in remedies {
        run(&mut client, &remedy).await;
    }
    assert_eq!(check(&engine).await.0, [""; 0]);
    assert!(
        client
            .sql("INSERT INTO p VALUES (7, 1)")
            .await
            .starts_with("23505")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_that_is_behind_reuses_no_id_and_reads_its_tables() {
    let engine = engine().await;
    let mut client = connect(&engine);
    let table = "CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (1), (2)";
    run(&mut client, table).await;
    let earlier = engine.db.now().await.unwrap();
    for sql in [
        "INSERT INTO t (n) SELECT 0 FROM generate_series(3, 100); UPDATE t SET n = 7 WHERE id = 1",
        "CREATE INDEX ON t (n); ALTER TABLE t ADD note text",
        "UPDATE t SET n = 8 WHERE id = 1; INSERT INTO t (n) VALUES (0)",
        "UPDATE t SET n = 9 WHERE id = 1",
        "DO $$ BEGIN FOR n IN 1..70 LOOP EXECUTE 'CREATE SCHEMA s' || n; END LOOP; END $$",
        "CREATE TABLE unknown WITH (replicas = 1) AS SELECT 1 AS n",
    ] {
        run(&mut client, sql).await;
    }
    let (db, unknown) = (engine.db.clone(), rows_span(&engine, "unknown").await);
    drop((client, engine));
    set_back(&db, Span::prefix(keys::SEQUENCE_POSITION), earlier).await;
    set_back(&db, Span::prefix(&keys::catalog_prefix()), earlier).await;

    let engine = open_engine(db.clone(), EngineConfig::default())
        .await
        .unwrap();
    let (findings, _) = check(&engine).await;
    let expected = [
        "!t: the definition of an index is lost",
        "its definition is lost",
        "1 have their earlier values, and 1 are removed",
        "t: sequence t_id_seq now continues after 100",
    ];
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
    for (finding, expected) in findings.iter().zip(expected) {
        assert!(finding.contains(expected), "{findings:#?}");
    }
    let mut client = connect(&engine);
    let changes =
        "CREATE TABLE new (n int); CREATE INDEX ON t (id, n); INSERT INTO t (n) VALUES (0)";
    run(&mut client, changes).await;
    assert!(rows_span(&engine, "new").await.start > unknown.start);
    let summary = "SELECT count(*), max(id), sum(n) FROM t";
    client.check(summary, "101|101|9\nSELECT 1").await;
    assert_eq!(check(&engine).await.0.len(), 1, "only the unknown table");
    let txn = engine.begin_reading().await.unwrap();
    assert!(read(&txn, &keys::placement_rule_span()).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_outside_a_domain_or_a_partition_are_reported() {
    let engine = engine().await;
    let mut client = connect(&engine);
    run(
        &mut client,
        "CREATE DOMAIN d int; CREATE TABLE t (id int, n d); INSERT INTO t VALUES (1, 1), (20, -1)",
    )
    .await;
    let earlier = engine.db.now().await.unwrap();
    let later = "DELETE FROM t WHERE id = 20; ALTER DOMAIN d ADD CHECK (VALUE > 0);
        CREATE TABLE p (LIKE t) PARTITION BY RANGE (id); ALTER TABLE p ATTACH PARTITION t FOR VALUES FROM (0) TO (10)";
    run(&mut client, later).await;
    assert_eq!(check(&engine).await.0, [""; 0]);
    set_back(&engine.db, rows_span(&engine, "t").await, earlier).await;
    let (findings, _) = check(&engine).await;
    assert_eq!(findings.len(), 2, "{findings:#?}");
    assert!(findings[0].starts_with("!t: column n: value for domain d violates"));
    assert!(findings[1].starts_with("!t: a row is outside the bound"));
}
