//! Schema changes: statements that write descriptors, in the user's transaction, and what must
//! happen to rows with them (checks, index entries, rewrites).
//!
//! A change is visible to its own transaction at once and to others after the commit; whatever it
//! leaves behind in the store is marked in the same transaction and removed after it.

pub(crate) mod alter;
mod alter_column;
mod change;
mod comment;
mod constraint;
mod create_as;
mod create_table;
mod database;
mod drop;
mod execute;
mod expression;
mod foreign_key;
mod index;
pub(crate) mod named_relations;
pub(crate) mod names;
mod options;
mod rename;
mod rewrite;
mod schema;
mod sequence;
mod temporary;
mod truncate;
mod undrop;
mod view;

pub(crate) use database::template_name;
pub(crate) use execute::{execute, wait_for_turn};
pub(crate) use expression::column_default;
pub(crate) use temporary::apply_on_commit;
