//! The parser: PostgreSQL's lexical rules and grammar. Produces sqlparser's AST for queries and expressions,
//! and this module's structs for all other statements.
//!
//! * `split`: the entry point; parses a query string into its statements, each a `Parsed`.
//! * `command`: chooses a statement's grammar rule. `cursor`: the token cursor. `depth`: nesting limits.
//! * `primary`: operands, such as names and calls. `special`: expressions that start with a keyword.
//! * `object`: the DDL of sequences, views and schemas, and DROP, TRUNCATE and COMMENT.
//! * `role`, `grant`: the statements about roles and privileges, whose AST is `access`. `policy`: row security.
//! * `normal`: removes constants for `pg_stat_statements`. `as_of`: `AS OF SYSTEM TIME`.
//! * `storage`: storage parameters and TEMPORARY. `TEMPORARY_ALIAS`: the temporary schema's name in statements.
//! * `expression`, `parse_query`: parse a standalone expression or query, such as a view's.
//! * `natural_joins`: finds the position of each NATURAL JOIN in a query's text. `cte_names`: its WITH queries.
//! * `list_items`: finds the position of each item of a select list in a query's text.
//! * `marker`: encodes the clauses that sqlparser's AST lacks: ONLY and TABLESAMPLE (`TableHints`, `Sample`),
//!   and EXCLUDE of a window frame (`Exclusion`).
//! * `tuning`: table properties that only PostgreSQL acts on, such as CLUSTER ON.

pub mod access;
mod as_of;
pub(crate) mod collation;
mod command;
mod constraint;
mod cursor;
mod database;
mod ddl_ast;
pub mod depth;
mod dml;
pub(crate) mod domain;
mod expr;
pub mod extension;
mod from;
pub mod function;
mod grant;
pub mod index;
pub mod inheritance;
pub(crate) mod keywords;
pub(crate) mod lexer;
mod marker;
pub(crate) mod merge;
pub(crate) mod normal;
mod object;
pub(crate) mod plpgsql;
pub mod policy;
mod primary;
mod query;
mod role;
mod special;
mod split;
pub mod statement;
mod storage;
mod stored;
mod table;
pub(crate) mod traversal;
pub(crate) mod tuning;
mod type_name;
pub mod user_type;
mod utility;
pub(crate) mod with;

pub use marker::Exclusion;
pub(crate) use marker::{LockTarget, Sample, TableHints};
pub(crate) use split::{cte_names, list_items, natural_joins, stored_policy};
pub use split::{expression, parse_query, split};
pub use statement::{Parsed, Statement};
pub use storage::{OnCommit, TEMPORARY_ALIAS, TEMPORARY_SCHEMA_NAME, is_temporary};
pub(crate) use stored::{CastLiteral, cast_literals, stored_expression};
