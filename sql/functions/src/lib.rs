//! The *bodies* of PostgreSQL's built-in functions, operators, casts and aggregates.
//!
//! A body is written once, on datums; on Arrow columns it is called row by row unless `vector` has a kernel.
//! `library` registers the bodies with `pontoon_types` by their `pg_proc.prosrc`. The crate exports nothing, so
//! a changed body recompiles neither the binder nor the executors. `use pontoon_functions as _` links it.
//!
//! * `formatting`: `to_char` and its family, `date_bin`, OVERLAPS.
//! * `differential`: tests against recorded results of PostgreSQL.

#![expect(
    clippy::cast_possible_truncation,
    reason = "PostgreSQL's arithmetic narrows after range checks, and wraps where it does"
)]
#![cfg_attr(test, allow(clippy::too_many_lines, reason = "tests list many cases"))]

mod aggregate;
mod arrays;
mod binary;
mod cast;
mod collation_key;
mod comparison;
mod datetime;
#[cfg(test)]
mod differential;
mod extension;
mod formatting;
mod geometry;
mod hash;
mod json;
mod jsonpath;
mod kinds;
mod later_versions;
mod library;
mod locale;
mod numbers;
mod range;
mod record_image;
mod search;
mod series;
mod server;
mod text;
mod vector;
mod xml;
mod xml_build;
