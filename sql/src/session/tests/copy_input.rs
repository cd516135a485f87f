//! COPY of files as people save them, and its progress.

use std::slice::Chunks;

use pontoon_engine::SessionStart;
use pontoon_plan::result::Outcome;

use super::{Client, connect, engine};
use crate::session::SessionSource;

/// Loads `data` byte by byte into the emptied table. Returns its rows, or the error.
async fn load(c: &mut Client, options: &str, data: &[u8]) -> String {
    if let Err(error) = copy(c, options, data.chunks(1)).await {
        return error;
    }
    c.sql("SELECT string_agg(id || '=' || name, ' ' ORDER BY id) FROM t")
        .await
}

async fn copy(c: &mut Client, options: &str, chunks: Chunks<'_, u8>) -> Result<(), String> {
    c.try_sql("DELETE FROM t", "").await.unwrap();
    let parsed =
        c.0.split(&format!("COPY t FROM STDIN ({options})"))
            .unwrap();
    let Outcome::CopyIn(mut sink) = c.0.run(&parsed[0], true).await.unwrap() else {
        panic!("COPY does not read");
    };
    let loaded = async move {
        for chunk in chunks {
            sink.data(chunk).await?;
        }
        sink.done().await
    };
    if let Err(error) = loaded.await {
        c.0.fail();
        return Err(super::error_line(&error));
    }
    c.0.finish().await.unwrap();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_encodings_and_line_ends_give_the_rows_of_a_clean_file() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql("CREATE TABLE t (id int, name text)").await;
    let cases: [(&str, &[u8], &str); 9] = [
        ("FORMAT csv", b"\xef\xbb\xbf1,a\r\n2,b\n", "1=a 2=b"),
        (
            "FORMAT csv, HEADER MATCH",
            b"\xef\xbb\xbf\"id\",name\r1,a\r2,\"b\rc\"\r",
            "1=a 2=b\rc",
        ),
        (
            "FORMAT text",
            b"1\ta\r2\tb\r\n3\tc\n4\td",
            "1=a 2=b 3=c 4=d",
        ),
        ("FORMAT text", b"1\ta\r\n", "1=a"),
        ("FORMAT text", b"1\ta\r\n\\.\r\n", "1=a"),
        ("ENCODING 'latin1'", b"1\t\xe4\x80\n", "1=\u{e4}\u{80}"),
        (
            "ENCODING 'Windows-1252'",
            b"1\t\xe4\x80\n",
            "1=\u{e4}\u{20ac}",
        ),
        ("ENCODING 'WIN1251'", b"1\t\xe4\n", "1=\u{434}"),
        // The second byte of the character is that of a backslash.
        ("ENCODING 'SJIS'", b"1\t\x95\x5c\n2\tb\n", "1=\u{8868} 2=b"),
    ];
    for (options, data, expected) in cases {
        assert_eq!(
            load(&mut c, options, data).await,
            format!("{expected}\nSELECT 1"),
            "{options} {data:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_names_the_line_and_the_cause() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql("CREATE TABLE t (id int, name text)").await;
    let cases: [(&str, &[u8], [&str; 3]); 9] = [
        (
            "FORMAT csv",
            b"1,a\n2,\xe4\n3,c\n",
            ["22021", "ENCODING 'WIN1252'", "line 2"],
        ),
        (
            "FORMAT csv",
            b"\xff\xfe1\0,\0a\0",
            ["22021", "UTF-16", "line 1"],
        ),
        ("FORMAT csv", b"1;a\n", ["22P04", "DELIMITER ';'", "line 1"]),
        (
            "FORMAT csv",
            b"ID,Name\n1,a\n",
            ["22P02", "HEADER", "line 1"],
        ),
        ("FORMAT csv", b"1,a\n\n", ["22P04", "is empty", "line 2"]),
        (
            "FORMAT csv",
            b"1,a\n2,b\rc\n",
            ["22P04", "carriage return", "line 2"],
        ),
        (
            "FORMAT text",
            b"\xef\xbb\xbf1\ta\n",
            ["22P02", "byte-order mark", "line 1"],
        ),
        (
            "ENCODING 'WIN1252'",
            b"1\ta\n2\t\x81\n",
            ["22P05", "0x81", "line 2"],
        ),
        (
            "ENCODING 'SJIS'",
            b"1\ta\n2\t\x95",
            ["22021", "SJIS", "line 2"],
        ),
    ];
    for (options, data, parts) in cases {
        let error = load(&mut c, options, data).await;
        assert!(
            parts.iter().all(|part| error.contains(part)),
            "{parts:?}: {error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn input_that_is_read_ahead_loses_no_row_and_reports_its_first_error() {
    let engine = engine().await;
    let mut c = connect(&engine);
    c.sql("CREATE TABLE t (id int PRIMARY KEY, name text)")
        .await;
    // 7 MB, with some lines replaced.
    let file = |replaced: &[(usize, &str)]| {
        let line = |n: usize| match replaced.iter().find(|(at, _)| *at == n) {
            Some((_, line)) => format!("{line}\n"),
            None => format!("{n}\t{n:0340}\n"),
        };
        (1..=20_000).map(line).collect::<String>().into_bytes()
    };
    for (replaced, expected) in [
        (&[(11_000, "x\ta")][..], ["22P02", "line 11000,"]),
        (&[(8_000, "1\ta"), (9_000, "x\ta")], ["23505", "line 8000"]),
        (&[(20_000, "1\ta")], ["23505", "line 20000"]),
    ] {
        let data = file(replaced);
        let error = copy(&mut c, "FORMAT text", data.chunks(8_191)).await;
        let error = error.unwrap_err();
        assert!(expected.iter().all(|part| error.contains(part)), "{error}");
    }
    let data = file(&[]);
    for chunk_bytes in [8_191, usize::MAX] {
        copy(&mut c, "FORMAT text", data.chunks(chunk_bytes))
            .await
            .unwrap();
        let intact = "SELECT count(*) FROM t WHERE name = lpad(id::text, 340, '0')";
        c.check(intact, "20000\nSELECT 1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_session_sees_the_progress() {
    const PROGRESS: &str = "SELECT pid, relid::regclass, bytes_processed, tuples_processed, tuples_excluded \
                            FROM pg_stat_progress_copy";
    let engine = engine().await;
    let mut watcher = connect(&engine);
    watcher.sql("CREATE TABLE t (id int)").await;
    let start = SessionStart {
        user: "postgres".into(),
        database: "postgres".into(),
        settings: Vec::new(),
        pid: 2,
        endpoints: Some(super::loopback()),
        encryption: None,
    };
    let mut loader = engine.session(start).await.unwrap();
    let parsed = loader.split("COPY t FROM STDIN WHERE id > 1").unwrap();
    let Outcome::CopyIn(mut sink) = loader.run(&parsed[0], true).await.unwrap() else {
        panic!("COPY does not read");
    };
    sink.data(b"1\n2\n3\n4").await.unwrap();
    watcher.check(PROGRESS, "2|t|7|2|1\nSELECT 1").await;
    assert_eq!(sink.done().await.unwrap(), "COPY 3");
    watcher.check(PROGRESS, "SELECT 0").await;
}
