//! `pontoon_internal.watch` and `pontoon_internal.revision`: cluster metadata and its changes, as rows.
//! Also dispatches `pontoon_diff`, which compares a table's rows at two timestamps.
//!
//! The last row of a watch has no id and carries the revision to resume from. `watch` and `revision` are not
//! transactional: they return the current state.
//!
//! A revision is an MVCC timestamp; a watch returns the changes after the one it is given. For revision 0,
//! or one that is garbage-collected or unknown ("compacted"), it returns a snapshot instead.

use std::time::Duration;

use pontoon_base::error::{SqlError, SqlState};
use pontoon_catalog::access::rights::denied;
use pontoon_catalog::access::role::MONITOR;
use pontoon_kv::cluster::{Metadata, Topic, WatchEvent, WatchResponse, WatchedKind};
use pontoon_kv::{Db, Error, Timestamp};
use pontoon_types::Datum;
use pontoon_types::json::parse_value;
use pontoon_types::registry::ClusterCall;

use super::Values;
use super::computed::no_coordinator;
use super::executor::Executor;

/// Maximum wait in milliseconds; a waiting statement holds back MVCC garbage collection.
const WAIT_MS_MAX: i32 = 600_000;
/// The argument that selects all topics.
const ALL: &str = "all";

impl Executor {
    /// Executes a cluster function, waiting for changes if requested.
    pub(super) async fn ask_cluster(
        &self,
        call: ClusterCall,
        args: &[Datum],
    ) -> Result<Vec<Values>, SqlError> {
        let store = self.cx.node_resources.store().ok_or_else(no_coordinator)?;
        let rights = self.cx.catalog.rights(self.cx.eval.current_role());
        match call {
            // The metadata shows keys of all tables.
            ClusterCall::Watch if !rights.has_privileges_of(MONITOR) => {
                Err(denied("permission denied for function watch"))
            }
            ClusterCall::Watch => watch(store, args).await,
            ClusterCall::Revision => {
                let now = store.now().await?;
                Ok(vec![vec![revision(now)]])
            }
            ClusterCall::Diff => Box::pin(self.diff(store, args)).await,
        }
    }
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

async fn watch(store: &Db, args: &[Datum]) -> Result<Vec<Values>, SqlError> {
    let (what, since, wait_ms) = match args {
        [Datum::Text(what), Datum::Int8(since)] => (what, since, &0),
        [Datum::Text(what), Datum::Int8(since), Datum::Int4(wait_ms)] => (what, since, wait_ms),
        _ => return Err(SqlError::internal("unexpected function arguments")),
    };
    let topics = match Topic::from_name(what) {
        Some(topic) => vec![topic],
        None if &**what == ALL => Topic::ALL.to_vec(),
        None => {
            let names = Topic::ALL.map(Topic::name).join(", ");
            let hint = format!("Valid topics are {names}, and {ALL}.");
            return Err(invalid(format!("\"{what}\" cannot be watched")).with_hint(hint));
        }
    };
    let since = u64::try_from(*since).map_err(|_| invalid("revision cannot be negative".into()))?;
    let wait_ms = u64::try_from(*wait_ms)
        .ok()
        .filter(|_| *wait_ms <= WAIT_MS_MAX);
    let wait_ms = wait_ms.ok_or_else(|| {
        invalid(format!(
            "wait time must be between 0 and {WAIT_MS_MAX} milliseconds"
        ))
    })?;
    let wait = Duration::from_millis(wait_ms);
    // Boxed, because it would otherwise enlarge every statement's future.
    match store.watch(&topics, Timestamp(since), wait).await {
        Ok(watched) => rows(&watched, what),
        Err(error @ Error::Unavailable { .. }) => {
            Err(no_coordinator().with_detail(format!("{error}.")))
        }
        Err(error) => Err(error.into()),
    }
}

/// The result of a watch on topic `what`, in six columns: revision, kind, topic, id, new value, old value.
/// Marker rows, which have only the first three, announce a compacted revision and end the result.
fn rows(watched: &WatchResponse, what: &str) -> Result<Vec<Values>, SqlError> {
    let mark = |kind: &str| {
        let mut row = vec![
            revision(watched.revision),
            Datum::text(kind),
            Datum::text(what),
        ];
        row.resize(6, Datum::Null);
        row
    };
    let mut rows = Vec::with_capacity(watched.events.len() + 2);
    if watched.kind == WatchedKind::Compacted {
        rows.push(mark(watched.kind.name()));
    }
    for event in &watched.events {
        rows.push(row(event)?);
    }
    rows.push(mark("revision"));
    Ok(rows)
}

fn row(event: &WatchEvent) -> Result<Values, SqlError> {
    let json = |row: Option<Metadata>| match row {
        Some(row) => {
            let text = parse_value(&row.to_json().to_string())?.to_text();
            Ok::<_, SqlError>(Datum::Json(text.into()))
        }
        None => Ok(Datum::Null),
    };
    Ok(vec![
        revision(event.revision),
        Datum::text(event.verb()),
        Datum::text(event.topic.name()),
        Datum::text(event.id()),
        json(event.row()?)?,
        json(event.old_row()?)?,
    ])
}

fn revision(at: Timestamp) -> Datum {
    // The sign bit is unused until the year 3084.
    Datum::Int8(i64::try_from(at.0).unwrap_or(i64::MAX))
}
