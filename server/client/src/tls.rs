//! TLS to a server, with libpq's rules of verification.
//!
//! With a file of root certificates, the server's certificate must chain to one of them in every mode. Only
//! `verify-full` checks the host name. Without roots, the weaker modes accept any certificate.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ring::digest;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use x509_certificate::{DigestAlgorithm, X509Certificate};

use crate::parameters::ConnectionParameters;

/// The protocol's name in TLS.
pub const ALPN_PROTOCOL: &[u8] = b"postgresql";

/// The ciphers of every TLS connection.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but needs no second library of ciphers"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(tokio_rustls::rustls::crypto::ring::default_provider())
}

/// Encrypts a connection; `mode` is the value of `sslmode`. Also returns the hash to which SCRAM binds its exchange.
pub(crate) async fn handshake(
    socket: TcpStream,
    host: &str,
    mode: &str,
    parameters: &ConnectionParameters,
) -> Result<(TlsStream<TcpStream>, Option<Arc<[u8]>>), String> {
    let name = ServerName::try_from(host.to_owned()).map_err(|e| e.to_string())?;
    let connector = TlsConnector::from(Arc::new(configuration(mode, parameters)?));
    let stream = connector
        .connect(name, socket)
        .await
        .map_err(|e| explain_handshake(&e))?;
    let chain = stream.get_ref().1.peer_certificates();
    let binding = chain.and_then(|chain| end_point_hash(chain.first()?));
    Ok((stream, binding))
}

/// The certificates of a PEM file, at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_file_iter(path)
        .and_then(|certs| certs.collect::<Result<Vec<_>, _>>())
        .map_err(|e| format!("cannot read the TLS certificate {}: {e}", path.display()))?;
    match all.is_empty() {
        true => Err(format!("there is no certificate in {}", path.display())),
        false => Ok(all),
    }
}

/// `tls-server-end-point` of RFC 5929; `None` if the hash function of the signature is not known.
pub fn end_point_hash(certificate: &CertificateDer<'_>) -> Option<Arc<[u8]>> {
    let signature = X509Certificate::from_der(certificate)
        .ok()?
        .signature_algorithm()?;
    let algorithm = match signature.digest_algorithm()? {
        DigestAlgorithm::Sha1 | DigestAlgorithm::Sha256 => &digest::SHA256,
        DigestAlgorithm::Sha384 => &digest::SHA384,
        DigestAlgorithm::Sha512 => &digest::SHA512,
    };
    Some(digest::digest(algorithm, certificate).as_ref().into())
}

fn explain_handshake(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => "the server's certificate is not signed by one in sslrootcert".to_owned(),
        _ => format!("TLS failed: {error}"),
    }
}

fn configuration(mode: &str, parameters: &ConnectionParameters) -> Result<ClientConfig, String> {
    let provider = provider();
    let verifier = ServerVerifier {
        roots: roots(mode, parameters)?,
        checks_name: mode == "verify-full",
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let certificate = parameters.file("sslcert", ".postgresql/postgresql.crt");
    let key = parameters.file("sslkey", ".postgresql/postgresql.key");
    let mut config = match (certificate, key) {
        (None, _) => builder.with_no_client_auth(),
        (Some(_), None) => return Err("sslcert needs its key: set sslkey".to_owned()),
        (Some(certificate), Some(key)) => {
            let private = PrivateKeyDer::from_pem_file(&key)
                .map_err(|e| format!("cannot read the TLS key {}: {e}", key.display()))?;
            builder
                .with_client_auth_cert(certificates(&certificate)?, private)
                .map_err(|e| format!("sslcert and sslkey do not match: {e}"))?
        }
    };
    config.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
    Ok(config)
}

/// The trusted certificates; `None` if the server is not verified.
fn roots(
    mode: &str,
    parameters: &ConnectionParameters,
) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
    match parameters.file("sslrootcert", ".postgresql/root.crt") {
        Some(path) if path.as_os_str() != "system" => certificates(&path).map(Some),
        // A public authority signs for any owner of a domain, so only the name identifies the server.
        Some(_) if mode != "verify-full" => {
            Err("sslrootcert=system needs sslmode=verify-full".to_owned())
        }
        Some(_) => Ok(Some(rustls_native_certs::load_native_certs().certs)),
        None if mode.starts_with("verify") => Err(format!(
            "sslmode {mode} needs a trusted certificate\n\
             Copy certs/sql.crt from the node's data directory, and name it with --sslrootcert."
        )),
        None => Ok(None),
    }
}

#[derive(Debug)]
struct ServerVerifier {
    roots: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        let (parsed, mut store) = (
            ParsedCertificate::try_from(end_entity)?,
            RootCertStore::empty(),
        );
        store.add_parsable_certificates(roots.iter().cloned());
        let all = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &store, intermediates, now, all) {
            // `openssl req -x509` marks a self-signed certificate as an authority, and libpq accepts that.
            Err(Error::InvalidCertificate(CertificateError::Other(other)))
                if matches!(
                    other.0.downcast_ref(),
                    Some(webpki::Error::CaUsedAsEndEntity)
                ) && roots.iter().any(|root| root == end_entity) => {}
            verified => verified?,
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    fn self_signed(is_ca: IsCa) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["db1".to_owned()]).unwrap();
        params.is_ca = is_ca;
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().clone()
    }

    #[test]
    fn a_self_signed_certificate_needs_to_be_a_root_and_in_full_mode_the_name() {
        for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
            let (own, other) = (self_signed(is_ca), self_signed(is_ca));
            let accepts = |root: &CertificateDer<'static>, checks_name, host: &'static str| {
                let verifier = ServerVerifier {
                    roots: Some(vec![root.clone()]),
                    checks_name,
                    algorithms: provider().signature_verification_algorithms,
                };
                let name = ServerName::try_from(host).unwrap();
                verifier
                    .verify_server_cert(&own, &[], &name, &[], UnixTime::now())
                    .is_ok()
            };
            assert!(accepts(&own, true, "db1") && accepts(&own, false, "db2"));
            assert!(!accepts(&own, true, "db2") && !accepts(&other, false, "db1"));
        }
    }
}
