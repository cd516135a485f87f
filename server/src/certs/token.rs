//! Join tokens: the credential that an operator copies from a cluster node to a new one.
//!
//! ```text
//! pt1-<SHA-256 of the authority's certificate, hex>-<secret, hex>
//! ```
//!
//! The hash is the *fingerprint* of the cluster's certificate authority (CA). The new node verifies the
//! cluster by it before it sends the secret.

use std::fmt;
use std::str::FromStr;

use pontoon_kv::cluster::TokenHash;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};
use tokio_rustls::rustls::pki_types::CertificateDer;

/// The format prefix.
const PREFIX: &str = "pt1";
const FINGERPRINT_BYTES: usize = 32;
/// Long enough to rule out online guessing.
const SECRET_BYTES: usize = 20;

/// Lets one new node into a cluster.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct JoinToken {
    fingerprint: [u8; FINGERPRINT_BYTES],
    secret: [u8; SECRET_BYTES],
}

impl JoinToken {
    /// Generates a token for the cluster with this CA certificate.
    ///
    /// # Errors
    /// A message, only if the system's random source fails.
    pub(crate) fn generate(authority: &CertificateDer<'_>) -> Result<Self, String> {
        let mut secret = [0; SECRET_BYTES];
        SystemRandom::new()
            .fill(&mut secret)
            .map_err(|_| "could not generate random bytes for a join token".to_owned())?;
        Ok(Self {
            fingerprint: sha256(authority),
            secret,
        })
    }

    /// Whether this is the authority of the cluster that the token is for.
    pub(crate) fn pins(&self, authority: &CertificateDer<'_>) -> bool {
        self.fingerprint == sha256(authority)
    }

    /// The secret that admits a node. Send it only to a node of the cluster, and never log it.
    pub(crate) fn secret(&self) -> &[u8] {
        &self.secret
    }

    /// The form in which the cluster stores a secret. A plain hash suffices, since secrets are long and
    /// random.
    pub(crate) fn hash(secret: &[u8]) -> TokenHash {
        sha256(secret)
    }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    // A SHA-256 digest has 32 bytes, so this fills `hash`.
    for (to, from) in hash.iter_mut().zip(digest(&SHA256, bytes).as_ref()) {
        *to = *from;
    }
    hash
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        for part in [&self.fingerprint[..], &self.secret[..]] {
            f.write_str("-")?;
            part.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        }
        Ok(())
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(..)")
    }
}

impl FromStr for JoinToken {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.trim().strip_prefix(PREFIX);
        let parts = parts.and_then(|rest| rest.strip_prefix('-')?.split_once('-'));
        let token = parts.and_then(|(fingerprint, secret)| {
            Some(Self {
                fingerprint: bytes(fingerprint)?,
                secret: bytes(secret)?,
            })
        });
        // Do not echo the input: it may be an almost complete secret.
        token.ok_or_else(|| {
            "incomplete join token: copy the whole token that `pontoon node token` printed, which \
             begins with pt1-"
                .to_owned()
        })
    }
}

/// Decodes exactly `N` bytes from hexadecimal.
fn bytes<const N: usize>(hex: &str) -> Option<[u8; N]> {
    let digits: Option<Vec<u8>> = hex.chars().map(digit).collect();
    let digits = digits.filter(|digits| digits.len() == 2 * N)?;
    let mut read = [0; N];
    for (to, pair) in read.iter_mut().zip(digits.as_chunks::<2>().0) {
        *to = pair.iter().fold(0, |byte, digit| (byte << 4) | digit);
    }
    Some(read)
}

fn digit(digit: char) -> Option<u8> {
    digit
        .to_digit(16)
        .and_then(|digit| u8::try_from(digit).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_malformed_ones_are_refused() {
        let authority = CertificateDer::from(vec![1, 2, 3]);
        let token = JoinToken::generate(&authority).unwrap();
        let text = token.to_string();
        assert_eq!(text.len(), 3 + 1 + 64 + 1 + 40);
        assert_eq!(text.parse(), Ok(token.clone()));
        assert_eq!(format!(" {text}\n").parse(), Ok(token.clone()));
        assert!(token.pins(&authority));
        assert!(!token.pins(&CertificateDer::from(vec![1, 2, 4])));
        assert_ne!(JoinToken::generate(&authority).unwrap(), token);
        for cut in 0..text.len() {
            let error = text[..cut].parse::<JoinToken>().unwrap_err();
            assert!(error.contains("pontoon node token"));
            let long = format!("{}0{}", &text[..cut], &text[cut..]);
            assert!(long.parse::<JoinToken>().is_err(), "{long}");
        }
        for wrong in [text.replace("pt1", "pt2"), text.replace('-', "_")] {
            assert!(wrong.parse::<JoinToken>().is_err(), "{wrong}");
        }
        assert!(
            format!("pt1-{}-{}", "é".repeat(32), "g".repeat(40))
                .parse::<JoinToken>()
                .is_err()
        );
    }

    #[test]
    fn secrets_are_not_shown() {
        let token = JoinToken::generate(&CertificateDer::from(vec![])).unwrap();
        assert_eq!(format!("{token:?}"), "JoinToken(..)");
        assert_ne!(JoinToken::hash(token.secret()), JoinToken::hash(&[]));
    }
}
