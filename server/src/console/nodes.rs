//! The routes that drain, remove and add nodes. They send the same calls as `pontoon node`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use pontoon_kv::cluster::{Call, CallAnswer, NodeState, NodeStatus, Peers, Recipient};
use pontoon_kv::range::Refusal;
use pontoon_kv::{Db, Error, NodeId};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::caller::Caller;
use super::cluster::members;
use super::error::{ApiError, ApiResult, JsonBody};
use super::state::Console;
use crate::admin::cluster::is_vacated;
use crate::certs::{Authority, JoinToken};
use crate::history::now_ms;

/// Shorter than the time limit of a connection.
const CALL_TIME_MAX: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const JOIN_TOKEN_LIFETIME_MS: u64 = 3_600_000;

pub(super) fn parse_node(text: &str) -> Result<NodeId, ApiError> {
    let invalid = |_| ApiError::malformed(StatusCode::BAD_REQUEST, "a node is given by its number");
    text.parse().map(NodeId).map_err(invalid)
}

impl Console {
    /// Checks that the caller is a superuser now, and logs its `action`.
    async fn authorize(&self, caller: Caller, action: &str) -> Result<(), ApiError> {
        caller.check_superuser()?;
        let caller = caller.confirmed(self).await?;
        caller.check_superuser()?;
        if self.config.network.is_none() {
            let hint = "Use pontoon start, or pontoon demo --nodes 3.";
            return Err(
                ApiError::conflict("this node runs alone, outside any cluster").with_hint(hint),
            );
        }
        tracing::info!(client = %caller.client.address, "{:?} asks in the console to {action}", caller.name);
        Ok(())
    }

    /// The node of a route, after [`Self::authorize`].
    async fn target(&self, caller: Caller, verb: &str, node: &str) -> Result<NodeStatus, ApiError> {
        caller.check_superuser()?;
        let node = parse_node(node)?;
        self.authorize(caller, &format!("{verb} {node}")).await?;
        let diagnosis = self.monitor()?.diagnosis();
        let status = members(&diagnosis).find(|status| status.row.node_store.node == node);
        status
            .cloned()
            .ok_or_else(|| ApiError::conflict(format!("there is no {node} in the cluster")))
    }

    /// Has `node`, or else this one, answer a call.
    async fn call(&self, node: Option<NodeId>, call: Call) -> Result<CallAnswer, ApiError> {
        let monitor = self.monitor()?;
        let own = monitor.db().node();
        let answer = async {
            match (node.filter(|node| *node != own.id()), &self.config.network) {
                (Some(node), Some(network)) => {
                    let answer = network.call(Recipient::Node(node), call).await;
                    answer.map_err(|error| {
                        ApiError::conflict(format!("{node} has not followed the request: {error}"))
                    })
                }
                _ => own.answer(call).await.map_err(|refusal| match refusal {
                    Refusal::Error(Error::Unavailable { message }) => ApiError::conflict(message),
                    _ => self.no_majority(),
                }),
            }
        };
        timeout(CALL_TIME_MAX, Box::pin(answer))
            .await
            .unwrap_or_else(|_| Err(self.no_majority()))
    }
}

pub(super) async fn drain(
    State(console): State<Arc<Console>>,
    caller: Caller,
    Path(node): Path<String>,
) -> ApiResult {
    let node = console
        .target(caller, "drain", &node)
        .await?
        .row
        .node_store
        .node;
    match console.call(Some(node), Call::Drain).await? {
        CallAnswer::Drained(leads) => Ok(JsonBody::of(&json!({ "leads": leads }))),
        _ => Err(ApiError::conflict(format!(
            "{node} has sent an unexpected response"
        ))),
    }
}

pub(super) async fn recommission(
    State(console): State<Arc<Console>>,
    caller: Caller,
    Path(node): Path<String>,
) -> ApiResult {
    let status = console.target(caller, "recommission", &node).await?;
    let (node, state) = (status.row.node_store.node, NodeState::Active);
    // A drain is state of the drained node, so that node gets the call if it runs.
    console
        .call(
            status.alive.then_some(node),
            Call::SetNodeState { node, state },
        )
        .await?;
    Ok(JsonBody::of(&json!({})))
}

pub(super) async fn decommission(
    State(console): State<Arc<Console>>,
    caller: Caller,
    Path(node): Path<String>,
) -> ApiResult {
    let node = console
        .target(caller, "decommission", &node)
        .await?
        .row
        .node_store
        .node;
    let (db, state) = (console.monitor()?.db().clone(), NodeState::Leaving);
    console
        .call(None, Call::SetNodeState { node, state })
        .await?;
    if console.leaving.lock().insert(node) {
        tokio::spawn(async move {
            Box::pin(remove_when_empty(&db, node)).await;
            console.leaving.lock().remove(&node);
        });
    }
    Ok(JsonBody::of(&json!({})))
}

/// Removes a leaving node once it holds nothing. Ends earlier if the node is recommissioned.
async fn remove_when_empty(db: &Db, node: NodeId) {
    // The coordinator's view follows the new state with a delay.
    const ROUNDS_OF_DELAY: u32 = 10;
    for round in 0.. {
        sleep(POLL_INTERVAL).await;
        let Ok(overview) = db.node().coordinator.overview().await else {
            continue;
        };
        let mut statuses = overview.view.nodes.iter();
        match statuses.find(|status| status.row.node_store.node == node) {
            Some(status) if status.row.state == NodeState::Leaving => {
                let state = NodeState::Gone;
                if is_vacated(&overview, status)
                    && db
                        .node()
                        .answer(Call::SetNodeState { node, state })
                        .await
                        .is_ok()
                {
                    return;
                }
            }
            _ if round < ROUNDS_OF_DELAY => {}
            _ => return,
        }
    }
}

pub(super) async fn join_command(State(console): State<Arc<Console>>, caller: Caller) -> ApiResult {
    console.authorize(caller, "add a node").await?;
    let monitor = console.monitor()?;
    let own = monitor.db().node();
    let view = own.router.view();
    let known = view.nodes.iter().map(|status| status.row.node_store.node);
    let next = known.fold(own.id(), NodeId::max).0 + 1;
    let rpc = own.router.rpc_address();
    let addresses = match rpc
        .parse()
        .is_ok_and(|address: SocketAddr| address.ip().is_loopback())
    {
        true => {
            let ports = [("sql", 5_431), ("rpc", 26_256), ("admin", 8_079)];
            ports
                .map(|(name, port)| format!("--listen-{name} 127.0.0.1:{}", port + next))
                .join(" ")
        }
        false => "--listen-sql 0.0.0.0:5432 --listen-rpc NEW_HOST:26257".to_owned(),
    };
    let command = format!("pontoon start --data-dir n{next} {addresses} --join {rpc}");
    if !console.config.is_secure {
        return Ok(JsonBody::of(
            &json!({"command": format!("{command} --insecure"), "expires_at": null}),
        ));
    }
    let stored = own
        .coordinator
        .authority()
        .await
        .map_err(|_| console.no_majority())?;
    let token = Authority::decode(&stored.unwrap_or_default())
        .and_then(|authority| JoinToken::generate(authority.certificate()));
    let token = token.map_err(ApiError::conflict)?;
    let (hash, ttl_ms) = (JoinToken::hash(token.secret()), JOIN_TOKEN_LIFETIME_MS);
    console
        .call(None, Call::StoreToken { hash, ttl_ms })
        .await?;
    Ok(JsonBody::of(
        &json!({"command": format!("{command} --join-token {token}"), "expires_at": now_ms() + ttl_ms}),
    ))
}
