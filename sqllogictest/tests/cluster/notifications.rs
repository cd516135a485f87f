//! LISTEN and NOTIFY across nodes: order, conflicts and failures.

use std::thread;

use pontoon_sqllogictest::wire::{Client, message};

use super::Cluster;

/// The payload of a notification, from its message.
fn payload(body: &[u8]) -> String {
    String::from_utf8(body[4..].split(|byte| *byte == 0).nth(1).unwrap().to_vec()).unwrap()
}

/// The payloads that an idle session receives before `end`.
fn heard(listener: &mut Client) -> Vec<String> {
    let all = std::iter::repeat_with(|| listener.next_frame().unwrap());
    all.map(|frame| payload(&frame.body))
        .take_while(|payload| payload != "end")
        .collect()
}

/// The payloads that arrive with the response to a query.
fn heard_during(client: &mut Client, sql: &str) -> Vec<String> {
    client
        .send(&message(b'Q', format!("{sql}\0").as_bytes()))
        .unwrap();
    let frames = std::iter::repeat_with(|| client.next_frame().unwrap())
        .take_while(|frame| frame.kind != b'Z');
    frames
        .filter(|frame| frame.kind == b'A')
        .map(|frame| payload(&frame.body))
        .collect()
}

#[test]
fn a_session_hears_what_its_transaction_commits() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for (sql, expected) in [
        ("NOTIFY a, 'early'", ""),
        (
            "NOTIFY a, '1'; LISTEN a; NOTIFY b, 'other'; SELECT pg_notify('a', '2'); NOTIFY a, '1'",
            "1 2",
        ),
        (
            "BEGIN; NOTIFY a, '3'; SAVEPOINT s; NOTIFY a, '4'; UNLISTEN a; ROLLBACK TO s; NOTIFY a, '4'",
            "",
        ),
        ("COMMIT", "3 4"),
        (
            "BEGIN; NOTIFY a, 'undone'; LISTEN b; ROLLBACK; NOTIFY b, 'other'",
            "",
        ),
        ("NOTIFY a, 'failed'; SELECT 1 / 0", ""),
        (
            "BEGIN READ ONLY; SELECT pg_notify(c, c) FROM pg_listening_channels() c; COMMIT",
            "a",
        ),
        ("UNLISTEN a; NOTIFY a, 'late'", ""),
        ("LISTEN a", ""),
        ("DISCARD ALL", ""),
        ("NOTIFY a, 'discarded'", ""),
    ] {
        assert_eq!(heard_during(&mut client, sql).join(" "), expected, "{sql}");
    }
}

#[test]
fn a_listener_that_falls_behind_is_ended_and_delays_no_sender() {
    let cluster = Cluster::start(1);
    let (mut slow, mut sender) = (cluster.client(0), cluster.client(0));
    slow.query_all("LISTEN a; COMMIT; BEGIN").unwrap();
    let send = |count| {
        format!(
            "SELECT count(pg_notify('a', n || repeat('x', 7000))) FROM generate_series(1, {count}) n"
        )
    };
    assert_eq!(
        sender.query(&send(10_000)).unwrap_err().code(),
        Some("54000")
    );
    for _ in 0..4 {
        sender.query(&send(5_000)).unwrap();
    }
    let frame = slow.next_frame().unwrap();
    assert!(String::from_utf8_lossy(&frame.body).contains("missed notifications"));
}

#[test]
fn all_nodes_hear_each_commit_once_and_in_order_while_the_coordinator_dies() {
    const ROUNDS: usize = 40;
    let mut cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut admin = cluster.client(1);
    admin
        .query_all("CREATE TABLE c (id int PRIMARY KEY, n int); INSERT INTO c VALUES (1, 0)")
        .unwrap();
    let mut listeners = [1, 2].map(|node| cluster.client(node));
    listeners
        .iter_mut()
        .for_each(|listener| drop(listener.query("LISTEN c").unwrap()));
    let senders = [
        (1, "SERIALIZABLE"),
        (2, "SERIALIZABLE"),
        (2, "READ COMMITTED"),
    ];
    let senders = senders.map(|(node, level)| (cluster.client(node), level));
    thread::scope(|scope| {
        for (mut sender, level) in senders {
            // The payload changes in a replay, though the results do not.
            let sql = format!(
                "BEGIN ISOLATION LEVEL {level}; NOTIFY c, 'first'; SELECT count(*) FROM c;
                 UPDATE c SET n = n + 1; SELECT pg_notify('c', n::text) FROM c; COMMIT"
            );
            scope.spawn(move || {
                for _ in 0..ROUNDS {
                    // After an unknown outcome the counter tells whether it has committed.
                    if sender.query_all(&sql).is_err() {
                        sender.query("ROLLBACK").unwrap();
                    }
                }
            });
        }
        while admin.scalar("SELECT n < 10 FROM c").unwrap().unwrap() == "t" {}
        cluster.nodes[0].kill9().unwrap();
    });
    let commits: usize = admin
        .scalar("SELECT n FROM c")
        .unwrap()
        .unwrap()
        .parse()
        .unwrap();
    assert!(commits > ROUNDS, "{commits}");
    admin.query("NOTIFY c, 'end'").unwrap();
    let expected = Vec::from_iter((1..=commits).flat_map(|n| ["first".to_owned(), n.to_string()]));
    for listener in &mut listeners {
        assert_eq!(heard(listener), expected);
    }
}
