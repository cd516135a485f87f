//! Large objects.
//!
//! * `store`: reads and writes their rows. `calls`: the functions, with the descriptors that a transaction has open.

mod calls;
mod store;

pub(crate) use calls::OpenObjects;
pub use store::LargeObjectStore;
