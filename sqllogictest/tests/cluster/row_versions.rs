//! `xmin` as a row version, read through nodes that do not lead the row's range.

use super::Cluster;

#[test]
fn every_node_reads_the_xmin_of_the_version_that_its_snapshot_sees() {
    let cluster = Cluster::start(3);
    cluster.wait_for_replicas();
    let mut writer = cluster.client(0);
    writer
        .query_all("CREATE TABLE t (id int PRIMARY KEY, v int)")
        .unwrap();
    let mut version = writer
        .scalar("INSERT INTO t VALUES (1, 0) RETURNING xmin")
        .unwrap()
        .unwrap();
    for node in 0..3 {
        let mut reader = cluster.client(node);
        reader.query_all("BEGIN READ ONLY; SELECT FROM t").unwrap();
        let save =
            format!("UPDATE t SET v = v + 1 WHERE id = 1 AND xmin = '{version}' RETURNING xmin");
        let newer = writer.scalar(&save).unwrap().unwrap();
        assert_eq!(reader.scalar("SELECT xmin FROM t").unwrap(), Some(version));
        reader.query_all("COMMIT").unwrap();
        assert_eq!(reader.query(&save).unwrap().affected(), 0);
        assert_eq!(reader.scalar("SELECT xmin FROM t").unwrap().unwrap(), newer);
        version = newer;
    }
}
