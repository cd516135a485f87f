//! Text search: `tsvector`, `tsquery`, and the configurations that make them from a text.
//!
//! Values of both types are held as their canonical text. That does not sort as they do, so they compare by
//! the sort keys of `order`.
//!
//! * `tokens`, `token_type`, `configuration`, `language`: from a document to its lexemes. `vector`, `query`, `syntax`: the parsed values.
//! * `matching`: a query applied to a document.
//! * `term_query`: turns a `tsquery` into a search of an inverted index.

pub mod configuration;
pub mod formats;
pub mod language;
pub mod matching;
pub mod order;
pub mod query;
pub mod syntax;
pub mod token_type;
pub mod tokens;
pub mod vector;

pub use configuration::Configuration;
pub(crate) use formats::{parse_query, receive, send};
pub use language::Language;
pub(crate) use matching::term_query;
pub(crate) use order::{append_key, has_key};
pub(crate) use vector::Vector;
