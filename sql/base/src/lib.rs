//! What every SQL crate needs: the error that clients see, the limits and interrupts of a statement, its threads,
//! and the vocabulary that the parser shares with the types. This crate knows no syntax tree and no value.

#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]
#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::too_many_lines,
        reason = "tests cast small numbers and list many cases"
    )
)]

pub mod admission;
pub mod error;
pub mod escape;
pub mod interrupt;
pub mod keywords;
pub mod memory_limit;
pub mod parameter_mode;
pub mod privileges;
pub mod scheduling;
pub mod stack;
pub mod threads;
