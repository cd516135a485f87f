//! Tests of node certificates (key and CA matching, expiry, storage), and credentials for other modules'
//! tests.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use pontoon_raft::NodeId;
use rcgen::KeyPair;

use super::authority::{Authority, NODE_LIFETIME, PublicKey};
use super::directory::CertDir;
use super::keyring::{Credentials, Keyring, LoadedCertificate};
use super::name::NodeName;

const HOUR: Duration = Duration::from_secs(3_600);

fn public(key: &KeyPair) -> PublicKey {
    PublicKey(key.public_key_raw().to_vec())
}

/// A time well in the past.
pub(crate) fn an_hour_ago() -> SystemTime {
    SystemTime::now() - HOUR
}

/// A certificate for `node`, with a new key, that expires at `until`.
pub(crate) fn valid_until(
    authority: &Authority,
    node: NodeId,
    until: SystemTime,
) -> LoadedCertificate {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = authority
        .issue_certificate_until(node, &public(&key), until)
        .unwrap();
    LoadedCertificate::new(certificate, authority.certificate().clone(), key.into()).unwrap()
}

/// Credentials with a certificate that expires at `until`.
pub(crate) fn member_until(authority: &Authority, node: NodeId, until: SystemTime) -> Credentials {
    let keyring = Keyring::default();
    keyring.install(valid_until(authority, node, until));
    Credentials::Member(keyring.into())
}

/// Credentials with a valid certificate.
pub(crate) fn member(authority: &Authority, node: NodeId) -> Credentials {
    member_until(authority, node, SystemTime::now() + NODE_LIFETIME)
}

#[test]
fn a_certificate_has_its_node_name_and_expiry() {
    let authority = Authority::generate(7).unwrap();
    let loaded_cert = valid_until(&authority, NodeId(3), SystemTime::now() + NODE_LIFETIME);
    let name = NodeName {
        node: NodeId(3),
        cluster: 7,
    };
    assert_eq!(loaded_cert.name, name);
    assert!(!loaded_cert.expires_within(NODE_LIFETIME - HOUR));
    assert!(loaded_cert.expires_within(NODE_LIFETIME + HOUR));
    // A clock that has lost its time accepts it.
    assert_eq!(loaded_cert.verify_at(std::time::UNIX_EPOCH + HOUR), Ok(()));
    // An expired certificate still loads, so that it can be renewed.
    let expired = valid_until(&authority, NodeId(3), an_hour_ago());
    assert!(expired.expires_within(Duration::ZERO));
}

#[test]
fn mismatched_credentials_are_rejected() {
    let (one, two) = (
        Authority::generate(7).unwrap(),
        Authority::generate(7).unwrap(),
    );
    let (key, other) = (
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    let certificate = one.issue_certificate(NodeId(3), &public(&key)).unwrap();
    let load_with = |authority: &Authority, key: &KeyPair| {
        let key = KeyPair::try_from(key.serialized_der()).unwrap();
        let authority = authority.certificate().clone();
        LoadedCertificate::new(certificate.clone(), authority, key.into())
    };
    assert!(load_with(&one, &key).is_ok());
    let error = load_with(&one, &other).unwrap_err();
    assert!(error.contains("do not match"), "{error}");
    // A CA with the same name and a different key.
    let error = load_with(&two, &key).unwrap_err();
    assert!(error.contains("do not match"), "{error}");
    // A CA certificate is not a node certificate.
    let authority = one.certificate().clone();
    let error = LoadedCertificate::new(authority.clone(), authority, key.into()).unwrap_err();
    assert_eq!(error, "the certificate names no node");
}

#[test]
fn a_decoded_authority_signs_certificates() {
    let authority = Authority::generate(7).unwrap();
    let stored = authority.encode().unwrap();
    let decoded = Authority::decode(&stored).unwrap();
    assert_eq!(decoded.certificate(), authority.certificate());
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = decoded.issue_certificate(NodeId(2), &public(&key)).unwrap();
    assert!(
        LoadedCertificate::new(certificate, authority.certificate().clone(), key.into()).is_ok()
    );
    for cut in 0..stored.len() {
        assert!(Authority::decode(&stored[..cut]).is_err(), "{cut}");
    }
}

#[test]
fn the_key_is_owner_only_and_load_errors_name_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let directory = CertDir::of_data_dir(folder.path());
    assert!(directory.load().unwrap().is_none());
    let key = directory.load_or_generate_key().unwrap();
    // The key is generated once; without a certificate there is nothing to load.
    assert_eq!(
        directory.load_or_generate_key().unwrap().serialized_der(),
        key.serialized_der()
    );
    assert!(directory.load().unwrap().is_none());
    let authority = Authority::generate(7).unwrap();
    let certificate = authority
        .issue_certificate(NodeId(4), &public(&key))
        .unwrap();
    directory
        .save(&certificate, authority.certificate())
        .unwrap();
    let loaded_cert = directory.load().unwrap().unwrap();
    assert_eq!(loaded_cert.name.node, NodeId(4));
    assert_eq!(loaded_cert.authority(), authority.certificate());
    let mode = |name: &str| {
        let file = directory.path().join(name);
        std::fs::metadata(file).unwrap().permissions().mode() & 0o777
    };
    assert_eq!(mode("node.key"), 0o600);
    std::fs::remove_file(directory.path().join("node.key")).unwrap();
    let error = directory.load().unwrap_err();
    assert!(error.contains("node.key"), "{error}");
    std::fs::write(directory.path().join("node.crt"), "nothing").unwrap();
    assert!(directory.load().unwrap_err().contains("node.crt"));
}
