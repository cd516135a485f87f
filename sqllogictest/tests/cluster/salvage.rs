//! `pontoon salvage` on the directories of killed nodes, by the steps of `docs/operating/salvage.md`.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::{Address, Client};

use super::databases::answer;
use super::{Cluster, retry, run, wait_for};

/// Runs the command in `folder`; returns whether it succeeded, and its output.
fn salvage(folder: &Path, arguments: &str) -> (bool, String) {
    let mut command = Command::new(pontoon_binary());
    command.current_dir(folder).stdin(Stdio::null());
    let done = command.arg("salvage").args(arguments.split(' ')).output();
    let done = done.unwrap();
    let output_text = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    println!("pontoon salvage {arguments}\n{output_text}");
    (done.status.success(), output_text)
}

#[track_caller]
fn assert_outcome((succeeded, output_text): (bool, String), succeeds: bool, texts: &[&str]) {
    assert_eq!(succeeded, succeeds, "{output_text}");
    for text in texts {
        assert!(
            output_text.contains(text),
            "{text:?} is not in: {output_text}"
        );
    }
}

/// A hash of the contents and the time of the last change, for each file in a folder.
fn fingerprints(folder: &Path) -> BTreeMap<PathBuf, u64> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(fingerprints(&path));
            continue;
        }
        let (metadata, mut hasher) = (path.metadata().unwrap(), DefaultHasher::new());
        (metadata.len(), metadata.modified().unwrap()).hash(&mut hasher);
        // Most of the larger files is preallocated space.
        if metadata.len() < 1 << 20 {
            fs::read(&path).unwrap().hash(&mut hasher);
        }
        all.insert(path, hasher.finish());
    }
    all
}

/// Starts a node that joins the cluster of `member` with a new token.
fn join(member: &PontoonNode, data_dir: &Path) -> PontoonNode {
    let (host, own) = (member.rpc_address(), member.data_dir().to_str().unwrap());
    let token = run(&["node", "token", "--data-dir", own, "--host", &host]);
    PontoonNode::start_secure(data_dir, &["--join", &host, "--join-token", token.trim()]).unwrap()
}

fn shop(node: &PontoonNode) -> Client {
    let address = Address {
        database: "shop".to_owned(),
        ..node.address()
    };
    retry(|| Client::connect(&address))
}

/// Waits until every range has three voters that are up to date.
fn wait_for_three_replicas(client: &mut Client) {
    let sql = "SELECT (count(*) FILTER (WHERE is_voter AND entries_behind = 0)
        = 3 * (SELECT count(*) FROM pontoon_internal.ranges))::text FROM pontoon_internal.replicas";
    wait_for("true", || answer(client, sql));
}

const SCHEMA: &str = "
    CREATE TABLE customers (id serial PRIMARY KEY, mail text NOT NULL UNIQUE, tags int[]);
    CREATE INDEX ON customers USING gin (tags);
    CREATE INDEX ON customers (upper(mail)) WHERE id > 3;
    CREATE TABLE orders (id serial PRIMARY KEY, customer int REFERENCES customers, total int CHECK (total > 0));
    INSERT INTO customers (mail, tags) SELECT 'c' || n, ARRAY[n, n, 0] FROM generate_series(1, 200) n;
    INSERT INTO orders (customer, total) SELECT n % 200 + 1, n FROM generate_series(1, 1000) n;
    CREATE ROLE clerk LOGIN; GRANT SELECT ON orders TO clerk";

#[test]
fn one_of_three_nodes_founds_a_working_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let (root, path) = (folder.path(), |name: &str| folder.path().join(name));
    let first = PontoonNode::start_secure(&path("n1"), &[]).unwrap();
    let mut old = [join(&first, &path("n2")), join(&first, &path("n3")), first];
    let mut admin = Client::connect(&old[2].address()).unwrap();
    admin.query_all("CREATE DATABASE shop").unwrap();
    let mut client = shop(&old[2]);
    client.query_all(SCHEMA).unwrap();
    wait_for_three_replicas(&mut client);
    retry(|| client.query_all("ALTER TABLE orders SPLIT AT VALUES (1), (500)"));
    retry(|| client.query_all("UPDATE orders SET total = id + 1"));
    // Without n2, a commit needs the log of n3. It need not be applied there.
    old[0].kill9().unwrap();
    for id in [1, 1000] {
        retry(|| client.query_all(&format!("UPDATE orders SET total = 7 WHERE id = {id}")));
    }
    retry(|| client.query_all("COMMENT ON TABLE orders IS 'last'"));
    let summary =
        "SELECT count(*) || ' ' || sum(total) || ' ' || obj_description('orders'::regclass)
        FROM orders JOIN customers c ON c.id = customer";
    let expected = retry(|| client.scalar(summary)).unwrap();
    assert_outcome(
        salvage(root, "n3 --into new"),
        false,
        &["a running node uses it"],
    );
    old.iter_mut().for_each(|node| node.kill9().unwrap());
    for lost in ["n1", "n2"] {
        fs::remove_dir_all(path(lost)).unwrap();
    }

    let before = fingerprints(&path("n3"));
    let losses = [
        "missing: n1 and n2",
        "May be lost",
        "shop.public.orders",
        "--yes",
    ];
    assert_outcome(salvage(root, "n3 --into new"), false, &losses);
    assert!(!path("new").exists());
    // What an interrupted run leaves.
    fs::create_dir_all(path("new/salvage.unfinished")).unwrap();
    fs::create_dir_all(path("new/store/data")).unwrap();
    let (_, refusal) = PontoonNode::expect_refusal_with(&path("new"), &[]).unwrap();
    assert!(refusal.contains("has not finished"), "{refusal}");
    let checked = ["tables 2, indexes 3, constraints 2", "They all agree"];
    assert_outcome(salvage(root, "n3 --into new --yes"), true, &checked);
    assert_outcome(salvage(root, "n3 --into new --yes"), false, &["not empty"]);
    assert_outcome(salvage(root, "n3 --into n3/new"), false, &["overlaps"]);
    assert_eq!(fingerprints(&path("n3")), before);

    let mut founder = PontoonNode::start_secure(&path("new"), &[]).unwrap();
    let mut client = shop(&founder);
    assert_eq!(answer(&mut client, summary), expected);
    let others = ["new2", "new3"].map(|name| join(&founder, &path(name)));
    wait_for_three_replicas(&mut client);

    // The survivor is refused, with its certificate and with a token in place of it.
    let (host, own) = (founder.rpc_address(), path("new"));
    let token = run(&[
        "node",
        "token",
        "--data-dir",
        own.to_str().unwrap(),
        "--host",
        &host,
    ]);
    for reason in ["a different cluster", "a node of another cluster"] {
        let flags = ["--join", &host, "--join-token", token.trim()];
        let _ = fs::remove_file(path("n3.refusal.log"));
        let (code, refusal) = PontoonNode::expect_refusal_with(&path("n3"), &flags).unwrap();
        println!("{refusal}");
        assert!(code == Some(1) && refusal.contains(reason), "{refusal}");
        let _ = fs::remove_dir_all(path("n3/certs"));
    }

    founder.kill9().unwrap();
    let mut client = shop(&others[0]);
    for sql in [
        "INSERT INTO customers (mail) VALUES ('new') ON CONFLICT (mail) DO NOTHING",
        "CREATE TABLE IF NOT EXISTS later AS SELECT id FROM customers WHERE tags @> '{7}'",
        "ALTER TABLE customers SPLIT AT VALUES (100)",
    ] {
        retry(|| client.query_all(sql));
    }
    let counts = "SELECT (SELECT count(*) FROM customers) || ' ' || (SELECT count(*) FROM later)";
    assert_eq!(retry(|| client.scalar(counts)).unwrap(), "201 1");
    client.query_all("SET ROLE clerk").unwrap();
    assert_eq!(answer(&mut client, "SELECT count(*) FROM orders"), "1000");
}

/// One survivor has stopped early, and only the other has the table `child`.
#[test]
fn survivors_of_different_ages_are_combined() {
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client(0);
    client
        .query_all(
            "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
             CREATE TABLE child (id serial PRIMARY KEY, parent int REFERENCES parent) WITH (replicas = 1);
             INSERT INTO child (parent) VALUES (1)",
        )
        .unwrap();
    let placed = "SELECT (count(*) = 10 AND bool_and(is_voter AND entries_behind = 0)
        AND (SELECT sum(replicas) FROM pontoon_internal.nodes) = 10)::text FROM pontoon_internal.replicas";
    wait_for("true", || answer(&mut client, placed));
    let holder = "SELECT replicas[1] FROM pontoon_internal.ranges WHERE table_name = 'child'";
    let holder: usize = answer(&mut client, holder).parse().unwrap();
    let (early, holder) = (holder % 3, holder - 1);
    cluster.nodes[early].kill9().unwrap();
    let mut client = retry(|| Client::connect(&cluster.nodes[holder].address()));
    for sql in [
        "INSERT INTO parent VALUES (2) ON CONFLICT DO NOTHING",
        "INSERT INTO child VALUES (900, 2) ON CONFLICT DO NOTHING",
    ] {
        retry(|| client.query_all(sql));
    }
    cluster
        .nodes
        .iter_mut()
        .for_each(|node| node.kill9().unwrap());
    let (root, early, holder) = (cluster.folder.path(), early + 1, holder + 1);

    let lost = ["Lost: some or all rows or index entries of child"];
    assert_outcome(salvage(root, &format!("n{early} --into one")), false, &lost);
    let twice = format!("n{early} n{early} --into one");
    assert_outcome(salvage(root, &twice), false, &["is given twice"]);
    fs::remove_dir_all(root.join(format!("n{early}/store/raftlog"))).unwrap();
    let both = format!("n{early} n{holder} --into both --yes");
    let texts = [
        "its Raft log is not used",
        "child_id_seq now continues after 900",
    ];
    assert_outcome(salvage(root, &both), true, &texts);
    let node = PontoonNode::start_in(&root.join("both")).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    let insert = "INSERT INTO child (parent) VALUES (2) RETURNING id";
    assert_eq!(answer(&mut client, insert), "901");
    drop((client, node));
    let mixed = format!("both n{early} --into one");
    assert_outcome(salvage(root, &mixed), false, &["another cluster"]);
}

#[test]
fn the_raft_log_supplies_what_follows_the_damage_of_a_journal() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = PontoonNode::start_in(&folder.path().join("n1")).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    let create =
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 1000)";
    client.query_all(create).unwrap();
    node.terminate().unwrap();
    node.wait_for_exit().unwrap();
    node.start_again().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    for id in 1001..=1030 {
        let insert = format!("INSERT INTO t VALUES ({id})");
        client.query_all(&insert).unwrap();
    }
    node.kill9().unwrap();
    // A start syncs the journal, so the damage is no torn end.
    node.start_again().unwrap();
    node.kill9().unwrap();
    let files = fs::read_dir(folder.path().join("n1/store/data")).unwrap();
    let mut files = files.map(|entry| entry.unwrap().path());
    let journal = files.find(|path| path.extension().is_some_and(|kind| kind == "jnl"));
    let journal = fs::OpenOptions::new().write(true).open(journal.unwrap());
    journal.unwrap().write_all_at(b"XXXX", 300).unwrap();

    let texts = ["its journal is used up to its damage", "may be behind"];
    assert_outcome(salvage(folder.path(), "n1 --into new --yes"), true, &texts);
    let node = PontoonNode::start_in(&folder.path().join("new")).unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    assert_eq!(answer(&mut client, "SELECT count(*) FROM t"), "1030");
}
