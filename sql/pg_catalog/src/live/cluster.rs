//! The pontoon_internal views of nodes, ranges, replicas, moves (range changes in progress) and placement
//! rules. Their source is the [`Overview`] of the coordinator, the node that receives all heartbeats.
//!
//! Unreported state is shown as missing, never omitted: the range rows cover the whole keyspace, with
//! explicit gaps where no node reports a range.

use std::sync::Arc;

use pontoon_base::error::SqlError;
use pontoon_catalog::desc::{CatalogSnapshot, TableDesc};
use pontoon_catalog::relations::placement::rule_of;
use pontoon_catalog::virtual_tables::ClusterRowsFn;
use pontoon_kv::cluster::{
    ChangeKind, Constraint, NodeState, NodeStatus, Overview, RangeReport, RunningChange,
};
use pontoon_kv::keys;
use pontoon_kv::placement::unmet;
use pontoon_types::registry::EvalContext;
use pontoon_types::{Datum, Oid};

use super::key_text::TablesByStorage;
use crate::row::*;

type Rows = Result<Vec<Row>, SqlError>;

/// One line per view: the code of its schema (`c` for pontoon_internal), name, OID, relkind; a tab; `name:type`
/// of each column.
///
/// * `nodes`: `roles` lists `data` (the node holds replicas) and `query` (it serves SQL clients); `leads` is
///   the number of ranges that it leads.
/// * `ranges`: `generation` increases with every split, merge, freeze and unfreeze; `replicas` are the ids of
///   the nodes that hold one; `settled` means that all of them vote, the membership is not changing and no merge
///   is pending.
/// * `placement_rules`: `placement` restricts the nodes that may hold a replica; `leaders` is the leader
///   preference among them; `why` explains a rule that is not `satisfied`.
pub(crate) const COLUMNS: &str = "\
c nodes 15001 v\tnode_id:int8 is_live:bool state:text roles:text locality:text rpc_address:text sql_address:text admin_address:text version:text replicas:int8 leads:int8 disk_bytes:int8 free_bytes:int8 data_bytes:int8 is_coordinator:bool
c ranges 15002 v\trange_id:int8 start_key:text end_key:text schema_name:name table_name:name generation:int8 leader_node:int8 replicas:_int8 bytes:int8 settled:bool
c replicas 15003 v\trange_id:int8 replica_id:int8 node_id:int8 is_voter:bool is_leader:bool entries_behind:int8
c moves 15004 v\trange_id:int8 what:text why:text
c placement_rules 15005 v\tschema_name:name table_name:name replicas:int4 placement:text leaders:text satisfied:bool why:text
";

/// The function that computes a view.
pub(crate) fn rows(name: &str) -> Option<ClusterRowsFn> {
    Some(match name {
        "nodes" => nodes,
        "ranges" => ranges,
        "replicas" => replicas,
        "moves" => moves,
        "placement_rules" => placement_rules,
        _ => return None,
    })
}

/// Text, or NULL when there is none.
fn null_if_empty(text: &str) -> Datum {
    text_or_null((!text.is_empty()).then_some(text))
}

fn nodes(overview: &Overview, _: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let row = |status: &NodeStatus| {
        let NodeStatus { row, usage, .. } = status;
        let state = match (row.state, status.stopping) {
            (NodeState::Leaving, _) => "leaving",
            (NodeState::Gone, _) => "gone",
            (NodeState::Active, true) => "stopping",
            (NodeState::Active, false) => "active",
        };
        let locality = row.locality.iter().map(|(k, v)| format!("{k}={v}"));
        // Free space is unknown if the disk size is.
        let has_disk_size = usage.disk_bytes > 0;
        let of_disk = |bytes| if has_disk_size { number(bytes) } else { NULL };
        vec![
            number(row.node_store.node.0),
            Datum::Bool(status.alive),
            Datum::text(state),
            null_if_empty(&row.roles.to_string()),
            null_if_empty(&locality.collect::<Vec<_>>().join(",")),
            null_if_empty(&row.rpc),
            null_if_empty(&row.sql),
            null_if_empty(&row.admin),
            null_if_empty(&row.version),
            number(status.replicas),
            number(status.leads),
            of_disk(usage.disk_bytes),
            of_disk(usage.free_bytes),
            number(usage.data_bytes),
            Datum::Bool(row.node_store.node == overview.view.coordinator),
        ]
    };
    Ok(overview.view.nodes.iter().map(row).collect())
}

/// A reported range, or a span for which no node reports a range.
enum SpanReport<'a> {
    Range(&'a RangeReport),
    /// The start key and the exclusive end key.
    Gap(&'a [u8], &'a [u8]),
}

fn span_reports(overview: &Overview) -> Vec<SpanReport<'_>> {
    let mut all = Vec::with_capacity(overview.ranges.len());
    let mut from = keys::SYSTEM_MIN;
    for range in &overview.ranges {
        let span = &range.descriptor.span;
        if span.start.as_ref() > from {
            all.push(SpanReport::Gap(from, &span.start));
        }
        from = from.max(span.end.as_ref());
        all.push(SpanReport::Range(range));
    }
    if from < keys::END {
        all.push(SpanReport::Gap(from, keys::END));
    }
    all
}

fn ranges(overview: &Overview, catalog: &CatalogSnapshot, eval: &dyn EvalContext) -> Rows {
    let storages = TablesByStorage::of(catalog);
    let row = |span_report: SpanReport<'_>| {
        let (start, end, range) = match span_report {
            SpanReport::Range(range) => {
                let span = &range.descriptor.span;
                (span.start.as_ref(), span.end.as_ref(), Some(range))
            }
            SpanReport::Gap(start, end) => (start, end, None),
        };
        let table = storages.table(start);
        let reported = |value: fn(&RangeReport) -> Datum| range.map_or(NULL, value);
        vec![
            reported(|range| number(range.descriptor.range)),
            Datum::text(storages.format_key(start, eval)),
            Datum::text(storages.format_key(end, eval)),
            text_or_null(table.map(|table| table.schema_name.as_str())),
            text_or_null(table.map(|table| table.name.as_str())),
            reported(|range| number(range.descriptor.generation)),
            reported(|range| number(range.leader.node_store.node.0)),
            reported(|range| {
                let members = range.membership.members.values();
                let mut nodes: Vec<_> = members.map(|node_store| node_store.node.0).collect();
                nodes.sort_unstable();
                array(Oid::INT8, nodes.into_iter().map(number).collect())
            }),
            reported(|range| number(range.bytes)),
            reported(|range| {
                Datum::Bool(range.is_membership_stable && range.membership.learners().is_empty())
            }),
        ]
    };
    Ok(span_reports(overview).into_iter().map(row).collect())
}

fn replicas(overview: &Overview, _: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let mut rows = Vec::new();
    for range in &overview.ranges {
        let voters = range.membership.voters();
        for (replica, node_store) in &range.membership.members {
            let leads = *replica == range.leader.replica;
            let known = range.lags.iter().find(|(member, _)| member == replica);
            let behind = match known {
                Some((_, behind)) => *behind,
                // The leader has no lag.
                None => leads.then_some(0),
            };
            rows.push(vec![
                number(range.descriptor.range),
                number(replica.0),
                number(node_store.node.0),
                Datum::Bool(voters.contains(replica)),
                Datum::Bool(leads),
                behind.map_or(NULL, number),
            ]);
        }
    }
    Ok(rows)
}

/// A row for each change in progress, each learner, each range whose membership is changing or that is frozen for
/// a merge, each `stuck` range (no node can take a missing replica) and each gap.
fn moves(overview: &Overview, catalog: &CatalogSnapshot, eval: &dyn EvalContext) -> Rows {
    let storages = TablesByStorage::of(catalog);
    let mut rows = Vec::new();
    let mut add = |range: u64, what: String, why: String| {
        rows.push(vec![number(range), Datum::text(what), Datum::text(why)]);
    };
    for range_move in &overview.moves {
        let is_moving = |range: &&RangeReport| range.descriptor.range == range_move.range;
        let text = |key: &[u8]| storages.format_key(key, eval);
        let what = describe_move(range_move, overview.ranges.iter().find(is_moving), text);
        add(range_move.range, what, range_move.why.clone());
    }
    for range in &overview.ranges {
        let number = range.descriptor.range;
        for (replica, behind) in learners(range) {
            let why = match behind {
                Some(entries) => format!("it is {entries} entries behind"),
                None => "it has not reported its progress".to_owned(),
            };
            add(number, format!("{replica} catches up"), why);
        }
        let has_move = overview
            .moves
            .iter()
            .any(|range_move| range_move.range == number);
        if !range.is_membership_stable && !has_move {
            let why = "its leader has not reported the end of a change";
            add(
                number,
                "membership or bounds are changing".into(),
                why.into(),
            );
        }
    }
    for (range, why) in &overview.stuck {
        add(*range, "stuck".to_owned(), why.clone());
    }
    for span_report in span_reports(overview) {
        if let SpanReport::Gap(start, end) = span_report {
            let keys = [start, end].map(|key| storages.format_key(key, eval));
            let [start, end] = keys;
            let why = format!("no leader reports the keys from {start} to {end}");
            rows.push(vec![NULL, Datum::text("missing"), Datum::text(why)]);
        }
    }
    Ok(rows)
}

fn placement_rules(overview: &Overview, catalog: &CatalogSnapshot, _: &dyn EvalContext) -> Rows {
    let constraint_text =
        |constraint: &Option<Constraint>| text_or_null(constraint.as_ref().map(|c| c.to_string()));
    let row = |table: &Arc<TableDesc>| {
        let rule = rule_of(table)?;
        let why = unmet(&rule, &keys::table_span(table.storage), overview);
        Some(vec![
            Datum::text(table.schema_name.as_str()),
            Datum::text(table.name.as_str()),
            rule.replicas
                .map_or(NULL, |replicas| Datum::Int4(replicas.into())),
            constraint_text(&rule.constraint),
            constraint_text(&rule.leaders),
            Datum::Bool(why.is_none()),
            text_or_null(why),
        ])
    };
    Ok(catalog.tables.values().filter_map(row).collect())
}

/// The learners of a range: a description of each, and its lag in log entries.
fn learners(range: &RangeReport) -> impl Iterator<Item = (String, Option<u64>)> {
    let learners = range.membership.learners().into_iter();
    learners.filter_map(|replica| {
        let node_store = range.membership.members.get(&replica)?;
        let known = range.lags.iter().find(|(member, _)| *member == replica);
        let words = format!("replica {} on {}", replica.0, node_store.node);
        Some((words, known.and_then(|(_, behind)| *behind)))
    })
}

/// Describes a range change, including the nodes of the affected replicas.
fn describe_move(
    range_move: &RunningChange,
    range: Option<&RangeReport>,
    text: impl Fn(&[u8]) -> String,
) -> String {
    let at = |replica| {
        let node_store = range.and_then(|range| range.membership.members.get(replica));
        node_store.map_or_else(String::new, |node_store| format!(" on {}", node_store.node))
    };
    match &range_move.what {
        ChangeKind::Add(node) => format!("{node} gets a replica"),
        ChangeKind::Voters(voters) => {
            let each = voters
                .iter()
                .map(|replica| format!("{}{}", replica.0, at(replica)));
            format!(
                "replicas {} become the voters",
                each.collect::<Vec<_>>().join(", ")
            )
        }
        ChangeKind::Remove(replica) => format!("replica {}{} leaves", replica.0, at(replica)),
        ChangeKind::Lead(replica) => format!("replica {}{} becomes leader", replica.0, at(replica)),
        ChangeKind::Merge(other) => format!("range {other} merges into this range"),
        ChangeKind::Split(key) => format!("the range splits at {}", text(key)),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use pontoon_kv::cluster::{Membership, NodeAndStore, NodeRow, Peer, ReplicaId, View};
    use pontoon_kv::range::Descriptor;
    use pontoon_kv::{NodeId, Span};

    use super::*;
    use pontoon_types::io;
    use pontoon_types::testing::FixedContext;

    fn node_store(node: u64) -> NodeAndStore {
        NodeAndStore {
            node: NodeId(node),
            ..NodeAndStore::default()
        }
    }

    fn report(range: u64, start: &[u8], end: &[u8]) -> RangeReport {
        let replica = |node: u64| ReplicaId(range * 10 + node);
        let voters: BTreeSet<_> = [1, 2].map(replica).into();
        RangeReport {
            descriptor: Descriptor {
                range,
                generation: 4,
                span: Span {
                    start: start.to_vec().into(),
                    end: end.to_vec().into(),
                },
                frozen: None,
            },
            membership: Membership {
                position: None,
                configs: vec![voters],
                members: BTreeMap::from([1, 2, 3].map(|node| (replica(node), node_store(node)))),
            },
            is_membership_stable: true,
            leader: Peer {
                replica: replica(2),
                node_store: node_store(2),
            },
            lags: vec![(replica(1), Some(0)), (replica(3), Some(12))],
            bytes: 4_096,
            requests: 7,
            top_source: None,
            anchor: None,
            term: 1,
            cost: 0,
        }
    }

    /// Three nodes (node 1 is dead, node 3 has only learners) and two ranges with a gap between them.
    pub(crate) fn overview() -> Overview {
        let status = |node: u64| NodeStatus {
            row: NodeRow {
                node_store: node_store(node),
                rpc: format!("host{node}:1"),
                locality: vec![("zone".into(), "a".into())],
                ..NodeRow::default()
            },
            alive: node != 1,
            stopping: false,
            usage: Default::default(),
            replicas: 2,
            leads: 1,
        };
        let moved = RunningChange {
            range: 1,
            what: ChangeKind::Voters([ReplicaId(11), ReplicaId(13)].into()),
            why: "its replicas are ready".to_owned(),
        };
        Overview {
            view: View {
                coordinator: NodeId(2),
                nodes: [1, 2, 3].map(status).into(),
                ..View::default()
            },
            ranges: vec![report(1, b"", &[0x10]), report(3, &[0x20], keys::END)],
            stuck: vec![(3, "no node can take a replica".to_owned())],
            moves: vec![moved],
        }
    }

    fn lines(view: &str) -> Vec<String> {
        let table = crate::find("pontoon_internal", view).unwrap();
        let rows = rows(view).unwrap();
        let rows = rows(&overview(), &CatalogSnapshot::default(), &FixedContext::UTC).unwrap();
        let line = |row: Row| {
            let cells = row.iter().zip(table.columns).map(|(value, (_, ty))| {
                let mut text = String::new();
                match value {
                    Datum::Null => text.push('-'),
                    value => io::output(
                        value,
                        pontoon_types::PgType::new(*ty),
                        &FixedContext::UTC,
                        &mut text,
                    ),
                }
                text
            });
            cells.collect::<Vec<_>>().join("|")
        };
        rows.into_iter().map(line).collect()
    }

    #[test]
    fn nodes_and_ranges_are_shown() {
        assert_eq!(
            lines("nodes")[..2],
            [
                "1|f|active|data,query|zone=a|host1:1|-|-|-|2|1|-|-|0|f",
                "2|t|active|data,query|zone=a|host2:1|-|-|-|2|1|-|-|0|t",
            ]
        );
        assert_eq!(
            lines("ranges"),
            [
                "1|start|\\x10|-|-|4|2|{1,2,3}|4096|f",
                "-|\\x10|\\x20|-|-|-|-|-|-|-",
                "3|\\x20|end|-|-|4|2|{1,2,3}|4096|f",
            ]
        );
        assert_eq!(
            lines("replicas")[..3],
            ["1|11|1|t|f|0", "1|12|2|t|t|0", "1|13|3|f|f|12"]
        );
        assert_eq!(
            lines("moves"),
            [
                "1|replicas 11 on n1, 13 on n3 become the voters|its replicas are ready",
                "1|replica 13 on n3 catches up|it is 12 entries behind",
                "3|replica 33 on n3 catches up|it is 12 entries behind",
                "3|stuck|no node can take a replica",
                "-|missing|no leader reports the keys from \\x10 to \\x20",
            ]
        );
    }
}
