//! The catalog's side of logical replication.
//!
//! * `statement`: what publications and subscriptions share. `publication`: the lists and parameters of a publication.
//! * `recording`: changes which tables of a database record their changes.

mod publication;
mod recording;
mod statement;

pub use recording::put_recording;
