//! The extensions that `CREATE EXTENSION` can install. Their code is always in the binary; installing one only
//! makes the names of its *members* (types, functions, operators, operator classes) visible in a schema.
//!
//! Members have fixed OIDs, so rows, indexes and plan fragments on other nodes need no catalog:
//!
//! ```text
//! OID = 0x30 (8 bits) ‖ extension (8 bits) ‖ member (16 bits; 0 is the extension itself)
//! ```
//!
//! `scripts/catalog` generates their catalog rows (`rows/*.tsv`). A function without an implementation here
//! fails with `0A000`.
//!
//! * `list`: the available extensions. `distance`: btree_gist's operator `<->`.
//! * `cipher`, `crypt`: pgcrypto's encryption and password hashes. `trigram`: pg_trgm.
//! * `lquery`: ltree's patterns. `boolean_query`: the query syntax that intarray and ltree share.

mod boolean_query;
mod cipher;
pub(super) mod citext;
mod crypt;
mod distance;
mod fuzzystrmatch;
pub(super) mod hstore;
pub(super) mod intarray;
mod list;
pub(super) mod lquery;
pub(super) mod ltree;
mod pgcrypto;
mod tablefunc;
pub(super) mod trigram;
pub(super) mod unaccent;
mod uuid_ossp;

pub(crate) use list::Extension;
