//! Prints a catalog snapshot as SQL that creates its objects again, in Pontoon or in PostgreSQL.
//!
//! The snapshot may come from a backup: its database, roles and storage need not exist in the store. So this module
//! reads no rows, no counters of sequences and no catalog cache. The statements name every object with its schema,
//! and need a superuser, an empty search path and `check_function_bodies` off.
//!
//! * `selection`: finds the objects of a script. `order`: sorts their statements so that they load.
//! * `printer`: names, expressions and the entries printed so far. `schemas`, `types`, `routines`, `sequences`,
//!   `tables`, `constraints`, `triggers`, `views` and `rights` add the entries of each kind of object.
//! * `restore`: fits single tables into an existing database. `rename`: gives them free names there.
//! * `globals`: roles, databases and the settings of the cluster.

#![allow(
    missing_docs,
    reason = "`pub` here means visible to the other SQL crates"
)]

mod constraints;
mod globals;
mod order;
mod printer;
mod rename;
mod restore;
mod rights;
mod routines;
mod schemas;
mod selection;
mod sequences;
mod tables;
mod triggers;
mod types;
mod views;

pub use globals::globals_script;
pub use order::SchemaScript;
pub use printer::RowValidation;
pub use rename::TableChoice;
pub use restore::TableScript;
pub use restore::table_script;
pub use selection::database_script;
pub use sequences::SequencePositions;
