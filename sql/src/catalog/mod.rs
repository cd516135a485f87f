//! The catalog: descriptors of schemas, tables, indexes, sequences, views, types and extensions, stored as
//! rows in the transactional store, and the snapshot of them that a transaction sees.
//!
//! * `desc`: the descriptors and the snapshot. `descriptor`: how each kind is stored, loaded and removed.
//! * `index`: the keys of an index, and the predicate of a partial one.
//! * `inheritance`: parents, children and partition bounds. `partition_map`: finds a partition by key.
//! * `named_relations`: relations that a stored expression names, as in `nextval('s')`.
//! * `defined_names`, `column_reference`, `constants`: how stored SQL refers to relations, columns and values.
//! * `stored_only`: descriptor fields that are stored, but omitted from the plans sent to other nodes.
//! * `type_scope`: finds user-defined types and extensions on a search path.
//! * `standard_domains`: the domains of information_schema.
//! * `collation`: finds collations by OID, by name and in stored SQL.
//! * `role`: roles. `verifier`: their stored passwords. `host_rules`: which clients may log in.
//! * `securable`: objects with an owner and grants. `rights`: what a role may do with them.
//! * `policy`: row-level security. `role_use`: what depends on a role.
//! * `advisory`: encodes the key of an advisory lock as bytes.
//! * `names`: resolves relation names, and generates default ones. `oids`: allocates OIDs.
//! * `virtual_tables`: tables that are computed when they are read, such as those of pg_catalog.
//! * `rows`: the keys and the encoding of the stored rows. `recent`: the row that lists the latest changes.
//! * `uncommitted`: the changes of an open transaction. `locks`: the locks that they need. `object`: compares snapshots.
//! * `shared_map`: a map whose unchanged parts are shared between snapshots.
//! * `pretty`: removes redundant parentheses from printed expressions.
//! * `placement`: derives the number and location of a table's replicas from its storage parameters.
//! * `Catalogs`: a node's catalog caches, one per database in use.
//! * `tuning`: table properties that only PostgreSQL acts on, such as CLUSTER ON.

pub(crate) mod advisory;
pub mod cache;
pub(crate) mod collation;
pub(crate) mod column_reference;
pub(crate) mod constants;
pub mod database;
pub mod defined_names;
pub mod desc;
pub(crate) mod descriptor;
mod domain;
pub mod extension;
pub mod foreign_key;
pub(crate) mod function;
pub mod host_rules;
pub mod index;
pub mod inheritance;
pub mod listing;
pub(crate) mod locks;
pub(crate) mod named_relations;
pub(crate) mod names;
pub(crate) mod object;
pub(crate) mod oids;
pub(crate) mod partition_hash;
pub(crate) mod partition_map;
pub(crate) mod past;
pub(crate) mod placement;
pub mod policy;
pub(crate) mod pretty;
pub(crate) mod recent;
pub(crate) mod rights;
pub mod role;
pub(crate) mod role_use;
mod row_type;
pub(crate) mod rows;
pub mod securable;
pub mod shared_map;
pub(crate) mod standard_domains;
mod stored_only;
pub mod temporary;
pub(crate) mod tuning;
pub(crate) mod type_scope;
pub mod uncommitted;
mod users;
pub mod verifier;
pub mod view_options;
pub mod virtual_tables;

pub use cache::{CatalogCache, Catalogs};
