//! Obtains from a client the proofs that the host rules demand: its certificate and its password.

use bytes::{Bytes, BytesMut};
use pgwire::messages::startup::{Authentication, SASLInitialResponse, SASLResponse};
use pontoon_sql::catalog::access::host_rules::CertificateDemand;
use pontoon_sql::catalog::access::verifier::Verifier;
use pontoon_sql::session::Login;
use pontoon_sql::{SqlError, SqlState};

use super::frames::{decode_whole, take_string, utf8};
use super::io::{Io, Stream, WaitOutcome};
use super::out;
use super::scram::{self, Exchange, violation};
use super::tls::Channel;

/// The longest SASL message, as in PostgreSQL.
const MESSAGE_BYTES_MAX: usize = 1_024;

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
    out::send(&mut io.out, &Authentication::SASLFinal(signature.into()));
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
    let offer = scram::mechanisms(binding).iter().map(|&name| name.into());
    let mut body = ask(io, Authentication::SASL(offer.collect())).await?;
    let invalid = || violation("invalid message format");
    let mechanism_check = utf8(take_string(&mut &*body).ok_or_else(invalid)?).map(|_| ());
    let first: SASLInitialResponse = decode_whole(&mut body).map_err(|_| invalid())?;
    mechanism_check?;
    let message = match first.data {
        Some(message) => message,
        // The client sends its first message only when asked.
        None => challenge(io, Bytes::new()).await?,
    };
    let exchange = Exchange::begin(verifier, &first.auth_method, utf8(&message)?, binding)?;
    let last = challenge(io, exchange.challenge.clone().into()).await?;
    exchange.finish(verifier, utf8(&last)?)
}

/// Sends a SASL challenge, and returns the data of the response.
async fn challenge<S: Stream>(io: &mut Io<S>, data: Bytes) -> Result<Bytes, SqlError> {
    let mut body = ask(io, Authentication::SASLContinue(data)).await?;
    Ok(decode_whole::<SASLResponse>(&mut body)?.data)
}

/// Sends an authentication message, and returns the body of the response.
async fn ask<S: Stream>(io: &mut Io<S>, request: Authentication) -> Result<BytesMut, SqlError> {
    out::send(&mut io.out, &request);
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
                return Ok(io.input.split_to(1 + length).split_off(5));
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
