//! The routes of `pontoon demo --nodes 3`, which start a load and stop or start a node.
//!
//! Only the start of the load needs a majority: the route that starts a node must work while two are stopped.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinHandle;

use super::caller::Caller;
use super::demo_load::{DemoLoad, LoadCounts};
use super::demo_members::DemoMembers;
use super::error::{ApiError, ApiResult, JsonBody, read_body};
use super::nodes::parse_node;
use super::state::Console;

const BODY_BYTES_MAX: usize = 1 << 10;

/// The state of the demo's buttons.
pub(super) struct Demo {
    members: Arc<DemoMembers>,
    load: Mutex<Option<JoinHandle<()>>>,
    counts: Arc<LoadCounts>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoadBody {
    is_loading: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeBody {
    is_running: bool,
}

impl Console {
    /// Enables the routes of the demo.
    pub(crate) fn control_demo(&self, members: &Arc<DemoMembers>) {
        self.demo.get_or_init(|| Demo {
            members: Arc::clone(members),
            load: Mutex::default(),
            counts: Arc::default(),
        });
    }

    fn demo_of(&self, caller: &Caller) -> Result<&Demo, ApiError> {
        caller.check_superuser()?;
        let message = "this route exists only in pontoon demo with three nodes or more";
        self.demo
            .get()
            .ok_or_else(|| ApiError::malformed(StatusCode::NOT_FOUND, message))
    }
}

pub(super) async fn report(State(console): State<Arc<Console>>, caller: Caller) -> ApiResult {
    let demo = console.demo_of(&caller)?;
    let entry = |node: u64, is_running, can_stop| json!({"node": node, "is_running": is_running, "can_stop": can_stop});
    let mut nodes = vec![entry(console.monitor()?.db().node().id().0, true, false)];
    nodes.extend(
        demo.members
            .states()
            .into_iter()
            .map(|(node, is_running)| entry(node.0, is_running, true)),
    );
    Ok(JsonBody::of(&json!({
        "is_loading": demo.load.lock().is_some(),
        "commits": demo.counts.commits.load(Ordering::Relaxed),
        "failures": demo.counts.failures.load(Ordering::Relaxed),
        "nodes": nodes,
    })))
}

pub(super) async fn set_load(
    State(console): State<Arc<Console>>,
    mut caller: Caller,
    request: Request,
) -> ApiResult {
    let demo = console.demo_of(&caller)?;
    let LoadBody { is_loading } = read_body(request, BODY_BYTES_MAX).await?;
    let mut task = None;
    if is_loading {
        caller = caller.confirmed(&console).await?;
        caller.check_superuser()?;
        let load = DemoLoad {
            console: Arc::clone(&console),
            user: caller.name.clone(),
            database: caller.database(),
        };
        load.prepare().await?;
        let counts = Arc::clone(&demo.counts);
        task = Some(tokio::spawn(async move { load.run(&counts).await }));
    }
    if let Some(earlier) = std::mem::replace(&mut *demo.load.lock(), task) {
        earlier.abort();
    }
    report(State(console), caller).await
}

pub(super) async fn set_node(
    State(console): State<Arc<Console>>,
    caller: Caller,
    Path(node): Path<String>,
    request: Request,
) -> ApiResult {
    let (members, node) = (
        Arc::clone(&console.demo_of(&caller)?.members),
        parse_node(&node)?,
    );
    let NodeBody { is_running } = read_body(request, BODY_BYTES_MAX).await?;
    let changed = tokio::task::spawn_blocking(move || members.set_running(node, is_running)).await;
    match changed.ok().flatten() {
        None => Err(ApiError::conflict(format!(
            "the demo cannot stop or start {node}"
        ))),
        Some(Err(error)) => Err(ApiError::conflict(format!(
            "cannot stop or start {node}: {error}"
        ))),
        Some(Ok(())) => report(State(console), caller).await,
    }
}
