//! The server's side of a SCRAM-SHA-256 exchange (RFC 5802 and 7677), without I/O.
//!
//! ```text
//! client   n,,n=,r=NONCE                    `n`, `y` or `p=tls-server-end-point`: its channel binding
//! server   r=NONCE+OURS,s=SALT,i=ROUNDS
//! client   c=HEADER+BINDING,r=NONCE+OURS,p=PROOF
//! server   v=SIGNATURE
//! ```
//!
//! Invariant: the proof covers a nonce that the server chose for this exchange and, with `-PLUS`, the server's
//! certificate. It is therefore of no use in another exchange, or through a proxy with another certificate.

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use pontoon_sql::catalog::access::verifier::Verifier;
use pontoon_sql::{SqlError, SqlState};

const PLAIN: &str = "SCRAM-SHA-256";
const BOUND: &str = "SCRAM-SHA-256-PLUS";
const BINDING_FLAG: &str = "p=tls-server-end-point";
/// The random bytes of the server's nonce, as in PostgreSQL.
const NONCE_BYTES: usize = 18;

/// The mechanisms that the server offers, the preferred one first.
pub(super) fn mechanisms(binding: Option<&[u8]>) -> &'static [&'static str] {
    match binding {
        Some(_) => &[BOUND, PLAIN],
        None => &[PLAIN],
    }
}

pub(super) fn violation(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, message.into())
}

fn malformed(detail: impl Into<String>) -> SqlError {
    violation("malformed SCRAM message").with_detail(detail.into())
}

fn unsupported(message: &str) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message.to_owned())
}

/// The value of the next field, which must be the attribute `name`.
fn attribute<'a>(
    fields: &mut impl Iterator<Item = &'a str>,
    name: char,
) -> Result<&'a str, SqlError> {
    let value = fields
        .next()
        .and_then(|field| field.strip_prefix(name)?.strip_prefix('='));
    value.ok_or_else(|| malformed(format!("Expected attribute \"{name}\".")))
}

/// The data to which a client with this flag binds the exchange.
fn chosen_binding<'a>(
    mechanism: &str,
    flag: &str,
    offered: Option<&'a [u8]>,
) -> Result<&'a [u8], SqlError> {
    match (flag, offered.filter(|_| mechanism == BOUND)) {
        (BINDING_FLAG, Some(binding)) => Ok(binding),
        ("n" | "y", Some(_)) => Err(malformed(
            "The client selected SCRAM-SHA-256-PLUS, but the SCRAM message does not include channel binding data.",
        )),
        // Something between the two has removed `-PLUS` from the offer.
        ("y", None) if offered.is_some() => {
            let message = "SCRAM channel binding negotiation error";
            Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_detail(
                "The client supports SCRAM channel binding but thinks the server does not.  However, this \
                 server does support channel binding.",
            ))
        }
        ("n" | "y", None) => Ok(&[]),
        (_, selected) => Err(match (flag.strip_prefix("p="), selected) {
            (Some(kind), Some(_)) => {
                violation(format!("unsupported SCRAM channel-binding type \"{kind}\""))
            }
            (Some(_), None) => malformed(
                "The client selected SCRAM-SHA-256 without channel binding, but the SCRAM message includes \
                 channel binding data.",
            ),
            (None, _) => malformed(format!("Unexpected channel-binding flag \"{flag}\".")),
        }),
    }
}

/// An exchange that awaits the client's proof.
pub(super) struct Exchange {
    /// The client's first message without its header.
    client_first: String,
    /// The server's first message.
    pub(super) challenge: String,
    nonce: String,
    /// The value that the attribute `c` must have.
    binding: String,
    is_bound: bool,
}

impl Exchange {
    /// Reads the client's first message. `offered` is the hash of the certificate, if [`mechanisms`] had it.
    pub(super) fn begin(
        verifier: &Verifier,
        mechanism: &str,
        message: &str,
        offered: Option<&[u8]>,
    ) -> Result<Self, SqlError> {
        if !mechanisms(offered).contains(&mechanism) {
            return Err(violation(
                "client selected an invalid SASL authentication mechanism",
            ));
        }
        let mut parts = message.splitn(3, ',');
        let (Some(flag), Some(identity), Some(client_first)) =
            (parts.next(), parts.next(), parts.next())
        else {
            return Err(malformed("The message has no header."));
        };
        let data = chosen_binding(mechanism, flag, offered)?;
        match identity {
            "" if client_first.starts_with('m') => {
                return Err(unsupported(
                    "client requires an unsupported SCRAM extension",
                ));
            }
            "" => {}
            _ if identity.starts_with('a') => {
                return Err(unsupported(
                    "client uses authorization identity, but it is not supported",
                ));
            }
            _ => return Err(malformed("Unexpected attribute in client-first-message.")),
        }
        let mut fields = client_first.split(',');
        // As in PostgreSQL, the name in the start-up packet counts.
        attribute(&mut fields, 'n')?;
        let nonce = attribute(&mut fields, 'r')?;
        if !nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(violation("non-printable characters in SCRAM nonce"));
        }
        let nonce = format!(
            "{nonce}{}",
            BASE64.encode(rand::random::<[u8; NONCE_BYTES]>())
        );
        Ok(Self {
            client_first: client_first.to_owned(),
            challenge: format!(
                "r={nonce},s={},i={}",
                BASE64.encode(&verifier.salt),
                verifier.iterations
            ),
            nonce,
            binding: BASE64.encode([flag.as_bytes(), b",,", data].concat()),
            is_bound: !data.is_empty(),
        })
    }

    /// Reads the client's last message, and returns the server's; `None` if the password is wrong.
    pub(super) fn finish(
        self,
        verifier: &Verifier,
        message: &str,
    ) -> Result<Option<String>, SqlError> {
        let (signed, proof) = message
            .rsplit_once(",p=")
            .ok_or_else(|| malformed("Expected attribute \"p\"."))?;
        let mut fields = signed.split(',');
        if attribute(&mut fields, 'c')? != self.binding {
            return Err(match self.is_bound {
                true => SqlError::new(
                    SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                    "SCRAM channel binding check failed",
                ),
                false => {
                    violation("unexpected SCRAM channel-binding attribute in client-final-message")
                }
            });
        }
        let nonce = attribute(&mut fields, 'r')?;
        let proof = BASE64
            .decode(proof)
            .ok()
            .and_then(|proof| proof.try_into().ok());
        let proof = proof.ok_or_else(|| malformed("Malformed proof in client-final-message."))?;
        if nonce != self.nonce {
            return Err(violation("invalid SCRAM response").with_detail("Nonce does not match."));
        }
        let messages = [&self.client_first, &self.challenge, signed].join(",");
        let signature = verifier.check(messages.as_bytes(), &proof);
        Ok(signature.map(|signature| format!("v={}", BASE64.encode(signature))))
    }
}
