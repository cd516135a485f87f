//! Obtains from a client the proofs that the host rules demand: its certificate and its password.

use bytes::{Buf, Bytes};
use pontoon_sql::catalog::access::host_rules::CertificateDemand;
use pontoon_sql::catalog::access::verifier::Verifier;
use pontoon_sql::session::Login;
use pontoon_sql::{SqlError, SqlState};

use super::frames::utf8;
use super::io::{Io, Stream, WaitOutcome};
use super::out;
use super::scram::{self, Exchange, violation};
use super::tls::Channel;

/// The longest SASL message, as in PostgreSQL.
const MESSAGE_BYTES_MAX: usize = 1_024;
// The codes of the server's authentication messages.
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// Fails unless the client proves what `login` demands. `channel` is `None` without TLS.
pub(super) async fn authenticate<S: Stream>(
    io: &mut Io<S>,
    login: &Login,
    user: &str,
    channel: Option<&Channel>,
) -> Result<(), SqlError> {
    if let Some(demand) = login.certificate {
        check_certificate(demand, user, channel)?;
    }
    let Some(verifier) = &login.password else {
        return Ok(());
    };
    let binding = channel.and_then(|channel| channel.binding.as_deref());
    let signature = exchange(io, verifier, binding).await?.ok_or_else(|| {
        SqlError::new(
            SqlState::INVALID_PASSWORD,
            format!("password authentication failed for user \"{user}\""),
        )
    })?;
    out::authentication(&mut io.out, SASL_FINAL, signature.as_bytes());
    Ok(())
}

fn check_certificate(
    demand: CertificateDemand,
    user: &str,
    channel: Option<&Channel>,
) -> Result<(), SqlError> {
    let refused =
        |message: String| SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message);
    let Some(channel) = channel.filter(|channel| channel.checks_clients) else {
        let message =
            "client certificates can only be checked if a root certificate store is available";
        return Err(SqlError::new(SqlState::CONFIG_FILE_ERROR, message)
            .with_hint("Start the node with --tls-client-ca."));
    };
    match &channel.client_name {
        None => Err(refused(
            "connection requires a valid client certificate".into(),
        )),
        Some(name) if demand == CertificateDemand::Named && name != user => Err(refused(format!(
            "certificate authentication failed for user \"{user}\""
        ))),
        Some(_) => Ok(()),
    }
}

/// Runs SCRAM up to the server's last message, which it returns; `None` if the password is wrong.
async fn exchange<S: Stream>(
    io: &mut Io<S>,
    verifier: &Verifier,
    binding: Option<&[u8]>,
) -> Result<Option<String>, SqlError> {
    let offer = scram::mechanisms(binding).join("\0") + "\0\0";
    let first = ask(io, SASL, offer.as_bytes()).await?;
    let invalid = || violation("invalid message format");
    let end = first
        .iter()
        .position(|byte| *byte == 0)
        .ok_or_else(invalid)?;
    let (mechanism, mut message) = (first.slice(..end), first.slice(end + 1..));
    match message.try_get_i32().map_err(|_| invalid())? {
        // The client sends its first message only when asked.
        -1 if message.is_empty() => message = ask(io, SASL_CONTINUE, &[]).await?,
        length if usize::try_from(length) == Ok(message.len()) => {}
        _ => return Err(invalid()),
    }
    let exchange = Exchange::begin(verifier, utf8(&mechanism)?, utf8(&message)?, binding)?;
    let last = ask(io, SASL_CONTINUE, exchange.challenge.as_bytes()).await?;
    exchange.finish(verifier, utf8(&last)?)
}

/// Sends an authentication message, and returns the body of the response.
async fn ask<S: Stream>(io: &mut Io<S>, code: u32, data: &[u8]) -> Result<Bytes, SqlError> {
    out::authentication(&mut io.out, code, data);
    io.flush().await;
    loop {
        if let Some(&[kind, ref length @ ..]) = io.input.first_chunk::<5>() {
            if kind != b'p' {
                return Err(violation(format!(
                    "expected SASL response, got message type {kind}"
                )));
            }
            let length = u32::from_be_bytes(*length) as usize;
            if !(4..=MESSAGE_BYTES_MAX).contains(&length) {
                return Err(violation("invalid message length"));
            }
            if io.input.len() > length {
                return Ok(io.input.split_to(1 + length).freeze().slice(5..));
            }
        }
        if io.wait().await != WaitOutcome::Input {
            return Err(SqlError::new(
                SqlState::CONNECTION_FAILURE,
                "the connection ended during authentication",
            ));
        }
    }
}
