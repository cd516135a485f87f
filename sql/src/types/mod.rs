//! PostgreSQL's types: values, type names and OIDs, and the registry of operators, functions and casts that
//! both executors (row by row, and DataFusion) and the catalog views use.
//!
//! A function is implemented once, on [`Datum`]s; on Arrow columns it is called row by row unless it has a
//! vectorized kernel. Rows of pg_type, pg_proc, pg_operator and pg_cast are PostgreSQL's (`rows/*.tsv`),
//! joined with the implementations ("bodies") by `prosrc`, or by `sql_<OID>` for a function that PostgreSQL
//! defines in SQL. A row without a body is omitted.
//!
//! * `other`, `OtherValue`: types without a dedicated `Datum` variant, such as inet, ranges and enums.
//!   `TypeOps`: their conversions and functions.
//! * `Representation`: maps a type to its `Datum` variant. `load`: builds the registry.
//! * `user`: user-defined types (enums, domains). `catalog_text`: how SQL text in the catalog refers to them.
//! * `opclass`: index methods and operator classes. `terms`: splits values into the byte strings under which
//!   an inverted index lists a row.
//! * `geometry`: points, boxes and other shapes. `checked_float`: float arithmetic that fails on overflow.
//! * `hash`: the hash functions of SQL. `tid`: the type of `ctid`, and the functions behind system columns.
//! * `elements`: hash lookup in a constant array. `search`: text search. `errors`: common errors.
//! * `backend`, `statistics`: the rows of `pg_stat_activity` and `pg_stat_statements`.
//! * `stored`: identifies an object, such as a table, whose storage size the catalog reports.
//! * `KEEPS_BLANKS_TYPMOD`: marks a `bpchar` expression of mixed widths, whose values keep trailing blanks.
//! * `advisory`: requests from the advisory lock functions to their session.
//! * `vector`: the vectorized kernels. `in_range`: the offset comparison of RANGE window frames.
//! * `call`: calls a function on single values. `body`: argument access for the implementations of functions.
//! * `compare_fields`: the order of two fields in a row comparison.
//! * `differential`: tests against recorded results of PostgreSQL.
//! * `io`: the text input and output of values. `binary`: their binary format in the client protocol.
//! * `wire`: encodes values for clients. `serialize`: encodes them for messages between nodes.
//! * `are_identical`: whether two values are indistinguishable, which is stricter than SQL equality.
//! * `is_unordered`: whether a type cannot be sorted or grouped, as `json` cannot.
//! * `RowNames`: a record's column names. `SEQUENCE_COLUMNS`: the columns of a sequence that is read as a
//!   table.
//! * `UserTypes`: the user-defined types and extensions that a statement sees; `NoUserTypes` has none.

#![expect(
    clippy::cast_possible_truncation,
    reason = "PostgreSQL's arithmetic narrows after range checks, and wraps where it does"
)]

pub mod acl;
pub mod advisory;
pub mod aggregate;
pub mod array;
mod array_io;
pub mod arrow;
pub mod backend;
pub mod binary;
mod bit;
mod body;
mod call;
pub(crate) mod catalog_text;
mod checked_float;
pub(crate) mod collation;
pub(crate) mod column_builder;
mod compare;
pub(crate) mod composite;
pub mod datetime;
pub mod datum;
#[cfg(test)]
mod differential;
pub(crate) mod domain;
pub mod elements;
pub mod encoding;
pub(crate) mod enumeration;
pub mod errors;
pub(crate) mod extension;
pub(crate) mod fixed_settings;
pub(crate) mod format_type;
mod functions;
pub(crate) mod geometry;
pub(crate) mod hash;
pub(crate) mod in_range;
mod inet;
pub mod io;
pub mod json;
mod jsonpath;
pub(crate) mod load;
mod lsn;
mod macaddr;
mod money;
pub mod numeric;
pub mod oid;
pub mod opclass;
mod other;
mod range;
pub mod record;
pub(crate) mod regclass;
pub mod registry;
mod representation;
pub(crate) mod search;
pub mod serialize;
pub mod sort_key;
pub mod statistics;
pub mod stored;
pub mod terms;
#[cfg(test)]
pub(crate) mod testing;
mod text;
mod tid;
pub mod typmod;
mod user;
pub(crate) mod user_function;
mod vector;
pub mod wire;

pub use array::ArrayValue;
pub(crate) use array::check_dimensions;
pub use call::call;
pub(crate) use compare::are_identical;
pub use compare::compare;
pub(crate) use compare::is_unordered;
pub use datum::{Datum, Interval};
pub use format_type::format_type;
pub(crate) use functions::comparison::compare_fields;
pub(crate) use functions::{SEQUENCE_COLUMNS, record_columns};
pub use numeric::Numeric;
pub use oid::{KEEPS_BLANKS_TYPMOD, Oid, PgType};
pub use other::OtherValue;
pub(crate) use other::TypeOps;
pub(crate) use range::{RANGE_TYPES, RangeType};
pub use record::{RecordValue, RowNames};
pub use representation::Representation;
pub(crate) use user::TypeDefinition;
pub use user::{NoUserTypes, TypeDesc, UserTypes};
pub use user_function::FunctionDesc;
