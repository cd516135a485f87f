//! `pontoon watch`: prints the cluster's metadata, then streams changes until interrupted. The metadata
//! consists of rows, grouped into topics such as `nodes`. A revision is a timestamp in their history; a
//! broken stream resumes after the last one received.

use std::convert::Infallible;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tonic::{Code, Status};

use super::args::{WatchCommand, WatchTable};
use super::contact::{Contact, POLL_INTERVAL, block_on, host, keyring};
use crate::certs::Credentials;
use crate::node::Failure;
use crate::rpc::watch::{Event, EventKind, Request, Response, ResponseKind, watch};

/// An unavailable node is retried for this long after the last stream that advanced the revision.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The delay before reconnecting.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Runs the command.
pub(super) fn run(command: &WatchCommand) -> Result<(), Failure> {
    if let Some(WatchTable::Rows(rows)) = &command.table {
        let contact = &command.contact;
        if contact.data_dir.is_some() || contact.certs.is_some() || contact.insecure {
            let message = "watch rows connects as an SQL client, without --data-dir, --certs or --insecure\nGive --host or --url.";
            return Err(Failure::Message(message.to_owned()));
        }
        return super::watch_rows::run(rows);
    }
    block_on(async {
        if command.json || !command.topics.iter().any(|topic| topic == "nodes") {
            return follow(command).await;
        }
        let contact = Contact::new(&command.contact)?;
        tokio::select! {
            ended = follow(command) => ended,
            never = print_health(&contact) => match never {},
        }
    })
}

/// Prints changes of the cluster's health to standard error. The rows of the topic `nodes` do not
/// show health: they hold the state that the operator has requested.
async fn print_health(contact: &Contact) -> Infallible {
    let mut printed = None;
    loop {
        if let Some(diagnosis) = contact.diagnosis().await {
            let problem = (!diagnosis.is_healthy()).then(|| diagnosis.sentence());
            if problem != printed {
                // Ignore a closed standard error.
                let _ = writeln!(io::stderr(), "{}", diagnosis.sentence());
            }
            printed = problem;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// How a stream has ended.
enum End {
    /// Standard output is closed.
    StdoutClosed,
    /// The stream failed.
    Broken(Status),
}

/// Prints the stream of events, and reconnects while the node is briefly unavailable.
async fn follow(command: &WatchCommand) -> Result<(), Failure> {
    let keyring = keyring(&command.contact)?;
    let credentials = keyring.map_or(Credentials::Insecure, Credentials::Member);
    let (host, mut since) = (host(&command.contact), command.since);
    let mut progressed_at = Instant::now();
    loop {
        let before = since;
        let status = match follow_once(command, &host, &credentials, &mut since).await {
            End::StdoutClosed => return Ok(()),
            End::Broken(status) => status,
        };
        if since != before {
            progressed_at = Instant::now();
        }
        if status.code() != Code::Unavailable || progressed_at.elapsed() > TIMEOUT {
            let reason = status.message();
            return Err(Failure::Message(format!(
                "cannot watch at {host}: {reason}\n\
                 Resume on this node or another: --host HOST:PORT --since {since}"
            )));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Prints one stream until it ends, advancing `since` to the revision of each response.
async fn follow_once(
    command: &WatchCommand,
    host: &str,
    credentials: &Credentials,
    since: &mut u64,
) -> End {
    let request = Request {
        topics: command.topics.clone(),
        since: *since,
    };
    let mut pages = match watch(host, credentials, request).await {
        Ok(pages) => pages,
        Err(status) => return End::Broken(status),
    };
    loop {
        let page = match pages.message().await {
            Ok(Some(page)) if page.has_known_kinds() => page,
            Ok(Some(_)) => return End::Broken(Status::internal("unknown kind of message")),
            Ok(None) => return End::Broken(Status::unavailable("the stream was closed")),
            Err(status) => return End::Broken(status),
        };
        *since = page.revision;
        let text = if command.json {
            as_json(&page)
        } else {
            as_text(&page)
        };
        let mut out = io::stdout().lock();
        if out
            .write_all(text.as_bytes())
            .and_then(|()| out.flush())
            .is_err()
        {
            return End::StdoutClosed;
        }
    }
}

/// One JSON line per event, then one with the revision to resume from. A `compacted` line comes first if the
/// requested revision is no longer available, so that the events are a full snapshot.
fn as_json(page: &Response) -> String {
    let row = |text: &str| serde_json::from_str(text).unwrap_or(Value::Null);
    let event = |event: &Event| {
        json!({
            "revision": event.revision,
            "kind": if event.kind() == EventKind::Delete { "delete" } else { "put" },
            "what": event.topic,
            "id": event.id,
            "value": row(&event.value),
            "old": row(&event.old),
        })
    };
    let compacted = json!({ "revision": page.revision, "kind": "compacted" });
    let compacted = (page.kind() == ResponseKind::Compacted).then_some(compacted);
    let last = json!({ "revision": page.revision, "kind": "revision" });
    let lines = compacted
        .into_iter()
        .chain(page.events.iter().map(event))
        .chain([last]);
    lines.map(|line| format!("{line}\n")).collect()
}

/// A line for each event, which begins with its revision.
fn as_text(page: &Response) -> String {
    let compacted = (page.kind() == ResponseKind::Compacted).then(|| {
        let revision = page.revision;
        format!("{revision} earlier changes were compacted, the current state is:\n")
    });
    let line = |event: &Event| format!("{} {}\n", event.revision, describe_event(event));
    // A snapshot omits decommissioned nodes: their rows remain only so that the cluster can refuse them.
    let is_decommissioned = |event: &&Event| {
        let row: Value = serde_json::from_str(&event.value).unwrap_or_default();
        page.kind() != ResponseKind::Changes && row.get("state") == Some(&json!("gone"))
    };
    let lines = page
        .events
        .iter()
        .filter(|event| !is_decommissioned(event))
        .map(line);
    compacted.into_iter().chain(lines).collect()
}

fn describe_event(event: &Event) -> String {
    let row = |text: &str| serde_json::from_str(text).unwrap_or(Value::Null);
    let (value, old) = (row(&event.value), row(&event.old));
    // Topic names are plural.
    let what = event.topic.strip_suffix('s').unwrap_or(&event.topic);
    let what = format!("{what} {}", event.id);
    match (&value, &old) {
        (Value::Null, _) => format!("{what} is gone"),
        (value, Value::Null) => format!("{what}: {}", fields(value)),
        (Value::Object(value), Value::Object(old)) => {
            let changed = value
                .iter()
                .filter(|(name, now)| old.get(*name) != Some(now));
            let changed = changed.map(|(name, now)| {
                let before = old.get(name).unwrap_or(&Value::Null);
                format!("{name} {} -> {}", plain(before), plain(now))
            });
            let changed: Vec<_> = changed.collect();
            match changed.is_empty() {
                true => format!("{what} was rewritten"),
                false => format!("{what} changed: {}", changed.join(", ")),
            }
        }
        (value, old) => format!("{what} changed: {} -> {}", plain(old), plain(value)),
    }
}

fn fields(value: &Value) -> String {
    let Value::Object(fields) = value else {
        return plain(value);
    };
    let fields = fields.iter().filter(|(_, value)| **value != json!(""));
    let fields = fields.map(|(name, value)| format!("{name} {}", plain(value)));
    fields.collect::<Vec<_>>().join(", ")
}

/// Formats a value without quotes: a replica as its node (`n1`), a list element by element.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(parts) => {
            let parts = parts.iter().map(plain);
            format!("[{}]", parts.collect::<Vec<_>>().join(" "))
        }
        Value::Object(fields) => match fields.get("node_id") {
            Some(node) => format!("n{node}"),
            None => value.to_string(),
        },
        Value::Null => "nothing".to_owned(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(kind: ResponseKind, value: &str, old: &str) -> Response {
        Response {
            revision: 9,
            kind: kind.into(),
            events: vec![Event {
                revision: 7,
                kind: i32::from(match value {
                    "" => EventKind::Delete,
                    _ => EventKind::Put,
                }),
                topic: "nodes".to_owned(),
                id: "2".to_owned(),
                value: value.to_owned(),
                old: old.to_owned(),
            }],
        }
    }

    #[test]
    fn events_are_printed_as_text() {
        let (active, leaving) = (
            "{\"state\":\"active\",\"roles\":[\"data\",\"query\"],\"sql\":\"\"}",
            "{\"state\":\"leaving\",\"roles\":[\"data\",\"query\"],\"sql\":\"\"}",
        );
        let printed = |value, old| as_text(&page(ResponseKind::Changes, value, old));
        assert_eq!(
            printed(active, ""),
            "7 node 2: state active, roles [data query]\n"
        );
        assert_eq!(
            printed(leaving, active),
            "7 node 2 changed: state active -> leaving\n"
        );
        assert_eq!(printed(active, active), "7 node 2 was rewritten\n");
        assert_eq!(printed("", active), "7 node 2 is gone\n");
        assert_eq!(
            printed("\"on\"", "\"off\""),
            "7 node 2 changed: off -> on\n"
        );
        let members = "{\"replicas\":[{\"replica_id\":4,\"node_id\":1}]}";
        assert_eq!(printed(members, ""), "7 node 2: replicas [n1]\n");
        let gone = as_text(&page(ResponseKind::Compacted, "{\"state\":\"gone\"}", ""));
        assert!(!gone.contains("node 2"), "{gone}");
        let compacted = as_text(&page(ResponseKind::Compacted, active, ""));
        assert!(compacted.starts_with("9 earlier changes were compacted"));
    }

    #[test]
    fn json_ends_with_the_revision_to_resume_from() {
        assert_eq!(
            as_json(&page(ResponseKind::Compacted, "{\"a\":1}", "")),
            "{\"revision\":9,\"kind\":\"compacted\"}\n\
             {\"revision\":7,\"kind\":\"put\",\"what\":\"nodes\",\"id\":\"2\",\"value\":{\"a\":1},\
             \"old\":null}\n\
             {\"revision\":9,\"kind\":\"revision\"}\n"
        );
    }
}
