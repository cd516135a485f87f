//! Checks and changes roles, owners, privileges and policies.
//!
//! * `authorize`: whether the current role may run a statement. `role`, `grant`, `ownership`: change that.
//! * `policy`: row-level security.

pub(super) mod authorize;
mod grant;
mod ownership;
pub(super) mod policy;
mod role;
