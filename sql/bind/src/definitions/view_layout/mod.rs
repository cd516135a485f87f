//! Prints the query of a view in the layout of PostgreSQL's `pg_get_viewdef`.
//!
//! The bound tree has the casts of the expressions but not the clauses of the query, and the syntax tree the
//! reverse. So the binder records what each part of the syntax binds to (`record`). The clauses are then printed
//! from the syntax (`clauses`), and the expressions from their bound form (`expression`).
//!
//! A function here returns `None` for syntax that it cannot print; the view is then shown as it was written.

mod clauses;
mod expression;
mod record;

pub use record::laid_out;
pub(crate) use record::outline;
pub(crate) use record::{ViewLayout, laid_out_condition};
