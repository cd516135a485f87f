//! A node's TLS credentials and the verification of its peers.
//!
//! Connections use TLS 1.3. Both sides present node certificates, except that a client, such as a joining
//! node, may have none; the RPC server then restricts its requests. Session resumption is off: connections
//! are few, and each performs a full handshake.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::RwLock;
use pontoon_client::provider;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::client::{
    ClientConfig, Resumption, verify_server_cert_signed_by_trust_anchor,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::{
    NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier,
};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore, ServerConfig};

use super::name::NodeName;
use super::pin::Pin;

/// The ALPN protocol.
const HTTP2: &[u8] = b"h2";

/// How a node authenticates itself and its peers.
#[derive(Clone, Debug, Default)]
pub(crate) enum Credentials {
    /// No TLS and no authentication.
    #[default]
    Insecure,
    /// No certificate yet: the node trusts the CA that its join token pins.
    Joining(Arc<Pin>),
    /// Mutual TLS with node certificates.
    Member(Arc<Keyring>),
}

/// The node's current certificate; empty until the first is issued.
#[derive(Debug, Default)]
pub(crate) struct Keyring {
    loaded_cert: RwLock<Option<Arc<LoadedCertificate>>>,
}

impl Keyring {
    /// Uses this certificate for all new connections.
    pub(crate) fn install(&self, loaded_cert: LoadedCertificate) {
        *self.loaded_cert.write() = Some(Arc::new(loaded_cert));
    }

    /// The current certificate.
    pub(crate) fn loaded_cert(&self) -> Option<Arc<LoadedCertificate>> {
        self.loaded_cert.read().clone()
    }
}

/// A certificate with its key, ready for use.
pub(crate) struct LoadedCertificate {
    /// The certificate's subject.
    pub(crate) name: NodeName,
    /// The node's certificate, then the CA's.
    chain: [CertificateDer<'static>; 2],
    roots: Arc<RootCertStore>,
    client: Arc<ClientConfig>,
    acceptor: TlsAcceptor,
}

impl std::fmt::Debug for LoadedCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoadedCertificate")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl LoadedCertificate {
    /// Builds the TLS configurations from a node certificate, its CA certificate and its key.
    ///
    /// # Errors
    /// A message, if they do not match.
    pub(crate) fn new(
        certificate: CertificateDer<'static>,
        authority: CertificateDer<'static>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, String> {
        let name = NodeName::of(&certificate).ok_or("the certificate names no node")?;
        let failed = |e: Error| format!("certificates and key do not match: {e}");
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone()).map_err(failed)?;
        let roots = Arc::new(roots);
        let chain = [certificate, authority];
        let server_key = key.clone_key();
        let mut client = client()
            .map_err(failed)?
            .with_root_certificates(Arc::clone(&roots))
            .with_client_auth_cert(chain.to_vec(), key)
            .map_err(failed)?;
        configure_client(&mut client);
        // A client without a certificate may connect, since it may be a joining node. The RPC server
        // restricts its requests.
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
            .allow_unauthenticated()
            .build()
            .map_err(|e| format!("the authority cannot be used: {e}"))?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(failed)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.to_vec(), server_key)
            .map_err(failed)?;
        server.alpn_protocols = vec![HTTP2.to_vec()];
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let loaded_cert = Self {
            name,
            chain,
            roots,
            client: Arc::new(client),
            acceptor: TlsAcceptor::from(Arc::new(server)),
        };
        match loaded_cert.verify_at(SystemTime::now()) {
            // A certificate for other times still loads, so that it can be renewed.
            Ok(())
            | Err(Error::InvalidCertificate(
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. },
            )) => Ok(loaded_cert),
            Err(error) => Err(failed(error)),
        }
    }

    /// The configuration for outgoing connections.
    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.client)
    }

    /// The acceptor for incoming connections.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.acceptor.clone()
    }

    /// The certificate of the cluster's authority.
    pub(crate) fn authority(&self) -> &CertificateDer<'static> {
        let [_, authority] = &self.chain;
        authority
    }

    /// Whether the certificate is invalid now, or will be `time` from now.
    pub(crate) fn expires_within(&self, time: Duration) -> bool {
        let now = SystemTime::now();
        let is_invalid = |at| self.verify_at(at).is_err();
        is_invalid(now) || now.checked_add(time).is_none_or(is_invalid)
    }

    pub(super) fn verify_at(&self, time: SystemTime) -> Result<(), Error> {
        let [certificate, _] = &self.chain;
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(certificate)?,
            &self.roots,
            &[],
            UnixTime::since_unix_epoch(since),
            provider().signature_verification_algorithms.all,
        )
    }
}

/// The TLS 1.3 builder shared by all RPC clients.
pub(super) fn client() -> Result<
    tokio_rustls::rustls::ConfigBuilder<ClientConfig, tokio_rustls::rustls::WantsVerifier>,
    Error,
> {
    ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13])
}

/// Applies the settings shared by all RPC clients.
pub(super) fn configure_client(config: &mut ClientConfig) {
    config.alpn_protocols = vec![HTTP2.to_vec()];
    config.resumption = Resumption::disabled();
    // SNI is unused and would send the name in the clear.
    config.enable_sni = false;
}
