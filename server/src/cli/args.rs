//! The arguments as clap reads them.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use pontoon_kv::cluster::Topic;

use super::files::{ExportCommand, ImportCommand};
use super::range_args::RangeCommand;
use super::salvage::SalvageCommand;
use super::units::{bytes, duration};
use super::verify::VerifyCommand;
use crate::node::{DefaultIsolation, LogFormat};

/// The text of `--version`. `build.rs` finds the commit.
const VERSION_AND_COMMIT: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (commit ",
    env!("PONTOON_COMMIT"),
    ")"
);

/// A PostgreSQL-compatible distributed SQL database.
#[derive(Parser, Debug)]
#[command(name = "pontoon", version = VERSION_AND_COMMIT)]
pub(crate) struct Arguments {
    /// The command.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a node.
    Start(NodeArguments),
    /// Run a node, or a cluster, with two small tables to try: inventory and books.
    Demo(DemoArguments),
    /// Inspect, add, drain and remove the nodes of a cluster.
    Node(NodeCommand),
    /// Compare the clocks of the nodes with the cluster's time, or confirm that they are right.
    Clock(super::clock::ClockCommand),
    /// Inspect, split, merge and move the ranges of a cluster.
    Range(RangeCommand),
    /// Print nodes, ranges, settings, requested split keys or placement rules, and then follow their changes;
    /// or follow the rows of a table.
    Watch(WatchCommand),
    /// Print the event log: lost nodes, damage, repairs, upgrades, failed jobs, changes of roles and settings.
    Events(super::events::EventsCommand),
    /// Back up the cluster, a database or tables now; list and verify backups.
    Backup(super::backup::BackupCommand),
    /// Restore the cluster, a database or tables from a backup, as of any moment that it covers.
    Restore(super::backup::RestoreCommand),
    /// Found a new cluster from the data directories of the nodes that are left after a majority is lost.
    Salvage(SalvageCommand),
    /// Run concurrent transactions and check their history against an isolation level.
    Verify(VerifyCommand),
    /// Load a file of CSV, JSON lines or Parquet into a table: all rows or none.
    Import(ImportCommand),
    /// Write a table or the result of a query as CSV, JSON lines or Parquet.
    Export(ExportCommand),
    /// Move a database in from PostgreSQL while it runs, cut over, and keep the way back.
    Migrate(super::migrate::MigrateCommand),
    /// Print a link that logs in to the console of a node on this machine, once. Works without a majority.
    Console(super::console::ConsoleCommand),
    /// Collect information for a bug report.
    #[command(subcommand)]
    Debug(super::bundle::DebugCommand),
    /// Write the manual pages of all commands.
    Manual {
        /// Where they go; created if it does not exist.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Print the completions for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

/// Flags of the demo.
#[derive(Args, Clone, Debug)]
pub(crate) struct DemoArguments {
    /// Number of nodes, each in a process of its own. With three or more, the console can stop and start them.
    /// With 1, the nodes of an earlier run start too.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(super::demo::NODES_MAX)))]
    pub(crate) nodes: u16,
    /// The flags of the first node.
    #[command(flatten)]
    pub(crate) node: NodeArguments,
}

/// The connection to a cluster.
#[derive(Args, Clone, Debug)]
pub(crate) struct ContactArguments {
    /// Any node of the cluster, by its --listen-rpc [default: the node that runs on --data-dir, or else
    /// 127.0.0.1:26257].
    #[arg(long, value_name = "HOST:PORT", global = true)]
    pub(crate) host: Option<String>,
    /// Data directory of a node on this machine, whose certificate authenticates the command.
    #[arg(long, value_name = "DIR", global = true, conflicts_with = "insecure")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Directory with a node's ca.crt, node.crt and node.key, instead of --data-dir.
    #[arg(
        long,
        value_name = "DIR",
        global = true,
        conflicts_with_all = ["insecure", "data_dir"]
    )]
    pub(crate) certs: Option<PathBuf>,
    /// The nodes run with --insecure.
    #[arg(long, global = true)]
    pub(crate) insecure: bool,
}

/// The commands of `pontoon node`.
#[derive(Args, Debug)]
pub(crate) struct NodeCommand {
    /// The connection to the cluster.
    #[command(flatten)]
    pub(crate) contact: ContactArguments,
    /// The command.
    #[command(subcommand)]
    pub(crate) what: NodeAction,
}

/// Flags of `pontoon watch`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct WatchCommand {
    /// Given instead of the topics.
    #[command(subcommand)]
    pub(crate) table: Option<WatchTable>,
    /// The connection to the cluster.
    #[command(flatten)]
    pub(crate) contact: ContactArguments,
    /// nodes, ranges, settings, splits (keys at which a range split was requested) or rules (placement of
    /// tables' replicas); more than one may be given.
    #[arg(
        value_name = "WHAT",
        required = true,
        value_parser = Topic::ALL.map(Topic::name)
    )]
    pub(crate) topics: Vec<String>,
    // A revision is an MVCC timestamp of the cluster metadata; each printed change begins with its own.
    /// Start with the changes after this revision instead of the current state.
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    pub(crate) since: u64,
    /// Print one JSON object per line.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The command of `pontoon watch` that is an SQL client.
#[derive(Subcommand, Debug)]
pub(crate) enum WatchTable {
    /// Print each committed change of a table with its old and new row, until interrupted.
    Rows(super::watch_rows::WatchRowsCommand),
}

/// The commands of `pontoon node`.
#[derive(Subcommand, Debug)]
pub(crate) enum NodeAction {
    /// List the nodes.
    Ls,
    /// Show the health of the cluster with advice, its nodes and its ranges. Works without a majority.
    Status,
    /// Print a join token, which lets one new node into the cluster (start it with --join and
    /// --join-token).
    Token {
        /// Lifetime of the token: a number with s, m, h or d.
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = ttl)]
        ttl: Duration,
    },
    /// Transfer the leaderships of the contacted node to others, as before a shutdown.
    Drain,
    /// Move all replicas off a node, and remove it from the cluster permanently.
    Decommission {
        /// The number of the node, as in `n2`.
        node: String,
    },
    /// Cancel a drain, or a decommission that is not complete.
    Recommission {
        /// The number of the node, as in `n2`.
        node: String,
    },
}

/// Parses the lifetime of a join token.
fn ttl(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        ttl if ttl.as_secs() <= TTL_SECS_MAX => Ok(ttl),
        _ => Err("a token's lifetime cannot exceed 30 days".to_owned()),
    }
}

/// The longest time that a token may be used.
const TTL_SECS_MAX: u64 = 30 * 24 * 3_600;

/// A role of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    /// It holds replicas.
    Data,
    /// It answers SQL clients.
    Query,
}

/// Flags of a node. What is not given is taken from the configuration file, then from defaults.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct NodeArguments {
    /// Directory of the node's data; created if it does not exist.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Address for SQL clients [default: 127.0.0.1:5432].
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen_sql: Option<String>,
    /// Address for other nodes [default: 127.0.0.1:26257].
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen_rpc: Option<String>,
    /// Address by which other nodes reach this one, if it differs from the listen address.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) advertise_rpc: Option<String>,
    /// Join the cluster of the node at this address (its --listen-rpc); more
    /// than one may be given. A node that has joined does not need it.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) join: Vec<String>,
    /// The token that admits a new node, as `pontoon node token` prints it. A
    /// node that has joined does not need it.
    #[arg(
        long,
        value_name = "TOKEN",
        env = "PONTOON_JOIN_TOKEN",
        hide_env_values = true
    )]
    pub(crate) join_token: Option<String>,
    /// Locality tiers of the node, from the widest to the narrowest; replicas are spread over
    /// localities. `none` clears it [default: that of the last start].
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub(crate) locality: Vec<String>,
    /// What the node does: it holds replicas (data), it answers SQL clients (query), or both. A node
    /// that loses the data role has its replicas moved to others [default: data,query].
    #[arg(
        long,
        value_enum,
        value_name = "ROLE,...",
        value_delimiter = ',',
        hide_possible_values = true
    )]
    pub(crate) role: Vec<Role>,
    /// Address of the console and of the health, metrics and status pages [default: 127.0.0.1:8080].
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen_admin: Option<String>,
    /// Anyone who reaches the node can read and change all data: other machines connect as
    /// postgres without a password, and other nodes without certificates or encryption.
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Lets clients on this machine connect as any role without a password, whatever the host rules
    /// say; for when they lock everybody out.
    #[arg(long)]
    pub(crate) trust_loopback: bool,
    /// Starts although files with rows are damaged, and leaves the store as it is, so that the rest can be
    /// dumped. Statements that read the damage fail.
    #[arg(long)]
    pub(crate) allow_damage: bool,
    /// File with the first password of the role postgres, used if that has none. The variable
    /// PONTOON_PASSWORD does the same.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// TLS certificate chain for SQL clients and the console (PEM) [default: one that the cluster signs, if other machines
    /// can connect].
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Key of the TLS certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Further host names or addresses for the node's own TLS certificate, such as that of a load balancer.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub(crate) tls_name: Vec<String>,
    /// Certificates of the authorities that sign those of SQL clients (PEM).
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_client_ca: Option<PathBuf>,
    /// Maximum concurrent SQL sessions, capped by the open file limit [default: 20000].
    #[arg(long, value_name = "N")]
    pub(crate) max_connections: Option<usize>,
    /// Disk space that writes must leave free [default: 256 MiB or 1 % of the file system, the
    /// larger; at most a quarter of it].
    #[arg(long, value_name = "SIZE", value_parser = bytes::<u64>)]
    pub(crate) disk_reserve_bytes: Option<u64>,
    /// Memory for caching the columns of scanned tables; 0 disables it [default: a fifth of the
    /// memory budget; less if that is small].
    #[arg(long, value_name = "SIZE", value_parser = bytes::<usize>)]
    pub(crate) column_cache_bytes: Option<usize>,
    /// Disk space for caching the columns of tables that are too large for that memory; 0 disables it
    /// [default: 100 GiB].
    #[arg(long, value_name = "SIZE", value_parser = bytes::<u64>)]
    pub(crate) column_cache_disk_bytes: Option<u64>,
    /// Memory for the sorts, joins and groups of all queries; those that need more use the disk
    /// [default: a fifth of the memory budget; less if that is small].
    #[arg(long, value_name = "SIZE", value_parser = bytes::<usize>)]
    pub(crate) query_memory_bytes: Option<usize>,
    /// Sets default_transaction_isolation for the whole cluster, as ALTER SYSTEM does. Applications that
    /// never retry a transaction need read-committed.
    #[arg(long, value_name = "LEVEL", ignore_case = true)]
    pub(crate) default_isolation: Option<DefaultIsolation>,
    /// Keeps a schedule of backups of the cluster to a folder, or to
    /// s3://BUCKET/PREFIX?endpoint=URL&access_key_id=ID&secret_access_key=KEY.
    #[arg(long, value_name = "LOCATION", value_parser = super::backup::location)]
    pub(crate) backup_to: Option<crate::node::Password>,
    /// File with a passphrase that encrypts those backups. The variable PONTOON_BACKUP_PASSPHRASE does the
    /// same.
    #[arg(long, value_name = "FILE")]
    pub(crate) backup_passphrase_file: Option<PathBuf>,
    /// The memory budget of the node, by which it sizes its caches and buffers. Above it, long statements wait
    /// and large values are refused [default: the memory of the machine or container].
    #[arg(long, value_name = "SIZE", value_parser = bytes::<usize>)]
    pub(crate) memory_bytes: Option<usize>,
    /// Temporary disk space in the data directory for all running queries [default: 100 GiB].
    #[arg(long, value_name = "SIZE", value_parser = bytes::<u64>)]
    pub(crate) query_disk_bytes: Option<u64>,
    /// The coordinator removes a node that is unresponsive for this long and that no range needs:
    /// a number with s, m, h or d [default: 7d].
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) forget_dead_after: Option<Duration>,
    /// Format of the log [default: text].
    #[arg(long, value_enum)]
    pub(crate) log_format: Option<LogFormat>,
    /// Configuration file (TOML) with the same names: data_dir, listen_sql ...
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttls_are_parsed_with_their_unit() {
        for (text, secs) in [
            ("90s", 90),
            ("30m", 1_800),
            ("1h", 3_600),
            ("30d", TTL_SECS_MAX),
        ] {
            assert_eq!(ttl(text), Ok(Duration::from_secs(secs)), "{text}");
        }
        for text in [
            "",
            "h",
            "0h",
            "1",
            "1w",
            "-1h",
            "1.5h",
            "31d",
            "é",
            "18446744073709551615d",
        ] {
            assert!(ttl(text).is_err(), "{text}");
        }
    }
}
