//! The command line: `pontoon start`, `pontoon demo`, `pontoon node`, `pontoon range`, `pontoon
//! watch`, `pontoon verify`, `pontoon --version`.
//!
//! * `run`: dispatches the command, and runs the nodes of `start` and `demo`.
//! * `contact`: the RPC client of the operator commands.
//! * `sql_connection`: the flags of the commands that are SQL clients. `files`: `import` and `export`.
//! * `log`: logging setup. `units`: parses sizes and durations.
//! * `salvage`: founds a new cluster from surviving data directories, offline.
//! * `watch`: streams changes of the cluster metadata. `verify`: checks for isolation anomalies.

mod args;
mod backup;
mod config;
mod config_file;
mod contact;
mod demo;
mod files;
mod log;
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

pub use run::run;
