//! The parser: PostgreSQL's lexical rules and grammar. Produces sqlparser's AST for queries and expressions,
//! and this module's structs for all other statements.
//!
//! * `split`: the entry point; parses a query string into its statements, each a `Parsed`.
//! * `command`: chooses a statement's grammar rule. `cursor`: the token cursor. `depth`: nesting limits.
//! * `normal`: removes constants for `pg_stat_statements`.
//! * `TEMPORARY_ALIAS`: the temporary schema's name in statements.
//! * `expression`, `parse_query`: parse a standalone expression or query, such as a view's.
//! * `natural_joins`: finds the position of each NATURAL JOIN in a query's text. `cte_names`: its WITH queries.
//! * `list_items`: finds the position of each item of a select list in a query's text.
//! * `syntax`: the ids of nodes (`NodeId`), and the clauses that sqlparser's AST lacks (`Clauses`, `Tree`).

#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]
#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::too_many_lines,
        reason = "tests cast small numbers and list many cases"
    )
)]

mod backup;
mod command;
mod cursor;
pub mod ddl;
pub mod depth;
mod expressions;
pub mod lexer;
pub mod normal;
pub mod plpgsql;
pub mod queries;
pub mod split;
pub mod statement;
mod stored;
mod syntax;
mod utility;

pub use backup::without_secrets;
pub use ddl::storage::{OnCommit, TEMPORARY_ALIAS, TEMPORARY_SCHEMA_NAME, is_temporary};
pub use expressions::xml::identifier_of_xml_name;
pub use split::{
    cte_names, expression, list_items, natural_joins, parse_query, split, stored_policy,
    stored_rule,
};
pub use statement::{Parsed, Statement};
pub use stored::{CastLiteral, cast_literals, stored_expression};
pub use syntax::clauses::{
    Clauses, Cycle, Exclusion, LockClauseId, Sample, Search, Traversal, Tree,
};
pub use syntax::forms;
pub use syntax::node::{Anchor, NodeId, SyntaxNode};
