//! The RPC client of the operator commands, and their shared functions for running, parsing and printing. The
//! client connects to a node's RPC address and authenticates with a node certificate.
//!
//! The *coordinator* is the node that leads the range with the cluster metadata. A *diagnosis* is one node's
//! own view of the cluster's health, available without a quorum.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use pontoon_kv::cluster::{Call, CallAnswer, Overview, PeerError, Peers, Recipient, ViewCache};
use pontoon_kv::range::Refusal;
use pontoon_kv::{Error, Feature, NodeId};
use tokio::time::{sleep, timeout};

use super::args::ContactArguments;
use crate::certs::{CertDir, Credentials, Keyring, LoadedCertificate};
use crate::diagnosis::Diagnosis;
use crate::node::{Failure, recorded_address};
use crate::rpc::{Identity, Network, Operation, OperationResult, wrong_address};

/// The default of `--listen-rpc`.
const DEFAULT_HOST: &str = "127.0.0.1:26257";
/// Timeout of an ordinary request.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(15);
/// Timeout of a diagnosis request, which the node serves from memory.
const DIAGNOSIS_TIME_MAX: Duration = Duration::from_secs(3);
/// The retry interval while the node knows no coordinator.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// Timeout of a split or unsplit statement, and of any request to the coordinator, such as a move.
const LONG_OPERATION_TIME_MAX: Duration = Duration::from_secs(600);
/// The polling interval for long-running operations.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1_000);

/// Runs a command's future to completion on a new runtime.
pub(super) fn block_on<F>(command: F) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>>,
{
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| Failure::Message(format!("cannot start threads: {e}")))?;
    let done = runtime.block_on(command);
    runtime.shutdown_timeout(Duration::from_millis(100));
    done
}

/// The RPC address of the node to ask.
pub(super) fn host(contact: &ContactArguments) -> String {
    if let Some(host) = &contact.host {
        return host.clone();
    }
    let Some(own) = contact.data_dir.as_deref().and_then(recorded_address) else {
        return DEFAULT_HOST.to_owned();
    };
    if own.to_string() == DEFAULT_HOST || TcpStream::connect_timeout(&own, POLL_INTERVAL).is_ok() {
        return own.to_string();
    }
    // Ignore a closed standard error.
    let _ = writeln!(
        std::io::stderr(),
        "the node of --data-dir is not running at {own}; asking {DEFAULT_HOST}"
    );
    DEFAULT_HOST.to_owned()
}

/// Loads the client certificate; `None` with `--insecure`.
pub(super) fn keyring(contact: &ContactArguments) -> Result<Option<Arc<Keyring>>, Failure> {
    let directory = match (&contact.certs, &contact.data_dir) {
        _ if contact.insecure => return Ok(None),
        (Some(certs), _) => CertDir::at(certs),
        (None, Some(data_dir)) => CertDir::of_data_dir(data_dir),
        (None, None) => {
            return Err(Failure::Message(
                "no credentials: give --data-dir DIR of a node on this machine (or --insecure, if \
                 the nodes run with that)"
                    .to_owned(),
            ));
        }
    };
    let loaded_cert = directory.load().map_err(Failure::Certificates)?;
    let loaded_cert = loaded_cert.ok_or_else(|| {
        Failure::Certificates(format!(
            "there is no certificate of a node in {}: give the --data-dir of a node on this \
             machine that was started without --insecure",
            directory.path().display()
        ))
    })?;
    let keyring = Keyring::default();
    keyring.install(loaded_cert);
    Ok(Some(Arc::new(keyring)))
}

/// A client that reaches a cluster through the node at `--host`.
pub(super) struct Contact {
    host: String,
    network: Network,
    /// The client certificate.
    pub(super) loaded_cert: Option<Arc<LoadedCertificate>>,
}

impl Contact {
    /// Builds the client from the arguments, without connecting.
    pub(super) fn new(contact: &ContactArguments) -> Result<Self, Failure> {
        let keyring = keyring(contact)?;
        let loaded_cert = keyring.as_ref().and_then(|keyring| keyring.loaded_cert());
        let credentials = keyring.map_or(Credentials::Insecure, Credentials::Member);
        let identity = Identity::at(String::new(), credentials);
        if let Some(loaded_cert) = &loaded_cert {
            // The client identifies as the node whose certificate it uses.
            identity.set(loaded_cert.name.cluster, loaded_cert.name.node);
        }
        Ok(Self {
            host: host(contact),
            network: Network::new(Arc::new(ViewCache::default()), Arc::new(identity)),
            loaded_cert,
        })
    }

    /// Sends a request to the node at `--host`.
    pub(super) async fn ask(&self, call: Call) -> Result<CallAnswer, Failure> {
        self.ask_at(&self.host, call).await
    }

    /// Sends a request to `address`, retrying while the cluster elects a coordinator.
    pub(super) async fn ask_at(&self, address: &str, call: Call) -> Result<CallAnswer, Failure> {
        let attempts = async {
            loop {
                let recipient = Recipient::Address(address.to_owned());
                match self.network.call(recipient, call.clone()).await {
                    Err(PeerError::Refused(Refusal::NotLeader(_))) => sleep(RETRY_BACKOFF).await,
                    answer => return answer,
                }
            }
        };
        let answer = self
            .unless_majority_lost(timeout(ANSWER_TIME_MAX, attempts))
            .await?;
        Err(Failure::Message(match answer {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(PeerError::Refused(Refusal::Error(Error::Unavailable { message })))) => message,
            Ok(Err(PeerError::Unreachable { reason })) => {
                let reason = wrong_address(address)
                    .await
                    .map_or(reason, |wrong| format!("{address}: {wrong}"));
                format!(
                    "cannot reach the node at {reason}\n\
                     Give the --listen-rpc of a running node: --host HOST:PORT"
                )
            }
            Ok(Err(error)) => format!("the node at {address} failed: {error}"),
            Err(_) => format!("the node at {address} does not answer in time"),
        }))
    }

    /// The local diagnosis of the node at `--host`; `None` if it does not respond.
    pub(super) async fn diagnosis(&self) -> Option<Diagnosis> {
        let ask = async |operation| {
            let response = self.network.operate(self.host.clone(), operation);
            timeout(DIAGNOSIS_TIME_MAX, response).await.ok()?.ok()
        };
        let OperationResult::Diagnosed(mut diagnosis) = ask(Operation::Diagnose).await? else {
            return None;
        };
        if diagnosis.node_supports(Feature::Troubles)
            && let Some(OperationResult::Troubles(troubles)) = ask(Operation::ListTroubles).await
        {
            diagnosis.troubles = troubles;
        }
        Some(*diagnosis)
    }

    /// Waits for `work`, unless the node at `--host` reports that the cluster has lost quorum.
    async fn unless_majority_lost<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        let quorum_lost = async {
            loop {
                sleep(POLL_INTERVAL).await;
                if let Some(diagnosis) = self
                    .diagnosis()
                    .await
                    .filter(Diagnosis::blocks_all_statements)
                {
                    return Failure::NoMajority(Box::new(diagnosis));
                }
            }
        };
        tokio::select! {
            done = work => Ok(done),
            failure = quorum_lost => Err(failure),
        }
    }

    /// Sends a request to the coordinator that `overview` names; `None` if that node is no longer the
    /// coordinator. The message of an `Unavailable` error reaches the user unchanged.
    pub(super) async fn call_coordinator(
        &self,
        overview: &Overview,
        call: Call,
    ) -> Result<Option<CallAnswer>, Failure> {
        self.call_node(overview, overview.view.coordinator, call)
            .await
    }

    /// The same for any node of `overview`; `None` if it does not lead what the request is about.
    pub(super) async fn call_node(
        &self,
        overview: &Overview,
        node: NodeId,
        call: Call,
    ) -> Result<Option<CallAnswer>, Failure> {
        let mut rows = overview.view.nodes.iter().map(|status| &status.row);
        let row = rows.find(|row| row.node_store.node == node);
        let address = row.map_or_else(|| self.host.clone(), |row| row.rpc.clone());
        let called = self.network.call(Recipient::Address(address.clone()), call);
        let reason = match self
            .unless_majority_lost(timeout(LONG_OPERATION_TIME_MAX, called))
            .await?
        {
            Ok(Ok(answer)) => return Ok(Some(answer)),
            Ok(Err(PeerError::Refused(Refusal::NotLeader(_)))) => return Ok(None),
            Ok(Err(PeerError::Refused(Refusal::Error(Error::Unavailable { message })))) => {
                return Err(Failure::Message(message));
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it does not answer".to_owned(),
        };
        let role = if node == overview.view.coordinator {
            "the coordinator "
        } else {
            ""
        };
        Err(Failure::Message(format!(
            "cannot reach {role}{node} at {address}: {reason}"
        )))
    }

    /// Runs an operation in the SQL layer of the node at `--host`. The error is a message for the user.
    pub(super) async fn run_in_sql_layer(
        &self,
        operation: Operation,
        wait_max: Duration,
    ) -> Result<OperationResult, String> {
        let response = self.network.operate(self.host.clone(), operation);
        let answer = timeout(wait_max, response).await;
        answer.unwrap_or_else(|_| Err("it does not answer".to_owned()))
    }

    /// Runs `ALTER TABLE | INDEX ... SPLIT AT` or `UNSPLIT` on the node at `--host` and prints its notices.
    pub(super) async fn split_or_unsplit(&self, statement: String) -> Result<(), Failure> {
        let operation = Operation::SplitOrUnsplit(statement);
        match self
            .unless_majority_lost(self.run_in_sql_layer(operation, LONG_OPERATION_TIME_MAX))
            .await?
        {
            Ok(OperationResult::SplitOutcome(notices)) => {
                notices
                    .iter()
                    .for_each(|notice| print_flushed(&format!("{notice}\n")));
                Ok(())
            }
            Ok(_) => Err(self.unexpected_response()),
            Err(reason) => Err(Failure::Message(reason)),
        }
    }

    /// Fetches the overview: the coordinator's list of nodes and ranges.
    pub(super) async fn fetch_overview(&self) -> Result<Overview, Failure> {
        match self.ask(Call::Overview).await? {
            CallAnswer::Overview(overview) => Ok(overview),
            _ => Err(self.unexpected_response()),
        }
    }

    /// The error for an unexpected response type.
    pub(super) fn unexpected_response(&self) -> Failure {
        Failure::Message(format!(
            "the node at {} sent an unexpected response",
            self.host
        ))
    }
}

/// Parses `n2` or `2`.
pub(super) fn parse_node_id(text: &str) -> Result<NodeId, Failure> {
    let digits = text.strip_prefix('n').unwrap_or(text);
    digits.parse().map(NodeId).map_err(|_| {
        Failure::Message(format!(
            "{text:?} is not a node; give a number as `pontoon node ls` shows it"
        ))
    })
}

/// Writes to standard output and flushes.
pub(super) fn print_flushed(text: &str) {
    let mut out = std::io::stdout().lock();
    // Ignore a closed standard output.
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
