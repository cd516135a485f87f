//! The routes that show and change a cluster, also without its majority, and those of the demo.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command};

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::Client;
use serde_json::{Value, json};

use super::{Api, link_in, wait_until};

/// One field of each object in an array.
fn each(objects: &Value, field: &str) -> Value {
    objects
        .as_array()
        .unwrap()
        .iter()
        .map(|object| object[field].clone())
        .collect()
}

fn states(api: &Api) -> Value {
    each(&api.get("/cluster").ok()["nodes"], "state")
}

fn events_of(api: &Api, kind: &str) -> Vec<Value> {
    let listed = api.get(&format!("/events?kind={kind}")).ok();
    listed["events"].as_array().unwrap().clone()
}

fn wait_for_three_voters(api: &Api) {
    wait_until("each range has three voters", || {
        let ranges = api.get("/ranges").ok();
        let voters = each(&ranges["ranges"], "voters");
        ranges["is_stale"] == false
            && voters
                .as_array()
                .unwrap()
                .iter()
                .all(|voters| voters[2].is_u64())
    });
}

/// Starts a further node with the flags of the command that the console shows.
fn join(api: &Api, data_dir: &Path) -> PontoonNode {
    let shown = api.post("/join-command", &json!({})).ok();
    let words = shown["command"].as_str().unwrap().split(' ');
    PontoonNode::start_secure(
        data_dir,
        &Vec::from_iter(words.skip_while(|word| *word != "--join")),
    )
    .unwrap()
}

fn three_nodes(folder: &Path) -> ([PontoonNode; 3], Api) {
    let first = PontoonNode::start_secure(&folder.join("n1"), &[]).unwrap();
    let api = Api::as_operator(&first);
    let nodes = [
        first,
        join(&api, &folder.join("n2")),
        join(&api, &folder.join("n3")),
    ];
    wait_for_three_voters(&api);
    (nodes, api)
}

#[test]
fn nodes_are_added_drained_and_removed() {
    let folder = tempfile::tempdir().unwrap();
    let (_nodes, api) = three_nodes(folder.path());
    let change = |route: &str| api.post(route, &json!({}));
    wait_until("the charts have all nodes", || {
        let history = api.get("/history?seconds=60").ok();
        let has_memory = |node: &Value| {
            node["memory_bytes"]
                .as_array()
                .unwrap()
                .iter()
                .any(Value::is_f64)
        };
        history["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|node| has_memory(node))
            .count()
            == 3
    });
    assert_eq!(api.get("/history?seconds=86401").status, 400);
    assert_eq!(change("/nodes/9/drain").refusal(), (409, "55000"));
    assert_eq!(change("/nodes/2/drain").ok()["leads"], 0);
    wait_until("n2 drains", || {
        states(&api) == json!(["alive", "draining", "alive"])
    });
    change("/nodes/2/recommission").ok();
    wait_until("n2 is back", || {
        states(&api) == json!(["alive", "alive", "alive"])
    });
    let _fourth = join(&api, &folder.path().join("n4"));
    wait_until("n4 is listed", || states(&api)[3] == "alive");
    change("/nodes/3/decommission").ok();
    wait_until("n3 is removed", || {
        each(&api.get("/cluster").ok()["nodes"], "node") == json!([1, 2, 4])
    });
    wait_until("the removal is recorded", || {
        let kinds = ["node_joined", "node_leaving", "node_removed"];
        kinds.map(|kind| events_of(&api, kind).len()) == [3, 1, 1]
    });
    wait_for_three_voters(&api);
}

#[test]
fn an_operator_gets_in_without_a_majority() {
    let folder = tempfile::tempdir().unwrap();
    let ([mut first, second, third], api) = three_nodes(folder.path());
    let mut client = Client::connect(&first.address()).unwrap();
    client
        .query("CREATE ROLE watcher LOGIN PASSWORD 'secret' IN ROLE pg_monitor")
        .unwrap();
    Api::as_role(&first, "watcher");
    drop((second, third));
    wait_until("the majority is lost", || {
        api.get("/cluster").ok()["has_majority"] == false
    });
    let check = |api: &Api| {
        wait_until("both nodes count as silent", || {
            states(api) == json!(["alive", "silent", "silent"])
        });
        let cluster = api.get("/cluster").ok();
        assert_eq!(
            (&cluster["status"], &cluster["has_majority"]),
            (&json!("critical"), &json!(false))
        );
        assert!(
            cluster["sentence"].as_str().unwrap().contains("n2 and n3"),
            "{cluster}"
        );
        assert_eq!(api.get("/history").ok()["missing"], json!([2, 3]));
        wait_until("the ranges are stale", || {
            api.get("/ranges").ok()["is_stale"] == true
        });
        assert_eq!(api.get("/ranges").ok()["ranges"][0]["is_available"], false);
        wait_until("the node shows its own events", || {
            !events_of(api, "majority_lost").is_empty()
        });
        assert_eq!(api.get("/events").ok()["is_stale"], true);
        assert_eq!(
            api.post("/sql", &json!({"sql": "SELECT 1"})).refusal(),
            (503, "57P03")
        );
    };
    check(&Api::as_role(&first, "watcher"));
    check(&Api::as_operator(&first));
    assert_eq!(
        api.post("/nodes/2/decommission", &json!({})).refusal(),
        (503, "57P03")
    );

    first.kill9().unwrap();
    first.spawn_again().unwrap();
    wait_until("the store is open", || {
        first
            .admin_page("/cluster")
            .is_ok_and(|page| page.contains("n2"))
    });
    let api = Api::as_operator(&first);
    check(&api);
    assert!(api.get("/cluster").ok()["as_of"].is_null());
}

/// `pontoon demo`, which is killed when this is dropped.
struct Demo(Child);

impl Demo {
    fn start(folder: &Path, nodes: &str) -> (Self, Api) {
        let mut command = Command::new(pontoon_binary());
        command
            .args(["demo", "--nodes", nodes, "--data-dir"])
            .arg(folder.join("data"));
        command.args(["sql", "rpc", "admin"].map(|port| format!("--listen-{port}=127.0.0.1:0")));
        let demo = Self(
            command
                .stdout(File::create(folder.join("greeting")).unwrap())
                .spawn()
                .unwrap(),
        );
        let greeting = || fs::read_to_string(folder.join("greeting")).unwrap();
        wait_until("the demo greets", || greeting().contains("#link="));
        let greeting = greeting();
        let address = greeting
            .rsplit_once("http://")
            .unwrap()
            .1
            .split('/')
            .next()
            .unwrap();
        (demo, Api::at(address).log_in(&link_in(&greeting)))
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn the_load_of_the_demo_survives_its_buttons_and_no_node_outlives_it() {
    let folder = tempfile::tempdir().unwrap();
    let (alone, api) = Demo::start(folder.path(), "1");
    assert_eq!(api.get("/demo").status, 404);
    drop(alone);
    let (demo, api) = Demo::start(folder.path(), "3");
    wait_for_three_voters(&api);
    let set_running = |node: u8, is_running: bool| {
        api.post(
            &format!("/demo/nodes/{node}"),
            &json!({ "is_running": is_running }),
        )
    };
    let await_commits = || {
        let commits = || api.get("/demo").ok()["commits"].as_u64().unwrap();
        let before = commits();
        wait_until("the load commits", || commits() > before + 20);
    };
    api.post("/demo/load", &json!({"is_loading": true})).ok();
    wait_until("each node leads", || {
        let leads = each(&api.get("/cluster").ok()["nodes"], "leads");
        leads.as_array().unwrap().iter().all(|leads| *leads != 0)
    });
    assert_eq!(set_running(1, false).refusal(), (409, "55000"));
    assert_eq!(
        each(&set_running(2, false).ok()["nodes"], "is_running"),
        json!([true, false, true])
    );
    wait_until("n2 is silent", || states(&api)[1] == "silent");
    await_commits();
    set_running(3, false).ok();
    wait_until("the majority is lost", || {
        api.get("/cluster").ok()["has_majority"] == false
    });
    set_running(2, true).ok();
    await_commits();

    drop(demo);
    let is_free = |node: &&str| {
        File::open(folder.path().join("data").join(node).join("LOCK"))
            .unwrap()
            .try_lock()
            .is_ok()
    };
    wait_until("the members have ended", || {
        ["node2", "node3"].iter().all(is_free)
    });
    let (mut demo, api) = Demo::start(folder.path(), "1");
    assert_eq!(
        api.rows("SELECT count(*), sum(balance) FROM demo_accounts"),
        json!([["600", "600000"]])
    );
    let terminate = format!("kill -TERM {}", demo.0.id());
    assert!(
        Command::new("sh")
            .args(["-c", &terminate])
            .status()
            .unwrap()
            .success()
    );
    assert!(demo.0.wait().unwrap().success());
    assert!(["node2", "node3"].iter().all(is_free));
}
