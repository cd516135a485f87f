//! The extensions that `CREATE EXTENSION` can install. Their code is always in the binary; installing one only
//! makes the names of its *members* (types, functions, operators, operator classes) visible in a schema.
//!
//! Members have fixed OIDs, so rows, indexes and plan fragments on other nodes need no catalog:
//!
//! ```text
//! OID = 0x30 (8 bits) ‖ extension (8 bits) ‖ member (16 bits; 0 is the extension itself)
//! ```
//!
//! `scripts/catalog` generates their catalog rows (`rows/*.tsv`). `pontoon_functions` has their functions.
//!
//! * `list`: the available extensions. `trigram`: pg_trgm. `lquery`: ltree's patterns.
//! * `boolean_query`: the query syntax that intarray and ltree share.

pub mod boolean_query;
pub mod citext;
pub mod cube;
pub mod hstore;
pub(crate) mod intarray;
pub mod list;
pub mod lquery;
pub mod ltree;
pub mod trigram;

pub use list::Extension;
