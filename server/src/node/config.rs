//! [`NodeConfig`]: the resolved configuration of a node.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use pontoon_kv::cluster::Roles;
use pontoon_sql::session::LoginFlags;

use crate::certs::JoinToken;
use crate::node::{FileShares, Password};

/// How a node communicates with other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PeerMode {
    /// Standalone: no RPC listener.
    Alone,
    /// Mutual TLS.
    Secure,
    /// No authentication and no encryption.
    Insecure,
}

/// The resolved configuration of a node.
#[derive(Clone, Debug)]
pub(crate) struct NodeConfig {
    /// The data directory; `None` if the user gave none, which only `pontoon demo` accepts.
    pub(crate) data_dir: Option<PathBuf>,
    /// Whether the node holds replicas, serves SQL clients, or both.
    pub(crate) roles: Roles,
    /// Address for SQL clients, and whether the user chose it; `None` if the node serves no SQL.
    pub(crate) listen_sql: Option<(String, bool)>,
    /// Address for other nodes, and whether the user chose it.
    pub(crate) listen_rpc: (String, bool),
    /// The RPC address advertised to other nodes, if it differs from the listen address.
    pub(crate) advertise_rpc: Option<String>,
    /// RPC addresses of nodes of the cluster that a new node joins.
    pub(crate) join: Vec<String>,
    /// The node's locality tiers as (key, value), widest first; `None` keeps those of the last start.
    pub(crate) locality: Option<Vec<(String, String)>>,
    /// Address of the admin pages, and whether the user chose it.
    pub(crate) listen_admin: (String, bool),
    /// SQL clients on other machines may connect without a password. `peers` secures the connections of nodes.
    pub(crate) insecure: bool,
    /// Clients on loopback need no proof, whatever the host rules say.
    pub(crate) trusts_loopback: bool,
    /// The store opens although tables fail their checksums.
    pub(crate) allows_damage: bool,
    /// The password that the first superuser gets if it has none.
    pub(crate) first_password: Option<Password>,
    /// How the node communicates with other nodes.
    pub(crate) peers: PeerMode,
    /// The token with which a new node joins.
    pub(crate) join_token: Option<JoinToken>,
    /// The certificate file and the key file for TLS with SQL clients.
    pub(crate) tls: Option<(PathBuf, PathBuf)>,
    /// Further names for the certificate that the node creates if `tls` is not set.
    pub(crate) tls_names: Vec<String>,
    /// The file with the authorities of the certificates of SQL clients.
    pub(crate) tls_client_ca: Option<PathBuf>,
    /// The requested limit on concurrent sessions.
    pub(crate) sessions_wanted: SessionLimit,
    /// The node's file descriptor budget.
    pub(crate) files: FileShares,
    /// Reserved free disk space, in bytes; `None`: derived from the size of the file system.
    pub(crate) disk_reserve_bytes: Option<u64>,
    /// Memory for columnar copies of table data; `None`: the default.
    pub(crate) column_cache_bytes: Option<usize>,
    /// Disk space for the files of the column cache.
    pub(crate) column_cache_disk_bytes: Option<u64>,
    /// Memory for queries; `None`: the default.
    pub(crate) query_memory_bytes: Option<usize>,
    /// The location to which the cluster keeps a schedule of backups. It may hold keys.
    pub(crate) backup_to: Option<Password>,
    /// Encrypts those backups.
    pub(crate) backup_passphrase: Option<Password>,
    /// Becomes the default of the cluster at the start.
    pub(crate) default_isolation: Option<DefaultIsolation>,
    /// The node's memory limit, above which large allocations are refused; `None`: the default.
    pub(crate) memory_bytes: Option<usize>,
    /// Disk space for the spill files of queries; `None`: the default.
    pub(crate) query_disk_bytes: Option<u64>,
    /// A node that has been unresponsive for this long is removed from the cluster, once it has no replicas.
    pub(crate) forget_dead_after: Duration,
    /// The log format.
    pub(crate) log_format: LogFormat,
}

/// How many sessions a node is to serve at one time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SessionLimit {
    /// By `--max-connections`.
    Chosen(usize),
    /// As many as the limit of open files allows, up to a default.
    Default,
}

/// How log lines look.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    /// Human-readable.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// An isolation level as an option.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DefaultIsolation {
    Serializable,
    #[value(alias = "repeatable read")]
    #[serde(alias = "repeatable read")]
    RepeatableRead,
    #[value(alias = "read committed")]
    #[serde(alias = "read committed")]
    ReadCommitted,
}

impl DefaultIsolation {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Serializable => "serializable",
            Self::RepeatableRead => "repeatable read",
            Self::ReadCommitted => "read committed",
        }
    }
}

impl NodeConfig {
    /// The flags that let clients in without a proof.
    pub(super) fn login_flags(&self) -> LoginFlags {
        LoginFlags {
            is_insecure: self.insecure,
            trusts_loopback: self.trusts_loopback,
        }
    }
}
