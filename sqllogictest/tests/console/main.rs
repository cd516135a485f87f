//! The API of the console on whole nodes, and the commands beside it. `scripts/console test` runs its pages.

#![cfg(test)]

mod access;
mod cluster;
mod commands;
mod events;
mod statements;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use pontoon_sqllogictest::server::{PontoonNode, pontoon_binary};
use pontoon_sqllogictest::wire::Client;
use serde_json::{Value, json};

const WAIT_MAX: Duration = Duration::from_secs(90);

#[derive(Debug)]
struct Reply {
    status: u16,
    /// In lower case.
    head: String,
    body: Value,
}

impl Reply {
    fn parse(text: &str) -> Self {
        let (head, body) = text.split_once("\r\n\r\n").expect(text);
        Self {
            status: head[9..12].parse().unwrap(),
            head: head.to_lowercase(),
            body: serde_json::from_str(body).unwrap_or_else(|_| body.into()),
        }
    }

    fn read(mut socket: TcpStream) -> Self {
        let mut text = String::new();
        socket.read_to_string(&mut text).unwrap();
        Self::parse(&text)
    }

    fn refusal(&self) -> (u16, &str) {
        (
            self.status,
            self.body["error"]["code"].as_str().unwrap_or("none"),
        )
    }

    #[track_caller]
    fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.body
    }
}

/// A client of an admin port.
#[derive(Clone)]
struct Api {
    address: String,
    /// A later header replaces an earlier one of the same name.
    headers: Vec<(&'static str, String)>,
}

impl Api {
    fn at(address: &str) -> Self {
        let headers = vec![
            ("Host", address.to_owned()),
            ("Content-Type", "application/json".to_owned()),
        ];
        let address = address.to_owned();
        Self { address, headers }
    }

    fn of(node: &PontoonNode) -> Self {
        Self::at(&node.admin_address())
    }

    fn with(&self, name: &'static str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.retain(|(own, _)| *own != name);
        api.headers.push((name, value.to_owned()));
        api
    }

    fn request_text(&self, method: &str, path: &str, body: &str) -> String {
        let headers = String::from_iter(
            self.headers
                .iter()
                .map(|(name, value)| format!("{name}: {value}\r\n")),
        );
        format!(
            "{method} {path} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        )
    }

    fn send(&self, method: &str, path: &str, body: &str) -> TcpStream {
        let mut socket = TcpStream::connect(&self.address).unwrap();
        socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
        socket
            .write_all(self.request_text(method, path, body).as_bytes())
            .unwrap();
        socket
    }

    fn get(&self, route: &str) -> Reply {
        Reply::read(self.send("GET", &format!("/api/v1{route}"), ""))
    }

    fn post(&self, route: &str, body: &Value) -> Reply {
        Reply::read(self.send("POST", &format!("/api/v1{route}"), &body.to_string()))
    }

    #[track_caller]
    fn log_in(&self, proof: &Value) -> Self {
        let session = self.post("/login", proof).ok();
        self.with(
            "Authorization",
            &format!("Bearer {}", session["token"].as_str().unwrap()),
        )
    }

    #[track_caller]
    fn as_role(node: &PontoonNode, role: &str) -> Self {
        Self::of(node).log_in(&json!({"role": role, "password": "secret"}))
    }

    #[track_caller]
    fn as_operator(node: &PontoonNode) -> Self {
        Self::of(node).log_in(&link(node.data_dir(), &[]))
    }

    #[track_caller]
    fn sql(&self, sql: &str) -> Value {
        self.post("/sql", &json!({ "sql": sql })).ok()
    }

    /// The rows of the last statement, which must succeed.
    #[track_caller]
    fn rows(&self, sql: &str) -> Value {
        let answer = self.sql(sql);
        assert!(answer["error"].is_null(), "{sql}: {answer}");
        answer["results"].as_array().unwrap().last().unwrap()["rows"].clone()
    }
}

fn pontoon(arguments: &[&str], data_dir: &Path) -> Output {
    let mut command = Command::new(pontoon_binary());
    command
        .args(arguments)
        .arg("--data-dir")
        .arg(data_dir)
        .output()
        .unwrap()
}

/// The body of a login with the link in `text`.
#[track_caller]
fn link_in(text: &str) -> Value {
    let secret = text.split_once("#link=").expect(text).1.lines().next();
    json!({ "link": secret })
}

#[track_caller]
fn link(data_dir: &Path, flags: &[&str]) -> Value {
    let output = pontoon(&[&["console"], flags].concat(), data_dir);
    assert!(output.status.success(), "{output:?}");
    link_in(&String::from_utf8_lossy(&output.stdout))
}

/// A node on which `script` has run, and the session of that.
fn node_with(script: &str) -> (PontoonNode, Client) {
    let node = PontoonNode::start_fresh().unwrap();
    let mut client = Client::connect(&node.address()).unwrap();
    client.query_all(script).unwrap();
    (node, client)
}

#[track_caller]
fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let until = Instant::now() + WAIT_MAX;
    while !holds() {
        assert!(Instant::now() < until, "{what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
