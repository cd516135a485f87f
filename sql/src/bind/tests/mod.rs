//! Tests of bound trees and binder errors over a small catalog.

mod corpus;
mod errors;
mod fixture;
mod places;
mod shapes;
