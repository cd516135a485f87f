//! The client's side of a SCRAM-SHA-256 exchange (RFC 5802 and 7677), without I/O on the connection.
//!
//! Invariant: the clear-text and MD5 methods are refused unless `require_auth` names them. A server that
//! begins an exchange must end it with its own proof.

use std::num::NonZeroU32;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use bytes::BytesMut;
use md5::{Digest, Md5};
use pgwire::messages::Message;
use pgwire::messages::startup::{Authentication, Password, SASLInitialResponse, SASLResponse};
use ring::{digest, hmac, pbkdf2};

use crate::parameters::{Address, ConnectionParameters};

const PLAIN: &str = "SCRAM-SHA-256";
const BOUND: &str = "SCRAM-SHA-256-PLUS";
const NONCE_BYTES: usize = 18;
/// The most rounds of PBKDF2 that a server may demand; PostgreSQL's default is 4,096.
const ITERATIONS_MAX: u32 = 10_000_000;
const MALFORMED: &str = "the server's SCRAM message is malformed";

enum Step {
    Start,
    /// `binding` is the value of the attribute `c`, before base64.
    SentFirst {
        nonce: String,
        binding: Vec<u8>,
    },
    SentProof {
        signature: String,
    },
    Verified,
}

/// Answers the authentication requests of one connection.
pub(crate) struct Login<'a> {
    parameters: &'a ConnectionParameters,
    address: &'a Address,
    /// The hash of the server's certificate, if the exchange may be bound to it.
    binding: Option<Arc<[u8]>>,
    requires_binding: bool,
    step: Step,
}

impl<'a> Login<'a> {
    pub(crate) fn new(
        parameters: &'a ConnectionParameters,
        address: &'a Address,
        binding: Option<Arc<[u8]>>,
    ) -> Result<Self, String> {
        let wish = parameters.choice("channel_binding", &["disable", "prefer", "require"])?;
        Ok(Self {
            parameters,
            address,
            binding: binding.filter(|_| wish != Some("disable")),
            requires_binding: wish == Some("require"),
            step: Step::Start,
        })
    }

    /// The bytes that answer a request of the server, if it needs any.
    pub(crate) fn answer(&mut self, request: Authentication) -> Result<Option<BytesMut>, String> {
        let allows = |method| !self.requires_binding && self.parameters.allows_method(method);
        match (request, &self.step) {
            (Authentication::CleartextPassword, Step::Start) if allows("password") => {
                self.step = Step::Verified;
                encoded(&Password::new(self.parameters.password(self.address)?))
            }
            (Authentication::MD5Password(salt), Step::Start) if allows("md5") => {
                self.step = Step::Verified;
                let stored = md5_hex(&[
                    self.parameters.password(self.address)?.as_bytes(),
                    self.address.user.as_bytes(),
                ]);
                encoded(&Password::new(format!(
                    "md5{}",
                    md5_hex(&[stored.as_bytes(), &salt])
                )))
            }
            (Authentication::Ok, _) => self.check_complete().map(|()| None),
            (Authentication::SASL(offered), Step::Start)
                if self.parameters.allows_method("scram-sha-256") =>
            {
                self.begin(&offered)
            }
            (Authentication::SASLContinue(challenge), Step::SentFirst { nonce, binding }) => {
                let password = self.parameters.password(self.address)?;
                let challenge = String::from_utf8_lossy(&challenge);
                let proved = prove(&password, &format!("n=,r={nonce}"), &challenge, binding);
                let (last, signature) = proved.ok_or(MALFORMED)?;
                self.step = Step::SentProof { signature };
                encoded(&SASLResponse::new(last.into()))
            }
            (Authentication::SASLFinal(given), Step::SentProof { signature }) => {
                if given == signature.as_bytes() {
                    self.step = Step::Verified;
                }
                self.check_complete().map(|()| None)
            }
            (_, Step::Start) => Err(format!(
                "the server asks for a method other than those of require_auth, by default {PLAIN}"
            )),
            _ => Err(MALFORMED.to_owned()),
        }
    }

    /// Fails if the server must not be trusted yet.
    pub(crate) fn check_complete(&self) -> Result<(), String> {
        match self.step {
            Step::Start if self.requires_binding => Err(NO_BINDING.to_owned()),
            Step::Start if !self.parameters.allows_method("none") => {
                Err("the server asks for no password, which require_auth demands".to_owned())
            }
            Step::Start | Step::Verified => Ok(()),
            _ => Err("the server did not prove that it knows the password".to_owned()),
        }
    }

    fn begin(&mut self, offered: &[String]) -> Result<Option<BytesMut>, String> {
        let is_offered = |name: &str| offered.iter().any(|offer| offer == name);
        let (mechanism, header, hash) = match self.binding.as_deref() {
            Some(hash) if is_offered(BOUND) => (BOUND, "p=tls-server-end-point,,", hash),
            _ if self.requires_binding => return Err(NO_BINDING.to_owned()),
            // With `y`, a server that did offer binding detects that the offer was changed.
            Some(_) => (PLAIN, "y,,", &[][..]),
            None => (PLAIN, "n,,", &[][..]),
        };
        let nonce = BASE64.encode(rand::random::<[u8; NONCE_BYTES]>());
        let first = format!("{header}n=,r={nonce}");
        let binding = [header.as_bytes(), hash].concat();
        self.step = Step::SentFirst { nonce, binding };
        encoded(&SASLInitialResponse::new(
            mechanism.to_owned(),
            Some(first.into()),
        ))
    }
}

const NO_BINDING: &str = "the server does not offer channel binding, which channel_binding demands";

fn encoded(message: &impl Message) -> Result<Option<BytesMut>, String> {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes).map_err(|e| e.to_string())?;
    Ok(Some(bytes))
}

fn md5_hex(parts: &[&[u8]]) -> String {
    format!(
        "{:032x}",
        u128::from_be_bytes(Md5::digest(parts.concat()).into())
    )
}

fn sign(key: &[u8], text: &[u8]) -> Vec<u8> {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text);
    signature.as_ref().to_vec()
}

/// The client's last message, and the one that the server must send; `None` if the challenge is malformed.
/// `first` is the client's first message without its header.
fn prove(password: &str, first: &str, challenge: &str, binding: &[u8]) -> Option<(String, String)> {
    let mut fields = challenge.split(',');
    let mut attribute = |name: &str| fields.next()?.strip_prefix(name);
    let (nonce, salt, iterations) = (attribute("r=")?, attribute("s=")?, attribute("i=")?);
    let iterations: NonZeroU32 = iterations.parse().ok()?;
    if !nonce.starts_with(first.split_once(",r=")?.1) || iterations.get() > ITERATIONS_MAX {
        return None;
    }
    // Like libpq, uses a password that SASLprep prohibits as it is.
    let prepared = stringprep::saslprep(password).ok();
    let password = prepared
        .as_deref()
        .filter(|text| !text.is_empty())
        .unwrap_or(password);
    let (mut salted, salt) = ([0; digest::SHA256_OUTPUT_LEN], BASE64.decode(salt).ok()?);
    let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
    pbkdf2::derive(
        algorithm,
        iterations,
        &salt,
        password.as_bytes(),
        &mut salted,
    );
    let signed = format!("c={},r={nonce}", BASE64.encode(binding));
    let messages = [first, challenge, &signed].join(",");
    let client_key = sign(&salted, b"Client Key");
    let stored_key = digest::digest(&digest::SHA256, &client_key);
    let mask = sign(stored_key.as_ref(), messages.as_bytes());
    let proof = Vec::from_iter(client_key.iter().zip(mask).map(|(byte, mask)| byte ^ mask));
    let signature = sign(&sign(&salted, b"Server Key"), messages.as_bytes());
    Some((
        format!("{signed},p={}", BASE64.encode(proof)),
        format!("v={}", BASE64.encode(signature)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_7677_is_reproduced() {
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let challenge = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let (last, signature) = prove(
            "pencil",
            "n=user,r=rOprNGfwEbeRWgbNEkqO",
            &challenge,
            b"n,,",
        )
        .unwrap();
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(last, format!("c=biws,r={nonce},p={proof}"));
        assert_eq!(signature, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(prove("pencil", "n=user,r=other", &challenge, b"n,,"), None);
    }

    #[test]
    fn a_server_gets_no_clear_text_and_cannot_skip_its_proof() {
        let (parameters, address) = (ConnectionParameters::default(), Address::local(1));
        let mut login = Login::new(&parameters, &address, None).unwrap();
        assert!(
            login
                .answer(Authentication::CleartextPassword)
                .unwrap_err()
                .contains("other than")
        );
        login
            .answer(Authentication::SASL(vec![PLAIN.to_owned()]))
            .unwrap();
        assert!(
            login
                .answer(Authentication::Ok)
                .unwrap_err()
                .contains("did not prove")
        );
    }
}
