//! The topics, requests and events of cluster metadata watches.
//!
//! ```text
//! WatchRequest(topics, since) --> WatchResponse(revision, events) --> WatchRequest(topics, revision) --> ...
//! ```
//!
//! A revision is a cluster timestamp: all commits at or below it have been delivered. A watcher
//! that resumes from its last revision gets every change exactly once, whichever node responds.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::row::decode_row;
use crate::cluster::{Constraint, NodeRow, NodeState, RangeLocation, Rule};
use crate::error::Error;
use crate::keys::{self, Span};
use crate::timestamp::Timestamp;

/// A kind of watchable metadata. Join tokens and the certificate authority are secret and have no
/// topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Topic {
    /// Node rows: identity, addresses and lifecycle state.
    Nodes,
    /// Range locations: bounds and members.
    Ranges,
    /// Cluster settings.
    Settings,
    /// Keys at which a range split was explicitly requested; ranges are not merged across them.
    Splits,
    /// Placement rules of tables.
    Rules,
    /// Notifications of SQL transactions. They are no metadata, and a watch of them has no other topic.
    Notifications,
}

/// How long replaced notifications are kept, in milliseconds. A watch may lag by half of it.
pub(crate) const NOTIFICATION_RETENTION_MS: u64 = 600_000;

impl Topic {
    /// Those of the metadata.
    pub const ALL: [Self; 5] = [
        Self::Nodes,
        Self::Ranges,
        Self::Settings,
        Self::Splits,
        Self::Rules,
    ];

    /// The topic's name in user-facing interfaces.
    pub fn name(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Ranges => "ranges",
            Self::Settings => "settings",
            Self::Splits => "splits",
            Self::Rules => "rules",
            Self::Notifications => "notifications",
        }
    }

    /// The topic of that name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|topic| topic.name() == name)
    }

    /// The keys of its rows.
    pub(crate) fn span(self) -> Span {
        match self {
            Self::Nodes => keys::node_span(),
            Self::Ranges => keys::location_span(),
            Self::Settings => keys::setting_span(),
            Self::Splits => keys::pinned_split_span(),
            Self::Rules => keys::placement_rule_span(),
            Self::Notifications => keys::notification_span(),
        }
    }

    /// The topic of a row.
    pub(crate) fn of(key: &[u8]) -> Option<Self> {
        let mut all = Self::ALL.into_iter().chain([Self::Notifications]);
        all.find(|topic| topic.span().contains(key))
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A watch request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WatchRequest {
    /// The topics to watch.
    pub topics: Vec<Topic>,
    /// The revision of the last response. Zero requests a snapshot of the current rows.
    pub since: Timestamp,
    /// How long the request may wait for the first change.
    pub wait_ms: u32,
}

impl WatchRequest {
    pub(crate) fn is_for_notifications(&self) -> bool {
        self.topics == [Topic::Notifications]
    }
}

/// A watch response.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WatchResponse {
    /// Every commit at or below this revision has now been delivered.
    pub revision: Timestamp,
    /// Whether the events are changes or a snapshot.
    pub kind: WatchedKind,
    /// Changes in commit order, or rows in key order. May be empty.
    pub events: Vec<WatchEvent>,
}

/// The kind of events in a watch response.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WatchedKind {
    /// All changes after the request's revision, up to the response's.
    Changes,
    /// The initial snapshot: all rows as of the revision.
    Rows,
    /// A snapshot that replaces the watcher's state, because the requested revision is
    /// garbage-collected or unknown.
    Compacted,
}

impl WatchedKind {
    /// The kind's name in user-facing interfaces.
    pub fn name(self) -> &'static str {
        match self {
            Self::Changes => "changes",
            Self::Rows => "rows",
            Self::Compacted => "compacted",
        }
    }
}

/// A row that was written or deleted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WatchEvent {
    /// The commit timestamp.
    pub revision: Timestamp,
    /// The row's topic.
    pub topic: Topic,
    /// The key of the row within its topic.
    pub key: Bytes,
    /// The new value; `None` for a deletion.
    pub value: Option<Bytes>,
    /// The previous value; `None` if there was none, and in a snapshot.
    pub old: Option<Bytes>,
}

/// A decoded metadata row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Metadata {
    /// Of [`Topic::Nodes`].
    Node(NodeRow),
    /// Of [`Topic::Ranges`].
    Range(RangeLocation),
    /// Of [`Topic::Settings`].
    Setting(String),
    /// Of [`Topic::Splits`]: the split key.
    Split(Bytes),
    /// Of [`Topic::Rules`].
    Rule(Rule),
}

impl WatchEvent {
    /// "put" or "delete".
    pub fn verb(&self) -> &'static str {
        match self.value {
            Some(_) => "put",
            None => "delete",
        }
    }

    /// Identifies the row: a node id, a range's start key in hexadecimal, a setting name, a split
    /// key, or a rule's table id.
    pub fn id(&self) -> String {
        match self.topic {
            Topic::Nodes => match self.key.as_ref().try_into().map(u64::from_be_bytes) {
                Ok(node) => node.to_string(),
                Err(_) => key_text(&self.key),
            },
            Topic::Rules => match self.key.as_ref().try_into().map(u32::from_be_bytes) {
                Ok(table) => table.to_string(),
                Err(_) => key_text(&self.key),
            },
            Topic::Settings => String::from_utf8_lossy(&self.key).into_owned(),
            Topic::Ranges | Topic::Splits | Topic::Notifications => key_text(&self.key),
        }
    }

    /// The table id of a rule event.
    ///
    /// # Errors
    /// [`Error::Storage`] when the key is damaged.
    pub(crate) fn table(&self) -> Result<u32, Error> {
        let table = self.key.as_ref().try_into().map(u32::from_be_bytes);
        Ok(table.map_err(|_| keys::Malformed)?)
    }

    /// Decodes the new value.
    ///
    /// # Errors
    /// [`Error::Storage`] when it is damaged.
    pub fn row(&self) -> Result<Option<Metadata>, Error> {
        self.read(self.value.as_ref())
    }

    /// Decodes the previous value.
    ///
    /// # Errors
    /// [`Error::Storage`] when it is damaged.
    pub fn old_row(&self) -> Result<Option<Metadata>, Error> {
        self.read(self.old.as_ref())
    }

    fn read(&self, stored: Option<&Bytes>) -> Result<Option<Metadata>, Error> {
        let Some(stored) = stored else {
            return Ok(None);
        };
        Ok(Some(match self.topic {
            Topic::Nodes => Metadata::Node(decode_row(stored)?),
            Topic::Ranges => Metadata::Range(decode_row(stored)?),
            Topic::Settings => Metadata::Setting(String::from_utf8_lossy(stored).into_owned()),
            Topic::Splits => Metadata::Split(self.key.clone()),
            Topic::Rules => Metadata::Rule(Rule::decode(stored)?),
            Topic::Notifications => return Ok(None),
        }))
    }
}

impl Metadata {
    /// The row as JSON. Field names are stable; new fields may be added.
    pub fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Node(row) => node_json(row),
            Self::Range(location) => range_json(location),
            Self::Setting(value) => value.as_str().into(),
            Self::Split(key) => serde_json::json!({ "start_key": key_text(key) }),
            Self::Rule(rule) => rule_json(rule),
        }
    }
}

fn node_json(row: &NodeRow) -> serde_json::Value {
    let roles = [(row.roles.data, "data"), (row.roles.query, "query")];
    let roles = roles.into_iter().filter(|(has, _)| *has);
    let locality = row.locality.iter().map(|(k, v)| format!("{k}={v}"));
    serde_json::json!({
        "node_id": row.node_store.node.0,
        "state": match row.state {
            NodeState::Active => "active",
            NodeState::Leaving => "leaving",
            NodeState::Gone => "gone",
        },
        "roles": roles.map(|(_, role)| role).collect::<Vec<_>>(),
        "locality": locality.collect::<Vec<_>>().join(","),
        "rpc_address": row.rpc,
        "sql_address": row.sql,
        "admin_address": row.admin,
        "version": row.version,
    })
}

fn rule_json(rule: &Rule) -> serde_json::Value {
    let text = |constraint: &Option<Constraint>| constraint.as_ref().map(Constraint::to_string);
    serde_json::json!({
        "replicas": rule.replicas,
        "placement": text(&rule.constraint),
        "leaders": text(&rule.leaders),
        "retention_ms": rule.retention_ms,
    })
}

fn range_json(location: &RangeLocation) -> serde_json::Value {
    let descriptor = &location.descriptor;
    let members = location.members.iter().map(|member| {
        serde_json::json!({
            "replica_id": member.replica.0,
            "node_id": member.node_store.node.0,
        })
    });
    serde_json::json!({
        "range_id": descriptor.range,
        "generation": descriptor.generation,
        "start_key": key_text(&descriptor.span.start),
        "end_key": key_text(&descriptor.span.end),
        "replicas": members.collect::<Vec<_>>(),
    })
}

/// Formats a key in PostgreSQL's `bytea` hex format.
fn key_text(key: &[u8]) -> String {
    let digits = key.iter().map(|byte| format!("{byte:02x}"));
    digits.fold("\\x".to_owned(), |text, digits| text + &digits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::row::encode_row;

    #[test]
    fn topics_map_to_names_and_spans_and_secrets_are_not_watched() {
        for topic in Topic::ALL {
            assert_eq!(Topic::from_name(topic.name()), Some(topic));
            let first = topic.span().start;
            assert_eq!(Topic::of(&first), Some(topic));
            assert!(keys::is_watched(&first), "{topic}");
        }
        let store_nonce = 3;
        let secrets = [
            keys::authority_key(),
            keys::join_token_key(&[7; 32]),
            keys::used_token_key(store_nonce),
        ];
        for key in secrets.iter().chain([&keys::next_node_key()]) {
            assert_eq!(Topic::of(key), None);
            assert!(!keys::is_watched(key));
        }
        assert_eq!(Topic::from_name("tokens"), None);
    }

    #[test]
    fn an_event_gives_its_verb_its_id_and_its_row_as_json() {
        let mut row = NodeRow {
            rpc: "host:1".to_owned(),
            locality: vec![("zone".into(), "a".into())],
            ..NodeRow::default()
        };
        row.node_store.node.0 = 3;
        let event = WatchEvent {
            revision: Timestamp(9),
            topic: Topic::Nodes,
            key: Bytes::copy_from_slice(&keys::node_key(3)[1..]),
            value: Some(encode_row(&row).unwrap()),
            old: None,
        };
        assert_eq!((event.verb(), event.id()), ("put", "3".to_owned()));
        let shown = event.row().unwrap().unwrap().to_json();
        assert_eq!(
            shown.to_string(),
            "{\"node_id\":3,\"state\":\"active\",\"roles\":[\"data\",\"query\"],\
             \"locality\":\"zone=a\",\"rpc_address\":\"host:1\",\"sql_address\":\"\",\
             \"admin_address\":\"\",\"version\":\"\"}"
        );
        let deleted = WatchEvent {
            topic: Topic::Splits,
            key: Bytes::from_static(&[0x20, 0x0f]),
            value: None,
            ..event.clone()
        };
        assert_eq!((deleted.verb(), deleted.id()), ("delete", "\\x200f".into()));
        let damaged = WatchEvent {
            value: Some(Bytes::from_static(b"?")),
            ..event
        };
        assert!(damaged.row().is_err());
    }
}
