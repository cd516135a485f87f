//! The route that lists the cluster's events. All clients of a node share one copy of the log. Without a majority the
//! route serves that copy, and the events that this node has yet to write.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use pontoon_kv::EventKind;
use pontoon_kv::events::Event;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::caller::Caller;
use super::error::{ApiError, ApiResult, JsonBody};
use super::state::Console;
use crate::history::now_ms;

/// How long a copy is served before the log is read again.
const COPY_LIFETIME: Duration = Duration::from_secs(1);
const READ_WAIT: Duration = Duration::from_secs(2);
const LIMIT_DEFAULT: usize = 500;
const LIMIT_MAX: usize = 5_000;
const SEVERITIES: [&str; 3] = ["info", "warning", "error"];

#[derive(Default)]
pub(super) struct EventCache(Mutex<CachedEvents>);

#[derive(Default)]
struct CachedEvents {
    /// The log, oldest first.
    events: Vec<Event>,
    /// When `events` was read.
    as_of_ms: Option<u64>,
    /// When the last read has ended, and whether it has failed.
    asked_at: Option<Instant>,
    is_stale: bool,
}

/// The parameters of a request.
struct EventFilter<'a> {
    limit: usize,
    kind: Option<&'a str>,
    /// The severities that are too low.
    hidden: &'a [&'a str],
}

impl<'a> EventFilter<'a> {
    fn parse(query: &'a str) -> Result<Self, ApiError> {
        let invalid = |message: String| ApiError::malformed(StatusCode::BAD_REQUEST, message);
        let (mut limit, mut kind, mut hidden) = (LIMIT_DEFAULT, None, &[][..]);
        for parameter in query.split('&').filter(|own| !own.is_empty()) {
            match parameter.split_once('=') {
                Some(("limit", digits)) => {
                    let valid = digits
                        .parse()
                        .ok()
                        .filter(|own| (1..=LIMIT_MAX).contains(own));
                    limit = valid
                        .ok_or_else(|| invalid(format!("limit must be from 1 to {LIMIT_MAX}")))?;
                }
                Some(("kind", name)) => {
                    let known = EventKind::named(name).map(EventKind::name);
                    kind = Some(
                        known.ok_or_else(|| invalid("there is no such kind of event".into()))?,
                    );
                }
                Some(("severity", name)) => {
                    let rank = SEVERITIES.iter().position(|own| *own == name);
                    hidden = rank
                        .and_then(|rank| SEVERITIES.get(..rank))
                        .ok_or_else(|| invalid("severity must be info, warning or error".into()))?;
                }
                _ => {
                    return Err(invalid(
                        "the parameters are limit, kind and severity".into(),
                    ));
                }
            }
        }
        Ok(Self {
            limit,
            kind,
            hidden,
        })
    }

    fn admits(&self, event: &Event) -> bool {
        self.kind.is_none_or(|kind| kind == event.kind) && !self.hidden.contains(&&*event.severity)
    }
}

pub(super) async fn list(
    State(console): State<Arc<Console>>,
    caller: Caller,
    RawQuery(query): RawQuery,
) -> ApiResult {
    caller.check_monitor()?;
    let filter = EventFilter::parse(query.as_deref().unwrap_or_default())?;
    let monitor = console.monitor()?;
    let cache = &mut *console.events.0.lock().await;
    if cache
        .asked_at
        .is_none_or(|at| at.elapsed() >= COPY_LIFETIME)
    {
        let read = match monitor.diagnosis().blocks_all_statements() {
            true => None,
            false => timeout(READ_WAIT, monitor.db().events()).await.ok(),
        };
        (cache.asked_at, cache.is_stale) = (Some(Instant::now()), true);
        if let Some(Ok(events)) = read {
            (cache.events, cache.as_of_ms, cache.is_stale) = (events, Some(now_ms()), false);
        }
    }
    let mut queued = monitor.db().queued_events();
    // The outcome of a write may be unknown.
    queued.retain(|event| !cache.events.contains(event));
    let all = cache.events.iter().chain(&queued);
    let mut chosen = Vec::from_iter(all.filter(|event| filter.admits(event)));
    chosen.sort_by_key(|event| event.at_ms);
    let listed = chosen.iter().rev().take(filter.limit).map(|event| {
        json!({
            "at": event.at_ms,
            "node": event.node.0,
            "kind": event.kind,
            "severity": event.severity,
            "role": event.role,
            "message": event.message,
        })
    });
    Ok(JsonBody::of(&json!({
        "as_of": cache.as_of_ms,
        "is_stale": cache.is_stale,
        "is_truncated": chosen.len() > filter.limit,
        "kinds": Vec::from_iter(EventKind::ALL.iter().map(|kind| kind.name())),
        "events": Vec::from_iter(listed),
    })))
}
