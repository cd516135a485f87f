//! Backups and restores with small files and short intervals, so that few rows take many files, parts and
//! transactions.

use std::path::Path;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::session::OperatorCommands;

async fn node() -> (Arc<Engine>, Client) {
    let engine = engine().await;
    let client = connect(&engine);
    (engine, client)
}

/// The rows of `t` by a scan and through each index, and the position of its sequence.
const STATE: &str =
    "SET enable_seqscan = off; SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM t;
    SELECT count(*), sum(id) FROM t WHERE n > 3; RESET ALL; SELECT count(*), sum(n) FROM log";

fn random_change(random: &mut SmallRng, step: usize) -> String {
    let n = random.random_range(0..10);
    match random.random_range(0..14) {
        0..4 => "INSERT INTO t (n, s) SELECT g % 10, repeat('x', g) FROM generate_series(1, 60) g"
            .to_owned(),
        4..6 => format!(
            "UPDATE t SET n = (n + 3) % 10 WHERE id % 10 = {n}; INSERT INTO log VALUES ({n})"
        ),
        6 => format!("DELETE FROM t WHERE n = {n}"),
        7 => format!("ALTER TABLE t ADD c{step} text DEFAULT 'd{step}'"),
        8 => format!(
            "ALTER TABLE t ALTER n TYPE {}",
            ["int2", "int8", "numeric(5, 2)"][step % 3]
        ),
        9 => format!("CREATE INDEX CONCURRENTLY ON t (n) WHERE n > {n}"),
        10 => "TRUNCATE log".to_owned(),
        11 => "DROP TABLE log; COMMIT; UNDROP TABLE log".to_owned(),
        12 => "BEGIN; DELETE FROM t; ROLLBACK".to_owned(),
        _ => "UPDATE t SET id = -id WHERE id % 7 = 0".to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_moment_of_a_chain_is_restored_exactly() {
    let folder = tempfile::tempdir().unwrap();
    let (url, mut random) = (folder.path().display(), SmallRng::seed_from_u64(1));
    let (engine, mut admin) = node().await;
    admin.first_row("CREATE DATABASE app").await;
    let mut app = connect_to(&engine, "app");
    app.first_row("CREATE TABLE t (id serial PRIMARY KEY, n int, s text); CREATE INDEX ON t (n); CREATE TABLE log (n int)").await;
    let mut moments = Vec::new();
    for step in 0..40 {
        app.first_row(&random_change(&mut random, step)).await;
        // A full backup holds one moment, so the changes before it need an incremental one.
        if step > 3 && (step % 4 == 3 || step % 15 == 3) {
            let outcome = app
                .first_row(&format!("BACKUP TO '{url}' WITH (incremental)"))
                .await;
            assert!(outcome.contains("changes in"), "{outcome}");
        }
        if step % 15 == 3 {
            app.first_row(&format!("BACKUP TO '{url}'")).await;
        }
        if step > 3 && step % 3 == 0 {
            moments.push((
                app.first_row("SELECT pg_export_snapshot()").await,
                app.sql(STATE).await,
            ));
        }
    }
    app.first_row(&format!("BACKUP TO '{url}' WITH (incremental)"))
        .await;
    let (other, mut admin) = node().await;
    for (number, (moment, state)) in moments.iter().enumerate() {
        admin
            .first_row(&format!(
                "RESTORE DATABASE app AS d{number} FROM '{url}' AT '{moment}'"
            ))
            .await;
        let mut copy = connect_to(&other, &format!("d{number}"));
        assert_eq!(copy.sql(STATE).await, *state, "at moment {number}");
        // Counters, hidden row ids and OIDs continue above those of the backup.
        copy.first_row(
            "INSERT INTO t (n) VALUES (1); INSERT INTO log VALUES (1); CREATE TABLE later ()",
        )
        .await;
        let is_newest =
            "SELECT max(oid) = 'later'::regclass FROM pg_class WHERE relnamespace = 2200";
        assert_eq!(copy.first_row(is_newest).await, "t");
    }
    // The rows of a restored database are older than its descriptors.
    admin.first_row(&format!("BACKUP TO '{url}/second'")).await;
    admin
        .first_row(&format!("RESTORE DATABASE app FROM '{url}'"))
        .await;
    admin
        .first_row(&format!("BACKUP TO '{url}/second' WITH (incremental)"))
        .await;
    admin
        .first_row(&format!(
            "RESTORE DATABASE app AS again FROM '{url}/second'"
        ))
        .await;
    assert_eq!(
        connect_to(&other, "again").sql(STATE).await,
        app.sql(STATE).await
    );
}

fn manifests(folder: &Path) -> usize {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let is_manifest = |name: &str| name.starts_with("manifest.") && name.ends_with(".json");
    entries
        .map(|own| {
            manifests(&own.path()) + usize::from(is_manifest(&own.file_name().to_string_lossy()))
        })
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_records_verifies_and_expires() {
    let folder = tempfile::tempdir().unwrap();
    let (url, (engine, mut c)) = (folder.path().display(), node().await);
    c.first_row("CREATE TABLE t (id int PRIMARY KEY)").await;
    let schedule = format!("SCHEDULE BACKUP TO '{url}' WITH (full_every = '1 s', keep = '1 s')");
    let job = c.first_row(&schedule).await;
    assert_eq!(
        c.first_row(&schedule).await,
        job,
        "a second statement names the same job"
    );
    let (mut first_full, mut rows) = (None, 0);
    loop {
        rows += 1;
        c.first_row(&format!("INSERT INTO t VALUES ({rows})")).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        // A manifest may expire while it is listed.
        let Ok(listed) = pontoon_backup::list_backups(&url.to_string(), None).await else {
            continue;
        };
        let oldest = listed.first().map(|own| own.from.clone());
        first_full = first_full.or(oldest.clone());
        if oldest > first_full {
            break;
        }
        assert!(rows < 2_400, "no backup has expired");
    }
    let written_ms = engine.db.now().await.unwrap().millis();
    c.first_row(&format!("SCHEDULE BACKUP TO '{url}'")).await;
    while engine.backup_status().restorable_until_ms <= Some(written_ms) {
        c.first_row("UPDATE t SET id = id WHERE id = 1").await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(engine.backup_status().verified_at_ms.is_some());
    let id = job.split('|').next().unwrap();
    c.first_row(&format!("CANCEL JOB {id}")).await;
    c.await_row("SELECT state FROM pontoon_internal.jobs", "cancelled")
        .await;
    assert!(manifests(folder.path()) > 0);
    c.first_row(&format!("RESTORE TABLE t AS copy FROM '{url}'"))
        .await;
    assert_eq!(
        c.first_row("SELECT count(*) FROM copy").await,
        rows.to_string()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_job_continues_and_a_cancelled_one_leaves_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let (url, (engine, mut c)) = (folder.path().display(), node().await);
    c.first_row("CREATE TABLE t AS SELECT g AS id, md5(g::text) FROM generate_series(1, 600) g; CREATE INDEX ON t (md5); CREATE ROLE other").await;
    let keys = async || {
        let txn = engine.begin_reading().await.unwrap();
        let span = pontoon_kv::Span::prefix(&[pontoon_kv::keys::TABLE]);
        let (mut scan, mut count) = (txn.scan(span, pontoon_kv::ScanOptions::default()), 0);
        while let Some(batch) = scan.next_batch().await.unwrap() {
            count += batch.len();
        }
        count
    };
    let state = |id: &str| format!("SELECT state FROM pontoon_internal.jobs WHERE job_id = {id}");
    let backup = c
        .first_row(&format!("BACKUP TO '{url}' WITH (detached, rate = '1')"))
        .await;
    let backup = backup.split('|').next().unwrap();
    c.first_row("GRANT pg_read_all_data TO other; SET ROLE other")
        .await;
    let shown = "SELECT count(*) FROM pontoon_internal.jobs";
    assert_eq!(c.first_row(shown).await, "0");
    let refusal = format!("42501 must be owner of job {backup}");
    c.check(&format!("CANCEL JOB {backup}"), &refusal).await;
    c.first_row("RESET ROLE").await;
    // At this rate each claim writes one file.
    while c.first_row(&state(backup)).await != "succeeded" {
        c.sql(&format!("PAUSE JOB {backup}")).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        c.sql(&format!("RESUME JOB {backup}")).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(
        c.sql(&format!("PAUSE JOB {backup}"))
            .await
            .contains("55000")
    );

    let before = keys().await;
    let restore = format!("RESTORE DATABASE postgres AS copy FROM '{url}'");
    let slow = c
        .first_row(&format!("{restore} WITH (detached, rate = '1')"))
        .await;
    let slow = slow.split('|').next().unwrap();
    while keys().await == before {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    c.first_row(&format!("CANCEL JOB {slow}")).await;
    c.await_row(&state(slow), "cancelled").await;
    while keys().await != before {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    c.first_row(&restore).await;
    let all = "SELECT count(*), count(DISTINCT id) FROM t WHERE md5 > ''";
    assert_eq!(connect_to(&engine, "copy").first_row(all).await, "600|600");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_series_of_a_restored_cluster_expires_unless_its_cluster_goes_on() {
    for is_abandoned in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let (url, (_old, mut old)) = (folder.path().display().to_string(), node().await);
        old.first_row("CREATE TABLE t AS SELECT 1 AS id").await;
        for _ in 0..3 {
            old.first_row(&format!("BACKUP TO '{url}'")).await;
        }
        let listed = pontoon_backup::list_backups(&url, None).await.unwrap();
        let series = folder.path().join(&listed[0].series);
        // All clusters in memory have the same id.
        let directory = tempfile::tempdir().unwrap();
        let db = Db::open(directory.path(), DbConfig::default())
            .await
            .unwrap();
        let engine = open_engine(db, EngineConfig::default()).await.unwrap();
        engine.start_jobs();
        let mut new = connect(&engine);
        new.first_row(&format!("RESTORE FROM '{url}'")).await;
        if !is_abandoned {
            old.first_row(&format!("BACKUP TO '{url}' WITH (incremental)"))
                .await;
        }
        let schedule =
            format!("SCHEDULE BACKUP TO '{url}' WITH (full_every = '1 s', keep = '1 s')");
        new.first_row(&schedule).await;
        // Each expiry of the new series is followed by one of the old.
        let mut oldest = std::collections::BTreeSet::new();
        while oldest.len() < 4 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let all = pontoon_backup::list_backups(&url, None)
                .await
                .unwrap_or_default();
            oldest.extend(
                all.into_iter()
                    .find(|own| own.series != listed[0].series)
                    .map(|own| own.from),
            );
        }
        assert_eq!(manifests(&series), if is_abandoned { 1 } else { 3 });
    }
}
