//! The functions that inspect or act on the session, the catalog or the cluster.
//!
//! * `access`: ACL functions. `clause`: WITH CHECK OPTION, TABLESAMPLE and WHERE CURRENT OF.
//! * `cluster`: Pontoon's functions that query the cluster. `counters`: `pg_stat_get_*`.

pub(crate) mod access;
pub(crate) mod advisory;
pub(crate) mod clause;
pub(crate) mod cluster;
pub(crate) mod counters;
pub(crate) mod events;
pub(crate) mod large_object;
pub(crate) mod notify;
pub(crate) mod replication;
pub(crate) mod sequence;
pub(crate) mod system;
pub(crate) mod system_catalog;
