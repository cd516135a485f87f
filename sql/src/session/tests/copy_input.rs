//! COPY of files as people save them, and its progress.

use super::{Client, connect, engine};
use crate::engine::SessionStart;
use crate::result::Outcome;

/// Loads `data` byte by byte into the emptied table. Returns its rows, or the error.
async fn load(c: &mut Client, options: &str, data: &[u8]) -> String {
    c.try_sql("DELETE FROM t", "").await.unwrap();
    let parsed =
        c.0.split(&format!("COPY t FROM STDIN ({options})"))
            .unwrap();
    let Outcome::CopyIn(mut sink) = c.0.run(&parsed[0], true).await.unwrap() else {
        panic!("COPY does not read");
    };
    let loaded = async move {
        for byte in data.chunks(1) {
            sink.data(byte).await?;
        }
        sink.done().await
    };
    if let Err(error) = loaded.await {
        c.0.fail();
        return super::error_line(&error);
    }
    c.0.finish().await.unwrap();
    c.sql("SELECT string_agg(id || '=' || name, ' ' ORDER BY id) FROM t")
        .await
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
        client: Some(([127, 0, 0, 1], 1).into()),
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
