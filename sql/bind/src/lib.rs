//! The binder: resolves names, types, operators and parameters by PostgreSQL's rules and produces the bound
//! [`tree`]. A clause that parses but is not supported must be rejected, not ignored.
//!
//! * `entry`: how other modules bind SQL. `Assignee`: the target of an assignment, named in type errors.
//! * `context`: the `Binder`. `state`: the parts of its state.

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

pub mod analysis;
mod context;
pub mod definitions;
mod entry;
pub mod expressions;
pub mod queries;
pub mod rights;
pub mod routines;
mod scope;
mod state;
pub mod syntax;
#[cfg(test)]
mod tests;
pub mod tree;
pub mod writes;

#[cfg(test)]
use pontoon_functions as _;

pub use context::{BindContext, Binder};
pub use definitions::current_text::current_text;
pub use definitions::deparse::{deparse, identifier, literal};
pub use definitions::stored::{StoredKind, bind_stored_expression, canonical, default_value};
pub use definitions::view_layout::laid_out;
pub use definitions::view_text::{ViewText, stored_view_text, view_text};
pub use entry::GuardedStatement;
pub use expressions::coerce::{Assignee, element_of, is_polymorphic};
pub use expressions::fold::constant_error;
pub use expressions::resolve::{operator_text, type_list};
pub use expressions::type_name::{resolve_type, resolve_with_domain, type_named};
pub use queries::split_points::KeyColumn;
pub use state::uses::StatementUses;
pub use writes::merge::MERGE;
pub use writes::view_write::updatable_columns;

/// Position of an expression in the statement, from 1; 0 if unknown.
pub fn position_of(e: &sqlparser::ast::Expr) -> usize {
    syntax::position::of(e)
}
