//! Throw-away servers on random loopback ports: PostgreSQL 15 clusters and Pontoon nodes.
//!
//! Each server has a temporary directory and is killed when its handle is dropped. This module touches only
//! servers that it started.

mod disk;
mod engine;
mod pontoon;
mod postgres;

pub use disk::SmallDisk;
pub use engine::{Engine, Server, ServerFailure};
pub use pontoon::{NodeHost, PontoonNode, pontoon_binary};
pub use postgres::{PostgresCluster, postgres_program};
