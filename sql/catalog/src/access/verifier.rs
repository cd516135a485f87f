//! [`Verifier`]: what is stored of a password, by SCRAM-SHA-256 (RFC 5802 and 7677). It checks a client's
//! proof, but cannot produce one.
//!
//! ```text
//! SCRAM-SHA-256$iterations:salt$stored key:server key      PostgreSQL's text, in base64
//! ```

use std::fmt;
use std::num::NonZeroU32;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use ring::{digest, hmac, pbkdf2};
use stringprep::tables;
use unicode_normalization::UnicodeNormalization;

/// The rounds of PBKDF2 for a new password, as in PostgreSQL.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(4_095);
/// A role can store a verifier with any number of rounds, which [`Verifier::accepts`] runs on the node.
const CHECKED_ITERATIONS_MAX: u32 = 1_000_000;
const SALT_BYTES: usize = 16;
/// The length of keys, proofs and signatures.
pub const KEY_BYTES: usize = 32;

type ScramKey = [u8; KEY_BYTES];

/// A SCRAM-SHA-256 verifier.
#[derive(Clone)]
pub struct Verifier {
    /// The rounds of PBKDF2.
    pub iterations: u32,
    /// Its salt.
    pub salt: Vec<u8>,
    stored_key: ScramKey,
    server_key: ScramKey,
}

fn sign(key: &[u8], text: &[u8]) -> ScramKey {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text);
    signature.as_ref().try_into().unwrap_or_default()
}

fn hash(key: &ScramKey) -> ScramKey {
    let hash = digest::digest(&digest::SHA256, key);
    hash.as_ref().try_into().unwrap_or_default()
}

/// The tables of the characters that SASLprep prohibits, and that a string can have after its mapping.
const PROHIBITED: [fn(char) -> bool; 9] = [
    tables::ascii_control_character,
    tables::non_ascii_control_character,
    tables::private_use,
    tables::non_character_code_point,
    tables::inappropriate_for_plain_text,
    tables::inappropriate_for_canonical_representation,
    tables::change_display_properties_or_deprecated,
    tables::tagging_character,
    tables::unassigned_code_point,
];

/// SASLprep (RFC 4013) as libpq applies it: the tests precede the normalization. `None` if one fails.
fn saslprep(password: &str) -> Option<String> {
    let mut text = password.replace(tables::non_ascii_space_character, " ");
    text.retain(|c| !tables::commonly_mapped_to_nothing(c));
    let is_right_to_left = tables::bidi_r_or_al;
    let has_one_direction = !text.contains(is_right_to_left)
        || (text.starts_with(is_right_to_left)
            && text.ends_with(is_right_to_left)
            && !text.contains(tables::bidi_l));
    let is_prohibited = text.is_empty() || PROHIBITED.iter().any(|table| text.contains(*table));
    (has_one_direction && !is_prohibited).then(|| text.nfkc().collect())
}

impl Verifier {
    /// The verifier of a password, with a random salt.
    pub fn of_password(password: &str) -> Self {
        Self::salted(password, &rand::random::<[u8; SALT_BYTES]>(), ITERATIONS)
    }

    fn salted(password: &str, salt: &[u8], iterations: NonZeroU32) -> Self {
        // Like libpq, uses a password that SASLprep prohibits as it is.
        let prepared = saslprep(password);
        let password = prepared.as_deref().unwrap_or(password).as_bytes();
        let mut salted = ScramKey::default();
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            iterations,
            salt,
            password,
            &mut salted,
        );
        Self {
            iterations: iterations.get(),
            salt: salt.to_vec(),
            stored_key: hash(&sign(&salted, b"Client Key")),
            server_key: sign(&salted, b"Server Key"),
        }
    }

    /// A verifier that accepts no proof. Its salt is the same at each login of `user`, so a client cannot tell it
    /// from a real one without `secret`.
    pub fn mock(user: &str, secret: &[u8]) -> Self {
        Self {
            iterations: ITERATIONS.get(),
            salt: sign(secret, user.as_bytes())
                .into_iter()
                .take(SALT_BYTES)
                .collect(),
            stored_key: rand::random(),
            server_key: rand::random(),
        }
    }

    /// Makes it accept no proof, and keeps what a client sees of it.
    pub fn invalidate(&mut self) {
        self.stored_key = rand::random();
    }

    /// Reads PostgreSQL's text.
    pub fn parse(text: &str) -> Option<Self> {
        let (parameters, keys) = text.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?;
        let ((iterations, salt), (stored, server)) =
            (parameters.split_once(':')?, keys.split_once(':')?);
        let key = |text| BASE64.decode(text).ok()?.try_into().ok();
        Some(Self {
            iterations: iterations.parse().ok()?,
            salt: BASE64.decode(salt).ok()?,
            stored_key: key(stored)?,
            server_key: key(server)?,
        })
    }

    /// Checks a password that a client has sent as it is. This takes milliseconds; a verifier with more than
    /// [`CHECKED_ITERATIONS_MAX`] accepts none.
    pub fn accepts(&self, password: &str) -> bool {
        let iterations = NonZeroU32::new(self.iterations);
        let iterations = iterations.filter(|count| count.get() <= CHECKED_ITERATIONS_MAX);
        iterations.is_some_and(|count| {
            Self::salted(password, &self.salt, count).stored_key == self.stored_key
        })
    }

    /// Checks a client's `proof` for the messages of an exchange, and returns the server's signature of them.
    pub fn check(&self, messages: &[u8], proof: &ScramKey) -> Option<ScramKey> {
        let mut client_key = sign(&self.stored_key, messages);
        client_key
            .iter_mut()
            .zip(proof)
            .for_each(|(byte, mask)| *byte ^= mask);
        // The time of this comparison tells nothing: the client cannot choose a prefix of the hash.
        (hash(&client_key) == self.stored_key).then(|| sign(&self.server_key, messages))
    }
}

impl fmt::Display for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [salt, stored, server] =
            [&self.salt[..], &self.stored_key, &self.server_key].map(|bytes| BASE64.encode(bytes));
        write!(
            f,
            "SCRAM-SHA-256${}:{salt}${stored}:{server}",
            self.iterations
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_7677_is_accepted_and_no_other_proof() {
        let bytes = |text| BASE64.decode(text).unwrap();
        let made = Verifier::salted("pencil", &bytes("W22ZaJ0SNY7soEsUEjb6gQ=="), ITERATIONS);
        assert!(made.accepts("pencil") && !made.accepts("Pencil"));
        let mut verifier = Verifier::parse(&made.to_string()).unwrap();
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let messages = format!(
            "n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r={nonce}"
        );
        let proof = bytes("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
            .try_into()
            .unwrap();
        let signature = verifier.check(messages.as_bytes(), &proof).unwrap();
        assert_eq!(
            BASE64.encode(signature),
            "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
        assert_eq!(verifier.check(b"another exchange", &proof), None);
        verifier.invalidate();
        assert_eq!(verifier.check(messages.as_bytes(), &proof), None);
    }
}
