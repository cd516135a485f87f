//! Placement rules: per-table overrides of the cluster-wide placement settings
//! ([`PlacementConfig`](crate::placement::PlacementConfig)) and of the retention of old versions.
//!
//! Each rule is a row of the system range ([`keys::placement_rule_key`]), written by the transaction that
//! changes the table. The coordinator (the leader of the system range) reads the rules whenever it plans
//! replica moves. A rule applies to ranges that lie within its span, so ranges are split at the bounds of
//! [`Rules`] and never merged across them.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::row::decode_row_prefix;
use crate::cluster::{NodeRow, NodeState, NodeStatus, encode_row};
use crate::error::Error;
use crate::keys::{self, Malformed, Span};

/// Locality tiers (`key=value` pairs, such as `region=eu`), all of which a node must match.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Constraint(Vec<(String, String)>);

/// An error from parsing a [`Constraint`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ParseConstraintError {
    /// A tier is not of the form `key=value`.
    #[error("{0:?} is not of the form key=value, as in region=eu,zone=a")]
    Form(String),
    /// A key appears twice.
    #[error("{0:?} is specified twice")]
    Twice(String),
}

impl FromStr for Constraint {
    type Err = ParseConstraintError;

    /// Parses `region=eu,zone=a`.
    fn from_str(text: &str) -> Result<Self, ParseConstraintError> {
        let mut all: Vec<(String, String)> = Vec::new();
        for part in text.split(',') {
            let pair = part.split_once('=');
            let pair = pair.map(|(key, value)| (key.trim(), value.trim()));
            let pair = pair.filter(|(key, value)| !key.is_empty() && !value.is_empty());
            let Some((key, value)) = pair.filter(|(_, value)| !value.contains('=')) else {
                return Err(ParseConstraintError::Form(part.trim().to_owned()));
            };
            if all.iter().any(|(known, _)| known == key) {
                return Err(ParseConstraintError::Twice(key.to_owned()));
            }
            all.push((key.to_owned(), value.to_owned()));
        }
        Ok(Self(all))
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, (key, value)) in self.0.iter().enumerate() {
            let comma = if n == 0 { "" } else { "," };
            write!(f, "{comma}{key}={value}")?;
        }
        Ok(())
    }
}

impl Constraint {
    /// Whether a node satisfies it.
    pub fn holds(&self, node: &NodeRow) -> bool {
        self.0.iter().all(|pair| node.locality.contains(pair))
    }
}

/// The placement and retention settings of a key span.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Rule {
    /// The replication factor, an odd number; `None` for the cluster default.
    pub replicas: Option<u8>,
    /// Restricts the nodes that may hold a replica.
    pub constraint: Option<Constraint>,
    /// Among the nodes that may hold a replica, those that match this are preferred as leaders.
    pub leaders: Option<Constraint>,
    /// How long replaced versions are kept; `None` for the cluster default. [`Self::encode`] appends it to
    /// the serialized fields.
    #[serde(skip)]
    pub retention_ms: Option<u64>,
}

/// The minimum retention of a rule. A retried commit learns the outcome of its earlier attempt from the
/// versions that the attempt wrote, so these must outlast the retries.
pub const RETENTION_MIN_MS: u64 = 600_000;

impl Rule {
    /// Whether a node may hold a replica.
    pub fn admits(&self, node: &NodeRow) -> bool {
        let constraint = self.constraint.as_ref();
        constraint.is_none_or(|constraint| constraint.holds(node))
    }

    /// Whether a node matches the leader preference.
    pub fn prefers(&self, node: &NodeRow) -> bool {
        let leaders = self.leaders.as_ref();
        leaders.is_none_or(|leaders| leaders.holds(node))
    }

    /// Counts the live, active nodes that may hold a replica, and the preferred leaders among them.
    pub fn count_eligible(&self, nodes: &[NodeStatus]) -> (usize, usize) {
        let is_eligible = |status: &&NodeStatus| {
            let row = &status.row;
            status.alive && row.roles.data && row.state == NodeState::Active && self.admits(row)
        };
        let eligible: Vec<_> = nodes.iter().filter(is_eligible).collect();
        let preferred = eligible.iter().filter(|status| self.prefers(&status.row));
        (eligible.len(), preferred.count())
    }

    /// Encodes the rule as a row of the system range.
    ///
    /// # Errors
    /// [`Error::Storage`] when it cannot be encoded.
    pub fn encode(&self) -> Result<Bytes, Error> {
        let row = encode_row(self)?;
        let Some(ms) = self.retention_ms else {
            return Ok(row);
        };
        Ok([&row[..], &ms.to_be_bytes()].concat().into())
    }

    /// Decodes the output of [`Self::encode`].
    pub(crate) fn decode(stored: &[u8]) -> Result<Self, Error> {
        let (rule, rest): (Self, _) = decode_row_prefix(stored)?;
        let retention_ms = match rest {
            [] => None,
            rest => Some(u64::from_be_bytes(rest.try_into().map_err(|_| Malformed)?)),
        };
        Ok(Self {
            retention_ms: retention_ms.map(|ms| ms.max(RETENTION_MIN_MS)),
            ..rule
        })
    }
}

/// All rules, ordered by span.
#[derive(Clone, Debug, Default)]
pub struct Rules(Vec<(Span, Rule)>);

impl FromIterator<(u32, Rule)> for Rules {
    /// Collects rules by table id. Adjacent tables with equal rules share a span, so they need no split.
    fn from_iter<T: IntoIterator<Item = (u32, Rule)>>(rules: T) -> Self {
        let rules = rules.into_iter();
        let mut all: Vec<_> = rules
            .map(|(table, rule)| (keys::table_span(table), rule))
            .collect();
        all.sort_by(|(one, _), (other, _)| one.start.cmp(&other.start));
        all.dedup_by(|(span, rule), (previous_span, previous_rule)| {
            let same = previous_span.end == span.start && previous_rule == rule;
            if same {
                previous_span.end = span.end.clone();
            }
            same
        });
        Self(all)
    }
}

impl Rules {
    /// The rule that covers all of `span`.
    pub fn of(&self, span: &Span) -> Option<&Rule> {
        let holds = |(rule_span, _): &&(Span, Rule)| rule_span.covers(span);
        self.0.iter().find(holds).map(|(_, rule)| rule)
    }

    /// The retention of a range in milliseconds: the longest among its tables, which have `default_ms`
    /// unless a rule sets one. The catalog is retained as long as any table.
    pub(crate) fn retention_ms(&self, span: &Span, default_ms: u64) -> u64 {
        if let Some(rule_ms) = self.of(span).and_then(|rule| rule.retention_ms) {
            return rule_ms;
        }
        let holds_catalog = span.contains(keys::CATALOG_VERSION);
        let overlapping = self
            .0
            .iter()
            .filter(|(rule_span, _)| holds_catalog || rule_span.intersection(span).is_some());
        let retentions = overlapping.filter_map(|(_, rule)| rule.retention_ms);
        retentions.fold(default_ms, u64::max)
    }

    /// Whether a rule that overlaps `span` sets a retention.
    pub(crate) fn sets_retention(&self, span: &Span) -> bool {
        let mut overlapping = self
            .0
            .iter()
            .filter(|(rule_span, _)| rule_span.intersection(span).is_some());
        overlapping.any(|(_, rule)| rule.retention_ms.is_some())
    }

    /// A rule boundary strictly inside `span`, at which the range should be split.
    pub(crate) fn boundary_within(&self, span: &Span) -> Option<&Bytes> {
        let inner = |key: &&Bytes| span.start < **key && **key < span.end;
        self.bounds().find(inner)
    }

    /// Whether `key` is a rule boundary.
    pub(crate) fn is_boundary(&self, key: &Bytes) -> bool {
        self.bounds().any(|bound| bound == key)
    }

    fn bounds(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter().flat_map(|(span, _)| [&span.start, &span.end])
    }
}
