//! Declares the set-returning functions that query the cluster: `pontoon_internal.watch` (changes to cluster
//! metadata), `pontoon_internal.revision` (the current metadata revision) and `pontoon_diff` (the rows of a
//! table that differ between two times). They wait for the cluster, so the executor runs them.
//!
//! A *revision* is an MVCC timestamp.

use pontoon_types::Oid;
use pontoon_types::registry::{ClusterCall, SetBody};

/// Names and types of columns.
type Columns = &'static [(&'static str, Oid)];

/// The columns of `pontoon_internal.watch`. For a changed metadata row, `kind` is `put` or `delete`, `what` is
/// the topic (such as `nodes` or `ranges`), `id` identifies the row, and `value` and `old` are its new and old
/// content. A last result row of the kind `revision` has the revision to resume from. A first one of the kind
/// `compacted` announces a snapshot in place of changes that are no longer known.
const WATCH: Columns = &[
    ("revision", Oid::INT8),
    ("kind", Oid::TEXT),
    ("what", Oid::TEXT),
    ("id", Oid::TEXT),
    ("value", Oid::JSONB),
    ("old", Oid::JSONB),
];

/// The columns of `pontoon_diff`: `insert`, `update` or `delete`, and the row at the first and the second time.
const DIFF: Columns = &[
    ("change", Oid::TEXT),
    ("old", Oid::JSONB),
    ("new", Oid::JSONB),
];

/// The request and the result columns of the function with this `pg_proc.prosrc`, if it queries the cluster.
pub(crate) fn cluster(prosrc: &str) -> Option<(SetBody, Columns)> {
    let (call, columns) = match prosrc {
        "pontoon_watch" => (ClusterCall::Watch, WATCH),
        "pontoon_revision" => (ClusterCall::Revision, &[("revision", Oid::INT8)] as Columns),
        "pontoon_diff" => (ClusterCall::Diff, DIFF),
        _ => return None,
    };
    Some((SetBody::Cluster(call), columns))
}
