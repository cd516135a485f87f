//! The stream handshake: the caller's identity, and the server's checks of it.
//!
//! A node rejects streams of another protocol, streams of which one end does not support the cluster version,
//! and streams meant for another node (an address may have passed to a node of another cluster, or to a
//! replacement with an empty store). In a secure cluster, the claimed identity must match the caller's
//! certificate.

use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};

use pontoon_kv::cluster::{ClusterVersion, ViewCache};
use pontoon_raft::NodeId;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::class::Class;
use super::permanent_failure::PermanentFailure;
use super::socket::PeerAuthentication;
use crate::certs::Credentials;

/// The version of the protocol between nodes. It implies that both ends check the cluster version.
pub(super) const PROTOCOL: u32 = 7;
/// The same messages without that check. A caller names it only at [`ClusterVersion::IMPLICIT`], so that
/// releases without a cluster version refuse its streams afterwards.
const PROTOCOL_UNVERSIONED: u32 = 6;

const PROTOCOL_KEY: &str = "pontoon-protocol";
const CLUSTER_KEY: &str = "pontoon-cluster";
const CLUSTER_VERSION_KEY: &str = "pontoon-cluster-version";
const SUPPORTED_VERSION_KEY: &str = "pontoon-supported-version";
const FROM_KEY: &str = "pontoon-from";
const TO_KEY: &str = "pontoon-to";
const CLASS_KEY: &str = "pontoon-class";
const RPC_KEY: &str = "pontoon-rpc";

/// The local node's identity. A new node learns its ids when it joins.
#[derive(Debug, Default)]
pub(crate) struct Identity {
    cluster: AtomicU64,
    node: AtomicU64,
    /// Its advertised RPC address; empty if it does not listen.
    rpc: String,
    /// Its TLS credentials.
    credentials: Credentials,
}

impl Identity {
    /// A node reachable at `rpc` (`host:port`) whose ids are not known yet.
    pub(crate) fn at(rpc: String, credentials: Credentials) -> Self {
        Self {
            rpc,
            credentials,
            ..Self::default()
        }
    }

    /// How the node authenticates itself and its peers.
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// A node of a cluster; an id of 0 means unknown.
    #[cfg(test)]
    pub(crate) fn new(cluster: u64, node: NodeId) -> Self {
        Self {
            cluster: AtomicU64::new(cluster),
            node: AtomicU64::new(node.0),
            ..Self::default()
        }
    }

    /// Sets the ids when the node has joined. Streams that are open stay open.
    pub(crate) fn set(&self, cluster: u64, node: NodeId) {
        self.node.store(node.0, Ordering::Release);
        self.cluster.store(cluster, Ordering::Release);
    }

    /// The cluster, 0 if it is not known yet.
    pub(crate) fn cluster(&self) -> u64 {
        self.cluster.load(Ordering::Acquire)
    }

    /// The node, 0 if it is not known yet.
    pub(crate) fn node(&self) -> NodeId {
        NodeId(self.node.load(Ordering::Acquire))
    }
}

/// The caller's handshake, sent as stream metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Hello {
    /// Its version of the protocol between nodes.
    pub(super) protocol: u32,
    /// The cluster version as the caller knows it.
    pub(super) cluster_version: ClusterVersion,
    /// The latest cluster version that its release supports.
    pub(super) supported_version: ClusterVersion,
    /// Its cluster, 0 if it has none yet.
    pub(super) cluster: u64,
    /// Its node id, 0 if it has none yet.
    pub(super) from: NodeId,
    /// The intended recipient, 0 if only the address is known.
    pub(super) to: NodeId,
    /// The traffic class that the stream carries: control, log, data or bulk.
    pub(super) class: Class,
    /// The caller's current RPC address, by which the recipient learns of a change of address; empty if the
    /// caller does not listen.
    pub(super) rpc: String,
}

impl Hello {
    /// This node's handshake for a stream to `to`.
    pub(super) fn new(identity: &Identity, to: NodeId, class: Class) -> Self {
        Self {
            protocol: PROTOCOL_UNVERSIONED,
            cluster_version: ClusterVersion::IMPLICIT,
            supported_version: ClusterVersion::LATEST,
            cluster: identity.cluster(),
            from: identity.node(),
            to,
            class,
            rpc: identity.rpc.clone(),
        }
    }

    /// The handshake of a node that knows its cluster to be at `version`.
    pub(super) fn at_version(mut self, version: ClusterVersion) -> Self {
        if version > ClusterVersion::IMPLICIT {
            (self.protocol, self.cluster_version) = (PROTOCOL, version);
        }
        self
    }

    /// Writes it into the metadata of a stream.
    pub(super) fn write(&self, metadata: &mut MetadataMap) {
        metadata.insert(PROTOCOL_KEY, self.protocol.into());
        metadata.insert(CLUSTER_VERSION_KEY, self.cluster_version.0.into());
        metadata.insert(SUPPORTED_VERSION_KEY, self.supported_version.0.into());
        metadata.insert(CLUSTER_KEY, self.cluster.into());
        metadata.insert(FROM_KEY, self.from.0.into());
        metadata.insert(TO_KEY, self.to.0.into());
        metadata.insert(
            CLASS_KEY,
            tonic::metadata::MetadataValue::from_static(self.class.name()),
        );
        // An invalid header value cannot be a valid address, so it is omitted.
        if let Ok(rpc) = self.rpc.parse()
            && !self.rpc.is_empty()
        {
            metadata.insert(RPC_KEY, rpc);
        }
    }

    /// Parses the handshake and checks the protocol version.
    ///
    /// # Errors
    /// A status that describes the problem.
    pub(super) fn read(metadata: &MetadataMap) -> Result<Self, Status> {
        // Checked first: the other fields depend on the version.
        let protocol: u32 = number(metadata, PROTOCOL_KEY)?;
        if ![PROTOCOL_UNVERSIONED, PROTOCOL].contains(&protocol) {
            return Err(
                PermanentFailure::Mismatch.mark(Status::failed_precondition(format!(
                    "this node speaks protocol {PROTOCOL}, the caller {protocol}: \
                 upgrade one of them to the version of the other"
                ))),
            );
        }
        let class = text(metadata, CLASS_KEY)?;
        let version = |key: &str| match metadata.contains_key(key) {
            true => number(metadata, key).map(ClusterVersion),
            false => Ok(ClusterVersion::IMPLICIT),
        };
        Ok(Self {
            protocol,
            cluster_version: version(CLUSTER_VERSION_KEY)?,
            supported_version: version(SUPPORTED_VERSION_KEY)?,
            cluster: number(metadata, CLUSTER_KEY)?,
            from: NodeId(number(metadata, FROM_KEY)?),
            to: NodeId(number(metadata, TO_KEY)?),
            class: Class::from_name(class).ok_or_else(|| missing(CLASS_KEY))?,
            rpc: text(metadata, RPC_KEY).unwrap_or_default().to_owned(),
        })
    }

    /// Checks that each end supports the cluster version that the other knows.
    ///
    /// # Errors
    /// A status that names both versions.
    pub(super) fn check_versions(&self, view_cache: &ViewCache) -> Result<(), Status> {
        let caller = view_cache.cluster_version().admit(self.supported_version);
        let both = caller.and(self.cluster_version.admit(ClusterVersion::LATEST));
        both.map_err(|error| {
            // A removed node ends when it learns of its removal.
            let failure = match view_cache.is_gone(self.from) {
                true => PermanentFailure::Removed,
                false => PermanentFailure::Mismatch,
            };
            failure.mark(Status::failed_precondition(error.to_string()))
        })
    }

    /// Checks that the caller has reached the intended cluster and node.
    ///
    /// # Errors
    /// A status that describes the mismatch.
    pub(super) fn check(&self, local: &Identity) -> Result<(), Status> {
        let (cluster, node) = (local.cluster(), local.node());
        if self.cluster != 0 && cluster != 0 && self.cluster != cluster {
            return Err(
                PermanentFailure::Foreign.mark(Status::failed_precondition(format!(
                    "this node belongs to cluster {cluster}, the caller to cluster {}",
                    self.cluster
                ))),
            );
        }
        if self.to.0 == 0 || self.to == node {
            return Ok(());
        }
        let wanted = self.to;
        Err(Status::failed_precondition(if node.0 == 0 {
            format!("this node has not joined yet, the caller wants {wanted}")
        } else {
            format!("this node is {node}, the caller wants {wanted}")
        }))
    }
}

/// Checks the claimed identity against the caller's certificate and returns the caller's access level.
///
/// Invariant: in a secure cluster, a caller that passes with a node id is authenticated as that node.
///
/// # Errors
/// A status that describes why the caller is rejected.
pub(super) fn authorize(
    hello: &Hello,
    proof: PeerAuthentication,
    local: &Identity,
    view_cache: &ViewCache,
) -> Result<AccessLevel, Status> {
    if let Credentials::Insecure = local.credentials() {
        return Ok(AccessLevel::Member);
    }
    let name = match proof {
        PeerAuthentication::Node(name) => name,
        // Without a certificate or a node id, the caller may only ask to join.
        PeerAuthentication::NoCertificate if hello.from.0 == 0 => {
            return Ok(AccessLevel::Unauthenticated);
        }
        PeerAuthentication::NoCertificate => {
            return Err(Status::unauthenticated(format!(
                "the caller claims to be {}, but presents no certificate",
                hello.from
            )));
        }
        PeerAuthentication::Plain => {
            return Err(PermanentFailure::Mismatch.mark(Status::failed_precondition(
                "this node requires TLS, but the caller was started with --insecure: restart it \
                 without that flag; a new node needs a join token, which `pontoon node token` \
                 prints on the machine of a running node",
            )));
        }
    };
    if name.cluster != local.cluster() {
        return Err(Status::permission_denied(
            "the caller's certificate belongs to another cluster",
        ));
    }
    if name.node != hello.from {
        return Err(Status::permission_denied(format!(
            "the caller claims to be {}, but its certificate names {}",
            hello.from, name.node
        )));
    }
    if view_cache.is_gone(name.node) {
        return Err(decommissioned_status(name.node));
    }
    Ok(AccessLevel::Member)
}

/// The status returned to a decommissioned node.
pub(super) fn decommissioned_status(node: NodeId) -> Status {
    let status = Status::permission_denied(format!("{node} was removed from the cluster"));
    PermanentFailure::Removed.mark(status)
}

/// A caller's access level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AccessLevel {
    /// Any request.
    Member,
    /// Unauthenticated: only a join request with a token.
    Unauthenticated,
}

fn text<'a>(metadata: &'a MetadataMap, key: &str) -> Result<&'a str, Status> {
    let value = metadata.get(key).and_then(|value| value.to_str().ok());
    value.ok_or_else(|| missing(key))
}

fn number<T: FromStr>(metadata: &MetadataMap, key: &str) -> Result<T, Status> {
    text(metadata, key)?.parse().map_err(|_| missing(key))
}

fn missing(key: &str) -> Status {
    Status::invalid_argument(format!("the caller sent no valid {key}"))
}
