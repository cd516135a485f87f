//! Parses schema changes.
//!
//! * `object`: the DDL of sequences, views and schemas, and DROP, TRUNCATE and COMMENT.
//! * `role`, `grant`: the statements about roles and privileges, whose AST is `access`. `policy`: row security.
//! * `storage`: storage parameters and TEMPORARY.
//! * `tuning`: table properties that only PostgreSQL acts on, such as CLUSTER ON.

pub mod access;
pub mod catalog_update;
pub mod collation;
pub mod composition;
mod constraint;
pub(crate) mod database;
pub(crate) mod ddl_ast;
pub mod domain;
pub mod event_trigger;
pub mod extension;
pub mod function;
pub(crate) mod grant;
pub mod index;
pub mod inheritance;
pub(crate) mod object;
pub mod policy;
pub mod publication;
pub(crate) mod role;
pub mod rule;
pub mod statistics;
pub(crate) mod storage;
pub mod subscription;
pub(crate) mod table;
pub mod text_search;
pub mod trigger;
pub mod tuning;
pub mod user_type;
