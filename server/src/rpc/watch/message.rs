//! The messages of `proto/watch.proto`, encoded by prost. A watch streams changes of the cluster's
//! metadata; a topic is one kind of its rows, such as `nodes` or `ranges`. A revision is a commit timestamp.
//!
//! They are declared here so that the build needs no `protoc`; a test compares them with the file.

use pontoon_kv::Error;
use pontoon_kv::cluster::{Metadata, WatchEvent, WatchResponse, WatchedKind};
use prost::{Enumeration, Message};

/// A watch request.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Request {
    /// Names of topics; none: all.
    #[prost(string, repeated, tag = "1")]
    pub(crate) topics: Vec<String>,
    /// The revision to resume after; 0 begins with the current rows.
    #[prost(uint64, tag = "2")]
    pub(crate) since: u64,
}

/// A page of a watch.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Response {
    /// All changes up to this revision have been delivered.
    #[prost(uint64, tag = "1")]
    pub(crate) revision: u64,
    /// Whether the events are changes or all current rows; `Compacted` if `since` is no longer in the history.
    #[prost(enumeration = "ResponseKind", tag = "2")]
    pub(crate) kind: i32,
    /// The events.
    #[prost(message, repeated, tag = "3")]
    pub(crate) events: Vec<Event>,
}

/// A row that was written or deleted.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Event {
    /// The revision of the commit.
    #[prost(uint64, tag = "1")]
    pub(crate) revision: u64,
    /// Whether the row was written or deleted.
    #[prost(enumeration = "EventKind", tag = "2")]
    pub(crate) kind: i32,
    /// The name of its topic.
    #[prost(string, tag = "3")]
    pub(crate) topic: String,
    /// The row's identifier within its topic.
    #[prost(string, tag = "4")]
    pub(crate) id: String,
    /// The row as JSON, empty when there is none.
    #[prost(string, tag = "5")]
    pub(crate) value: String,
    /// The previous row as JSON; empty if there was none or it is not included.
    #[prost(string, tag = "6")]
    pub(crate) old: String,
}

/// [`WatchedKind`] with its numbers on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub(crate) enum ResponseKind {
    Changes = 0,
    Rows = 1,
    Compacted = 2,
}

/// The change that an event reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
pub(crate) enum EventKind {
    Put = 0,
    Delete = 1,
}

impl Response {
    /// Whether this version knows the kinds of the page and its events. `kind()` reads an unknown one as 0.
    pub(crate) fn has_known_kinds(&self) -> bool {
        let is_known = |event: &Event| EventKind::try_from(event.kind).is_ok();
        ResponseKind::try_from(self.kind).is_ok() && self.events.iter().all(is_known)
    }
}

impl TryFrom<WatchResponse> for Response {
    type Error = Error;

    /// # Errors
    /// [`Error::Storage`] when a row is damaged.
    fn try_from(watched: WatchResponse) -> Result<Self, Error> {
        let events = watched.events.iter().map(Event::try_from);
        Ok(Self {
            revision: watched.revision.0,
            kind: i32::from(match watched.kind {
                WatchedKind::Changes => ResponseKind::Changes,
                WatchedKind::Rows => ResponseKind::Rows,
                WatchedKind::Compacted => ResponseKind::Compacted,
            }),
            events: events.collect::<Result<_, _>>()?,
        })
    }
}

impl TryFrom<&WatchEvent> for Event {
    type Error = Error;

    /// # Errors
    /// [`Error::Storage`] when a row is damaged.
    fn try_from(event: &WatchEvent) -> Result<Self, Error> {
        let json = |row: Option<Metadata>| row.map(|row| row.to_json().to_string());
        Ok(Self {
            revision: event.revision.0,
            kind: i32::from(match event.value {
                Some(_) => EventKind::Put,
                None => EventKind::Delete,
            }),
            topic: event.topic.name().to_owned(),
            id: event.id(),
            value: json(event.row()?).unwrap_or_default(),
            old: json(event.old_row()?).unwrap_or_default(),
        })
    }
}
