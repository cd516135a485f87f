//! PostgreSQL's types: values, type names and OIDs, and the registry of operators, functions and casts that
//! both executors (row by row, and DataFusion) and the catalog views use.
//!
//! Rows of pg_type, pg_proc, pg_operator and pg_cast are PostgreSQL's (`rows/*.tsv`),
//! joined with the *bodies* of `pontoon_functions` by `prosrc`, or by `sql_<OID>` for a function that PostgreSQL
//! defines in SQL. A row without a body is omitted.
//!
//! * `locale`: rejects format strings and amounts of money that depend on a locale other than `C`.
//! * `other`, `OtherValue`: types without a dedicated `Datum` variant, such as inet, ranges and enums.
//! * `TypeOps`: their conversions and functions. `Representation`: maps a type to its `Datum` variant.
//! * `load`: builds the registry.
//! * `terms`: splits values into the byte strings under which an inverted index lists a row.
//! * `geometry`: points, boxes and other shapes. `checked_float`: float arithmetic that fails on overflow.
//! * `search`: text search. `errors`: common errors.
//! * `KEEPS_BLANKS_TYPMOD`: marks a `bpchar` expression of mixed widths, whose values keep trailing blanks.
//! * `call`: calls a function on single values. `body`: argument access for the implementations of functions.
//! * `compare_fields`: the order of two fields in a row comparison. `io`: the text input and output of values.
//! * `are_identical`: whether two values are indistinguishable, which is stricter than SQL equality.
//! * `is_unordered`: whether a type cannot be sorted or grouped, as `json` cannot.
//! * `RowNames`: a record's column names. `SEQUENCE_COLUMNS`: the columns of a sequence that is read as a table.
//! * `UserTypes`: the user-defined types and extensions that a statement sees; `NoUserTypes` has none.

#![expect(
    clippy::cast_possible_truncation,
    reason = "PostgreSQL's arithmetic narrows after range checks, and wraps where it does"
)]
#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]
#![cfg_attr(test, allow(clippy::too_many_lines, reason = "tests list many cases"))]

pub mod acl;
pub mod array;
pub mod arrow;
pub mod body;
pub mod call;
pub mod case;
pub mod checked_float;
pub mod collation;
pub mod column_builder;
pub mod context;
pub mod datetime;
pub mod datum;
pub mod defined;
pub mod encoding;
pub mod errors;
pub mod extension;
pub mod format_type;
pub mod geometry;
pub mod io;
pub mod json;
pub mod jsonpath;
pub mod kinds;
pub mod load;
pub mod locale;
pub mod numeric;
pub mod oid;
pub mod order;
pub mod other;
mod properties;
pub mod range;
pub mod record;
pub mod regclass;
pub mod regex;
pub mod registry;
mod representation;
pub mod search;
pub mod terms;
pub mod testing;
pub mod typmod;
pub mod unicode;
pub mod xml;

pub use array::{ArrayValue, check_dimensions};
pub use call::call;
pub use datum::{Datum, Interval};
pub use defined::user::{NoUserTypes, RangeDesc, TypeDefinition, TypeDesc, UserTypes};
pub use defined::user_function::FunctionDesc;
pub use format_type::format_type;
pub use numeric::Numeric;
pub use oid::{KEEPS_BLANKS_TYPMOD, Oid, PgType};
pub use order::compare::{are_identical, compare, compare_fields, is_unordered};
pub use other::{OtherValue, TypeOps};
pub use range::{RANGE_TYPES, RangeType};
pub use record::{RecordValue, RowNames, SEQUENCE_COLUMNS, record_columns};
pub use representation::Representation;
