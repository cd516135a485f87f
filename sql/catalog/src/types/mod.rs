//! Finds types, functions, collations and extensions.
//!
//! * `type_scope`: finds user-defined types and extensions on a search path.
//! * `standard_domains`: the domains of information_schema.
//! * `collation`: finds collations by OID, by name and in stored SQL.

pub mod collation;
pub mod domain;
pub mod extension;
pub mod function;
mod row_type;
pub mod standard_domains;
pub mod type_scope;
