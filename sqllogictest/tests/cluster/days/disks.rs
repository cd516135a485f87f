//! Fills the disks with table data, and tests the recovery by `DROP TABLE` and by adding a node.

use std::thread;
use std::time::{Duration, Instant};

use pontoon_sqllogictest::wire::{Client, ServerError, WireError};

use super::site::{Machine, Site};
use crate::{WAIT_MAX, retry, wait_for};

/// The number of 1 MB batches that must fit after the recovery.
const BATCHES_AFTER: u32 = 20;

fn create_table(machine: &Machine) {
    let tables = "CREATE TABLE IF NOT EXISTS noise AS SELECT i / 3200 AS n, string_agg(md5(i::text), '') AS v \
                  FROM generate_series(0, 31999) i GROUP BY 1; \
                  CREATE TABLE IF NOT EXISTS big (id int PRIMARY KEY, v text)";
    retry(|| machine.client().query(tables));
}

/// Inserts 1 MB that does not compress; returns the error if the disk is full (53100).
fn insert(client: &mut Client, batch: u32) -> Option<ServerError> {
    let insert =
        format!("INSERT INTO big SELECT {batch} * 100 + n, v FROM noise ON CONFLICT DO NOTHING");
    retry(|| match client.query(&insert) {
        Err(WireError::Server(error)) if error.code == "53100" => Ok(Some(*error)),
        other => other.map(|_| None),
    })
}

/// Inserts until inserts have failed with a full disk for five seconds, and returns the last error.
pub(super) fn fill_with_rows(machine: &Machine) -> ServerError {
    create_table(machine);
    let (mut client, mut batch, mut refusals) = (machine.client(), 0, 0);
    loop {
        match insert(&mut client, batch) {
            None => (batch, refusals) = (batch + 1, 0),
            Some(refusal) if refusals == 100 => {
                println!("    {batch} MB fit: {refusal}");
                return refusal;
            }
            Some(_) => {
                refusals += 1;
                thread::sleep(Duration::from_millis(50));
            }
        }
        assert!(batch < 1_000, "the disks do not fill up");
    }
}

/// Inserts [`BATCHES_AFTER`] more batches, and retries each while the disk is full.
fn insert_more(machine: &Machine, since: Instant) {
    let mut client = machine.client();
    for batch in 10_000..10_000 + BATCHES_AFTER {
        while let Some(refusal) = insert(&mut client, batch) {
            assert!(since.elapsed() < WAIT_MAX, "batch {batch}: {refusal}");
            thread::sleep(Duration::from_millis(100));
        }
    }
    println!("    20 MB more are inserted after {:.1?}", since.elapsed());
}

pub(super) fn drop_and_insert_again(machine: &Machine) {
    let since = Instant::now();
    machine.client().query("DROP TABLE big").unwrap();
    println!("    dropped in {:.1?}", since.elapsed());
    create_table(machine);
    insert_more(machine, since);
    retry(|| machine.client().query("DROP TABLE IF EXISTS big"));
}

#[test]
fn full_disk_on_one_node_is_resolved_by_drop_table_or_a_new_node() {
    let Some(mut site) = Site::start(&[2_000, 2_000, 400]) else {
        return;
    };
    let refusal = fill_with_rows(&site.machines[0]);
    assert!(
        refusal.message.contains("data directory of n3"),
        "{refusal}"
    );
    assert!(refusal.hint.unwrap().contains("add a node"));
    let (mut client, mut batches) = (site.machines[0].client(), 1_000..);
    for machine in &site.machines {
        wait_for("writes are refused: the disk of n3 is full\n", || {
            // A full node frees its journal meanwhile, and has room for more.
            insert(&mut client, batches.next().unwrap());
            machine.cli(&["node", "status"])
        });
    }
    drop_and_insert_again(&site.machines[0]);
    site.wait_until_healthy();

    fill_with_rows(&site.machines[1]);
    let since = Instant::now();
    site.add(2_000);
    insert_more(&site.machines[1], since);
    let held = "SELECT '[' || count(*) || ']' FROM pontoon_internal.replicas WHERE node_id = 3 AND range_id > 1";
    wait_for("[0]", || {
        retry(|| site.machines[0].client().scalar(held)).unwrap()
    });
    // n3 has free space again.
    site.wait_until_healthy();
    println!("    n3 is empty after {:.1?}", since.elapsed());
    site.finish();
}
