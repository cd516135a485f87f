//! Translates TLS handshake failures into messages for operators.

use std::io;

use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

/// Describes a failed handshake, with the peer as the subject: `it ...`.
pub(crate) fn explain(error: &io::Error) -> String {
    let inner = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>());
    let known = match inner {
        Some(Error::InvalidCertificate(wrong)) => of_certificate(wrong),
        // A node that runs with `--insecure` answers a TLS handshake with this alert.
        Some(Error::AlertReceived(AlertDescription::InsufficientSecurity)) => Some(
            "it was started with --insecure and does not use TLS, but this node does: start both \
             in the same mode",
        ),
        Some(Error::AlertReceived(AlertDescription::CertificateExpired)) => Some(
            "it rejects this node's certificate as expired: compare the clocks of the machines",
        ),
        Some(Error::AlertReceived(AlertDescription::UnknownCA)) => {
            Some("it belongs to another cluster")
        }
        Some(Error::InvalidMessage(_)) => Some("it is not a node that uses TLS"),
        Some(Error::NoApplicationProtocol) => Some("it is not a Pontoon node"),
        Some(_) => None,
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            Some("it closed the connection instead of answering with TLS")
        }
        None => None,
    };
    known.map_or_else(|| error.to_string(), str::to_owned)
}

/// Describes why the peer's certificate is rejected; `None` if there is no message for that error.
fn of_certificate(wrong: &CertificateError) -> Option<&'static str> {
    match wrong {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            Some("it belongs to another cluster: its certificate is signed by another authority")
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            Some("another node answers at its address")
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => Some(
            "its certificate has expired: check its log, and compare the clocks of the machines",
        ),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            Some("its certificate is not valid yet: compare the clocks of the machines")
        }
        _ => None,
    }
}
