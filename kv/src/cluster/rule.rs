//! Placement rules: per-table overrides of the cluster-wide placement settings
//! ([`PlacementConfig`](crate::placement::PlacementConfig)) and of the retention of old versions.
//!
//! Each rule is a row of the system range ([`keys::placement_rule_key`]), written by the transaction that
//! changes the table. The coordinator (the leader of the system range) reads the rules whenever it plans
//! replica moves. A rule applies to ranges that lie within its span, so ranges are split at the bounds of
//! [`Rules`] and never merged across them.
//!
//! Defaults are rules too. The cluster's has the id [`Rule::OF_CLUSTER`], and a database's is repeated for each
//! of its tables ([`Rule::inherited`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::row::decode_row_prefix;
use crate::cluster::{NodeRow, NodeState, NodeStatus, decode_row, encode_row};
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
    /// The rule holds only the default replica count of the table's database. [`Self::encode`] appends a mark.
    #[serde(skip)]
    pub is_inherited: bool,
    /// Needs [`crate::Feature::TenantGroups`]. [`Self::encode`] appends it.
    #[serde(skip)]
    pub group: Option<TenantGroup>,
}

/// A table's part in a group of indexes that placement divides at the same values, and whose parts it keeps together.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TenantGroup {
    /// Identifies the group in the cluster.
    pub name: String,
    /// The ids of the table's indexes whose keys begin with the tenant.
    pub indexes: Vec<u32>,
}

/// Follows [`GROUPED`].
#[derive(Serialize, Deserialize)]
struct GroupedRule {
    retention_ms: Option<u64>,
    is_inherited: bool,
    group: TenantGroup,
}

/// The replication factor of a cluster that sets no default.
pub const DEFAULT_REPLICAS: u8 = 3;

/// Follows the serialized fields of an inherited rule.
const INHERITED: u8 = 1;
/// Follows the serialized fields of a rule with a group. No retention begins with it.
const GROUPED: u8 = 0x80;

/// The minimum retention of a rule. A retried commit learns the outcome of its earlier attempt from the
/// versions that the attempt wrote, so these must outlast the retries.
pub const RETENTION_MIN_MS: u64 = 600_000;

impl Rule {
    /// In place of a table id, identifies the rule with the cluster's default replica count.
    pub const OF_CLUSTER: u32 = 0;

    /// The rule of a table that has none of its own, in a database with this default.
    pub fn inherited(replicas: u8) -> Self {
        Self {
            replicas: Some(replicas),
            is_inherited: true,
            ..Self::default()
        }
    }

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
        if let Some(group) = self.group.clone() {
            let rest = encode_row(&GroupedRule {
                retention_ms: self.retention_ms,
                is_inherited: self.is_inherited,
                group,
            })?;
            return Ok([&row[..], &[GROUPED], &rest].concat().into());
        }
        Ok(match self.retention_ms {
            Some(ms) => [&row[..], &ms.to_be_bytes()].concat().into(),
            None if self.is_inherited => [&row[..], &[INHERITED]].concat().into(),
            None => row,
        })
    }

    /// Decodes the output of [`Self::encode`].
    pub(crate) fn decode(stored: &[u8]) -> Result<Self, Error> {
        let (rule, rest): (Self, _) = decode_row_prefix(stored)?;
        let (retention_ms, is_inherited, group) = match rest {
            [] | [INHERITED] => (None, !rest.is_empty(), None),
            [GROUPED, rest @ ..] => {
                let rest: GroupedRule = decode_row(rest)?;
                (rest.retention_ms, rest.is_inherited, Some(rest.group))
            }
            rest => {
                let ms = u64::from_be_bytes(rest.try_into().map_err(|_| Malformed)?);
                (Some(ms), false, None)
            }
        };
        Ok(Self {
            retention_ms: retention_ms.map(|ms| ms.max(RETENTION_MIN_MS)),
            is_inherited,
            group,
            ..rule
        })
    }
}

/// All rules.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// The rules that need ranges of their own, ordered by span.
    bounded: Vec<(Span, Rule)>,
    /// The inherited replica counts that are not below the cluster's, ordered by span. More replicas harm no
    /// other table of a range, so these need no split.
    raised: Vec<(Span, u8)>,
    /// The cluster's default replica count, if it sets one.
    default_replicas: Option<u8>,
    /// The highest replica count of any rule; 0 for none.
    replicas_max: u8,
    /// The ascending key prefixes of each tenant group.
    groups: BTreeMap<String, Vec<Bytes>>,
}

impl FromIterator<(u32, Rule)> for Rules {
    /// Collects rules by table id. Adjacent tables with equal rules share a span, so they need no split.
    fn from_iter<T: IntoIterator<Item = (u32, Rule)>>(rules: T) -> Self {
        let mut by_table = BTreeMap::from_iter(rules);
        let replicas_max = by_table.values().filter_map(|rule| rule.replicas).max();
        let of_cluster = by_table.remove(&Rule::OF_CLUSTER);
        let default_replicas = of_cluster.and_then(|rule| rule.replicas);
        let (mut bounded, mut raised) = (Vec::new(), Vec::new());
        let mut groups = BTreeMap::<_, Vec<Bytes>>::new();
        for (table, mut rule) in by_table {
            if let Some(TenantGroup { name, indexes }) = rule.group.take() {
                let prefix = |index| Bytes::from(keys::table_prefix(table, index));
                let prefixes = groups.entry(name).or_default();
                prefixes.extend(BTreeSet::from_iter(indexes).into_iter().map(prefix));
                if rule == Rule::default() {
                    continue;
                }
            }
            let span = keys::table_span(table);
            match rule.replicas.filter(|_| rule.is_inherited) {
                Some(replicas) if replicas >= default_replicas.unwrap_or(DEFAULT_REPLICAS) => {
                    raised.push((span, replicas));
                }
                _ => bounded.push((span, rule)),
            }
        }
        bounded.dedup_by(|(span, rule), (previous_span, previous_rule)| {
            let same = previous_span.end == span.start && previous_rule == rule;
            if same {
                previous_span.end = span.end.clone();
            }
            same
        });
        Self {
            bounded,
            raised,
            default_replicas,
            replicas_max: replicas_max.unwrap_or(0),
            groups,
        }
    }
}

impl Rules {
    /// The rule that covers all of `span`.
    pub fn of(&self, span: &Span) -> Option<&Rule> {
        let (rule_span, rule) = self.bounded_from(&span.start).first()?;
        rule_span.covers(span).then_some(rule)
    }

    /// The ascending key prefixes of the indexes of each tenant group.
    pub(crate) fn tenant_groups(&self) -> impl Iterator<Item = &[Bytes]> {
        self.groups.values().map(Vec::as_slice)
    }

    /// The rules whose spans end after `key`.
    fn bounded_from(&self, key: &Bytes) -> &[(Span, Rule)] {
        let first = self.bounded.partition_point(|(span, _)| span.end <= *key);
        self.bounded.get(first..).unwrap_or_default()
    }

    /// The replication factor of a range: that of its rule, or else the highest default among its tables.
    /// `built_in` applies if the cluster sets no default.
    ///
    /// Invariant: a range with keys below the tables has as many replicas as any table. Logins, schema changes
    /// and sequences need those keys. So has the last range, in which new and rewritten tables begin.
    pub(crate) fn replicas(&self, span: &Span, built_in: usize) -> usize {
        if span.start.as_ref() < [keys::TABLE].as_slice() {
            return built_in.max(self.replicas_max.into());
        }
        if let Some(own) = self.of(span).and_then(|rule| rule.replicas) {
            return own.into();
        }
        let default = self.default_replicas.map_or(built_in, usize::from);
        if span.end == keys::END {
            return default.max(self.replicas_max.into());
        }
        let first = self
            .raised
            .partition_point(|(table, _)| table.end <= span.start);
        let later = self.raised.iter().skip(first);
        later
            .take_while(|(table, _)| table.start < span.end)
            .map(|(_, replicas)| usize::from(*replicas))
            .fold(default, usize::max)
    }

    /// The retention of a range in milliseconds: the longest among its tables, which have `default_ms`
    /// unless a rule sets one. The catalog is retained as long as any table.
    pub(crate) fn retention_ms(&self, span: &Span, default_ms: u64) -> u64 {
        if let Some(rule_ms) = self.of(span).and_then(|rule| rule.retention_ms) {
            return rule_ms;
        }
        let holds_catalog = span.contains(keys::CATALOG_VERSION);
        let overlapping = self
            .bounded
            .iter()
            .filter(|(rule_span, _)| holds_catalog || rule_span.intersection(span).is_some());
        let retentions = overlapping.filter_map(|(_, rule)| rule.retention_ms);
        retentions.fold(default_ms, u64::max)
    }

    /// Whether a rule that overlaps `span` sets a retention.
    pub(crate) fn sets_retention(&self, span: &Span) -> bool {
        let mut overlapping = self
            .bounded
            .iter()
            .filter(|(rule_span, _)| rule_span.intersection(span).is_some());
        overlapping.any(|(_, rule)| rule.retention_ms.is_some())
    }

    /// A rule boundary strictly inside `span`, at which the range should be split.
    pub(crate) fn boundary_within(&self, span: &Span) -> Option<&Bytes> {
        let (next, _) = self.bounded_from(&span.start).first()?;
        let inner = |key: &&Bytes| span.start < **key && **key < span.end;
        [&next.start, &next.end].into_iter().find(inner)
    }

    /// Whether `key` is a rule boundary.
    pub(crate) fn is_boundary(&self, key: &Bytes) -> bool {
        let first = self.bounded.partition_point(|(span, _)| span.end < *key);
        (self.bounded.get(first)).is_some_and(|(span, _)| span.start == *key || span.end == *key)
    }
}
