//! The first step of startup: locks the data directory and binds the ports. Conflicts thus surface before
//! recovery, and the node's addresses are known for advertising.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use pontoon_kv::cluster::{ClusterVersion, NodeRow};
use tokio::net::TcpListener;

use super::Failure;
use super::data_dir::{DataDir, record_address};
use super::peers::Peers;
use crate::VERSION;
use crate::node::{NodeConfig, PeerMode};

/// A node that has locked its directory and bound its ports.
pub(crate) struct BoundNode {
    pub(super) config: NodeConfig,
    pub(super) data_dir: PathBuf,
    pub(super) dir_lock: DataDir,
    pub(super) sql: Option<TcpListener>,
    pub(super) admin: TcpListener,
    /// The RPC listener and client; `None` if the node is standalone.
    pub(super) peers: Option<Peers>,
    pub(super) rpc_address: Option<SocketAddr>,
}

impl BoundNode {
    /// Locks the directory and binds the ports. With `port_fallback`, a default port that is in use is
    /// replaced by a free one.
    pub(crate) async fn bind(
        config: NodeConfig,
        data_dir: &Path,
        port_fallback: bool,
    ) -> Result<Self, Failure> {
        let dir_lock = DataDir::lock(data_dir)?;
        let (admin, admin_by_user) = &config.listen_admin;
        let (rpc, rpc_by_user) = &config.listen_rpc;
        let sql = match &config.listen_sql {
            Some((sql, by_user)) => {
                Some(listen(sql, "--listen-sql", port_fallback && !by_user).await?)
            }
            None => None,
        };
        let admin = listen(admin, "--listen-admin", port_fallback && !admin_by_user).await?;
        let (mut peers, mut rpc_address) = (None, None);
        if config.peers != PeerMode::Alone {
            let rpc = listen(rpc, "--listen-rpc", port_fallback && !rpc_by_user).await?;
            let local_address = *rpc_address.insert(address(&rpc)?);
            record_address(data_dir, local_address);
            let advertised = config.advertise_rpc.clone();
            let advertised = advertised.unwrap_or(local_address.to_string());
            let row = NodeRow {
                sql: match &sql {
                    Some(sql) => as_reached(address(sql)?, &advertised),
                    None => String::new(),
                },
                admin: as_reached(address(&admin)?, &advertised),
                rpc: advertised,
                locality: config.locality.clone().unwrap_or_default(),
                roles: config.roles,
                version: ClusterVersion::LATEST.announced_by(VERSION),
                ..NodeRow::default()
            };
            peers = Some(Peers::new(&config, data_dir, rpc, row)?);
        }
        Ok(Self {
            config,
            data_dir: data_dir.to_path_buf(),
            dir_lock,
            sql,
            admin,
            peers,
            rpc_address,
        })
    }

    /// The RPC listen address, unless the node is standalone.
    pub(crate) fn rpc_address(&self) -> Option<SocketAddr> {
        self.rpc_address
    }
}

/// A listen address for display. One that stands for all interfaces gets the host of the advertised RPC address.
fn as_reached(listen: SocketAddr, advertised: &str) -> String {
    match advertised.rsplit_once(':') {
        Some((host, _)) if listen.ip().is_unspecified() => format!("{host}:{}", listen.port()),
        _ => listen.to_string(),
    }
}

pub(super) fn address(listener: &TcpListener) -> Result<SocketAddr, Failure> {
    listener
        .local_addr()
        .map_err(|e| Failure::Message(format!("cannot get the local address: {e}")))
}

/// Binds `wanted` or, with `port_fallback`, a free port if it is in use. Errors name the option `flag`.
async fn listen(wanted: &str, flag: &str, port_fallback: bool) -> Result<TcpListener, Failure> {
    let error = match TcpListener::bind(wanted).await {
        Ok(listener) => return Ok(listener),
        Err(e) => e,
    };
    if port_fallback
        && error.kind() == std::io::ErrorKind::AddrInUse
        && let Some((host, _)) = wanted.rsplit_once(':')
        && let Ok(listener) = TcpListener::bind(format!("{host}:0")).await
    {
        return Ok(listener);
    }
    let (reason, advice) = match error.kind() {
        std::io::ErrorKind::AddrInUse => (
            "another program uses this port".to_owned(),
            format!("Stop that program, or choose another port with {flag} HOST:PORT."),
        ),
        std::io::ErrorKind::PermissionDenied => (
            "no permission".to_owned(),
            format!("Ports below 1024 are for root; choose another with {flag} HOST:PORT."),
        ),
        std::io::ErrorKind::InvalidInput => (
            "this is not an address".to_owned(),
            format!("Write host and port, as in {flag} 127.0.0.1:5432."),
        ),
        _ => (
            error.to_string(),
            format!("Choose an address of this machine with {flag} HOST:PORT."),
        ),
    };
    Err(Failure::Listen {
        address: wanted.to_owned(),
        reason,
        advice,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_for_all_interfaces_is_shown_with_the_advertised_host() {
        let shown = |listen: &str| as_reached(listen.parse().unwrap(), "db1:26257");
        assert_eq!(shown("0.0.0.0:5432"), "db1:5432");
        assert_eq!(shown("[::]:5432"), "db1:5432");
        assert_eq!(shown("127.0.0.1:5432"), "127.0.0.1:5432");
    }
}
