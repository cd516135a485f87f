//! Derives range availability from the unresponsive ("silent") nodes, and reports unavailable ranges,
//! full disks and the troubles of nodes to operators.

use std::collections::{BTreeMap, BTreeSet};

use pontoon_kv::cluster::{NodeState, Notice, View};
use pontoon_kv::routing::RangeVoters;
use pontoon_kv::{Feature, NodeId, Span, keys};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

/// Maximum tables listed by name; the rest are counted.
const TABLES_SHOWN: usize = 10;

/// The cluster as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Diagnosis {
    /// The node that made the diagnosis.
    pub(crate) node: NodeId,
    /// The last list of nodes from the coordinator (the raft leader of range 1), with liveness as this node
    /// has measured it.
    pub(crate) view: View,
    /// The unresponsive nodes, each with the Unix time at which it was last seen.
    pub(crate) silent_since: BTreeMap<NodeId, i64>,
    /// The id and span of each range without a quorum of responsive voters.
    pub(crate) unavailable: Vec<(u64, Span)>,
    /// The tables with keys in the unavailable ranges, as far as the node can name them.
    pub(crate) tables: Vec<String>,
    /// Number of ranges that have a quorum, but also a voter on a silent node.
    pub(crate) degraded: usize,
    /// Whether this node is receiving views from a coordinator.
    pub(crate) has_coordinator: bool,
    /// The nodes whose disks are full.
    pub(crate) full: BTreeSet<NodeId>,
    /// Some ranges refuse writes because of the full disks.
    pub(crate) refuses_writes: bool,
    /// The last notice of each node in trouble. Earlier releases could not decode it here.
    #[serde(skip)]
    pub(crate) troubles: BTreeMap<NodeId, Notice>,
}

impl Diagnosis {
    /// Marks the silent nodes in the view, and finds which of `ranges` are unavailable or degraded.
    pub(crate) fn derive_availability(&mut self, ranges: &[RangeVoters]) {
        for status in &mut self.view.nodes {
            let is_silent = self.silent_since.contains_key(&status.row.node_store.node);
            status.alive = !is_silent && status.row.state != NodeState::Gone;
        }
        if !self.has_coordinator {
            self.view.coordinator = NodeId::default();
        }
        let missing = |voters: &Vec<NodeId>| {
            let silent = voters
                .iter()
                .filter(|node| self.silent_since.contains_key(node));
            silent.count()
        };
        for range in ranges {
            let mut configs = range.configs.iter();
            if configs
                .clone()
                .any(|all| missing(all) * 2 >= all.len().max(1))
            {
                self.unavailable.push((range.range, range.span.clone()));
            } else if configs.any(|all| missing(all) > 0) {
                self.degraded += 1;
            }
        }
    }

    /// Whether there is nothing to report.
    pub(crate) fn is_healthy(&self) -> bool {
        self.silent_since.is_empty() && self.full.is_empty() && self.troubles.is_empty()
    }

    /// Whether the release of the node that made the diagnosis knows a feature.
    pub(crate) fn node_supports(&self, feature: Feature) -> bool {
        let mut rows = self.view.nodes.iter().map(|status| &status.row);
        let row = rows.find(|row| row.node_store.node == self.node);
        row.is_some_and(|row| row.supported_version().supports(feature))
    }

    /// A clause for each trouble, and for what its node does about its disk.
    pub(crate) fn trouble_clauses(&self) -> Vec<String> {
        let mut clauses = Vec::new();
        for (node, notice) in &self.troubles {
            let troubles = notice.troubles.iter();
            clauses.extend(troubles.map(|trouble| trouble.describe(*node)));
            if notice.disables_disk() && !self.silent_since.contains_key(node) {
                clauses.push(match notice.is_withdrawn {
                    true => format!(
                        "{node} serves no clients, and has left the ranges that have a majority \
                         without it"
                    ),
                    false => format!("no other node has taken over from {node}"),
                });
            }
        }
        clauses
    }

    /// What the operator can do about the first trouble.
    pub(crate) fn advice_on_troubles(&self) -> Option<String> {
        let (node, notice) = self.troubles.first_key_value()?;
        Some(notice.troubles.last()?.kind.advice(*node))
    }

    /// Whether the range that issues timestamps is unavailable: every statement needs one.
    pub(crate) fn blocks_all_statements(&self) -> bool {
        self.is_unavailable(keys::SYSTEM_MIN)
    }

    fn is_unavailable(&self, key: &[u8]) -> bool {
        self.unavailable.iter().any(|(_, span)| span.contains(key))
    }

    /// Stops reporting the nodes that `view`, which may be newer than the diagnosis, lists as removed.
    pub(crate) fn omit_removed(&mut self, view: &View) {
        let rows = view.nodes.iter().map(|status| &status.row);
        for row in rows.filter(|row| row.state == NodeState::Gone) {
            self.silent_since.remove(&row.node_store.node);
            self.troubles.remove(&row.node_store.node);
        }
    }

    /// The state of the cluster in one sentence, without a full stop.
    pub(crate) fn sentence(&self) -> String {
        let mut parts = self.trouble_clauses();
        if !self.full.is_empty() {
            let disks = match self.full.len() {
                1 => format!("the disk of {} is full", self.full_nodes()),
                _ => format!("the disks of {} are full", self.full_nodes()),
            };
            parts.push(match self.refuses_writes {
                true => format!("writes are refused: {disks}"),
                false => format!("{disks}, and writes continue on the other nodes"),
            });
        }
        if let Some(since) = self.silent_since.values().max() {
            let verb = if self.silent_since.len() == 1 {
                "has"
            } else {
                "have"
            };
            let (nodes, since) = (self.silent_nodes(), format_utc(*since));
            parts.push(format!("{nodes} {verb} not answered since {since}"));
            parts.push(self.consequence());
        }
        if !parts.is_empty() {
            return parts.join("; ");
        }
        let nodes = self.view.nodes.iter();
        match nodes.filter(|status| status.alive).count() {
            0 | 1 => format!("{} is the only node, and it is serving", self.node),
            2 => "both nodes answer".to_owned(),
            count => format!("all {count} nodes answer"),
        }
    }

    /// The clause that describes the effect of the silent nodes on ranges and tables.
    fn consequence(&self) -> String {
        let ranges = |count: usize| match count {
            1 => "1 range has".to_owned(),
            _ => format!("{count} ranges have"),
        };
        let unavailable = ranges(self.unavailable.len());
        match (self.unavailable.len(), self.degraded) {
            (0, 0) => "no range has a voter there".to_owned(),
            (0, count) => format!("{} a majority but too few replicas", ranges(count)),
            _ if self.blocks_all_statements() => {
                format!("{unavailable} no majority, so no table can be read or written")
            }
            _ => match self.losses() {
                losses if losses.is_empty() => format!("{unavailable} no majority"),
                losses => format!("{unavailable} no majority, so {}", losses.join(", and ")),
            },
        }
    }

    /// What the unavailable ranges prevent, a clause each.
    fn losses(&self) -> Vec<String> {
        let mut losses = Vec::new();
        if self.is_unavailable(keys::CATALOG_VERSION) {
            // Sessions go on with the catalog that their node has cached.
            losses.push("schema changes fail and logins may fail".to_owned());
        }
        if !self.tables.is_empty() {
            let shown = self.tables.iter().take(TABLES_SHOWN).cloned();
            let more = self.tables.len().checked_sub(TABLES_SHOWN);
            let more = more.filter(|more| *more > 0);
            let tables = shown.chain(more.map(|more| format!("{more} more tables")));
            let tables = listed(tables.collect());
            losses.push(format!("rows of {tables} are unavailable"));
        }
        losses
    }

    /// What the operator can do, in whole sentences; `None` when all is well.
    pub(crate) fn advice(&self) -> Option<String> {
        if let Some(advice) = self
            .advice_on_troubles()
            .filter(|_| self.unavailable.is_empty())
        {
            return Some(advice);
        }
        let Some(first) = self.silent_since.keys().next() else {
            return self.advice_on_disks();
        };
        let nodes = self.silent_nodes();
        let mut rows = self.view.nodes.iter().map(|status| &status.row);
        let all_leave = rows.all(|row| {
            row.state == NodeState::Leaving || !self.silent_since.contains_key(&row.node_store.node)
        });
        Some(match (self.unavailable.len(), self.degraded) {
            (0, _) if all_leave => format!(
                "The removal of {nodes} has begun; `pontoon node decommission {first}` completes it."
            ),
            (0, 0) => format!(
                "Start {nodes} again, or remove a node that is lost: pontoon node decommission {first}"
            ),
            (0, _) => format!(
                "Start {nodes} again, or add a node: after a minute of downtime, replicas are \
                 rebuilt on nodes that can hold them."
            ),
            _ => format!(
                "Start {nodes} again on the same data, or repair the network. A new node cannot \
                 restore a majority. If their data is lost, restore a backup or run pontoon salvage."
            ),
        })
    }

    fn advice_on_disks(&self) -> Option<String> {
        let is_alone = self.view.nodes.iter().filter(|status| status.alive).count() < 2;
        let advice = match (self.refuses_writes, is_alone) {
            (true, true) => "Drop or truncate a table, or enlarge the disk.",
            (true, false) => {
                "Drop or truncate a table, enlarge the disk, or add a node with more disk space."
            }
            (false, _) => {
                "Free or enlarge that disk. Its replicas move to nodes that can hold them."
            }
        };
        (!self.full.is_empty()).then(|| advice.to_owned())
    }

    /// The sentence and the advice, a line each.
    pub(crate) fn lines(&self) -> String {
        let lines = [Some(self.sentence()), self.advice()];
        lines
            .into_iter()
            .flatten()
            .map(|line| line + "\n")
            .collect()
    }

    /// The nodes whose disks are full, listed in words.
    fn full_nodes(&self) -> String {
        listed(self.full.iter().map(NodeId::to_string).collect())
    }

    fn silent_nodes(&self) -> String {
        listed(self.silent_since.keys().map(NodeId::to_string).collect())
    }
}

/// `a`, `a and b`, `a, b and c`.
pub(crate) fn listed(mut items: Vec<String>) -> String {
    let last = items.pop().unwrap_or_default();
    match items.is_empty() {
        true => last,
        false => format!("{} and {last}", items.join(", ")),
    }
}

/// A time in seconds since 1970, for display.
pub(crate) fn format_utc(unix_time: i64) -> String {
    let at = OffsetDateTime::from_unix_timestamp(unix_time).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second) = at.to_hms();
    format!("{} {hour:02}:{minute:02}:{second:02} UTC", at.date())
}

#[cfg(test)]
pub(crate) mod tests {
    use pontoon_kv::cluster::{NodeRow, NodeStatus};

    use super::*;

    /// A view of the nodes n1, n2, ...; `revision` is the coordinator's term and a counter within it.
    pub(crate) fn view(revision: (u64, u64), alive: &[bool]) -> View {
        let status = |(number, alive): (u64, &bool)| {
            let mut row = NodeRow::default();
            row.node_store.node = NodeId(number);
            NodeStatus {
                row,
                alive: *alive,
                stopping: false,
                usage: Default::default(),
                replicas: 0,
                leads: 0,
            }
        };
        View {
            revision,
            nodes: (1..).zip(alive).map(status).collect(),
            ..View::default()
        }
    }

    /// The sentence, less "not answered since ...", for five nodes of which `silent` are silent. Range 1 is
    /// on the first three; range 7 has the voter sets `configs` (two in a joint configuration).
    fn sentence(silent: &[u64], configs: &[&[u64]]) -> String {
        let nodes = |numbers: &[u64]| numbers.iter().map(|number| NodeId(*number)).collect();
        let table = Span {
            start: vec![0x20, 9].into(),
            end: keys::user_span().end,
        };
        let ranges = [
            (1, keys::system_span(), vec![nodes(&[1, 2, 3])]),
            (7, table, configs.iter().map(|all| nodes(all)).collect()),
        ];
        let ranges = ranges.map(|(range, span, configs)| RangeVoters {
            range,
            span,
            configs,
        });
        let mut diagnosis = Diagnosis {
            view: view((1, 1), &[true; 5]),
            silent_since: silent.iter().map(|node| (NodeId(*node), 61)).collect(),
            tables: vec!["orders".to_owned()],
            ..Diagnosis::default()
        };
        diagnosis.derive_availability(&ranges);
        let since = " not answered since 1970-01-01 00:01:01 UTC";
        diagnosis.sentence().replace(since, "")
    }

    #[test]
    fn the_diagnosis_reports_the_impact_of_unresponsive_nodes() {
        assert_eq!(sentence(&[], &[&[1, 2, 3]]), "all 5 nodes answer");
        assert_eq!(
            sentence(&[5], &[&[1, 2, 3]]),
            "n5 has; no range has a voter there"
        );
        assert_eq!(
            sentence(&[3], &[&[3, 4, 5]]),
            "n3 has; 2 ranges have a majority but too few replicas"
        );
        assert_eq!(
            sentence(&[4, 5], &[&[3, 4, 5]]),
            "n4 and n5 have; 1 range has no majority, so rows of orders are unavailable"
        );
        assert_eq!(
            sentence(&[2, 3, 4], &[&[1, 4, 5]]),
            "n2, n3 and n4 have; 1 range has no majority, so no table can be read or written"
        );
    }

    #[test]
    fn the_diagnosis_reports_whether_full_disks_stop_writes() {
        let sentence = |full: &[u64], refuses_writes| {
            let full = full.iter().map(|node| NodeId(*node)).collect();
            Diagnosis {
                full,
                refuses_writes,
                ..Diagnosis::default()
            }
            .sentence()
        };
        assert_eq!(
            sentence(&[1, 2], true),
            "writes are refused: the disks of n1 and n2 are full"
        );
        assert_eq!(
            sentence(&[3], false),
            "the disk of n3 is full, and writes continue on the other nodes"
        );
    }

    #[test]
    fn the_loss_of_the_catalog_does_not_stop_all_tables() {
        let mut diagnosis = Diagnosis {
            silent_since: [(NodeId(2), 0), (NodeId(3), 0)].into(),
            unavailable: vec![(2, keys::user_span())],
            tables: vec!["notes".to_owned()],
            ..Diagnosis::default()
        };
        assert!(!diagnosis.blocks_all_statements());
        assert_eq!(
            diagnosis.consequence(),
            "1 range has no majority, so schema changes fail and logins may fail, and rows of \
             notes are unavailable"
        );
        let mut view = view((1, 1), &[true; 3]);
        view.nodes[1].row.state = NodeState::Gone;
        diagnosis.omit_removed(&view);
        assert_eq!(diagnosis.silent_nodes(), "n3");
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let text = sentence(&[4, 5], &[&[1, 2, 4], &[1, 4, 5]]);
        assert!(text.contains("1 range has no majority"), "{text}");
    }
}
