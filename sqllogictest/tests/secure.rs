//! Nodes with certificates join by tokens; a refused node gets the reason and advice.

#![cfg(test)]

use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{
    PontoonNode, pontoon_binary, postgres_program, skips_without_postgres,
};
use pontoon_sqllogictest::wire::{Client, WireError};

/// Longer than anything should take on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(90);

/// Runs the `pontoon` binary; returns whether it succeeded, and its output.
fn run(args: &[&str]) -> (bool, String) {
    let mut command = Command::new(pontoon_binary());
    let exit = command.args(args).stdin(Stdio::null()).output().unwrap();
    let [out, errors] = [&exit.stdout, &exit.stderr].map(|text| String::from_utf8_lossy(text));
    (exit.status.success(), format!("{out}{errors}"))
}

/// Creates a join token on `node`.
fn token(node: &PontoonNode) -> String {
    let data_dir = node.data_dir().to_str().unwrap();
    let host = node.rpc_address();
    let args = ["node", "token", "--data-dir", data_dir, "--host", &host];
    let (ok, out) = run(&args);
    assert!(ok && out.starts_with("pt1-"), "{out}");
    out.trim().to_owned()
}

fn join(path: &Path, with: &PontoonNode, token: &str) -> PontoonNode {
    let host = with.rpc_address();
    PontoonNode::start_secure(path, &["--join", &host, "--join-token", token]).unwrap()
}

/// The output of a node that exits because its join was refused.
fn refused(path: &Path, flags: &[&str]) -> String {
    let (code, out) = PontoonNode::expect_refusal_with(path, flags).unwrap();
    assert_eq!(code, Some(1), "{out}");
    out
}

fn retry<T>(mut what: impl FnMut() -> Result<T, WireError>) -> T {
    let since = Instant::now();
    loop {
        match what() {
            Ok(value) => return value,
            Err(error) if since.elapsed() > WAIT_MAX => panic!("{error}"),
            Err(_) => thread::sleep(Duration::from_millis(50)),
        }
    }
}

fn count(node: &PontoonNode) -> Result<Option<String>, WireError> {
    Client::connect(&node.address())?.scalar("SELECT count(*) FROM t")
}

/// Waits until every range has three voting replicas.
fn wait_for_replicas(node: &PontoonNode) {
    let data_dir = node.data_dir().to_str().unwrap();
    let host = node.rpc_address();
    let since = Instant::now();
    loop {
        let (ok, out) = run(&["node", "status", "--data-dir", data_dir, "--host", &host]);
        let ranges = out.split("\nrange").nth(1).unwrap_or_default();
        let ranges: Vec<_> = ranges
            .lines()
            .skip(1)
            .filter(|line| !line.is_empty())
            .collect();
        let is_full = |line: &&str| line.matches(", n").count() == 2 && !line.contains("learns");
        if ok && ranges.len() >= 2 && ranges.iter().all(is_full) {
            return;
        }
        assert!(since.elapsed() < WAIT_MAX, "{out}\n{}", node.log_tail());
        thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn nodes_join_by_token_and_rejoin_after_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let mut one = PontoonNode::start_secure(&path("n1"), &[]).unwrap();
    let mut client = Client::connect(&one.address()).unwrap();
    client
        .query("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
        .unwrap();
    let first = token(&one);
    let mut two = join(&path("n2"), &one, &first);
    // Any node can issue tokens and admit new nodes.
    let mut three = join(&path("n3"), &two, &token(&two));
    assert_eq!(count(&three).unwrap().as_deref(), Some("2"));

    let host = one.rpc_address();
    let out = refused(&path("n4"), &["--join", &host, "--join-token", &first]);
    assert!(
        out.contains("it was used, or it has expired") && out.contains("pontoon node token"),
        "{out}"
    );
    assert!(!out.contains(&first[68..]), "the secret is shown: {out}");

    wait_for_replicas(&one);
    // A restart needs neither `--join` nor a token.
    two.kill9().unwrap();
    two.set_flags(&[]);
    two.start_again().unwrap();
    client.query("INSERT INTO t VALUES (3)").unwrap();
    assert_eq!(count(&two).unwrap().as_deref(), Some("3"));

    // A node that has lost its certificate gets a new one, and keeps its node id.
    three.kill9().unwrap();
    std::fs::remove_dir_all(path("n3").join("certs")).unwrap();
    let again = token(&one);
    three.set_flags(&["--join", &host, "--join-token", &again]);
    three.start_again().unwrap();
    let data_dir = path("n3");
    let args = ["node", "ls", "--data-dir", data_dir.to_str().unwrap()];
    let (ok, out) = run(&[&args[..], &["--host", &host]].concat());
    assert!(ok && out.contains("n3") && !out.contains("n4"), "{out}");

    // After a restart of all nodes, each authenticates without help from another.
    three.set_flags(&[]);
    for node in [&mut one, &mut two, &mut three] {
        node.kill9().unwrap();
    }
    thread::scope(|all| {
        for node in [&mut one, &mut two, &mut three] {
            all.spawn(|| node.start_again().unwrap());
        }
    });
    for node in [&one, &two, &three] {
        assert_eq!(count(node).unwrap().as_deref(), Some("3"));
    }

    // The cluster works, and admits nodes, without the node that bootstrapped it.
    drop(one);
    let left = retry(|| count(&three));
    assert_eq!(left.as_deref(), Some("3"));
    let address = three.address();
    retry(|| Client::connect(&address)?.query("INSERT INTO t VALUES (4) ON CONFLICT DO NOTHING"));
    let four = join(&path("n5"), &three, &token(&two));
    assert_eq!(retry(|| count(&four)).as_deref(), Some("4"));
}

#[test]
fn refused_joins_and_commands_report_the_cause() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let ours = PontoonNode::start_secure(&path("ours"), &[]).unwrap();
    let theirs = PontoonNode::start_secure(&path("theirs"), &[]).unwrap();
    let host = ours.rpc_address();

    let out = refused(&path("a"), &["--join", &host]);
    assert!(
        out.contains("joining a cluster needs a join token"),
        "{out}"
    );
    let out = refused(&path("b"), &["--join", &host, "--join-token", "pt1-12-34"]);
    assert!(out.contains("incomplete join token"), "{out}");
    let foreign = token(&theirs);
    let out = refused(&path("c"), &["--join", &host, "--join-token", &foreign]);
    assert!(
        out.contains("belongs to a different cluster than the join token"),
        "{out}"
    );
    let good = token(&ours);
    let out = refused(&path("d"), &["--join-token", &good]);
    assert!(out.contains("--join 10.0.0.1:26257"), "{out}");
    // The failed attempts have not consumed the token, and a refused node can retry.
    let joined = join(&path("c"), &ours, &good);
    drop(joined);

    // An expired token is refused.
    let data_dir = ours.data_dir().to_str().unwrap();
    let args = [
        "node",
        "token",
        "--ttl",
        "1s",
        "--data-dir",
        data_dir,
        "--host",
        &host,
    ];
    let (_, short) = run(&args);
    thread::sleep(Duration::from_millis(1_100));
    let out = refused(&path("e"), &["--join", &host, "--join-token", short.trim()]);
    assert!(out.contains("it was used, or it has expired"), "{out}");

    let (ok, out) = run(&["node", "ls", "--host", &host]);
    assert!(!ok && out.contains("--data-dir DIR"), "{out}");
    let (ok, out) = run(&["node", "ls", "--insecure", "--host", &host]);
    assert!(!ok && out.contains("requires TLS"), "{out}");
    let other = theirs.data_dir().to_str().unwrap();
    let (ok, out) = run(&["node", "ls", "--data-dir", other, "--host", &host]);
    assert!(!ok && out.contains("another cluster"), "{out}");
}

/// Sends SIGHUP, and waits for a line of the log.
fn hang_up(node: &PontoonNode, logged: &str) {
    let mut kill = Command::new("kill");
    let sent = kill.args(["-HUP", &node.pid().to_string()]).status();
    assert!(sent.unwrap().success());
    let since = Instant::now();
    while !node.whole_log().contains(logged) {
        assert!(since.elapsed() < WAIT_MAX, "{}", node.log_tail());
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn one_authority_verifies_all_nodes_and_sighup_reloads_the_certificate() {
    if skips_without_postgres() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let one = PontoonNode::start_secure(&path("n1"), &["--tls-name", "one.example"]).unwrap();
    let (host, token) = (one.rpc_address(), token(&one));
    let flags = ["--join", &host, "--join-token", &token];
    let flags = [&flags[..], &["--tls-name", "two.example"]].concat();
    let two = PontoonNode::start_secure(&path("n2"), &flags).unwrap();
    let verifies = |node: &PontoonNode, name: &str| {
        let options = format!(
            "host={name} hostaddr=127.0.0.1 port={} user=postgres sslmode=verify-full sslrootcert={}",
            node.address().port,
            path("n1/certs/ca.crt").display()
        );
        let mut psql = Command::new(postgres_program("psql"));
        let exit = psql.args(["-Xw", "-c", "SELECT 1", &options]).output();
        exit.unwrap().status.success()
    };
    assert!(verifies(&one, "one.example") && verifies(&two, "two.example"));
    assert!(verifies(&two, "127.0.0.1") && !verifies(&two, "one.example"));

    let replace = |file: &str| {
        let [from, to] = ["n1", "n2"].map(|node| path(node).join("certs").join(file));
        std::fs::copy(from, to).unwrap();
    };
    replace("sql.crt");
    hang_up(&two, "SIGHUP: the earlier TLS files stay in use");
    assert!(verifies(&two, "two.example"));
    replace("sql.key");
    hang_up(&two, "SIGHUP: reloaded");
    assert!(verifies(&two, "one.example"));
}

#[test]
fn commands_ask_the_node_of_their_directory_and_know_all_databases() {
    let folder = tempfile::tempdir().unwrap();
    let node = PontoonNode::start_secure(&folder.path().join("n1"), &[]).unwrap();
    let mut address = node.address();
    let mut admin = Client::connect(&address).unwrap();
    admin.query("CREATE DATABASE shop").unwrap();
    "shop".clone_into(&mut address.database);
    let mut shop = Client::connect(&address).unwrap();
    shop.query("CREATE TABLE orders (id int PRIMARY KEY)")
        .unwrap();
    let recorded = std::fs::read_to_string(node.data_dir().join("ADDRESS")).unwrap();
    assert_eq!(recorded.trim(), node.rpc_address());
    let range = |arguments: &str| {
        let data_dir = ["range", "--data-dir", node.data_dir().to_str().unwrap()];
        run(&Vec::from_iter(
            data_dir.into_iter().chain(arguments.split(' ')),
        ))
    };
    let (ok, out) = range("split --database shop --table orders --at 7");
    assert!(ok, "{out}");
    for arguments in ["ls", "ls --table orders", "ls --database shop"] {
        let (ok, out) = range(arguments);
        assert!(ok && out.contains("shop.public.orders (7)"), "{out}");
    }
    let (ok, out) = range("ls --database postgres --table orders");
    assert!(!ok && out.contains("there is no table"), "{out}");
}
