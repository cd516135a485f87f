//! The route that lists the ranges. All clients of a node share one list, which is kept for the time when the
//! coordinator does not answer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use pontoon_kv::cluster::{Overview, RangeReport};
use pontoon_kv::routing::RangeVoters;
use pontoon_kv::{Key, NodeId, Span, keys};
use pontoon_sql::pg_catalog::NamedSpan;
use pontoon_sql::session::OperatorCommands;
use serde::Serialize;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::caller::Caller;
use super::error::{ApiResult, JsonBody};
use super::state::Console;
use crate::admin::cluster::hex_key;
use crate::history::now_ms;

/// How long a list is served before the coordinator is asked again.
const LIST_LIFETIME_MS: u64 = 1_000;
/// How long the names of unchanged spans are used.
const NAMES_LIFETIME_MS: u64 = 15_000;
const COORDINATOR_WAIT: Duration = Duration::from_secs(1);
const TABLES_SHOWN: usize = 5;

#[derive(Default)]
pub(super) struct RangeCache(Mutex<CachedRanges>);

#[derive(Default)]
struct CachedRanges {
    /// The last overview with all ranges, and its time.
    overview: Option<(Overview, u64)>,
    /// When the coordinator was last asked, and whether it has failed to give one.
    asked_at_ms: u64,
    is_stale: bool,
    /// `names` are those of `spans`, or none.
    spans: Vec<Span>,
    names: Vec<NamedSpan>,
    named_at_ms: u64,
}

/// A range of the response.
#[derive(Default, Serialize)]
struct ListedRange<'a> {
    range: u64,
    start: String,
    end: String,
    tables: &'a [String],
    table_count: usize,
    leader: Option<u64>,
    voters: Vec<u64>,
    learners: Vec<u64>,
    bytes: Option<u64>,
    requests_per_second: Option<u64>,
    is_available: bool,
    stuck: Option<&'a str>,
}

fn reported<'a>(report: &RangeReport, stuck: &HashMap<u64, &'a str>) -> (Span, ListedRange<'a>) {
    let (voters, range) = (report.membership.voters(), report.descriptor.range);
    let nodes = |votes: bool| {
        let chosen = report
            .membership
            .members
            .iter()
            .filter(|(replica, _)| voters.contains(replica) == votes);
        chosen.map(|(_, member)| member.node.0).collect()
    };
    let listed = ListedRange {
        range,
        leader: Some(report.leader.node_store.node.0),
        voters: nodes(true),
        learners: nodes(false),
        bytes: Some(report.bytes),
        requests_per_second: Some(report.requests),
        stuck: stuck.get(&range).copied(),
        ..ListedRange::default()
    };
    (report.descriptor.span.clone(), listed)
}

fn routed<'a>(range: RangeVoters) -> (Span, ListedRange<'a>) {
    let mut voters = Vec::from_iter(range.configs.iter().flatten().map(|node| node.0));
    voters.sort_unstable();
    voters.dedup();
    let listed = ListedRange {
        range: range.range,
        voters,
        ..ListedRange::default()
    };
    (range.span, listed)
}

fn bound_text(key: &Key, name: Option<&String>) -> String {
    match &key[..] {
        keys::SYSTEM_MIN => "start".to_owned(),
        keys::USER_MIN => "catalog".to_owned(),
        keys::END => "end".to_owned(),
        _ => name.cloned().unwrap_or_else(|| hex_key(key)),
    }
}

pub(super) async fn list(State(console): State<Arc<Console>>, caller: Caller) -> ApiResult {
    caller.check_monitor()?;
    let monitor = console.monitor()?;
    let (node, diagnosis) = (monitor.db().node(), monitor.diagnosis());
    let cache = &mut *console.ranges.0.lock().await;
    if now_ms().abs_diff(cache.asked_at_ms) >= LIST_LIFETIME_MS {
        let wait_max = if diagnosis.blocks_all_statements() {
            Duration::ZERO
        } else {
            COORDINATOR_WAIT
        };
        let overview = timeout(wait_max, node.coordinator.overview()).await;
        let overview = overview.ok().and_then(Result::ok);
        // A new coordinator lacks ranges at first, and one without a majority is never reported to it.
        let overview = overview.filter(|overview| overview.gaps().is_empty());
        (cache.asked_at_ms, cache.is_stale) = (now_ms(), overview.is_none());
        cache.overview = overview
            .map(|overview| (overview, now_ms()))
            .or(cache.overview.take());
    }
    let (spans, mut ranges): (Vec<Span>, Vec<ListedRange<'_>>) = match &cache.overview {
        Some((overview, _)) => {
            let stuck = overview
                .stuck
                .iter()
                .map(|(range, why)| (*range, why.as_str()))
                .collect();
            overview
                .ranges
                .iter()
                .map(|report| reported(report, &stuck))
                .unzip()
        }
        None => {
            let mut known = node.router.range_voters();
            known.sort_by(|one, other| one.span.start.cmp(&other.span.start));
            known.into_iter().map(routed).unzip()
        }
    };
    if spans != cache.spans || now_ms().abs_diff(cache.named_at_ms) >= NAMES_LIFETIME_MS {
        let names = match console.engine() {
            Some(engine) => engine.name_spans(&spans).await.unwrap_or_default(),
            None => Vec::new(),
        };
        (cache.spans, cache.names, cache.named_at_ms) = (spans, names, now_ms());
    }
    let is_silent = |node: &u64| diagnosis.silent_since.contains_key(&NodeId(*node));
    for (index, (range, span)) in ranges.iter_mut().zip(&cache.spans).enumerate() {
        let named = cache.names.get(index);
        range.start = bound_text(&span.start, named.map(|named| &named.start));
        range.end = bound_text(&span.end, named.map(|named| &named.end));
        let tables = named.map_or(&[][..], |named| &named.tables);
        (range.tables, range.table_count) =
            (tables.get(..TABLES_SHOWN).unwrap_or(tables), tables.len());
        range.is_available =
            range.voters.iter().filter(|node| is_silent(node)).count() * 2 < range.voters.len();
        range.leader = range
            .leader
            .filter(|node| range.is_available && !is_silent(node));
    }
    Ok(JsonBody::of_text(format!(
        r#"{{"as_of":{},"is_stale":{},"ranges":{}}}"#,
        json!(cache.overview.as_ref().map(|(_, at_ms)| at_ms)),
        cache.is_stale,
        serde_json::to_string(&ranges).unwrap_or_else(|_| "[]".to_owned()),
    )))
}
