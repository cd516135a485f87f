//! TLS for SQL clients and the console: certificates and key from PEM files, and what a handshake tells about the client.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use pontoon_client::{ALPN_PROTOCOL, certificates, end_point_hash};
use pontoon_sql::types::context::backend::{ClientCertificate, Encryption};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{ProtocolVersion, RootCertStore, ServerConfig, ServerConnection};
use x509_certificate::X509Certificate;
use x509_certificate::rfc3280::Name;

/// The TLS configuration of the SQL listener.
pub(crate) struct Tls {
    /// Performs handshakes.
    pub(crate) acceptor: TlsAcceptor,
    /// Performs those of the admin port, with the same certificate.
    pub(crate) https_acceptor: TlsAcceptor,
    binding: Option<Arc<[u8]>>,
    checks_clients: bool,
}

/// The files of the SQL listener's [`Tls`], and their contents as last read.
pub(crate) struct TlsFiles {
    certificate_and_key: (PathBuf, PathBuf),
    client_ca: Option<PathBuf>,
    current: RwLock<Arc<Tls>>,
}

impl TlsFiles {
    /// Reads the files. The error says which one is wrong.
    pub(crate) fn read(
        certificate_and_key: (PathBuf, PathBuf),
        client_ca: Option<PathBuf>,
    ) -> Result<Self, String> {
        let tls = Tls::read(&certificate_and_key, client_ca.as_deref())?;
        Ok(Self {
            certificate_and_key,
            client_ca,
            current: RwLock::new(Arc::new(tls)),
        })
    }

    /// Reads the files again, for new connections. After an error the earlier contents stay in use.
    pub(crate) fn reload(&self) -> Result<(), String> {
        let tls = Tls::read(&self.certificate_and_key, self.client_ca.as_deref())?;
        *self.current.write() = Arc::new(tls);
        Ok(())
    }

    /// The configuration for a new connection.
    pub(crate) fn current(&self) -> Arc<Tls> {
        Arc::clone(&self.current.read())
    }
}

/// What authentication and monitoring need to know of an encrypted connection.
pub(super) struct Channel {
    /// The hash of the server's certificate, to which SCRAM binds the exchange.
    pub(super) binding: Option<Arc<[u8]>>,
    /// The node has an authority for client certificates.
    pub(super) checks_clients: bool,
    /// The common name in the client's verified certificate, empty if it has none; `None` without a certificate.
    pub(super) client_name: Option<String>,
    pub(super) encryption: Encryption,
}

/// Accepts a client without a certificate, and one whose certificate an authority in the file has signed.
fn client_verifier(
    path: &Path,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let invalid =
        |e: &dyn std::fmt::Display| format!("invalid authority in {}: {e}", path.display());
    let mut roots = RootCertStore::empty();
    for authority in certificates(path)? {
        roots.add(authority).map_err(|e| invalid(&e))?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
    builder
        .allow_unauthenticated()
        .build()
        .map_err(|e| invalid(&e))
}

/// A distinguished name as OpenSSL prints it on one line.
fn one_line(name: &Name) -> String {
    let parts = name.iter_attributes().map(|attribute| {
        let oid = attribute.typ.to_string();
        let label = match oid.as_str() {
            "2.5.4.3" => "CN",
            "2.5.4.6" => "C",
            "2.5.4.7" => "L",
            "2.5.4.8" => "ST",
            "2.5.4.10" => "O",
            "2.5.4.11" => "OU",
            "0.9.2342.19200300.100.1.25" => "DC",
            "1.2.840.113549.1.9.1" => "emailAddress",
            other => other,
        };
        format!("/{label}={}", attribute.to_string().unwrap_or_default())
    });
    parts.collect()
}

/// What `pg_stat_ssl` shows of a connection.
pub(crate) fn encryption(
    connection: &ServerConnection,
    certificate: Option<&CertificateDer<'_>>,
) -> Encryption {
    let suite = connection
        .negotiated_cipher_suite()
        .and_then(|suite| suite.suite().as_str());
    let cipher = suite.unwrap_or_default().replace("TLS13_", "TLS_");
    let version = match connection.protocol_version() {
        Some(ProtocolVersion::TLSv1_2) => "TLSv1.2",
        _ => "TLSv1.3",
    };
    let certificate = certificate.and_then(|der| X509Certificate::from_der(der).ok());
    Encryption {
        version: version.to_owned(),
        bits: if cipher.contains("AES_128") { 128 } else { 256 },
        cipher,
        certificate: certificate.map(|certificate| ClientCertificate {
            subject: one_line(certificate.subject_name()),
            serial: certificate.serial_number_asn1().as_slice().to_vec(),
            issuer: one_line(certificate.issuer_name()),
        }),
    }
}

impl Tls {
    /// Reads the certificate chain, its key and the authorities of clients. The error says which file is wrong.
    fn read((cert, key): &(PathBuf, PathBuf), client_ca: Option<&Path>) -> Result<Self, String> {
        let (chain, provider) = (certificates(cert)?, crate::certs::provider());
        let private = PrivateKeyDer::from_pem_file(key)
            .map_err(|e| format!("cannot read the TLS key {}: {e}", key.display()))?;
        let verifier = match client_ca {
            Some(path) => client_verifier(path, Arc::clone(&provider))?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let binding = chain.first().and_then(end_point_hash);
        let acceptor = |verifier, protocol: &[u8]| {
            let mut config = ServerConfig::builder_with_provider(Arc::clone(&provider))
                .with_safe_default_protocol_versions()
                .and_then(|b| {
                    b.with_client_cert_verifier(verifier)
                        .with_single_cert(chain.clone(), private.clone_key())
                })
                .map_err(|e| format!("certificate and key do not match: {e}"))?;
            config.alpn_protocols = vec![protocol.to_vec()];
            Ok::<_, String>(TlsAcceptor::from(Arc::new(config)))
        };
        Ok(Self {
            acceptor: acceptor(verifier, ALPN_PROTOCOL)?,
            https_acceptor: acceptor(WebPkiClientVerifier::no_client_auth(), b"http/1.1")?,
            binding,
            checks_clients: client_ca.is_some(),
        })
    }

    /// Describes a connection whose handshake is complete.
    pub(super) fn channel(&self, connection: &ServerConnection) -> Channel {
        let certificate = connection.peer_certificates().and_then(<[_]>::first);
        let name = |der| X509Certificate::from_der(der).ok()?.subject_common_name();
        Channel {
            binding: self.binding.clone(),
            checks_clients: self.checks_clients,
            client_name: certificate.map(|der| name(der).unwrap_or_default()),
            encryption: encryption(connection, certificate),
        }
    }
}
