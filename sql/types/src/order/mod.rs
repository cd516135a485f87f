//! Compares, sorts and hashes values.
//!
//! * `opclass`: index methods and operator classes. `hash`: the hash functions of SQL.
//! * `elements`: hash lookup in a constant array. `in_range`: the offset comparison of RANGE window frames.

pub mod compare;
pub mod elements;
pub mod hash;
pub mod in_range;
pub mod opclass;
pub mod sort_key;
