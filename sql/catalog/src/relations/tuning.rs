//! Properties that tune PostgreSQL's storage, planner and logical replication. Only those of replication have an effect
//! in Pontoon. It keeps the others so that `pg_catalog` and dumps show a schema as it was declared.

use pontoon_types::Oid;
use serde::{Deserialize, Serialize};

/// The properties of a table, with the codes of `pg_class`; `None` is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TableTuning {
    pub is_unlogged: bool,
    pub clustered_index: Option<Oid>,
    pub replica_identity: Option<char>,
    pub replica_identity_index: Option<Oid>,
}

impl TableTuning {
    pub fn new(is_unlogged: bool) -> Self {
        Self {
            is_unlogged,
            ..Self::default()
        }
    }
}

/// The properties of a column, with the codes of `pg_attribute`; `None` is the default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ColumnTuning {
    pub statistics_target: Option<i32>,
    pub storage: Option<char>,
    pub compression: Option<char>,
    /// Such as `n_distinct=5`.
    pub options: Vec<String>,
    /// A generated column is declared VIRTUAL. It is stored all the same.
    #[serde(default)]
    pub is_virtual: bool,
    /// The name of its constraint NOT NULL, unless that follows from the names of the table and the column.
    #[serde(default)]
    pub not_null_name: Option<String>,
}
