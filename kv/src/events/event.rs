//! [`Event`]: a row of the event log, and its limits.

use pontoon_raft::NodeId;
use serde::{Deserialize, Serialize};

use crate::events::EventKind;

/// The cluster keeps this many of the newest events of each kind.
pub const EVENTS_PER_KIND_MAX: usize = 1_000;
/// A longer message is cut.
pub const MESSAGE_BYTES_MAX: usize = 1_000;

/// An event, as the cluster stores it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Event {
    /// When it happened, in milliseconds since 1970 by the cluster's time.
    pub at_ms: u64,
    /// The node that recorded it.
    pub node: NodeId,
    /// [`EventKind::name`], perhaps of a later release.
    pub kind: String,
    /// [`super::Severity::name`].
    pub severity: String,
    /// The SQL role that caused it, if any.
    pub role: Option<String>,
    /// What happened.
    pub message: String,
}

impl Event {
    /// An event that no role has caused.
    pub(crate) fn new(kind: EventKind, node: NodeId, at_ms: u64, message: String) -> Self {
        Self {
            at_ms,
            node,
            kind: kind.name().to_owned(),
            severity: kind.severity().name().to_owned(),
            role: None,
            message,
        }
    }
}

/// Makes a message one line of at most [`MESSAGE_BYTES_MAX`] bytes. Names that users choose may hold control
/// characters, with which they could forge a line of a log or a terminal.
pub(crate) fn shorten(message: &str) -> String {
    const CUT: &str = "...";
    let mut line = String::new();
    for character in message.chars() {
        if line.len() + character.len_utf8() + CUT.len() > MESSAGE_BYTES_MAX {
            return line + CUT;
        }
        line.push(if character.is_control() {
            ' '
        } else {
            character
        });
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_line_of_limited_length() {
        assert_eq!(shorten("a\nb\0\u{1b}[0m"), "a b  [0m");
        let long = shorten(&"é".repeat(MESSAGE_BYTES_MAX));
        assert!(long.len() <= MESSAGE_BYTES_MAX && long.ends_with("é..."));
    }
}
