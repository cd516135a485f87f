//! CA pinning: a joining node authenticates the cluster by the fingerprint in its token.
//!
//! Invariant: the handshake succeeds only if the server's certificate is signed by a CA with that fingerprint
//! and the server holds the certificate's key. So no data, in particular not the token's secret, reaches any
//! other party.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_rustls::rustls::client::ClientConfig;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::keyring::{client, configure_client};
use super::provider;
use super::token::JoinToken;

/// A TLS client configuration that trusts one CA, identified by its fingerprint.
#[derive(Debug)]
pub(crate) struct Pin {
    config: Arc<ClientConfig>,
    verifier: Arc<Verifier>,
}

impl Pin {
    /// Pins the CA of a token.
    ///
    /// # Errors
    /// A message, if TLS cannot be configured.
    pub(crate) fn new(token: JoinToken) -> Result<Self, String> {
        let verifier = Arc::new(Verifier {
            token,
            provider: provider(),
            saw_other_authority: AtomicBool::new(false),
        });
        let mut config = client()
            .map_err(|e| e.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
            .with_no_client_auth();
        configure_client(&mut config);
        Ok(Self {
            config: Arc::new(config),
            verifier,
        })
    }

    /// For connections to the cluster.
    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }

    /// Whether a server has presented a certificate chain without the token's CA.
    pub(crate) fn saw_other_authority(&self) -> bool {
        self.verifier.saw_other_authority.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct Verifier {
    token: JoinToken,
    provider: Arc<CryptoProvider>,
    saw_other_authority: AtomicBool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let authority = intermediates.iter().find(|shown| self.token.pins(shown));
        let Some(authority) = authority else {
            self.saw_other_authority.store(true, Ordering::Relaxed);
            return Err(CertificateError::UnknownIssuer.into());
        };
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(end_entity)?,
            &roots,
            &[],
            now,
            self.provider.signature_verification_algorithms.all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
