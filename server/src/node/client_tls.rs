//! [`ClientTls`]: chooses the certificate for SQL clients. It is the user's or else, if clients need TLS, the node's
//! own. The cluster signs that one, so a new node has it only once its store is open.

use std::net::SocketAddr;
use std::path::Path;

use pontoon_kv::Db;

use crate::certs::{CertDir, SqlNames, ensure_self_signed, ensure_signed};
use crate::node::{NodeConfig, PeerMode};
use crate::pgwire::tls::TlsFiles;

/// The TLS of a starting node.
#[derive(Default)]
pub(super) struct ClientTls {
    /// What the node offers until its store is open.
    pub(super) at_start: Option<TlsFiles>,
    /// Set if the cluster's authority is to sign the certificate.
    to_sign: Option<(CertDir, SqlNames)>,
}

/// Whether clients on other machines reach the address, and by default need TLS and a password there.
pub(super) fn needs_passwords(config: &NodeConfig, sql: SocketAddr) -> bool {
    !config.insecure && !sql.ip().is_loopback()
}

impl ClientTls {
    /// Reads the files that exist already. Errors are messages for the user.
    pub(super) fn prepare(
        config: &NodeConfig,
        data_dir: &Path,
        sql: Option<SocketAddr>,
    ) -> Result<Self, String> {
        let (client_ca, has_names) = (config.tls_client_ca.clone(), !config.tls_names.is_empty());
        let needs_tls = |sql| needs_passwords(config, sql) || client_ca.is_some() || has_names;
        let sql = match (&config.tls, sql) {
            (Some(_), _) | (_, None) if has_names => {
                let message = "--tls-name is for a node that serves SQL clients without --tls-cert";
                return Err(message.to_owned());
            }
            (Some(files), _) => {
                let at_start = Some(TlsFiles::read(files.clone(), client_ca)?);
                let to_sign = None;
                return Ok(Self { at_start, to_sign });
            }
            (None, Some(sql)) if needs_tls(sql) => sql,
            (None, _) => return Ok(Self::default()),
        };
        let directory = CertDir::of_data_dir(data_dir);
        let advertised = config.advertise_rpc.as_deref();
        let names = SqlNames::new(sql.ip(), advertised, &config.tls_names)?;
        let has_authority = config.peers == PeerMode::Secure;
        if !has_authority {
            ensure_self_signed(&directory, &names)?;
        }
        let files = Some(directory.sql_files()).filter(|(certificate, _)| certificate.exists());
        let at_start = files.map(|files| TlsFiles::read(files, client_ca));
        Ok(Self {
            at_start: at_start.transpose()?,
            to_sign: has_authority.then_some((directory, names)),
        })
    }

    /// The TLS with which the node serves.
    pub(super) async fn finish(
        self,
        config: &NodeConfig,
        db: &Db,
    ) -> Result<Option<TlsFiles>, String> {
        let Some((directory, names)) = self.to_sign else {
            return Ok(self.at_start);
        };
        ensure_signed(db, &directory, &names).await?;
        TlsFiles::read(directory.sql_files(), config.tls_client_ca.clone()).map(Some)
    }
}
