//! Walks bound trees and derives their properties.
//!
//! * `same`: structural equality of expressions. `implication`: whether conditions imply an index's predicate.
//! * `comparable`: types and casts that preserve sort keys. `size`: limits the size and depth of bound trees.
//! * `statement`: accessors common to all kinds of bound statements.

pub mod comparable;
pub mod immutable;
pub mod implication;
pub mod same;
pub(crate) mod size;
mod statement;
pub mod walk;
