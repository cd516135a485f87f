//! The routes and contents of a node's admin pages.
//!
//! `/health` is 200 while the node serves, and 503 while it starts or has withdrawn; with `?scope=read` or `?scope=write` it
//! is 200 only if the node can do that now. `/metrics` is Prometheus' text, `/cluster` has nodes and ranges
//! as text, and `/` is an HTML status page.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use axum::extract::{FromRef, RawQuery, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use pontoon_kv::cluster::Roles;
use pontoon_kv::db::Node;
use pontoon_sql::engine::Engine;
use pontoon_sql::memory_limit::used_bytes;
use tokio::sync::watch;

use super::backups::BackupHealth;
use super::cluster;
use crate::admin::StartupPhase;
use crate::health::Monitor;
use crate::metrics::{Gauges, Metrics};
use crate::pgwire::listener::SqlListener;
use crate::rpc::Network;

/// Timeout of a read or write health probe.
const PROBE_TIME_MAX: Duration = Duration::from_secs(3);

const OK: StatusCode = StatusCode::OK;
const UNAVAILABLE: StatusCode = StatusCode::SERVICE_UNAVAILABLE;

/// The data sources for the pages of a serving node.
pub(crate) struct PageSources {
    /// The SQL listen address, if the node serves SQL.
    pub(crate) sql_address: Option<SocketAddr>,
    /// The data directory.
    pub(crate) data_dir: String,
    /// The store and its health.
    pub(crate) monitor: Arc<Monitor>,
    /// The SQL layer.
    pub(crate) engine: Weak<Engine>,
    /// Opens sessions, if the node serves SQL.
    pub(crate) sql_listener: Option<Weak<SqlListener>>,
    /// The counters.
    pub(crate) metrics: Arc<Metrics>,
    /// The RPC network, unless the node is standalone.
    pub(crate) network: Option<Network>,
}

impl PageSources {
    pub(crate) fn backups(&self) -> BackupHealth {
        let status = self.engine.upgrade().map(|engine| engine.backup_status());
        BackupHealth::of(status.unwrap_or_default(), self.monitor.db())
    }
}

/// An HTTP response.
struct Page {
    status: StatusCode,
    content_type: &'static str,
    body: String,
}

impl Page {
    fn text(status: StatusCode, body: impl Into<String>) -> Self {
        let (content_type, body) = ("text/plain", body.into());
        Self {
            status,
            content_type,
            body,
        }
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        (self.status, [(CONTENT_TYPE, self.content_type)], self.body).into_response()
    }
}

/// Gives a handler the phase at the time of its request.
impl FromRef<watch::Receiver<Self>> for StartupPhase {
    fn from_ref(phase: &watch::Receiver<Self>) -> Self {
        phase.borrow().clone()
    }
}

/// The routes of the admin port. Each answers GET and HEAD.
pub(crate) fn router(phase: watch::Receiver<StartupPhase>) -> Router {
    Router::new()
        .route("/", get(status_route))
        .route("/health", get(health_route))
        .route("/metrics", get(metrics_route))
        .route("/cluster", get(cluster_route))
        .method_not_allowed_fallback(no_route)
        .fallback(no_route)
        .with_state(phase)
}

async fn status_route(State(phase): State<StartupPhase>) -> Result<Page, Page> {
    Ok(Page {
        content_type: "text/html; charset=utf-8",
        ..Page::text(OK, status_page(serving(&phase)?))
    })
}

async fn health_route(
    State(phase): State<StartupPhase>,
    RawQuery(query): RawQuery,
) -> Result<Page, Page> {
    Ok(health(&query.unwrap_or_default(), serving(&phase)?).await)
}

async fn metrics_route(State(phase): State<StartupPhase>) -> Result<Page, Page> {
    Ok(Page {
        content_type: "text/plain; version=0.0.4",
        ..Page::text(OK, metrics(serving(&phase)?))
    })
}

async fn cluster_route(State(phase): State<StartupPhase>) -> Result<Page, Page> {
    let monitor = match &phase {
        StartupPhase::Waiting(monitor) => monitor,
        phase => &serving(phase)?.monitor,
    };
    Ok(Page::text(OK, cluster::page(monitor)))
}

async fn no_route(method: Method) -> Page {
    match method {
        Method::GET | Method::HEAD => Page::text(StatusCode::NOT_FOUND, "no such page\n"),
        _ => Page::text(StatusCode::METHOD_NOT_ALLOWED, "only GET\n"),
    }
}

/// The sources of a serving node, or else the page that says what the node waits for.
fn serving(phase: &StartupPhase) -> Result<&PageSources, Page> {
    if let StartupPhase::Serving(sources) = phase {
        return Ok(sources);
    }
    let body = format!("the database system is starting up\n{}\n", phase.detail());
    Err(Page::text(UNAVAILABLE, body))
}

fn metrics(sources: &PageSources) -> String {
    let engine = sources.engine.upgrade();
    let (query_tasks, query_memory_bytes) = engine
        .as_ref()
        .map_or((0, 0), |engine| engine.query_usage());
    let mut text = sources.metrics.prometheus(Gauges {
        query_tasks,
        query_memory_bytes,
        disk_space: sources.monitor.db().disk_stats(),
        replays: engine.as_ref().map_or(0, |engine| engine.replays()),
        column_cache_disk_bytes: engine
            .as_ref()
            .map_or(0, |engine| engine.column_cache_disk_bytes()),
        column_cache_bytes: engine.map_or(0, |engine| engine.column_cache_bytes()),
    });
    cluster::metrics(&sources.monitor, sources.network.as_ref(), &mut text);
    sources.backups().metrics(&mut text);
    text
}

/// Reports whether the node is up or, by running a probe, whether it can read or write. The first line is
/// `ok` unless the check fails or no statement can run.
async fn health(query: &str, sources: &PageSources) -> Page {
    let (monitor, backups) = (&sources.monitor, sources.backups());
    let (node, diagnosis) = (monitor.db().node(), monitor.diagnosis());
    let problem = match diagnosis.is_healthy() {
        true => String::new(),
        false => diagnosis.lines(),
    } + &super::clocks::lines(monitor.db());
    let mut parts = query.split('&');
    let scope = parts.find_map(|part| part.strip_prefix("scope="));
    let scope = scope.unwrap_or("node");
    if let Some(own) = diagnosis.troubles.get(&node.id())
        && (own.disables_disk() || own.is_damaged())
        && matches!(scope, "node" | "read" | "write")
    {
        // A probe would block on the disk, or miss the damage.
        let serves = scope == "node" && !own.is_withdrawn;
        return Page::text(if serves { OK } else { UNAVAILABLE }, problem);
    }
    let probe = match scope {
        "node" if diagnosis.blocks_all_statements() => {
            return Page::text(OK, problem + &role(node));
        }
        "node" => Ok(Ok(())),
        "backup" if backups.is_good() => Ok(Ok(())),
        "backup" => {
            return Page::text(
                UNAVAILABLE,
                format!("no current backup\n{}", backups.lines()),
            );
        }
        "read" => tokio::time::timeout(PROBE_TIME_MAX, node.txn_context.probe_read()).await,
        "write" if diagnosis.refuses_writes => return Page::text(UNAVAILABLE, problem),
        "write" => tokio::time::timeout(PROBE_TIME_MAX, node.txn_context.probe_write()).await,
        _ => {
            return Page::text(
                StatusCode::BAD_REQUEST,
                "scope must be node, read, write or backup\n",
            );
        }
    };
    let reason = match probe {
        Ok(Ok(())) => {
            return Page::text(
                OK,
                format!("ok\n{problem}{}{}", role(node), backups.lines()),
            );
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", PROBE_TIME_MAX.as_secs()),
    };
    Page::text(UNAVAILABLE, format!("cannot {scope}: {reason}\n{problem}"))
}

/// A line about the node's role if it has only one of `data` (holds replicas) and `query` (serves SQL);
/// otherwise empty.
fn role(node: &Node) -> String {
    let replicas = node.router.replicas().len();
    match node.router.roles() {
        Roles { query: false, .. } => "role data: it does not serve SQL clients\n".to_owned(),
        Roles { data: false, .. } if replicas > 0 => {
            format!("role query: {replicas} replicas remain to be moved to other nodes\n")
        }
        Roles { data: false, .. } => "role query: it holds no replicas\n".to_owned(),
        _ => String::new(),
    }
}

fn status_page(sources: &PageSources) -> String {
    let (metrics, db) = (&sources.metrics, sources.monitor.db());
    let (disk_space, node) = (db.disk_stats(), db.node().id());
    let escape = |s: &str| {
        s.replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
    };
    let memory = used_bytes().map_or_else(|| "unknown".to_owned(), |b| format!("{} MiB", b >> 20));
    let disk = disk_space.free_bytes.map_or_else(
        || "unknown".to_owned(),
        |free| {
            let refuses = if disk_space.refuses { ", full" } else { "" };
            format!("{} MiB free{refuses}", free >> 20)
        },
    );
    let sql_address = sources.sql_address;
    let sql_address = sql_address.map_or_else(|| "none".to_owned(), |sql| sql.to_string());
    let rows = [
        ("Version", crate::VERSION.to_owned()),
        ("Cluster version", db.cluster_version().to_string()),
        ("SQL address", sql_address),
        ("Roles", db.node().router.roles().to_string()),
        ("Data directory", sources.data_dir.clone()),
        ("Up for", format!("{} s", metrics.uptime_s())),
        ("Sessions", metrics.sessions().to_string()),
        ("Statements", metrics.statements.value().to_string()),
        ("Errors sent", metrics.errors.value().to_string()),
        ("Memory", memory),
        ("Disk", disk),
        ("Backups", sources.backups().age()),
    ];
    let mut table = String::new();
    for (name, value) in rows {
        table.push_str(&format!("<tr><th>{name}<td>{}", escape(&value)));
    }
    let health = sources.monitor.diagnosis().lines() + &super::clocks::lines(db);
    let health = escape(&health).replace('\n', "<br>");
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><title>Pontoon {node}</title>\
         <style>body{{font:16px system-ui;margin:3em auto;max-width:40em}}\
         th{{text-align:left;padding:.2em 2em .2em 0;font-weight:normal;color:#666}}</style>\
         <h1>Pontoon {node}</h1><p>{health}</p><p><a href=/console/><b>Open the console</b></a></p>\
         <table>{table}</table><p><a href=/cluster>cluster</a> <a href=/metrics>metrics</a>"
    )
}
