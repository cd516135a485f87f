//! One damaged file on one of three nodes: no client gets a wrong answer, and the cluster is whole again within two
//! minutes without an operator.
//!
//! `PONTOON_DAMAGES=n` tries a quarter as many damages, drawn by `PONTOON_SEED=n`, and more until one needs a rebuild.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{DamageDone, Damager, copy_data_dir, files_below};
use pontoon_sqllogictest::wire::{Address, Client};

use super::ranges::range;
use super::{Cluster, retry, wait_for};

const WHOLE_WITHIN: Duration = Duration::from_secs(120);
const ROWS: u64 = 2_000;

fn env_number(name: &str, default: u64) -> u64 {
    let given = std::env::var(name).ok().and_then(|n| n.parse().ok());
    given.unwrap_or(default)
}

/// Three nodes with a table of three ranges.
fn start() -> Cluster {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    for statement in [
        "CREATE TABLE t (id int PRIMARY KEY, v text NOT NULL, n bigint NOT NULL)",
        &format!(
            "INSERT INTO t SELECT i, repeat(md5(i::text), 4), 0 FROM generate_series(1, {ROWS}) i"
        ),
        "ALTER TABLE t SPLIT AT VALUES (700), (1400)",
    ] {
        cluster.client(0).query(statement).unwrap();
    }
    cluster
}

/// Counts the increments of `n` that are acknowledged, and those that were sent.
#[derive(Default)]
struct Increments {
    acknowledged: AtomicU64,
    sent: AtomicU64,
}

impl Increments {
    /// Reads the table through a node. It may fail, but must not be wrong.
    fn check(&self, address: &Address) -> Result<(), pontoon_sqllogictest::wire::WireError> {
        let least = self.acknowledged.load(Ordering::SeqCst);
        let query = "SELECT count(*) FILTER (WHERE v = repeat(md5(id::text), 4)), sum(n) FROM t";
        let rows = Client::connect(address)?.query(query)?.rows;
        let number = |column: usize| rows[0][column].as_ref().unwrap().parse::<u64>().unwrap();
        assert_eq!(number(0), ROWS);
        assert!(
            (least..=self.sent.load(Ordering::SeqCst)).contains(&number(1)),
            "{rows:?}, not {least}"
        );
        Ok(())
    }

    /// Writes and reads through all nodes in turn, while `body` runs.
    fn during(&self, addresses: &[Address], body: impl FnOnce()) {
        struct StopOnDrop<'a>(&'a AtomicBool);
        impl Drop for StopOnDrop<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let stops = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| {
                for address in addresses
                    .iter()
                    .cycle()
                    .take_while(|_| !stops.load(Ordering::SeqCst))
                {
                    if let Ok(mut client) = Client::connect(address) {
                        let id = 1 + self.sent.fetch_add(1, Ordering::SeqCst) * 617 % ROWS;
                        let updated =
                            client.query(&format!("UPDATE t SET n = n + 1 WHERE id = {id}"));
                        self.acknowledged
                            .fetch_add(u64::from(updated.is_ok()), Ordering::SeqCst);
                    }
                    let _ = self.check(address);
                    thread::sleep(Duration::from_millis(200));
                }
            });
            let _stop = StopOnDrop(&stops);
            body();
        });
    }
}

fn addresses(cluster: &Cluster) -> Vec<Address> {
    cluster.nodes.iter().map(|node| node.address()).collect()
}

/// Waits until all nodes are healthy, and each range has three equal replicas. Returns how long that took.
fn wait_until_whole(cluster: &mut Cluster, victim: usize) -> Duration {
    let since = Instant::now();
    loop {
        let mut health = cluster
            .nodes
            .iter()
            .map(|node| node.admin_page("/health").unwrap_or_default());
        let state = match health.find(|page| !page.starts_with("ok") || page.contains("store of")) {
            Some(page) => page,
            None => range(cluster, &["compare"]).1,
        };
        assert!(!state.contains("differs"), "{state}");
        let mut lines = state.lines().rev();
        if lines
            .next()
            .is_some_and(|last| last.ends_with("difference: 0, incomplete: 0"))
            && lines.all(|line| line.ends_with("equal on n1, n2, n3"))
        {
            return since.elapsed();
        }
        let node = &mut cluster.nodes[victim];
        assert!(
            node.is_alive() && since.elapsed() < WHOLE_WITHIN,
            "{state}\n{}",
            node.log_tail()
        );
        thread::sleep(Duration::from_millis(300));
    }
}

fn events(cluster: &Cluster) -> String {
    let query = "SELECT string_agg(kind || ': ' || message, E'\\n') FROM pontoon_internal.events";
    retry(|| Client::connect(&cluster.nodes[0].address())?.scalar(query)).unwrap_or_default()
}

fn rebuilds(cluster: &Cluster) -> usize {
    let logs = cluster.nodes.iter().map(|node| node.whole_log());
    logs.map(|log| log.matches("the store is emptied").count())
        .sum()
}

fn stop(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].terminate().unwrap();
    cluster.nodes[node].wait_for_exit().unwrap();
}

#[test]
fn a_node_with_a_damaged_file_is_rebuilt_without_an_operator() {
    let (mut cluster, increments) = (start(), Increments::default());
    let (addresses, mut damager) = (
        addresses(&cluster),
        Damager::new(env_number("PONTOON_SEED", 1)),
    );
    let wanted = env_number("PONTOON_DAMAGES", 16) as usize / 4;
    let (mut count, mut longest) = (0, Duration::ZERO);
    increments.during(&addresses, || {
        while count < wanted || rebuilds(&cluster) == 0 {
            let round = count;
            count += 1;
            let victim = round % 3;
            match round % 2 {
                0 => cluster.nodes[victim].kill9().unwrap(),
                _ => stop(&mut cluster, victim),
            }
            let data = cluster.nodes[victim].data_dir().to_owned();
            let [older, intact] = ["older", "intact"].map(|name| data.with_extension(name));
            copy_data_dir(&data, &intact).unwrap();
            let DamageDone { path, what } = damager.damage(&data, &older).unwrap();
            println!("n{}: {} {what}", victim + 1, path.display());
            // A flipped digit makes the name of another format, which the node must leave alone.
            if what.contains("flipped") && (path.ends_with("FORMAT") || path.ends_with("VERSION")) {
                fs::remove_file(data.join(&path)).unwrap();
            }
            let _ = fs::remove_dir_all(&older);
            fs::rename(intact, older).unwrap();
            cluster.nodes[victim].spawn_again().unwrap();
            longest = longest.max(wait_until_whole(&mut cluster, victim));
            addresses
                .iter()
                .for_each(|address| retry(|| increments.check(address)));
        }
    });
    println!(
        "{count} damages, {} rebuilds, whole within {longest:?}",
        rebuilds(&cluster)
    );
}

/// Zeroes a block in each table of rows.
fn damage_tables(data: &Path) {
    for table in files_below(data, Path::new("store/data/keyspaces/1/tables")).unwrap() {
        let file = OpenOptions::new()
            .write(true)
            .open(data.join(table))
            .unwrap();
        file.write_all_at(&[0; 512], file.metadata().unwrap().len() / 2)
            .unwrap();
    }
}

#[test]
fn a_running_node_with_a_damaged_table_leaves_only_when_the_others_can_spare_it() {
    let (mut cluster, increments) = (start(), Increments::default());
    // A clean stop writes the rows to a table.
    stop(&mut cluster, 0);
    cluster.nodes[0].start_again().unwrap();
    cluster.nodes[2].kill9().unwrap();
    let data = cluster.nodes[0].data_dir().to_owned();
    damage_tables(&data);
    wait_for("the store of n1 is damaged", || {
        cluster.nodes[1].admin_page("/health").unwrap()
    });
    wait_for("cannot be rebuilt yet", || cluster.nodes[0].whole_log());
    // Two nodes are a majority only with the damaged one.
    retry(|| increments.check(&cluster.nodes[1].address()));
    assert!(!data.join("store/damaged").exists());
    increments.during(&addresses(&cluster), || {
        cluster.nodes[2].spawn_again().unwrap();
        wait_for("the store is emptied", || cluster.nodes[0].whole_log());
        wait_until_whole(&mut cluster, 0);
    });
    let events = wait_for("repair: the store of n1 is rebuilt", || events(&cluster));
    assert!(
        events.contains("damage: the store of n1 is emptied")
            && events.contains("keyspaces/1/tables/"),
        "{events}"
    );
    wait_for("false", || data.join("store/damaged").exists().to_string());
    // The rebuilt node is part of a majority again.
    cluster.nodes[1].kill9().unwrap();
    retry(|| increments.check(&cluster.nodes[0].address()));
}

#[test]
fn a_damaged_node_keeps_its_files_while_a_range_lacks_a_majority() {
    let (mut cluster, increments) = (start(), Increments::default());
    wait_until_whole(&mut cluster, 1);
    stop(&mut cluster, 1);
    cluster.nodes[2].kill9().unwrap();
    let data = cluster.nodes[1].data_dir().to_owned();
    damage_tables(&data);
    cluster.nodes[1].spawn_again().unwrap();
    wait_for("as soon as the other nodes can do without it", || {
        cluster.nodes[1].whole_log()
    });
    assert!(data.join("store/raftlog/manifest").exists() && !data.join("store/damaged").exists());
    cluster.nodes[2].spawn_again().unwrap();
    wait_until_whole(&mut cluster, 1);
    retry(|| increments.check(&cluster.nodes[1].address()));
}

#[test]
fn a_node_that_returns_from_an_older_copy_is_rebuilt() {
    let (mut cluster, increments) = (start(), Increments::default());
    wait_until_whole(&mut cluster, 2);
    // The leader of range 1 must keep its term, and it stays on the first node.
    stop(&mut cluster, 2);
    let data = cluster.nodes[2].data_dir().to_owned();
    copy_data_dir(&data, &data.with_extension("older")).unwrap();
    cluster.nodes[2].start_again().unwrap();
    increments.during(&addresses(&cluster), || {
        wait_until_whole(&mut cluster, 2);
    });
    stop(&mut cluster, 2);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(data.with_extension("older"), &data).unwrap();
    cluster.nodes[2].spawn_again().unwrap();
    let log = wait_for("the store is emptied", || cluster.nodes[2].whole_log());
    assert!(log.contains("the data directory is an old copy"), "{log}");
    wait_until_whole(&mut cluster, 2);
    retry(|| increments.check(&cluster.nodes[2].address()));
}
