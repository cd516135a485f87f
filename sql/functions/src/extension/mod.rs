//! The functions of extensions. One without a body here fails with `0A000`.
//!
//! * `distance`: btree_gist's operator `<->`. `cipher`, `crypt`: pgcrypto's encryption and password hashes.

pub(crate) mod bodies;
mod cipher;
pub(crate) mod citext;
mod crypt;
mod cube;
mod distance;
mod fuzzystrmatch;
mod hstore;
pub(crate) mod intarray;
pub(crate) mod ltree;
mod pgcrypto;
mod pgp;
mod tablefunc;
pub(crate) mod trigram;
pub(crate) mod unaccent;
pub(crate) mod uuid_ossp;
