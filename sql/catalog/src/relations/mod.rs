//! Describes the indexes, keys, partitions and options of tables and views.
//!
//! * `index`: the keys of an index, and the predicate of a partial one.
//! * `inheritance`: parents, children and partition bounds. `partition_map`: finds a partition by key.
//! * `placement`: derives the number and location of a table's replicas from its storage parameters.
//! * `tuning`: table properties that only PostgreSQL acts on, such as CLUSTER ON.

pub mod foreign_key;
pub mod index;
pub mod inheritance;
pub mod partition_hash;
pub mod partition_map;
pub mod placement;
pub mod rule;
pub mod temporary;
pub mod trigger;
pub mod tuning;
pub mod view_options;
