//! The descriptors and values of user-defined types and functions.
//!
//! * `user`: user-defined types (enums, domains). `catalog_text`: how SQL text in the catalog refers to them.

pub mod catalog_text;
pub mod composite;
pub mod composition;
pub mod domain;
pub mod enumeration;
pub mod stored_only;
pub mod text_search;
pub(crate) mod user;
pub mod user_function;
