//! The load of a range as its leader measures it.
//!
//! * `meter`: the requests, their cost and their senders.
//! * `split_points`: where a busy range should split. `tenants`: a split of all tables of its commits at one value.
//! * `anchor`: the range with which it mostly commits.

mod anchor;
mod meter;
mod split_points;
mod tenants;

pub use meter::RequestSource;
pub(crate) use meter::{Load, on_behalf_of};
