//! The arguments of `pontoon range`.

use clap::{Args, Subcommand};

use super::args::ContactArguments;

/// The commands of `pontoon range`.
#[derive(Args, Debug)]
pub(crate) struct RangeCommand {
    /// The connection to the cluster.
    #[command(flatten)]
    pub(crate) contact: ContactArguments,
    /// The database of --table or --index [default: any for ls, postgres for split and unsplit].
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) database: Option<String>,
    /// The command.
    #[command(subcommand)]
    pub(crate) what: RangeAction,
}

/// The commands of `pontoon range`.
#[derive(Subcommand, Debug)]
pub(crate) enum RangeAction {
    /// List the ranges with their keys, tables, size, load and replicas.
    Ls {
        /// Only those with rows or index entries of this table.
        #[arg(long, value_name = "TABLE")]
        table: Option<String>,
    },
    /// Show everything about one range, and what is wrong with it.
    Status {
        /// The number of the range, as `pontoon range ls` shows it.
        range: u64,
    },
    /// Compare the rows of all replicas. A replica that differs from the majority is removed and rebuilt.
    Compare {
        /// The number of a range [default: all].
        range: Option<u64>,
    },
    /// Split a table or an index at given keys, and pin the splits against merges.
    Split {
        /// The table or index.
        #[command(flatten)]
        of: Splittable,
        /// The split key: values of the first columns of its key, as in SQL ("17", or "'a', 3"). It may be
        /// given several times.
        #[arg(long, value_name = "VALUES", required = true)]
        at: Vec<String>,
    },
    /// Unpin splits, and merge their ranges at once where possible.
    Unsplit {
        /// The table or index.
        #[command(flatten)]
        of: Splittable,
        /// The key, as for split.
        #[arg(long, value_name = "VALUES", required_unless_present = "all")]
        at: Vec<String>,
        /// Unpin all splits of the table or index.
        #[arg(long, conflicts_with = "at")]
        all: bool,
    },
    /// Merge a range into its left neighbour.
    Merge {
        /// The number of the range.
        range: u64,
    },
    /// Move a replica of a range to another node, and wait until it is there.
    Move {
        /// The number of the range.
        range: u64,
        /// The source node, as in `n2`.
        #[arg(long, value_name = "NODE")]
        from: String,
        /// The target node.
        #[arg(long, value_name = "NODE")]
        to: String,
    },
    /// Transfer the leadership of a range to a node.
    Lead {
        /// The number of the range.
        range: u64,
        /// The node, as in `n2`.
        #[arg(long, value_name = "NODE")]
        node: String,
    },
}

/// What can be split: a table with a primary key, or an index.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct Splittable {
    /// A table, as in SQL.
    #[arg(long, value_name = "TABLE")]
    pub(crate) table: Option<String>,
    /// Or an index, as in SQL.
    #[arg(long, value_name = "INDEX")]
    pub(crate) index: Option<String>,
}
