//! Binds INSERT, UPDATE, DELETE and MERGE.
//!
//! * `conflict`: ON CONFLICT.
//! * `steps`: statements that run as several, such as MERGE or one with writes in WITH. The constant `MERGE` is the
//!   command name in the steps of a MERGE.
//! * `view_write`: writes through updatable views. `write`: what INSERT, UPDATE and DELETE share.
//! * `rules`: rewrites a write by the rules of its target. `rule_body`: the condition and commands of a rule.
//! * `current_of`: WHERE CURRENT OF a cursor.

mod conflict;
mod current_of;
mod insert;
pub(crate) mod merge;
mod returning;
pub mod rule_body;
pub(crate) mod rules;
pub mod steps;
pub mod triggers;
mod update;
pub(crate) mod view_write;
pub(crate) mod write;
