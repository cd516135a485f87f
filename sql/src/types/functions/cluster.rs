//! Declares the set-returning functions that query the cluster: `pontoon_internal.watch` (changes to cluster
//! metadata), `pontoon_internal.revision` (the current metadata revision) and `pontoon_diff` (the rows of a
//! table that differ between two times). The response is asynchronous, so the executor sends the request.

use crate::types::Oid;
use crate::types::registry::{ClusterCall, SetBody};

/// Names and types of columns.
type Columns = &'static [(&'static str, Oid)];

const WATCH: Columns = &[
    ("revision", Oid::INT8),
    ("kind", Oid::TEXT),
    ("what", Oid::TEXT),
    ("id", Oid::TEXT),
    ("value", Oid::JSONB),
    ("old", Oid::JSONB),
];

const DIFF: Columns = &[
    ("change", Oid::TEXT),
    ("old", Oid::JSONB),
    ("new", Oid::JSONB),
];

/// The request and the result columns of the function with this `pg_proc.prosrc`, if it queries the cluster.
pub(in crate::types) fn cluster(prosrc: &str) -> Option<(SetBody, Columns)> {
    let (call, columns) = match prosrc {
        "pontoon_watch" => (ClusterCall::Watch, WATCH),
        "pontoon_revision" => (ClusterCall::Revision, &[("revision", Oid::INT8)] as Columns),
        "pontoon_diff" => (ClusterCall::Diff, DIFF),
        _ => return None,
    };
    Some((SetBody::Cluster(call), columns))
}
