//! Properties that tune PostgreSQL's storage, planner and logical replication. They have no effect in Pontoon,
//! which keeps them so that `pg_catalog` and dumps show a schema as it was declared.

use serde::{Deserialize, Serialize};

use crate::types::Oid;

/// The properties of a table, with the codes of `pg_class`; `None` is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TableTuning {
    pub(crate) is_unlogged: bool,
    pub(crate) clustered_index: Option<Oid>,
    pub(crate) replica_identity: Option<char>,
    pub(crate) replica_identity_index: Option<Oid>,
}

impl TableTuning {
    pub(crate) fn new(is_unlogged: bool) -> Self {
        Self {
            is_unlogged,
            ..Self::default()
        }
    }
}

/// The properties of a column, with the codes of `pg_attribute`; `None` is the default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ColumnTuning {
    pub(crate) statistics_target: Option<i32>,
    pub(crate) storage: Option<char>,
    pub(crate) compression: Option<char>,
    /// Such as `n_distinct=5`.
    pub(crate) options: Vec<String>,
}
