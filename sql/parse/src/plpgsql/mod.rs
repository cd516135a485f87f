//! The grammar of PL/pgSQL. It resolves the names of variables and labels, and needs no catalog.
//!
//! * `body`: the entry points, and the names in scope. `block`: declarations and handlers.
//! * `control`: conditions, loops and RETURN. `step`: the other statements. `raise`: RAISE and GET DIAGNOSTICS.
//! * `embedded`: cuts the SQL out of a statement, and parses it.

mod block;
mod body;
mod control;
mod cursor;
mod embedded;
mod raise;
pub mod settings;
mod step;
pub mod tree;

pub use body::{Heading, dynamic_statements, parse_plpgsql, parse_sql};
pub use raise::condition_state;
