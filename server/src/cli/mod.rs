//! The command line: `pontoon start`, `pontoon demo`, `pontoon node`, `pontoon range`, `pontoon
//! watch`, `pontoon verify`, `pontoon --version`.
//!
//! * `run`: dispatches the command, and runs the node of `start`. `demo`: runs those of the demo.
//! * `contact`: the RPC client of the operator commands.
//! * `sql_connection`: the flags of the commands that are SQL clients. `files`: `import` and `export`.
//! * `console`: prints a one-time link. `bundle`: `debug bundle`. `manual`: manual pages and completions.
//! * `events`: prints the event log.
//! * `log`: logging setup. `units`: parses sizes and durations.
//! * `clock`: shows and confirms the nodes' clocks.
//! * `salvage`: founds a new cluster from surviving data directories, offline.
//! * `watch`: streams changes of the cluster metadata, and `watch_rows` those of a table.
//! * `migrate`: moves a database in. `verify`: checks for isolation anomalies.

mod args;
mod backup;
mod bundle;
mod clock;
mod compare;
mod config;
mod config_file;
mod console;
mod contact;
mod demo;
mod events;
mod files;
mod log;
mod log_output;
mod manual;
mod migrate;
mod nodes;
mod range_args;
mod ranges;
mod run;
mod salvage;
mod salvage_report;
mod sql_connection;
mod units;
mod verify;
mod watch;
mod watch_rows;

pub use run::run;
