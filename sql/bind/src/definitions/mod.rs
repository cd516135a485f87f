//! Binds and prints the SQL that the catalog stores.
//!
//! * `stored`: expressions that the catalog stores as text, such as defaults and checks. `canonical` validates
//!   one and produces that text.
//! * `index`: the expressions of an index. `view_text`: prepares a view's query for storage as text.
//! * `defined`: resolves the names of stored SQL by identity. `name_uses`: records where a text has names.
//! * `current_text`: prints a stored query with the current names. `spelling`: syntax that binding loses.
//! * `view_layout`: prints a view's query as PostgreSQL does.

pub(crate) mod current_text;
mod defined;
pub mod deparse;
pub mod index;
pub mod meaning;
pub(crate) mod name_uses;
pub(crate) mod spelling;
mod sql_json;
pub mod stored;
pub(crate) mod view_layout;
pub(crate) mod view_text;
mod xml;
