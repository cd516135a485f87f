//! Tests of whole Raft groups through the crate's public interface.
//!
//! They share one binary, because each binary compiles openraft's generic code again.

#![cfg(test)]

mod cluster;
mod one_way;
mod paused;
mod quiescence;
mod regions;
mod single;
mod stalls;
#[path = "../support/mod.rs"]
mod support;
