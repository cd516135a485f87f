//! Text search: `tsvector`, `tsquery`, and the configurations that make them from a text.
//!
//! Values of both types are held as their canonical text. That does not sort as they do, so they compare by
//! the sort keys of `order`.
//!
//! * `tokens`, `configuration`: from a document to its lexemes. `json`: the same for a JSON document.
//! * `vector`, `query`, `syntax`: the parsed values. `web`: the query syntax of search engines.
//! * `matching`, `rank`, `headline`: a query applied to a document. `rewrite`: changes of a query.
//! * `scalars`, `SET_FUNCTIONS`: the implementations of the SQL functions.
//! * `term_query`: turns a `tsquery` into a search of an inverted index.

mod configuration;
mod functions;
mod headline;
mod headline_options;
mod json;
mod matching;
mod order;
mod query;
mod rank;
mod rewrite;
mod syntax;
mod tokens;
mod vector;
mod vector_functions;
mod web;

pub(crate) use configuration::Configuration;
pub(super) use functions::{parse_query, receive, scalars, send};
pub(super) use matching::term_query;
pub(super) use order::{append_key, has_key};
pub(super) use vector::Vector;
pub(super) use vector_functions::SET_FUNCTIONS;
