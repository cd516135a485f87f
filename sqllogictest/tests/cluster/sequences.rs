//! Sequences in a cluster, where each node reserves a block of values.

use super::Cluster;

#[test]
fn setval_discards_values_cached_by_other_nodes() {
    let cluster = Cluster::start(2);
    let (mut setter, mut user) = (cluster.client(0), cluster.client(1));
    setter.query_all("CREATE SEQUENCE s").unwrap();
    let mut next = || user.scalar("SELECT nextval('s')").unwrap().unwrap();
    assert_eq!(next(), "1");
    setter.query_all("SELECT setval('s', 1000)").unwrap();
    assert_eq!(next(), "1001");
}

#[test]
fn every_node_knows_a_new_one_by_the_time_that_it_serves() {
    let mut cluster = Cluster::start(2);
    let mut setter = cluster.client(1);
    setter.query_all("CREATE SEQUENCE s").unwrap();
    for (number, set) in [(3, 1000), (4, 2000)] {
        cluster.join(number);
        let mut user = cluster.client(number - 1);
        user.query_all("SELECT nextval('s')").unwrap();
        let setval = format!("SELECT setval('s', {set})");
        setter.query_all(&setval).unwrap();
        let next = user.scalar("SELECT nextval('s')").unwrap();
        assert_eq!(next, Some((set + 1).to_string()));
    }
}
