//! A table whose tenants are used through different nodes is split between them, and each part is led by its node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::{Cluster, wait_for};

/// Ends the clients, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn each_node_comes_to_lead_the_rows_of_its_clients() {
    let cluster = Cluster::start(4);
    let mut admin = cluster.client(0);
    let schema = "CREATE TABLE accounts (tenant text, id int, PRIMARY KEY (tenant, id));
                  INSERT INTO accounts SELECT n % 4 || ' Ltd', n / 4 FROM generate_series(0, 39999) n; ANALYZE";
    admin.query_all(schema).unwrap();
    cluster.wait_for_replicas();
    let has_ended = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = Stop(has_ended);
        for node in 0..4 {
            let mut client = cluster.client(node);
            scope.spawn(move || {
                for turn in (0..250)
                    .cycle()
                    .take_while(|_| !has_ended.load(Ordering::Relaxed))
                {
                    let ids =
                        Vec::from_iter((0..40).map(|n| (n * 250 + turn).to_string())).join(", ");
                    let read = format!(
                        "SELECT FROM accounts WHERE tenant = '{node} Ltd' AND id IN ({ids})"
                    );
                    assert_eq!(client.query(&read).unwrap().rows.len(), 40);
                }
            });
        }
        let leaders = "SELECT string_agg(leader_node::text, ' ') FROM pontoon_internal.ranges WHERE range_id > 1";
        wait_for("1 2 3 4", || {
            admin.query(leaders).unwrap().rows[0][0].clone().unwrap()
        });
    });
}
