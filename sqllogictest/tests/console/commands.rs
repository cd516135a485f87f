//! `pontoon console` and `pontoon debug bundle`.

use std::process::{Command, Output};

use super::{node_with, pontoon};

#[track_caller]
fn assert_fails(output: &Output, reason: &str) {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(reason),
        "{output:?}"
    );
}

#[test]
fn a_link_needs_a_running_node() {
    let (mut node, _) = node_with("");
    assert_fails(
        &pontoon(&["console"], &node.data_dir().join("absent")),
        "no node of this release",
    );
    node.kill9().unwrap();
    assert_fails(
        &pontoon(&["console"], node.data_dir()),
        "its node is not running",
    );
}

#[test]
fn a_bundle_has_the_state_of_the_node_and_no_data() {
    let (mut node, mut client) = node_with(
        "CREATE TABLE private_table (private_column text PRIMARY KEY); INSERT INTO private_table VALUES ('private value');
         CREATE ROLE private_role PASSWORD 'private password'",
    );
    client
        .query("ALTER TABLE private_table SPLIT AT VALUES ('private key')")
        .unwrap();
    std::fs::write(node.data_dir().join("private.txt"), "private").unwrap();
    let (folder, data_dir) = (tempfile::tempdir().unwrap(), node.data_dir().to_owned());
    let bundle = |name: &str| {
        pontoon(
            &[
                "debug",
                "bundle",
                "--output",
                folder.path().join(name).to_str().unwrap(),
            ],
            &data_dir,
        )
    };
    let contents = |name: &str| {
        assert!(bundle(name).status.success());
        let output = Command::new("tar")
            .arg("-xOzf")
            .arg(folder.path().join(name))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        // The last is "private" as the hexadecimal digits of a key.
        assert!(
            ["private", "PRIVATE KEY", "70726976617465"]
                .iter()
                .all(|word| !text.contains(word)),
            "{text}"
        );
        assert!(
            [
                "pontoon data format",
                "MemTotal",
                "bytes  store/",
                "time_ms,"
            ]
            .iter()
            .all(|word| text.contains(word)),
            "{text}"
        );
        text
    };
    let running = contents("running.tar.gz");
    assert!(
        running.contains("pontoon_errors_total") && running.contains("Ranges that n1 leads"),
        "{running}"
    );
    assert_fails(&bundle("running.tar.gz"), "File exists");
    node.kill9().unwrap();
    assert!(contents("down.tar.gz").contains("GET /health: Connection refused"));
    assert_fails(
        &pontoon(&["debug", "bundle"], folder.path()),
        "not the data directory of a node",
    );
}
