//! Logical replication in the catalog. `docs/internals/changes.md` has the design.
//!
//! * `desc`: publications, subscriptions, and which tables of a database record their changes.
//! * `capture`: what a writer records of one table. `record`: the encoding of that.

pub mod capture;
pub mod desc;
pub mod record;
