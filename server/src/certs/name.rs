//! The names in certificates.
//!
//! ```text
//! n3.00000000deadbeef.pontoon     node 3 of a cluster
//! node.00000000deadbeef.pontoon   some node of it, whichever answers at an address
//! ```
//!
//! A certificate has both. They have the form of DNS names but are never resolved, so nodes may change their
//! addresses.

use pontoon_raft::NodeId;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

/// A node of a cluster, as its certificate names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NodeName {
    /// The node.
    pub(crate) node: NodeId,
    /// Its cluster.
    pub(crate) cluster: u64,
}

impl NodeName {
    /// The node's unique name.
    pub(super) fn unique(self) -> String {
        format!("{}.{:016x}.pontoon", self.node, self.cluster)
    }

    /// The name that all nodes of the cluster have.
    pub(super) fn cluster_wide(self) -> String {
        format!("node.{:016x}.pontoon", self.cluster)
    }

    /// Parses the output of [`Self::unique`].
    fn parse(name: &str) -> Option<Self> {
        let (node, rest) = name.strip_prefix('n')?.split_once('.')?;
        let cluster = rest.strip_suffix(".pontoon")?;
        let read = Self {
            node: NodeId(node.parse().ok()?),
            cluster: u64::from_str_radix(cluster, 16).ok()?,
        };
        // Accept only the canonical spelling: TLS verification compares names as text, not as numbers.
        (read.unique() == name).then_some(read)
    }

    /// The node that a certificate names. Does not verify the certificate.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
        certificate.valid_dns_names().find_map(Self::parse)
    }

    /// The name that the server's certificate must match. Node id 0 means that the client knows only an
    /// address and accepts any node of the cluster.
    pub(crate) fn expected(self) -> Option<ServerName<'static>> {
        let name = match self.node {
            NodeId(0) => self.cluster_wide(),
            _ => self.unique(),
        };
        ServerName::try_from(name).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_round_trip_and_malformed_ones_are_refused() {
        for (node, cluster) in [(1, 0), (3, 0xdead_beef), (u64::MAX, u64::MAX)] {
            let name = NodeName {
                node: NodeId(node),
                cluster,
            };
            assert_eq!(NodeName::parse(&name.unique()), Some(name));
            assert!(name.expected().is_some());
            assert_eq!(NodeName::parse(&name.cluster_wide()), None);
        }
        for other in [
            "n03.00000000deadbeef.pontoon",
            "n3.deadbeef.pontoon",
            "n3.00000000DEADBEEF.pontoon",
            "n3.00000000deadbeef.example",
            "3.00000000deadbeef.pontoon",
            "n3",
            "",
        ] {
            assert_eq!(NodeName::parse(other), None, "{other}");
        }
    }
}
