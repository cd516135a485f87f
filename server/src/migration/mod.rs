//! `pontoon migrate`: moves a database in from PostgreSQL while it runs, and back. It is a client of both servers.
//!
//! * `side`: one of the two databases. `state`: how far the move is, in a table of the target.
//! * `survey`: reads the source. `dump`: gets its schema from `pg_dump`. `setup`: tries and builds the target.
//! * `link`: a publication, a slot and a subscription in one direction. `fence`: stops the writers of a side.
//! * `compare`: checks that the rows are equal. `steps`: the order of all that.
//!
//! Invariant: at most one side takes writes from clients, and all its commits reach the other side. Each step can be
//! repeated, so the same command continues after an interruption.

mod compare;
mod dump;
mod fence;
mod link;
mod setup;
mod side;
mod state;
mod steps;
mod survey;

pub(crate) use side::MigrationError;
pub(crate) use steps::{Goal, MigrationOptions, migrate};
