//! The binder: resolves names, types, operators and parameters by PostgreSQL's rules and produces the bound
//! [`tree`]. A clause that parses but is not supported must be rejected, not ignored.
//!
//! * `access`: collects the privileges that a statement needs, and checks them. `policy`: row-level security.
//! * `access_past`: that check for a read of the past. `entry`: how other modules bind SQL.
//! * `conflict`: ON CONFLICT. `split_points`: the keys of SPLIT AT.
//! * `steps`: statements that run as several, such as MERGE or one with writes in WITH. The constant `MERGE`
//!   is the command name in the steps of a MERGE.
//! * `names`: name resolution. `resolve`: overload resolution. `same`: structural equality of expressions.
//! * `stored`: expressions that the catalog stores as text, such as defaults and checks. [`canonical`]
//!   validates one and produces that text.
//! * `index`: the expressions of an index. `implication`: whether conditions imply an index's predicate.
//! * `named_argument`: puts the named arguments of a call in order.
//! * `collation`: derives the collation of an expression. `collated`: applies an ICU collation.
//! * `comparable`: types and casts that preserve sort keys.
//! * `match_marker`: marks the matched rows of outer joins. `size`: limits the size and depth of bound trees.
//! * `Assignee`: the target of an assignment, named in type errors.
//! * `json_row`: binds call arguments, and turns the whole row in `to_json(t)` into a JSON object.
//! * `table_tree`: a table with its partitions or inheriting tables.
//! * `view_text`: prepares a view's query for storage as text. `table_oid`: the system column `tableoid`.
//! * `suggestion`: the hint for a misspelled column. `user_function`: the calls of user-defined functions.
//! * `inlining`: replaces such a call by its body. `variable`: the variables in the SQL of a body.
//! * `defined`: resolves the names of stored SQL by identity. `name_uses`: records where a text has names.
//! * `current_text`: prints a stored query with the current names. `spelling`: syntax that binding loses.
//! * `view_write`: writes through updatable views. `write`: what INSERT, UPDATE and DELETE share.
//! * `view_layout`: prints a view's query as PostgreSQL does.
//! * `system_column`: `ctid`, `xmin` and `xmax`. `current_of`: WHERE CURRENT OF a cursor.
//! * `from_record`: functions in FROM with a column definition list. `sample`: TABLESAMPLE.
//! * `table_function`: `crosstab` and `connectby`, whose arguments are SQL.
//! * `extension`: finds functions and operators by name, including those of extensions.
//! * `position`: where an expression starts in the statement's text. `statement`: accessors common to all
//!   kinds of bound statements.

pub(crate) mod access;
mod access_past;
mod aggregate;
mod call;
mod cast;
mod coerce;
mod collated;
pub(crate) mod collation;
pub(crate) mod comparable;
mod composite;
mod conflict;
mod context;
mod cte;
mod current_of;
mod current_text;
mod defined;
mod deparse;
pub(crate) mod domain;
mod entry;
mod expr;
pub(crate) mod extension;
mod fold;
mod from;
mod from_function;
mod from_record;
mod group;
pub(crate) mod immutable;
pub(crate) mod implication;
pub(crate) mod index;
mod inlining;
mod insert;
mod json_row;
mod lock;
mod merge;
mod name_uses;
mod named_argument;
mod names;
pub(crate) mod output_name;
pub(crate) mod policy;
mod query;
mod resolve;
pub(crate) mod same;
mod sample;
mod select;
mod size;
mod spelling;
mod split_points;
mod statement;
pub mod steps;
pub(crate) mod stored;
mod subquery;
mod subscript;
mod suggestion;
mod system_column;
mod table_function;
mod table_oid;
pub mod table_tree;
mod traversal;
pub mod tree;
mod type_name;
mod update;
pub(crate) mod user_function;
pub(crate) mod variable;
mod view_layout;
mod view_text;
mod view_write;
pub(crate) mod walk;
mod window;
mod write;

pub use coerce::Assignee;
pub(crate) use coerce::{element_of, is_polymorphic};
pub use context::{BindContext, Binder};
pub(crate) use current_text::current_text;
pub use deparse::{deparse, identifier, literal};
pub(crate) use entry::GuardedStatement;
pub(crate) use fold::constant_error;
pub(crate) use merge::MERGE;
pub(crate) use resolve::type_list;
pub use split_points::KeyColumn;
pub use stored::{StoredKind, bind_stored_expression, canonical, default_value};
pub use type_name::resolve_type;
pub(crate) use type_name::{resolve_with_domain, type_named};
pub(crate) use view_layout::laid_out;
pub(crate) use view_text::stored_view_text;
pub use view_text::{ViewText, view_text};
pub use view_write::updatable_columns;

/// Position of an expression in the statement, from 1; 0 if unknown.
pub(crate) fn position_of(e: &sqlparser::ast::Expr) -> usize {
    position::of(e)
}

mod match_marker;
mod position;

#[cfg(test)]
mod tests;
