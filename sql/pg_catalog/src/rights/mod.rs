//! The tables and functions that show roles and their rights.
//!
//! * `roles`, `grants`, `policies`: the rows of these. `inquiry`: `has_table_privilege` and its kin.
//! * `role_uses`: pg_shdepend.

pub(crate) mod grants;
pub(crate) mod inquiry;
pub(crate) mod policies;
pub(crate) mod role_uses;
pub(crate) mod roles;
