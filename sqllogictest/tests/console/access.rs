//! Who gets in, and what each may do.

use std::io::Write;
use std::process::{Command, Stdio};

use pontoon_sqllogictest::server::{PontoonNode, skips_without_openssl};
use pontoon_sqllogictest::wire::Client;
use serde_json::json;

use super::{Api, Reply, link, node_with};

const ROLES: &str = "CREATE ROLE nobody LOGIN PASSWORD 'secret';
    CREATE ROLE watcher LOGIN PASSWORD 'secret' IN ROLE pg_monitor;
    CREATE TABLE secrets AS SELECT 42 AS n";

/// The method and the path of each route, from the router's source, so that a new one cannot be forgotten here.
fn routes() -> Vec<(&'static str, String)> {
    let source = include_str!("../../../server/src/console/routes.rs");
    let routes = source.split("\"/api/v1").skip(1).map(|rest| {
        let (path, handler) = rest.split_once("\",").unwrap();
        let method = match handler.trim_start().split_once('(').unwrap().0 {
            "get" => "GET",
            "post" => "POST",
            other => panic!("{other}"),
        };
        let documented = format!("`{method} {path}");
        assert!(
            include_str!("../../../docs/reference/api.md").contains(&documented),
            "{documented}"
        );
        (method, path.replace("{node}", "1"))
    });
    let routes = Vec::from_iter(routes);
    assert!(routes.len() >= 14, "{routes:?}");
    routes
}

fn visit(api: &Api, method: &str, route: &str) -> Reply {
    Reply::read(api.send(method, &format!("/api/v1{route}"), ""))
}

#[test]
fn no_route_answers_without_a_login_or_to_another_site() {
    let (node, _) = node_with(ROLES);
    let (anyone, operator) = (Api::of(&node), Api::as_operator(&node));
    let foreign = [
        operator.with("Origin", "http://shop.example"),
        operator.with("Origin", "null"),
        operator.with("Origin", "http://127.0.0.1:1"),
        operator.with("Sec-Fetch-Site", "cross-site"),
        operator.with("Sec-Fetch-Site", "same-site"),
        operator.with("Host", "shop.example"),
        operator
            .with("Host", "shop.example")
            .with("Origin", "http://shop.example"),
    ];
    for (method, route) in routes() {
        for api in [&anyone, &anyone.with("Authorization", "Bearer guess")] {
            let expected = if route == "/login" {
                (400, "08P01")
            } else {
                (401, "28000")
            };
            assert_eq!(visit(api, method, &route).refusal(), expected, "{route}");
        }
        for (api, method) in foreign
            .iter()
            .flat_map(|api| [(api, method), (api, "OPTIONS")])
        {
            let reply = visit(api, method, &route);
            assert_eq!(reply.refusal(), (403, "28000"), "{route} {:?}", api.headers);
            assert!(!reply.head.contains("access-control"), "{reply:?}");
        }
    }
    let own = operator.with("Origin", &format!("http://{}", node.admin_address()));
    assert_eq!(
        own.with("Sec-Fetch-Site", "same-origin")
            .rows("TABLE secrets"),
        json!([["42"]])
    );
    let form = operator.with("Content-Type", "text/plain");
    assert_eq!(form.post("/sql", &json!({"sql": "SELECT 1"})).status, 415);
}

#[test]
fn a_role_gets_only_its_rights() {
    let (node, _) = node_with(ROLES);
    let (nobody, watcher) = (
        Api::as_role(&node, "nobody"),
        Api::as_role(&node, "watcher"),
    );
    for (method, route) in routes() {
        if ["/login", "/logout", "/session", "/sql"].contains(&route.as_str()) {
            continue;
        }
        assert_eq!(
            visit(&nobody, method, &route).refusal(),
            (403, "42501"),
            "{route}"
        );
        let is_view = ["/cluster", "/ranges", "/events", "/history"].contains(&route.as_str());
        let expected = if is_view {
            (200, "none")
        } else {
            (403, "42501")
        };
        assert_eq!(
            visit(&watcher, method, &route).refusal(),
            expected,
            "{route}"
        );
    }
    let linked = Api::of(&node).log_in(&link(node.data_dir(), &["--role", "nobody"]));
    for api in [&nobody, &linked] {
        assert_eq!(api.rows("SELECT session_user"), json!([["nobody"]]));
        for sql in [
            "TABLE secrets",
            "SET ROLE postgres",
            "DROP TABLE secrets",
            "EXPLAIN (GENERIC_PLAN) TABLE secrets",
        ] {
            assert_eq!(api.sql(sql)["error"]["code"], "42501", "{sql}");
        }
    }
}

#[test]
fn a_login_needs_a_proof_even_where_sql_clients_are_trusted() {
    let (node, _) = node_with(ROLES);
    let api = Api::of(&node);
    let attempt = |role: &str, password: &str| {
        api.post("/login", &json!({"role": role, "password": password}))
    };
    let once = link(node.data_dir(), &[]);
    let operator = api.log_in(&once);
    assert_eq!(api.post("/login", &once).refusal(), (401, "28P01"));
    assert_eq!(operator.get("/session").ok()["role"], "postgres");
    operator.post("/logout", &json!({})).ok();
    assert_eq!(operator.get("/session").status, 401);
    let wrong = [
        ("postgres", ""),
        ("postgres", "secret"),
        ("absent", "secret"),
        ("nobody", ""),
        ("nobody", "Secret"),
    ];
    for (role, password) in wrong.repeat(2) {
        assert_eq!(
            attempt(role, password).refusal(),
            (401, "28P01"),
            "{role} {password}"
        );
    }
    assert_eq!(attempt("nobody", "secret").refusal(), (429, "53300"));
    Api::as_operator(&node).get("/cluster").ok();
}

#[test]
fn a_change_of_the_role_ends_its_tokens() {
    let (node, mut client) = node_with("CREATE DATABASE shop");
    for change in [
        "ALTER ROLE ann PASSWORD 'other'",
        "ALTER ROLE ann NOLOGIN",
        "ALTER ROLE ann VALID UNTIL '2001-01-01'",
        "DROP ROLE ann; CREATE ROLE ann LOGIN SUPERUSER PASSWORD 'secret'",
    ] {
        client
            .query_all("DROP ROLE IF EXISTS ann; CREATE ROLE ann LOGIN PASSWORD 'secret'")
            .unwrap();
        let linked = Api::of(&node).log_in(&link(node.data_dir(), &["--role", "ann"]));
        let ann = Api::as_role(&node, "ann");
        client.query_all(change).unwrap();
        for api in [ann, linked] {
            assert_eq!(api.get("/session").refusal(), (401, "28000"), "{change}");
        }
    }
    for change in ["PASSWORD 'secret'", "NOLOGIN"] {
        let operator = Api::as_operator(&node);
        client
            .query(&format!("ALTER ROLE postgres {change}"))
            .unwrap();
        let refusal = || operator.post("/join-command", &json!({})).status;
        assert_eq!(refusal(), 401, "{change}");
        // A new link proves access to the data directory.
        Api::as_operator(&node).get("/cluster").ok();
        client.query("ALTER ROLE postgres LOGIN").unwrap();
        assert_eq!(refusal(), 401, "{change}");
    }
    let ann = Api::as_role(&node, "ann");
    let in_shop = || ann.post("/sql", &json!({"sql": "SELECT 1", "database": "shop"}));
    ann.get("/cluster").ok();
    client.query("ALTER ROLE ann NOSUPERUSER").unwrap();
    assert_eq!(ann.get("/cluster").refusal(), (403, "42501"));
    in_shop().ok();
    client
        .query("REVOKE CONNECT ON DATABASE shop FROM PUBLIC")
        .unwrap();
    assert_eq!(in_shop().refusal(), (403, "42501"));
    client
        .query("ALTER SYSTEM SET pontoon.host_rules = 'host all postgres localhost trust'")
        .unwrap();
    assert_eq!(ann.get("/session").refusal(), (403, "28000"));
}

#[test]
fn the_port_speaks_https_with_the_certificate_of_the_cluster_and_still_plain_http() {
    if skips_without_openssl() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let node =
        PontoonNode::start_secure(&folder.path().join("data"), &["--tls-name", "db.example"])
            .unwrap();
    let over_tls = |api: &Api, route: &str, body: String| {
        let mut openssl = Command::new("openssl");
        openssl.args([
            "s_client",
            "-quiet",
            "-verify_return_error",
            "-verify_hostname",
            "db.example",
            "-CAfile",
        ]);
        openssl
            .arg(node.data_dir().join("certs/ca.crt"))
            .args(["-connect", &api.address]);
        let mut child = openssl
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let request = api.request_text("POST", route, &body);
        child
            .stdin
            .take()
            .unwrap()
            .write_all(request.as_bytes())
            .unwrap();
        Reply::parse(&String::from_utf8_lossy(
            &child.wait_with_output().unwrap().stdout,
        ))
        .ok()
    };
    let api = Api::of(&node)
        .with("Host", "db.example:8080")
        .with("Origin", "https://db.example:8080");
    let session = over_tls(
        &api,
        "/api/v1/login",
        link(node.data_dir(), &[]).to_string(),
    );
    let api = api.with(
        "Authorization",
        &format!("Bearer {}", session["token"].as_str().unwrap()),
    );
    let sql = json!({"sql": "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"});
    assert_eq!(
        over_tls(&api, "/api/v1/sql", sql.to_string())["results"][0]["rows"],
        json!([["t"]])
    );

    assert_eq!(api.post("/sql", &sql).refusal(), (403, "28000"));
    let page = Reply::read(api.send("GET", "/console/", ""));
    assert!(
        page.head
            .contains("location: https://db.example:8080/console/"),
        "{page:?}"
    );
    assert_eq!(Reply::read(api.send("GET", "/health", "")).ok(), "ok\n");
    Client::connect(&node.address()).unwrap();
}

#[test]
fn the_pages_are_confined_to_their_origin() {
    let node = PontoonNode::start_fresh().unwrap();
    let api = Api::of(&node);
    for (name, kind) in [
        ("", "text/html"),
        ("console.js", "text/javascript"),
        ("console.css", "text/css"),
    ] {
        let page = Reply::read(api.send("GET", &format!("/console/{name}"), ""));
        for header in [
            &format!("content-type: {kind}"),
            "default-src 'none'",
            "frame-ancestors 'none'",
            "nosniff",
        ] {
            assert!(page.head.contains(header), "{header}: {}", page.head);
        }
        assert!(
            page.ok().as_str().is_some_and(|text| text.len() > 100),
            "{name}"
        );
    }
    for path in ["/console/..%2fFORMAT", "/api/v2/cluster", "/api/v1/absent"] {
        assert_eq!(
            Reply::read(api.send("GET", path, "")).refusal(),
            (404, "08P01"),
            "{path}"
        );
    }
}
