//! Throw-away servers on random loopback ports: PostgreSQL 15 clusters and Pontoon nodes.
//!
//! Dropping a server's handle kills it and removes its directory, unless the caller supplied that.
//! This module touches only servers that it started. [`SmallDisk`] is a file system for disk-full tests, and
//! [`Damager`] damages the files of a stopped node.
//!
//! `Engine` selects PostgreSQL or Pontoon; `Server` is a running server of either kind.

mod damage;
mod disk;
mod engine;
mod pontoon;
mod postgres;
mod skip;

pub use damage::{DamageDone, Damager, copy_data_dir, files_below};
pub use disk::SmallDisk;
pub use engine::{Engine, Server, ServerControlError, kill_command};
pub use pontoon::{NodeHost, PontoonNode, pontoon_binary};
pub use postgres::{PostgresCluster, postgres_program, skips_without_postgres};
pub use skip::{report_skip, skips_without_open_files, skips_without_openssl};
