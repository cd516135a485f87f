//! The checks of the console's overview, each with its finding and its remedy.

use pontoon_kv::cluster::{ClusterVersion, NodeStatus};
use pontoon_kv::oracle::ClockStatus;
use serde_json::{Value, json};

use super::cluster::members;
use crate::admin::backups::BackupHealth;
use crate::admin::cluster;
use crate::diagnosis::{Diagnosis, listed};

/// A disk is nearly full when its size divided by this exceeds its free space.
const FREE_DIVISOR: u64 = 10;

/// From the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) enum CheckStatus {
    #[default]
    Ok,
    Warning,
    Critical,
}

impl CheckStatus {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

pub(super) struct Check {
    name: &'static str,
    pub(super) status: CheckStatus,
    finding: String,
    remedy: Option<String>,
}

impl Check {
    pub(super) fn to_json(&self) -> Value {
        json!({"name": self.name, "status": self.status.name(), "finding": self.finding, "remedy": self.remedy})
    }
}

/// A status, a finding and a remedy.
type Verdict = (CheckStatus, String, Option<String>);

/// `backups` is `None` if the node has not read them since its start.
pub(super) fn all(
    diagnosis: &Diagnosis,
    has_majority: bool,
    backups: Option<&BackupHealth>,
    version: ClusterVersion,
    clock_status: Option<&ClockStatus>,
) -> Vec<Check> {
    let verdicts = [
        ("Nodes", Some(nodes(diagnosis, has_majority))),
        ("Replication", Some(replication(diagnosis, has_majority))),
        ("Disks", Some(disks(diagnosis))),
        ("Clocks", clock_status.and_then(clocks)),
        ("Backups", backups.map(backup)),
        ("Version", Some(versions(diagnosis, version))),
    ];
    let checks = verdicts.into_iter().filter_map(|(name, verdict)| {
        let (status, finding, remedy) = verdict?;
        Some(Check {
            name,
            status,
            finding,
            remedy,
        })
    });
    checks.collect()
}

fn names<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> String {
    listed(
        nodes
            .map(|status| status.row.node_store.node.to_string())
            .collect(),
    )
}

fn nodes(diagnosis: &Diagnosis, has_majority: bool) -> Verdict {
    let (all, silent) = (members(diagnosis).count(), diagnosis.silent_since.len());
    // A node that has just started has not asked the others yet.
    if silent == 0 && !has_majority {
        return (CheckStatus::Warning, "not known yet".to_owned(), None);
    }
    if silent == 0 {
        return (CheckStatus::Ok, format!("{all} of {all} answering"), None);
    }
    let nodes = names(members(diagnosis).filter(|status| !status.alive));
    (
        CheckStatus::Warning,
        format!("no answer from {nodes}"),
        diagnosis.advice(),
    )
}

/// `None` while all clocks are right.
fn clocks(status: &ClockStatus) -> Option<Verdict> {
    let remedy = Some(status.advice()?.to_owned());
    Some((CheckStatus::Warning, status.findings().join("; "), remedy))
}

fn replication(diagnosis: &Diagnosis, has_majority: bool) -> Verdict {
    let ranges = |count: usize| format!("{count} {}", if count == 1 { "range" } else { "ranges" });
    let holders = members(diagnosis)
        .filter(|status| status.row.roles.data)
        .count();
    match (diagnosis.unavailable.len(), diagnosis.degraded) {
        (0, _) if !has_majority => (
            CheckStatus::Critical,
            "no majority yet".to_owned(),
            Some("Start the other nodes.".to_owned()),
        ),
        (0, 0) if holders < 3 => {
            let remedy = "Add nodes until there are three, to survive the loss of one.";
            (
                CheckStatus::Ok,
                "the cluster needs every node that it has".to_owned(),
                Some(remedy.to_owned()),
            )
        }
        (0, 0) => (
            CheckStatus::Ok,
            "every replica is on a node that answers".to_owned(),
            None,
        ),
        (0, count) => {
            let remedy = "Stop no further node until the replicas are back.";
            (
                CheckStatus::Warning,
                format!("{} with too few replicas", ranges(count)),
                Some(remedy.to_owned()),
            )
        }
        (count, _) => (
            CheckStatus::Critical,
            format!("{} without a majority", ranges(count)),
            diagnosis.advice(),
        ),
    }
}

fn disks(diagnosis: &Diagnosis) -> Verdict {
    if let Some(advice) = diagnosis.advice_on_troubles() {
        let finding = diagnosis.trouble_clauses().join("; ");
        return (CheckStatus::Critical, finding, Some(advice));
    }
    let remedy = Some("Drop or truncate a table, enlarge the disk, or add a node.".to_owned());
    let full = names(
        members(diagnosis).filter(|status| diagnosis.full.contains(&status.row.node_store.node)),
    );
    let low = names(
        members(diagnosis)
            .filter(|status| status.usage.free_bytes < status.usage.disk_bytes / FREE_DIVISOR),
    );
    match (full.is_empty(), low.is_empty()) {
        (false, _) if diagnosis.refuses_writes => (
            CheckStatus::Critical,
            format!("full on {full}, so writes are refused"),
            remedy,
        ),
        (false, _) => (CheckStatus::Warning, format!("full on {full}"), remedy),
        (true, false) => (
            CheckStatus::Warning,
            format!("less than a tenth is free on {low}"),
            remedy,
        ),
        (true, true) => (
            CheckStatus::Ok,
            "at least a tenth is free on every node".to_owned(),
            None,
        ),
    }
}

fn backup(backups: &BackupHealth) -> Verdict {
    if let Some(problem) = backups.problems().next() {
        let remedy =
            "Check that the nodes reach the location, and that the schedule's job is not paused.";
        return (CheckStatus::Warning, problem, Some(remedy.to_owned()));
    }
    let remedy =
        "Keep a schedule: SCHEDULE BACKUP TO 'location', or start a node with --backup-to.";
    match backups.status.schedules.is_empty() {
        true => (
            CheckStatus::Warning,
            format!("{}, and no schedule", backups.age()),
            Some(remedy.to_owned()),
        ),
        false => (CheckStatus::Ok, backups.age(), None),
    }
}

fn versions(diagnosis: &Diagnosis, version: ClusterVersion) -> Verdict {
    let finding = cluster::version(version, &diagnosis.view)
        .trim_end()
        .to_owned();
    match version >= ClusterVersion::LATEST {
        true => (CheckStatus::Ok, finding, None),
        false => (
            CheckStatus::Warning,
            finding,
            Some("Upgrade those nodes, or remove them.".to_owned()),
        ),
    }
}
