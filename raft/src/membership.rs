//! Group membership and its encoding in log entries and in the state machine.
//!
//! A membership names replicas with their nodes and stores, never addresses: a node may restart with another
//! address, and the transport resolves node ids itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::codec::{Malformed, Reader, put_count};
use crate::ids::{LogPosition, NodeId, ReplicaId, StoreId};

/// Where a replica lives: a node, and a store on it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct NodeAndStore {
    /// The process.
    pub node: NodeId,
    /// The data directory within it.
    pub store: StoreId,
}

impl fmt::Display for NodeAndStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.store)
    }
}

/// A replica and where it lives.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Peer {
    /// The replica.
    pub replica: ReplicaId,
    /// Its node and store.
    pub node_store: NodeAndStore,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.replica, self.node_store)
    }
}

/// The members of a group as of a log position.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Membership {
    /// The entry that set it, `None` before the first.
    pub position: Option<LogPosition>,
    /// The voters: one set, or two during joint consensus (a majority of each is needed).
    pub configs: Vec<BTreeSet<ReplicaId>>,
    /// Every member, voters and learners, and where it lives.
    pub members: BTreeMap<ReplicaId, NodeAndStore>,
}

impl Membership {
    /// Format version of the encoding.
    const VERSION: u8 = 1;

    /// Every replica whose vote counts in the old or the new configuration.
    #[inline]
    pub fn voters(&self) -> BTreeSet<ReplicaId> {
        match self.configs.as_slice() {
            [voters] => voters.clone(),
            joint => joint.iter().flatten().copied().collect(),
        }
    }

    /// Members that receive the log and have no vote.
    #[inline]
    pub fn learners(&self) -> BTreeSet<ReplicaId> {
        let votes =
            |replica: &ReplicaId| self.configs.iter().any(|voters| voters.contains(replica));
        let members = self.members.keys().copied();
        members.filter(|replica| !votes(replica)).collect()
    }

    /// A member with its node and store.
    pub fn peer(&self, replica: ReplicaId) -> Option<Peer> {
        self.members.get(&replica).map(|node_store| Peer {
            replica,
            node_store: *node_store,
        })
    }

    /// Whether `replica` is the only voter.
    pub fn sole_voter_is(&self, replica: ReplicaId) -> bool {
        !self.configs.is_empty()
            && self
                .configs
                .iter()
                .all(|config| config.len() == 1 && config.contains(&replica))
    }

    /// The encoding carried by log entries and kept by state machines.
    pub fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(32 + 24 * self.members.len());
        buffer.put_u8(Self::VERSION);
        match self.position {
            None => buffer.put_u8(0),
            Some(position) => {
                buffer.put_u8(1);
                buffer.put_u64(position.term);
                buffer.put_u64(position.index);
            }
        }
        put_count(&mut buffer, self.configs.len());
        for config in &self.configs {
            put_count(&mut buffer, config.len());
            config.iter().for_each(|replica| buffer.put_u64(replica.0));
        }
        put_count(&mut buffer, self.members.len());
        for (replica, node_store) in &self.members {
            buffer.put_u64(replica.0);
            buffer.put_u64(node_store.node.0);
            buffer.put_u64(node_store.store.0);
        }
        buffer.freeze()
    }

    /// Decodes the output of [`Self::encode`]. Empty input is the membership of an uninitialized group.
    pub fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut reader = Reader::new(bytes.clone());
        if reader.u8()? != Self::VERSION {
            return Err(Malformed);
        }
        let position = match reader.u8()? {
            0 => None,
            1 => Some(LogPosition {
                term: reader.u64()?,
                index: reader.u64()?,
            }),
            _ => return Err(Malformed),
        };
        let mut membership = Self {
            position,
            ..Self::default()
        };
        // The argument of `count` is the minimum encoded size of one item, in bytes.
        for _ in 0..reader.count(4)? {
            let mut config = BTreeSet::new();
            for _ in 0..reader.count(8)? {
                config.insert(ReplicaId(reader.u64()?));
            }
            membership.configs.push(config);
        }
        for _ in 0..reader.count(24)? {
            let replica = ReplicaId(reader.u64()?);
            let node_store = NodeAndStore {
                node: NodeId(reader.u64()?),
                store: StoreId(reader.u64()?),
            };
            membership.members.insert(replica, node_store);
        }
        reader.end()?;
        Ok(membership)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Membership {
        let node_store = |n| NodeAndStore {
            node: NodeId(n),
            store: StoreId(n * 10),
        };
        Membership {
            position: Some(LogPosition { term: 3, index: 70 }),
            configs: vec![
                BTreeSet::from([ReplicaId(1), ReplicaId(2)]),
                BTreeSet::from([ReplicaId(2)]),
            ],
            members: (1..=4).map(|n| (ReplicaId(n), node_store(n))).collect(),
        }
    }

    #[test]
    fn encoding_round_trips() {
        for membership in [sample(), Membership::default()] {
            assert_eq!(Membership::decode(&membership.encode()), Ok(membership));
        }
        assert_eq!(Membership::decode(&Bytes::new()), Ok(Membership::default()));
    }

    #[test]
    fn damaged_encoding_is_refused() {
        let good = sample().encode();
        for length in 1..good.len() {
            assert_eq!(
                Membership::decode(&good.slice(..length)),
                Err(Malformed),
                "cut at {length}"
            );
        }
        let mut long = BytesMut::from(&good[..]);
        long.put_u8(0);
        assert_eq!(Membership::decode(&long.freeze()), Err(Malformed));
    }

    #[test]
    fn a_sole_voter_is_the_only_voter_in_every_configuration() {
        let mut membership = sample();
        assert!(!membership.sole_voter_is(ReplicaId(2)));
        membership.configs.remove(0);
        assert!(membership.sole_voter_is(ReplicaId(2)));
        assert!(!membership.sole_voter_is(ReplicaId(1)));
        assert!(!Membership::default().sole_voter_is(ReplicaId(1)));
    }
}
