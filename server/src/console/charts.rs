//! The route that gathers the samples of all nodes onto one time axis. It needs no majority.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use futures::future::join_all;
use pontoon_kv::cluster::{ClusterVersion, NodeStatus};
use serde_json::json;
use tokio::time::timeout;

use super::caller::Caller;
use super::cluster::members;
use super::error::{ApiError, ApiResult, JsonBody};
use super::state::Console;
use crate::history::{FIGURES, Resolution, Sample, now_ms};
use crate::rpc::{Operation, OperationResult};

const NODE_WAIT: Duration = Duration::from_millis(750);
const SECONDS_DEFAULT: u64 = 3_600;
/// How long after its time a sample may still be missing.
const SAMPLE_DELAY_MS: u64 = 250;

fn window_ms(query: &str) -> Result<u64, ApiError> {
    let seconds_max = Resolution::Coarse.kept_ms() / 1_000;
    let seconds = match query {
        "" => Some(SECONDS_DEFAULT),
        query => query
            .strip_prefix("seconds=")
            .and_then(|digits| digits.parse().ok()),
    };
    let seconds = seconds.filter(|seconds| (1..=seconds_max).contains(seconds));
    let invalid = || {
        ApiError::malformed(
            StatusCode::BAD_REQUEST,
            format!("seconds must be from 1 to {seconds_max}"),
        )
    };
    Ok(seconds.ok_or_else(invalid)? * 1_000)
}

impl Console {
    /// The samples of another node; `None` if it does not answer, or runs a release without them.
    async fn fetch_samples(
        &self,
        status: &NodeStatus,
        operation: Operation,
    ) -> Option<Vec<Sample>> {
        let may_answer = status.alive && status.row.supported_version() > ClusterVersion::IMPLICIT;
        let network = self.config.network.as_ref().filter(|_| may_answer)?;
        match timeout(
            NODE_WAIT,
            network.operate(status.row.rpc.clone(), operation),
        )
        .await
        {
            Ok(Ok(OperationResult::Samples(samples))) => Some(samples),
            _ => None,
        }
    }
}

/// The JSON object of a node. serde_json writes NaN as null.
fn node_json(node: u64, samples: &[Sample], times: &[u64]) -> String {
    let by_time: HashMap<u64, &[f32; 8]> = samples
        .iter()
        .map(|sample| (sample.at_ms, &sample.values))
        .collect();
    let aligned = Vec::from_iter(times.iter().map(|at_ms| by_time.get(at_ms)));
    let fields = FIGURES.iter().enumerate().map(|(index, name)| {
        let values = Vec::from_iter(
            aligned
                .iter()
                .map(|values| values.and_then(|values| values.get(index))),
        );
        format!(
            r#","{name}":{}"#,
            serde_json::to_string(&values).unwrap_or_else(|_| "[]".to_owned())
        )
    });
    format!(r#"{{"node":{node}{}}}"#, String::from_iter(fields))
}

pub(super) async fn history(
    State(console): State<Arc<Console>>,
    caller: Caller,
    RawQuery(query): RawQuery,
) -> ApiResult {
    caller.check_monitor()?;
    let (window_ms, diagnosis) = (
        window_ms(&query.unwrap_or_default())?,
        console.monitor()?.diagnosis(),
    );
    let resolution = match window_ms <= Resolution::Fine.kept_ms() {
        true => Resolution::Fine,
        false => Resolution::Coarse,
    };
    let step_ms = resolution.step_ms();
    let last = now_ms().saturating_sub(SAMPLE_DELAY_MS) / step_ms;
    let first = (last + 1).saturating_sub(window_ms.div_ceil(step_ms));
    let (times, from_ms) = (
        Vec::from_iter((first..=last).map(|step| step * step_ms)),
        first * step_ms,
    );
    let (console, own) = (&console, diagnosis.node);
    let fetches = members(&diagnosis).map(|status| async move {
        let node = status.row.node_store.node;
        let samples = match node == own {
            true => Some(console.history.since(resolution, from_ms)),
            false => {
                console
                    .fetch_samples(status, Operation::ListSamples(resolution, from_ms))
                    .await
            }
        };
        (node.0, samples)
    });
    let fetches = Vec::from_iter(fetches);
    let (mut nodes, mut missing) = (Vec::new(), Vec::new());
    for (node, samples) in join_all(fetches).await {
        match samples {
            Some(samples) => nodes.push(node_json(node, &samples, &times)),
            None => missing.push(node),
        }
    }
    Ok(JsonBody::of_text(format!(
        r#"{{"step_ms":{step_ms},"times":{},"missing":{},"nodes":[{}]}}"#,
        json!(times),
        json!(missing),
        nodes.join(","),
    )))
}
