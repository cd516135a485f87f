//! The route that reports the nodes and the health of the cluster. It reads only this node's memory.

use std::sync::Arc;

use axum::extract::State;
use pontoon_kv::cluster::{NodeState, NodeStatus};
use serde_json::{Value, json};

use super::caller::Caller;
use super::checks::{self, Check};
use super::error::{ApiResult, JsonBody};
use super::state::Console;
use crate::admin::backups::BackupHealth;
use crate::diagnosis::Diagnosis;
use crate::history::now_ms;

/// The nodes that have not been removed.
pub(super) fn members(diagnosis: &Diagnosis) -> impl Iterator<Item = &NodeStatus> + Clone {
    diagnosis
        .view
        .nodes
        .iter()
        .filter(|status| status.row.state != NodeState::Gone)
}

fn node_json(status: &NodeStatus, diagnosis: &Diagnosis) -> Value {
    let NodeStatus { row, usage, .. } = status;
    let node = row.node_store.node;
    let state = match (row.state, status.alive, status.stopping) {
        (_, false, _) => "silent",
        (NodeState::Leaving, ..) => "leaving",
        (_, _, true) => "draining",
        _ => "alive",
    };
    let of_disk = |bytes: u64| (usage.disk_bytes > 0).then_some(bytes);
    json!({
        "node": node.0,
        "state": state,
        "is_leaving": row.state == NodeState::Leaving,
        "silent_since": diagnosis.silent_since.get(&node).map(|seconds| seconds * 1_000),
        "is_coordinator": node == diagnosis.view.coordinator,
        "roles": row.roles.to_string(),
        "locality": row.locality_text(),
        "version": row.version,
        "rpc_address": row.rpc,
        "sql_address": row.sql,
        "admin_address": row.admin,
        "replicas": status.replicas,
        "leads": if status.alive { status.leads } else { 0 },
        "data_bytes": usage.data_bytes,
        "disk_bytes": of_disk(usage.disk_bytes),
        "free_bytes": of_disk(usage.free_bytes),
    })
}

fn backup_json(backups: &BackupHealth) -> Value {
    let schedules = backups.status.schedules.iter().map(|schedule| {
        json!({"job": schedule.job, "restorable_until": backups.real_ms(schedule.restorable_until_ms), "error": backups.problem(schedule)})
    });
    json!({
        "restorable_until": backups.real_ms(backups.status.restorable_until_ms),
        "verified_at": backups.real_ms(backups.status.verified_at_ms),
        "schedules": Vec::from_iter(schedules),
    })
}

pub(super) async fn report(State(console): State<Arc<Console>>, caller: Caller) -> ApiResult {
    caller.check_monitor()?;
    let (monitor, phase) = (console.monitor()?, console.phase());
    let (mut diagnosis, backups) = (
        monitor.diagnosis(),
        phase.sources().map(|sources| sources.backups()),
    );
    let has_majority = phase.sources().is_some() && !diagnosis.blocks_all_statements();
    let checks = checks::all(
        &diagnosis,
        has_majority,
        backups.as_ref(),
        monitor.db().cluster_version(),
        monitor.db().clock_status().as_ref(),
    );
    // A standalone node announces nothing.
    for status in diagnosis
        .view
        .nodes
        .iter_mut()
        .filter(|_| console.config.network.is_none())
    {
        let sql = phase.sources().and_then(|sources| sources.sql_address);
        status.row.sql = sql.map(|address| address.to_string()).unwrap_or_default();
        status.row.admin = console.config.address.to_string();
        crate::VERSION.clone_into(&mut status.row.version);
    }
    let sentence = match has_majority || !diagnosis.is_healthy() {
        true => diagnosis.sentence(),
        false => format!(
            "{} is waiting for a majority of the cluster",
            diagnosis.node
        ),
    };
    Ok(JsonBody::of(&json!({
        "node": diagnosis.node.0,
        "now": now_ms(),
        "status": checks.iter().map(|check| check.status).max().unwrap_or_default().name(),
        "sentence": sentence,
        "advice": diagnosis.advice(),
        "has_majority": has_majority,
        "as_of": monitor.view_time_ms(),
        "checks": Vec::from_iter(checks.iter().map(Check::to_json)),
        "backup": backup_json(&backups.unwrap_or_else(|| BackupHealth::of(Default::default(), monitor.db()))),
        "nodes": Vec::from_iter(members(&diagnosis).map(|status| node_json(status, &diagnosis))),
    })))
}
