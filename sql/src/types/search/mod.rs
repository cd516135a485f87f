//! Text search: `tsvector`, `tsquery`, and the configurations `simple` and `english`.
//!
//! Values of both types are held as their canonical text, so equal ones have equal bytes. They have no
//! order.
//!
//! `check_ordered` rejects sorts and b-trees of them. `Vector` is a parsed `tsvector`; `SCALARS` lists the
//! implementations of the scalar SQL functions. `term_query` turns a `tsquery` into a search of an inverted
//! index.

mod configuration;
mod functions;
mod matching;
mod query;
mod syntax;
mod tokens;
mod vector;

pub(super) use configuration::Configuration;
pub(crate) use functions::check_ordered;
pub(super) use functions::{SCALARS, parse_query, send};
pub(super) use matching::term_query;
pub(super) use vector::Vector;
