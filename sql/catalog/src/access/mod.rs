//! Describes who may log in and what each role may do.
//!
//! * `role`: roles. `verifier`: their stored passwords. `host_rules`: which clients may log in.
//! * `securable`: objects with an owner and grants. `rights`: what a role may do with them.
//! * `policy`: row-level security. `role_use`: what depends on a role.

pub mod host_rules;
pub mod policy;
pub mod rights;
pub mod role;
pub mod role_use;
pub mod securable;
pub mod verifier;
