//! The certificate authority (CA) of a cluster.
//!
//! Invariant: the CA's private key is stored only in the system range (the replicated cluster metadata); the
//! certificate directories of nodes hold just its certificate.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::name::NodeName;

/// How long the certificate of a node is valid.
pub(super) const NODE_LIFETIME: Duration = Duration::from_secs(365 * DAY_SECS);
/// How long the CA certificate is valid. It is never renewed.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(100 * 365 * DAY_SECS);
const DAY_SECS: u64 = 24 * 3_600;

/// The format version, the first byte of a stored CA.
const FORMAT: u8 = 1;

/// A node's public key: an uncompressed P-256 point.
pub(crate) struct PublicKey(pub(super) Vec<u8>);

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// The CA certificate and key that sign a cluster's node certificates.
pub(crate) struct Authority {
    cluster: u64,
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

/// The stored form, after the format byte.
#[derive(Serialize, Deserialize)]
struct Encoded {
    cluster: u64,
    certificate: Vec<u8>,
    key: Vec<u8>,
}

impl Authority {
    /// Generates a CA for a cluster.
    ///
    /// # Errors
    /// A message, only if the system's random source fails.
    pub(crate) fn generate(cluster: u64) -> Result<Self, String> {
        let failed = |e| format!("cannot create a certificate authority: {e}");
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let mut params = ca_params(cluster);
        (params.not_before, params.not_after) = validity_period(from_now(AUTHORITY_LIFETIME));
        let certificate = params.self_signed(&key).map_err(failed)?;
        Ok(Self {
            cluster,
            certificate: certificate.der().clone(),
            key,
        })
    }

    /// Encodes the CA, including its private key, for storage.
    pub(crate) fn encode(&self) -> Result<Bytes, String> {
        let encoded = Encoded {
            cluster: self.cluster,
            certificate: self.certificate.to_vec(),
            key: self.key.serialized_der().to_vec(),
        };
        let mut bytes = vec![FORMAT];
        postcard::to_extend(&encoded, &mut bytes).map_err(|e| e.to_string())?;
        Ok(bytes.into())
    }

    /// Decodes a stored CA.
    ///
    /// # Errors
    /// A message that reveals no key material.
    pub(crate) fn decode(stored: &[u8]) -> Result<Self, String> {
        let damaged = || "the certificate authority of the cluster cannot be read".to_owned();
        let Some((&FORMAT, rest)) = stored.split_first() else {
            return Err(damaged());
        };
        let encoded: Encoded = postcard::from_bytes(rest).map_err(|_| damaged())?;
        let key = PrivatePkcs8KeyDer::from(encoded.key);
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256);
        Ok(Self {
            cluster: encoded.cluster,
            certificate: encoded.certificate.into(),
            key: key.map_err(|_| damaged())?,
        })
    }

    /// The public CA certificate.
    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Issues a certificate to a node that has proven possession of the private key.
    ///
    /// # Errors
    /// A message, if signing fails.
    pub(crate) fn issue_certificate(
        &self,
        node: pontoon_raft::NodeId,
        key: &PublicKey,
    ) -> Result<CertificateDer<'static>, String> {
        self.issue_certificate_until(node, key, from_now(NODE_LIFETIME))
    }

    /// [`Self::issue_certificate`] with an explicit expiry time.
    pub(super) fn issue_certificate_until(
        &self,
        node: pontoon_raft::NodeId,
        key: &PublicKey,
        until: SystemTime,
    ) -> Result<CertificateDer<'static>, String> {
        let failed = |e| format!("cannot sign a certificate: {e}");
        let name = NodeName {
            node,
            cluster: self.cluster,
        };
        let names = vec![name.unique(), name.cluster_wide()];
        let mut params = CertificateParams::new(names).map_err(failed)?;
        params.distinguished_name = distinguished_name(&name.unique());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        (params.not_before, params.not_after) = validity_period(until);
        self.sign(&params, key).map_err(failed)
    }

    /// Issues the certificate that a node shows to SQL clients. It cannot authenticate a caller, so it gives no
    /// access to other nodes.
    pub(super) fn issue_for_sql(
        &self,
        names: Vec<String>,
        key: &KeyPair,
    ) -> Result<CertificateDer<'static>, String> {
        let failed = |e| format!("cannot sign a certificate: {e}");
        let mut params = CertificateParams::new(names).map_err(failed)?;
        params.distinguished_name = distinguished_name("Pontoon SQL server");
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        (params.not_before, params.not_after) = validity_period(from_now(AUTHORITY_LIFETIME));
        self.sign(&params, key).map_err(failed)
    }

    fn sign(
        &self,
        params: &CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<CertificateDer<'static>, rcgen::Error> {
        let issuer_params = ca_params(self.cluster);
        let issuer = Issuer::from_params(&issuer_params, &self.key);
        Ok(params.signed_by(key, &issuer)?.der().clone())
    }
}

/// The parameters of a cluster's CA certificate, except for key and validity.
fn ca_params(cluster: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    // Unique per cluster, so that the issuer identifies a foreign certificate.
    params.distinguished_name = distinguished_name(&format!("Pontoon cluster {cluster:016x}"));
    // No intermediate CAs.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// The instant `time` from now.
fn from_now(time: Duration) -> SystemTime {
    let now = SystemTime::now();
    now.checked_add(time).unwrap_or(now)
}

/// Creates a certificate for these host names and addresses, which no authority signs.
pub(super) fn self_signed(
    names: Vec<String>,
    key: &KeyPair,
) -> Result<CertificateDer<'static>, String> {
    let failed = |e| format!("cannot create a certificate: {e}");
    let mut params = CertificateParams::new(names).map_err(failed)?;
    // A file of trusted certificates can hold several only if their subjects differ.
    params.distinguished_name.push(
        DnType::CommonName,
        format!("Pontoon {:016x}", rand::random::<u64>()),
    );
    (params.not_before, params.not_after) = validity_period(from_now(AUTHORITY_LIFETIME));
    let certificate = params.self_signed(key).map_err(failed)?;
    Ok(certificate.der().clone())
}

/// A certificate is valid from 1970 on, since the clock of its issuer may be ahead and that of a reader behind.
fn validity_period(until: SystemTime) -> (OffsetDateTime, OffsetDateTime) {
    (OffsetDateTime::UNIX_EPOCH, until.into())
}
