//! Node rows, range locations, heartbeat reports and the cluster view, with their encoding.
//!
//! Range 1, the system range, stores the cluster metadata; the node that leads it is the coordinator.

use std::fmt;

use bytes::Bytes;
use pontoon_raft::{LogPosition, NodeAndStore, NodeId, Peer, ReplicaId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::RangeReport;
use crate::error::Error;
use crate::keys::Malformed;
use crate::range::Descriptor;

/// The roles of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Roles {
    /// It holds replicas.
    pub data: bool,
    /// It serves SQL clients.
    pub query: bool,
}

impl fmt::Display for Roles {
    /// Formats the roles as on the command line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.data, self.query) {
            (true, true) => "data,query",
            (true, false) => "data",
            (false, true) => "query",
            (false, false) => "",
        })
    }
}

impl Default for Roles {
    fn default() -> Self {
        Self {
            data: true,
            query: true,
        }
    }
}

/// A node's lifecycle state, set by the operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum NodeState {
    /// In service.
    #[default]
    Active,
    /// Being decommissioned: its replicas move to other nodes.
    Leaving,
    /// Decommissioned; its id is never reused.
    Gone,
}

/// A node, as a row of the system range.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NodeRow {
    /// A random id drawn when the store is created; it makes join requests idempotent.
    pub store_nonce: u64,
    /// Its node id and store id.
    pub node_store: NodeAndStore,
    /// Its RPC address, `host:port`.
    pub rpc: String,
    /// Its SQL address; empty if it serves no SQL clients.
    pub sql: String,
    /// The address of its admin pages.
    pub admin: String,
    /// Its locality, from the widest tier to the narrowest: `region=eu`, `zone=a`.
    pub locality: Vec<(String, String)>,
    /// Its roles.
    pub roles: Roles,
    /// Its release, with the [`Self::supported_version`].
    pub version: String,
    /// Its lifecycle state.
    pub state: NodeState,
}

impl NodeRow {
    /// Formats the locality as on the command line.
    pub fn locality_text(&self) -> String {
        let tiers = self.locality.iter();
        let tiers: Vec<String> = tiers.map(|(key, value)| format!("{key}={value}")).collect();
        tiers.join(",")
    }
}

/// The format version: the first byte of every encoded row.
const FORMAT: u8 = 1;

/// Encodes a row of the system range, or the cached cluster view: a format byte, then the value.
pub(crate) fn encode_row(value: &impl Serialize) -> Result<Bytes, Error> {
    let mut encoded = vec![FORMAT];
    postcard::to_extend(value, &mut encoded).map_err(|_| Malformed)?;
    Ok(encoded.into())
}

/// Decodes the output of [`encode_row`], and also returns the trailing bytes.
pub(super) fn decode_row_prefix<T: DeserializeOwned>(from: &[u8]) -> Result<(T, &[u8]), Error> {
    match from.split_first() {
        Some((&FORMAT, rest)) => Ok(postcard::take_from_bytes(rest).map_err(|_| Malformed)?),
        _ => Err(Malformed.into()),
    }
}

/// Decodes the output of [`encode_row`].
pub(crate) fn decode_row<T: DeserializeOwned>(from: &[u8]) -> Result<T, Error> {
    decode_row_prefix(from).map(|(value, _)| value)
}

/// A node's disk capacity and usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Size of its file system; 0 if unknown.
    pub disk_bytes: u64,
    /// Free space on the file system.
    pub free_bytes: u64,
    /// Bytes of its data.
    pub data_bytes: u64,
}

/// The payload of a node's heartbeat to the coordinator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    /// Its identity, addresses and roles.
    pub row: NodeRow,
    /// Its disk usage.
    pub usage: Usage,
    /// Its replicas, by range id: range, replica id, and whether the replica is initialized with data.
    pub replicas: Vec<(u64, ReplicaId, bool)>,
    /// The ranges that the node leads, by range id.
    pub leads: Vec<RangeReport>,
    /// The node is transferring its leaderships away before a shutdown, and must not be given new ones.
    pub stopping: bool,
}

impl Report {
    /// Whether a later report equals this one, ignoring disk usage.
    pub fn equals_except_usage(&self, later: &Self) -> bool {
        let Self {
            row,
            usage: _,
            replicas,
            leads,
            stopping,
        } = self;
        (row, replicas, leads, stopping)
            == (&later.row, &later.replicas, &later.leads, &later.stopping)
    }
}

/// A node as the coordinator sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its identity, addresses and roles.
    pub row: NodeRow,
    /// It has a recent heartbeat.
    pub alive: bool,
    /// It is draining before a shutdown.
    pub stopping: bool,
    /// Its disk usage.
    pub usage: Usage,
    /// Number of replicas that it holds.
    pub replicas: u64,
    /// Number of ranges that it leads.
    pub leads: u64,
}

/// The nodes as the coordinator sees them; its response to a heartbeat.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct View {
    /// The coordinator that produced the view; zero in the default view.
    pub coordinator: NodeId,
    /// The coordinator's term, and a counter that increases within the term.
    pub revision: (u64, u64),
    /// The nodes, ordered by id.
    pub nodes: Vec<NodeStatus>,
    /// The members of range 1.
    pub system: Vec<Peer>,
    /// The log position of range 1's membership entry.
    pub system_position: Option<LogPosition>,
}

/// The location of a range, stored in the system range under its start key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RangeLocation {
    /// Its bounds.
    pub descriptor: Descriptor,
    /// Its members.
    pub members: Vec<Peer>,
    /// Log position of that membership.
    pub position: Option<LogPosition>,
}

impl RangeLocation {
    /// Whether it is newer than another location of the same range.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        (self.descriptor.generation, self.position) > (other.descriptor.generation, other.position)
    }
}

#[cfg(test)]
mod tests {
    use pontoon_raft::StoreId;

    use super::*;

    /// A node row in the oldest stored format, which already includes roles.
    const STORED: &[u8] = &[
        FORMAT, 7, 2, 2, 3, b'a', b':', b'1', 0, 0, 0, 1, 0, 3, b'0', b'.', b'1', 0,
    ];

    #[test]
    fn the_node_row_encoding_is_pinned() {
        let row = NodeRow {
            store_nonce: 7,
            node_store: NodeAndStore {
                node: NodeId(2),
                store: StoreId(2),
            },
            rpc: "a:1".into(),
            roles: Roles {
                data: true,
                query: false,
            },
            version: "0.1".into(),
            ..NodeRow::default()
        };
        assert_eq!(decode_row::<NodeRow>(STORED).unwrap(), row);
        assert_eq!(encode_row(&row).unwrap(), STORED);
        assert_eq!(row.roles.to_string(), "data");
        assert_eq!(Roles::default().to_string(), "data,query");
    }
}
