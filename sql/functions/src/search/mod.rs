//! The functions of text search.
//!
//! * `json`: the lexemes of a JSON document. `web`: the query syntax of search engines.
//! * `rewrite`: changes of a query.

pub(crate) mod dictionaries;
mod functions;
mod headline;
mod headline_options;
mod json;
mod rank;
mod rewrite;
mod vector_functions;
mod web;

pub(crate) use functions::scalars;
pub(crate) use vector_functions::SET_FUNCTIONS;
