//! [`ClientTls`]: chooses the certificate for SQL clients and the console. It is the user's or else, if clients need
//! TLS, the node's own. The cluster signs that one, so a new node has it only once its store is open.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use pontoon_kv::Db;

use crate::certs::{CertDir, SqlNames, ensure_self_signed, ensure_signed};
use crate::node::{NodeConfig, PeerMode};
use crate::pgwire::tls::TlsFiles;

/// The TLS of a starting node.
#[derive(Default)]
pub(super) struct ClientTls {
    /// What the admin port offers now.
    pub(super) files: Option<Arc<TlsFiles>>,
    /// Set if the cluster's authority is to sign the certificate.
    to_sign: Option<(CertDir, SqlNames)>,
    /// SQL clients need no certificate. The node then starts without one too, and the console stays local.
    is_for_console_only: bool,
}

/// Whether clients on other machines reach the address, and by default need TLS and a password there.
pub(super) fn needs_passwords(config: &NodeConfig, sql: SocketAddr) -> bool {
    !config.insecure && !sql.ip().is_loopback()
}

fn warn_of_local_console(error: &str) {
    tracing::warn!("the console has no certificate, so it answers only on this machine: {error}");
}

impl ClientTls {
    /// Reads the files that exist already. Errors are messages for the user.
    pub(super) fn prepare(
        config: &NodeConfig,
        data_dir: &Path,
        sql: Option<SocketAddr>,
        admin: SocketAddr,
    ) -> Result<Self, String> {
        let (client_ca, has_names) = (config.tls_client_ca.clone(), !config.tls_names.is_empty());
        let needs_tls = |sql| needs_passwords(config, sql) || client_ca.is_some() || has_names;
        let is_console_remote = !admin.ip().is_loopback();
        if has_names && (config.tls.is_some() || (sql.is_none() && !is_console_remote)) {
            let message = "--tls-name is for a node that serves SQL clients without --tls-cert";
            return Err(message.to_owned());
        }
        match (&config.tls, sql) {
            (Some(files), _) => Ok(Self {
                files: Some(Arc::new(TlsFiles::read(files.clone(), client_ca)?)),
                ..Self::default()
            }),
            (None, Some(sql)) if needs_tls(sql) => Self::own(config, data_dir, sql.ip()),
            (None, _) if is_console_remote => {
                let own = Self::own(config, data_dir, admin.ip());
                Ok(Self {
                    is_for_console_only: true,
                    ..own
                        .inspect_err(|error| warn_of_local_console(error))
                        .unwrap_or_default()
                })
            }
            (None, _) => Ok(Self::default()),
        }
    }

    /// The node's own certificate, for a port that listens on `listen`.
    fn own(config: &NodeConfig, data_dir: &Path, listen: IpAddr) -> Result<Self, String> {
        let directory = CertDir::of_data_dir(data_dir);
        let names = SqlNames::new(listen, config.advertise_rpc.as_deref(), &config.tls_names)?;
        let has_authority = config.peers == PeerMode::Secure;
        if !has_authority {
            ensure_self_signed(&directory, &names)?;
        }
        let files = Some(directory.sql_files()).filter(|(certificate, _)| certificate.exists());
        let files = files.map(|files| TlsFiles::read(files, config.tls_client_ca.clone()));
        Ok(Self {
            files: files.transpose()?.map(Arc::new),
            to_sign: has_authority.then_some((directory, names)),
            is_for_console_only: false,
        })
    }

    /// What the SQL port offers now.
    pub(super) fn for_sql(&self) -> Option<Arc<TlsFiles>> {
        self.files.clone().filter(|_| !self.is_for_console_only)
    }

    /// Has the certificate signed, if it needs that.
    pub(super) async fn finish(&mut self, config: &NodeConfig, db: &Db) -> Result<(), String> {
        let Some((directory, names)) = self.to_sign.take() else {
            return Ok(());
        };
        let signed = ensure_signed(db, &directory, &names).await;
        match signed
            .and_then(|()| TlsFiles::read(directory.sql_files(), config.tls_client_ca.clone()))
        {
            Ok(files) => self.files = Some(Arc::new(files)),
            Err(error) if self.is_for_console_only => warn_of_local_console(&error),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
