//! The functions of pontoon_internal, and `pontoon_diff`. The executor sends their cluster requests.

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

/// The body of a routine, with the columns of its result.
pub(in crate::types) fn cluster(prosrc: &str) -> Option<(SetBody, Columns)> {
    let (call, columns) = match prosrc {
        "pontoon_watch" => (ClusterCall::Watch, WATCH),
        "pontoon_revision" => (ClusterCall::Revision, &[("revision", Oid::INT8)] as Columns),
        "pontoon_diff" => (ClusterCall::Diff, DIFF),
        _ => return None,
    };
    Some((SetBody::Cluster(call), columns))
}
