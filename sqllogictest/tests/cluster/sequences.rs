//! Sequences in a cluster, where each node reserves a block of values.

use super::{Cluster, wait_for};

#[test]
fn setval_discards_values_cached_by_other_nodes() {
    let cluster = Cluster::start(2);
    wait_for("n2 ", || cluster.nodes[0].admin_page("/cluster").unwrap());
    let (mut setter, mut user) = (cluster.client(0), cluster.client(1));
    setter.query_all("CREATE SEQUENCE s").unwrap();
    let mut next = || user.scalar("SELECT nextval('s')").unwrap().unwrap();
    assert_eq!(next(), "1");
    setter.query_all("SELECT setval('s', 1000)").unwrap();
    assert_eq!(next(), "1001");
}
