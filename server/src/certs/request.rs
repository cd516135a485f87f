//! A joining node's certificate signing request: its public key and a proof of possession.
//!
//! ```text
//! request        = version 1 (1 byte) | public key (65 bytes) | signature (DER) made with its private key
//! signed message = CONTEXT | SHA-256 of the join token's secret | public key
//! ```
//!
//! These are the only parts of PKCS #10 that are needed: the cluster assigns the subject name and would
//! ignore all other attributes. The format also avoids an X.509 parser.

use bytes::Bytes;
use rcgen::{KeyPair, SigningKey};
use ring::digest::{SHA256, digest};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};

use super::authority::PublicKey;

const FORMAT: u8 = 1;
/// Bytes of a point of P-256, uncompressed.
const KEY_BYTES: usize = 65;
/// Domain separation: the signature is valid for no other purpose.
const CONTEXT: &[u8] = b"pontoon: a node asks for a certificate, 1\0";

/// Encodes and verifies signing requests.
pub(crate) struct SigningRequest;

impl SigningRequest {
    /// Builds a request signed with `key` and bound to a join token's secret.
    ///
    /// # Errors
    /// A message, if signing fails.
    pub(crate) fn write(key: &KeyPair, secret: &[u8]) -> Result<Bytes, String> {
        let public = key.public_key_raw();
        let signature = key
            .sign(&message_to_sign(public, secret))
            .map_err(|e| format!("cannot sign with the key of this node: {e}"))?;
        Ok([&[FORMAT], public, &signature].concat().into())
    }

    /// Verifies a request against the secret that was sent with it, and returns its public key.
    pub(crate) fn check(request: &[u8], secret: &[u8]) -> Option<PublicKey> {
        let (&FORMAT, rest) = request.split_first()? else {
            return None;
        };
        let (public, signature) = rest.split_at_checked(KEY_BYTES)?;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, public)
            .verify(&message_to_sign(public, secret), signature)
            .ok()?;
        Some(PublicKey(public.to_vec()))
    }
}

fn message_to_sign(public: &[u8], secret: &[u8]) -> Vec<u8> {
    [CONTEXT, digest(&SHA256, secret).as_ref(), public].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_requires_proof_of_the_key() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let request = SigningRequest::write(&key, b"secret").unwrap();
        let read = SigningRequest::check(&request, b"secret").unwrap();
        assert_eq!(read.0, key.public_key_raw());
        assert!(SigningRequest::check(&request, b"another").is_none());
        for at in 0..request.len() {
            let mut changed = request.to_vec();
            changed[at] ^= 1;
            assert!(SigningRequest::check(&changed, b"secret").is_none(), "{at}");
            assert!(SigningRequest::check(&request[..at], b"secret").is_none());
        }
        // A substituted public key does not match the signature.
        let other = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut stolen = request.to_vec();
        stolen[1..=KEY_BYTES].copy_from_slice(other.public_key_raw());
        assert!(SigningRequest::check(&stolen, b"secret").is_none());
    }
}
