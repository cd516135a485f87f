//! Sessions: PostgreSQL's SQL over the transactional key-value store. The server reaches the other SQL crates
//! through this one.
//!
//! The life of a statement: `pontoon_parse` builds a syntax tree, and `pontoon_bind` resolves names and types by
//! PostgreSQL's rules. `pontoon_exec` runs a read or write by unique key directly. It has `pontoon_plan` plan any
//! other statement, and runs that row by row or through DataFusion.
//!
//! * `session`: transactions, prepared statements and portals. `copy`: the data formats of COPY.

// Nested async state machines exceed the default recursion limit.
#![recursion_limit = "256"]
#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::too_many_lines,
        reason = "tests cast small numbers and list many cases"
    )
)]

mod copy;
pub mod session;

// Links the bodies of the built-in functions.
use pontoon_functions as _;

pub use pontoon_backup as backup;
pub use pontoon_base::error::{self, SqlError, SqlState};
pub use pontoon_base::{memory_limit, scheduling, threads};
pub use pontoon_bind as bind;
pub use pontoon_catalog as catalog;
pub use pontoon_ddl::salvage::{Finding, SalvageChecks};
pub use pontoon_ddl::start_migrating_definitions;
pub use pontoon_engine as engine;
pub use pontoon_exec as exec;
pub use pontoon_pg_catalog as pg_catalog;
pub use pontoon_plan::result;
pub use pontoon_types as types;
