//! Defines functions and procedures, and the aggregates, operators and casts that are made of functions.
//!
//! * `attributes`: the list of CREATE AGGREGATE and CREATE OPERATOR.
//! * `bound_body`: `BEGIN ATOMIC` and `RETURN`.

mod aggregate;
mod attributes;
mod bound_body;
mod cast;
mod event_trigger;
mod function;
mod function_heading;
mod operator;
mod statistics;
mod text_search;
