//! The client side of joining a cluster: unauthenticated with `--insecure`, otherwise with a join token.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use pontoon_kv::cluster::{
    Call, CallAnswer, Denial, JoinClient, JoinRequest, Joined, NotJoined, PeerError, Peers,
    Recipient, Secret,
};
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::certs::{
    CertDir, Credentials, JoinToken, Keyring, LoadedCertificate, Pin, SigningRequest,
};
use crate::rpc::{Identity, Network, wrong_address};

/// The advice for a rejected token.
const NEW_TOKEN_ADVICE: &str =
    "run `pontoon node token` on the machine of a running node, and start again with that token";

/// Joins without authentication.
pub(super) struct InsecureJoin(pub(super) Network);

impl JoinClient for InsecureJoin {
    fn ask(
        &self,
        address: String,
        candidate: JoinRequest,
    ) -> BoxFuture<'static, Result<Joined, NotJoined>> {
        let network = self.0.clone();
        async move {
            let recipient = Recipient::Address(address.clone());
            match network.call(recipient, Call::Join(candidate)).await {
                Ok(CallAnswer::Joined(joined)) => Ok(joined),
                Ok(CallAnswer::Denied(denial)) => Err(NotJoined::Permanent(denial.to_string())),
                other => Err(not_joined(&network, address, other).await),
            }
        }
        .boxed()
    }
}

/// Joins by sending a token's secret, and receives a certificate. The token also holds ("pins") the
/// fingerprint of the cluster's CA, which authenticates the cluster before the secret is sent.
pub(super) struct TokenJoin {
    /// The token.
    pub(super) token: JoinToken,
    /// Where key and certificate are kept.
    pub(super) directory: CertDir,
    /// Receives the issued certificate, for this node's later RPC connections.
    pub(super) keyring: Arc<Keyring>,
}

impl JoinClient for TokenJoin {
    fn ask(
        &self,
        address: String,
        candidate: JoinRequest,
    ) -> BoxFuture<'static, Result<Joined, NotJoined>> {
        let (token, directory) = (self.token.clone(), self.directory.clone());
        let keyring = Arc::clone(&self.keyring);
        async move {
            let prepared = prepare(&token, &directory).map_err(NotJoined::Permanent);
            let (pin, request) = prepared?;
            // A separate network, so that later requests use new connections with the certificate.
            let credentials = Credentials::Joining(Arc::clone(&pin));
            let identity = Identity::at(String::new(), credentials);
            let network = Network::new(Arc::default(), Arc::new(identity));
            let call = Call::JoinByToken {
                candidate,
                secret: Secret(Bytes::copy_from_slice(token.secret())),
                request,
            };
            match network
                .call(Recipient::Address(address.clone()), call)
                .await
            {
                Ok(CallAnswer::Certified {
                    joined,
                    certificate,
                    authority,
                }) => {
                    let [certificate, authority] =
                        [certificate, authority].map(|der| CertificateDer::from(der.to_vec()));
                    install_certificate(&token, &directory, &keyring, certificate, authority)
                        .map_err(NotJoined::Permanent)?;
                    Ok(joined)
                }
                Ok(CallAnswer::Denied(denial @ Denial::Token)) => Err(NotJoined::Permanent(
                    format!("{denial}; {NEW_TOKEN_ADVICE}"),
                )),
                Ok(CallAnswer::Denied(denial)) => Err(NotJoined::Permanent(denial.to_string())),
                Err(PeerError::Unreachable { .. }) if pin.saw_other_authority() => {
                    Err(NotJoined::Permanent(format!(
                        "the node to join belongs to a different cluster than the join token; \
                         check --join, or {NEW_TOKEN_ADVICE}"
                    )))
                }
                other => Err(not_joined(&network, address, other).await),
            }
        }
        .boxed()
    }
}

/// Returns a TLS configuration that trusts only the token's CA, and the certificate signing request. Persists
/// the node's private key before any request is sent, so that a retry uses the same key.
fn prepare(token: &JoinToken, directory: &CertDir) -> Result<(Arc<Pin>, Bytes), String> {
    let key = directory.load_or_generate_key()?;
    let request = SigningRequest::write(&key, token.secret())?;
    Ok((Arc::new(Pin::new(token.clone())?), request))
}

/// Verifies, saves and installs the issued certificate.
fn install_certificate(
    token: &JoinToken,
    directory: &CertDir,
    keyring: &Keyring,
    certificate: CertificateDer<'static>,
    authority: CertificateDer<'static>,
) -> Result<(), String> {
    if !token.pins(&authority) {
        return Err("the cluster's certificate authority does not match the token".into());
    }
    // Verify before saving: the next start depends on these files.
    let key = directory.load_or_generate_key()?;
    let loaded_cert = LoadedCertificate::new(certificate.clone(), authority.clone(), key.into())?;
    directory.save(&certificate, &authority)?;
    keyring.install(loaded_cert);
    Ok(())
}

/// Classifies a failed join request: its cause, and whether a retry at this address may succeed.
async fn not_joined(
    network: &Network,
    address: String,
    answer: Result<CallAnswer, PeerError>,
) -> NotJoined {
    let reason = match answer {
        Ok(_) => return NotJoined::Transient(format!("{address} sent an unexpected response")),
        Err(PeerError::Unreachable { reason }) => reason,
        Err(error) => return NotJoined::Transient(format!("{address}: {error}")),
    };
    if network
        .permanent_failure(Recipient::Address(address.clone()))
        .is_some()
    {
        return NotJoined::RefusedHere(reason);
    }
    match wrong_address(&address).await {
        Some(wrong) => NotJoined::RefusedHere(format!(
            "--join {address} does not name the --listen-rpc of a node: {wrong}"
        )),
        None => NotJoined::Transient(reason),
    }
}
